//! The values that calls take and events carry.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyString};
use wakeful as w;

use crate::arguments::{self, choose, parse};
use crate::errors;

/// The other end of one connection. It is a target until that connection ends.
#[pyclass(frozen, eq, hash, module = "wakeful")]
pub(crate) struct Peer(pub(crate) Arc<w::Peer>);

impl PartialEq for Peer {
    fn eq(&self, other: &Self) -> bool {
        self.0.connection() == other.0.connection()
    }
}

impl Hash for Peer {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.connection().hash(hasher);
    }
}

fn names(certificate: Option<&w::PeerCertificate>) -> Option<Vec<&str>> {
    certificate.map(|certificate| certificate.names().collect())
}

#[pymethods]
impl Peer {
    #[getter]
    fn rid(&self) -> &[u8] {
        self.0.rid().as_bytes()
    }

    /// The name of the channel or mesh.
    #[getter]
    fn topology(&self) -> &str {
        self.0.topology().as_str()
    }

    #[getter]
    fn generation(&self) -> u64 {
        self.0.generation().get()
    }

    #[getter]
    fn endpoint(&self) -> Option<&str> {
        self.0.endpoint().map(w::Endpoint::as_str)
    }

    #[getter]
    fn address(&self) -> Option<String> {
        self.0.remote_address().map(|address| address.to_string())
    }

    /// The verified names of its certificate.
    #[getter]
    fn certificate_names(&self) -> Option<Vec<&str>> {
        names(self.0.certificate())
    }

    fn __repr__(&self) -> String {
        format!("<Peer {}>", self.0)
    }
}

/// One connection to or from an end user's client.
#[pyclass(frozen, eq, hash, module = "wakeful")]
pub(crate) struct Session(pub(crate) Arc<w::Session>);

impl PartialEq for Session {
    fn eq(&self, other: &Self) -> bool {
        self.0.id() == other.0.id()
    }
}

impl Hash for Session {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.id().hash(hasher);
    }
}

#[pymethods]
impl Session {
    #[getter]
    fn channel(&self) -> &str {
        self.0.channel().as_str()
    }

    #[getter]
    fn address(&self) -> (String, u16) {
        (self.0.remote_address().ip().to_string(), self.0.remote_address().port())
    }

    /// The smoothed round trip of its heartbeat in seconds; `None` until a ping is answered.
    #[getter]
    fn round_trip(&self) -> Option<f64> {
        self.0.round_trip().map(|time| time.as_secs_f64())
    }

    #[getter]
    fn is_dialled(&self) -> bool {
        self.0.is_dialled()
    }

    #[getter]
    fn path(&self) -> Option<&str> {
        self.0.path()
    }

    #[getter]
    fn query(&self) -> Option<&str> {
        self.0.query()
    }

    #[getter]
    fn origin(&self) -> Option<&str> {
        self.0.origin()
    }

    #[getter]
    fn subprotocol(&self) -> Option<&str> {
        self.0.subprotocol()
    }

    /// The verified names of its certificate.
    #[getter]
    fn certificate_names(&self) -> Option<Vec<&str>> {
        names(self.0.certificate())
    }

    fn __repr__(&self) -> String {
        format!("<Session {}>", self.0)
    }
}

/// Identifies a request of this engine.
#[pyclass(frozen, eq, hash, module = "wakeful")]
#[derive(PartialEq, Hash)]
pub(crate) struct RequestId(pub(crate) w::RequestId);

const CODECS: [(&str, w::Codec); 4] = [
    ("raw", w::Codec::Raw),
    ("json", w::Codec::Json),
    ("messagePack", w::Codec::MessagePack),
    ("protobuf", w::Codec::Protobuf),
];

/// What a session carries.
#[pyclass(frozen, eq, module = "wakeful")]
#[derive(Clone, PartialEq)]
pub(crate) struct Packet {
    #[pyo3(get)]
    name: String,
    #[pyo3(get)]
    pub(crate) payload: Vec<u8>,
    codec: w::Codec,
    #[pyo3(get)]
    compressed: bool,
    #[pyo3(get)]
    metadata: BTreeMap<String, Vec<u8>>,
}

#[pymethods]
impl Packet {
    #[classattr]
    fn __match_args__() -> (&'static str, &'static str) {
        ("name", "payload")
    }

    #[new]
    #[pyo3(signature = (name, payload, *, codec = "raw", compressed = false, metadata = None))]
    fn new(
        name: String,
        payload: &Bound<'_, PyAny>,
        codec: &str,
        compressed: bool,
        metadata: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<Self> {
        let copied = |value: &Bound<'_, PyAny>| PyResult::Ok(arguments::bytes(value)?.as_bytes().to_vec());
        let entries = metadata.map(PyDictMethods::copy).transpose()?.into_iter().flatten();
        let metadata =
            entries.map(|(key, value)| Ok((key.extract()?, copied(&value)?))).collect::<PyResult<_>>()?;
        Ok(Self {
            name,
            payload: copied(payload)?,
            codec: choose("codec", codec, &CODECS)?,
            compressed,
            metadata,
        })
    }

    #[getter]
    fn codec(&self) -> &'static str {
        CODECS[self.codec as usize].0
    }

    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        let (name, payload) = (PyString::new(py, &self.name), PyBytes::new(py, &self.payload));
        Ok(format!("Packet({}, {})", name.repr()?, payload.repr()?))
    }
}

impl Packet {
    pub(crate) fn of(packet: w::Packet<'_>) -> Self {
        Self {
            name: packet.name().to_owned(),
            payload: packet.payload().to_vec(),
            codec: packet.codec(),
            compressed: packet.is_compressed(),
            metadata: packet.metadata().map(|(key, value)| (key.to_owned(), value.to_vec())).collect(),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        let metadata: usize = self.metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
        self.name.len() + self.payload.len() + metadata
    }

    pub(crate) fn lend<T>(&self, to: impl FnOnce(w::Packet<'_>) -> T) -> T {
        let metadata: Vec<_> = self.metadata.iter().map(|(key, value)| (&**key, &**value)).collect();
        let packet = w::Packet::new(&self.name, &self.payload).with_codec(self.codec);
        to(packet.with_compressed(self.compressed).with_metadata(&metadata))
    }
}

/// Where a call goes, if the name of a channel does not say it.
#[pyclass(frozen, module = "wakeful")]
pub(crate) struct Target(Place);

enum Place {
    Channel(Option<w::MeshName>, w::ChannelName, Option<Box<[u8]>>),
    Node(w::MeshName, w::Rid),
    Server(w::ChannelName, w::Rid),
}

#[pymethods]
impl Target {
    #[new]
    #[pyo3(signature = (channel = None, *, mesh = None, key = None, node = None, server = None))]
    fn new(
        channel: Option<&str>,
        mesh: Option<&str>,
        key: Option<&Bound<'_, PyAny>>,
        node: Option<&Bound<'_, PyAny>>,
        server: Option<&Bound<'_, PyAny>>,
    ) -> PyResult<Self> {
        let mesh = mesh.map(|mesh| parse("mesh", mesh)).transpose()?;
        let key = key
            .map(|key| arguments::read::<arguments::TextOrBytes>("key", key))
            .transpose()?
            .map(|key| key.0);
        Ok(Self(match (channel, mesh, key, node, server) {
            (Some(channel), mesh, key, None, None) => Place::Channel(mesh, parse("channel", channel)?, key),
            (None, Some(mesh), None, Some(node), None) => Place::Node(mesh, arguments::read("node", node)?),
            (Some(channel), None, None, None, Some(rid)) => {
                Place::Server(parse("channel", channel)?, arguments::read("server", rid)?)
            }
            _ => {
                return Err(errors::argument(
                    "Target",
                    "give a channel, or only a mesh and a node, or only a channel and a server",
                ));
            }
        }))
    }
}

impl Target {
    pub(crate) fn lend(&self) -> w::Target<'_> {
        match &self.0 {
            Place::Channel(None, channel, None) => w::Target::Channel(channel),
            Place::Channel(None, channel, Some(key)) => w::Target::Keyed(channel, key),
            Place::Channel(Some(mesh), channel, None) => w::Target::MeshChannel(mesh, channel),
            Place::Channel(Some(mesh), channel, Some(key)) => w::Target::MeshKeyed(mesh, channel, key),
            Place::Node(mesh, rid) => w::Target::Node(mesh, rid),
            Place::Server(channel, rid) => w::Target::Server(channel, rid),
        }
    }
}

/// The settings of TLS. Certificates and keys are the bytes of PEM files.
#[pyclass(frozen, module = "wakeful")]
pub(crate) struct Tls(pub(crate) w::Tls);

#[pymethods]
impl Tls {
    #[new]
    #[pyo3(signature = (
        *, certificate = None, key = None, authorities = None, server_name = None, allow_anonymous = false,
        require_rid = false
    ))]
    fn new(
        certificate: Option<&Bound<'_, PyAny>>,
        key: Option<&Bound<'_, PyAny>>,
        authorities: Option<&Bound<'_, PyAny>>,
        server_name: Option<&str>,
        allow_anonymous: bool,
        require_rid: bool,
    ) -> PyResult<Self> {
        let pem = |name, value: Option<&Bound<'_, PyAny>>| {
            let wrong =
                |_| PyTypeError::new_err(format!("{name}: give the contents of a PEM file, as bytes"));
            value.map(|value| arguments::read::<Box<[u8]>>(name, value).map_err(wrong)).transpose()
        };
        let (certificate, key) = (pem("certificate", certificate)?, pem("key", key)?);
        let authorities = pem("authorities", authorities)?;
        let refused = |error| errors::argument("Tls", error);
        let mut tls = match (certificate, key) {
            (Some(certificate), Some(key)) => {
                w::Tls::new().certificate(&certificate, &key).map_err(refused)?
            }
            (None, None) => w::Tls::new(),
            _ => return Err(errors::argument("Tls", "a certificate and its key come together")),
        };
        tls = authorities.as_deref().into_iter().try_fold(tls, w::Tls::authorities).map_err(refused)?;
        tls = server_name.into_iter().try_fold(tls, w::Tls::server_name).map_err(refused)?;
        tls = if allow_anonymous { tls.allow_anonymous() } else { tls };
        Ok(Self(if require_rid { tls.require_rid() } else { tls }))
    }
}

impl arguments::Argument for w::Tls {
    fn read(_: &str, value: &Bound<'_, PyAny>) -> PyResult<Self> {
        Ok(value.cast::<Tls>()?.get().0.clone())
    }
}
