//! Certificates for tests, and terminators through which peers without TLS meet engines under it.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, LazyLock, Mutex};
use std::thread;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection};
use wakeful::{Endpoint, Tls};
use wakeful_harness::Acceptor;

use crate::{tcp, threads, transport, wait_until};

const LOOPBACK: &str = "127.0.0.1";

/// The authority of a run under TLS, and the certificate that all its ends show.
pub static USUAL: LazyLock<(Authority, Issued)> = LazyLock::new(|| {
    let authority = Authority::new("usual");
    let issued = authority.issue(&[LOOPBACK, "127.0.0.2", "::1", "localhost"]);
    (authority, issued)
});

/// Turns a text into the bytes of a file.
pub type Save = fn(&str) -> Vec<u8>;

/// What editors and tools do to a PEM file without changing its meaning.
pub const SAVED_FORMS: [(&str, Save); 14] = [
    ("unchanged", |text| text.into()),
    ("CRLF", |text| text.replace('\n', "\r\n").into()),
    ("CR", |text| text.replace('\n', "\r").into()),
    ("joined with BOMs", |text| text.replace("-----BEGIN", "\u{feff}-----BEGIN").into()),
    ("with notes", |text| {
        text.replace("-----BEGIN", "Bag Attributes\n  friendlyName: Zoë\nsubject=CN = x\n-----BEGIN").into()
    }),
    ("indented", |text| text.replace('\n', " \t\n\n    ").into()),
    ("from a web page", |text| text.replace('\n', "\n\u{a0}").into()),
    ("on one line", |text| text.replace('\n', "").into()),
    ("as a JSON string", |text| format!("\"{}\"", text.replace('\n', "\\n")).into()),
    ("with parameters", |text| {
        format!("-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n{text}").into()
    }),
    ("twice", |text| text.repeat(2).into()),
    ("with a comment", |text| format!("# From -----BEGIN CERTIFICATE----- on:\n{text}").into()),
    ("UTF-16LE", |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()),
    ("UTF-16BE", |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect()),
];

pub struct Authority {
    pub pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its key, as PEM.
#[derive(Clone)]
pub struct Issued {
    pub chain: String,
    pub key: String,
}

/// Returns the request for a certificate. A name with `://` is a URI. The first name is also the common name.
pub fn named(names: &[&str]) -> CertificateParams {
    let (uris, others): (Vec<&str>, Vec<&str>) = names.iter().partition(|name| name.contains("://"));
    let mut params =
        CertificateParams::new(others.into_iter().map(String::from).collect::<Vec<_>>()).unwrap();
    params.subject_alt_names.extend(uris.into_iter().map(|uri| SanType::URI(uri.try_into().unwrap())));
    params.distinguished_name.push(DnType::CommonName, names[0]);
    params
}

/// Changes a request so that its certificate expired long ago.
pub fn expired(mut params: CertificateParams) -> CertificateParams {
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    params
}

/// Returns a key on P-256, which the manual advises and the benches measure. rcgen's default, P-384, is much slower.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}

fn of_authority(mut params: CertificateParams) -> CertificateParams {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// Returns a self-signed certificate like that of `openssl req -x509`, which marks it as an authority.
pub fn self_signed(params: CertificateParams) -> Issued {
    let key = new_key();
    Issued { chain: of_authority(params).self_signed(&key).unwrap().pem(), key: key.serialize_pem() }
}

impl Authority {
    pub fn new(name: &str) -> Self {
        let (params, key) = (of_authority(named(&[name])), new_key());
        Self { pem: params.self_signed(&key).unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    pub fn intermediate(&self, name: &str) -> Self {
        let (params, key) = (of_authority(named(&[name])), new_key());
        Self { pem: params.signed_by(&key, &self.issuer).unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    pub fn issue(&self, names: &[&str]) -> Issued {
        self.sign(&named(names))
    }

    pub fn sign(&self, params: &CertificateParams) -> Issued {
        let key = new_key();
        Issued { chain: params.signed_by(&key, &self.issuer).unwrap().pem(), key: key.serialize_pem() }
    }

    /// Returns settings that trust this authority, and have no certificate.
    pub fn trusted(&self) -> Tls {
        Tls::new().authorities(&self.pem).unwrap()
    }

    /// Returns settings that trust this authority, and show a new certificate of it for a name and for loopback.
    pub fn member(&self, name: &str) -> Tls {
        self.issue(&[name, LOOPBACK]).trusting(self)
    }

    /// Returns the configuration of a bare rustls client, which shows `own` if it is asked.
    pub fn dialler(&self, own: &Issued) -> Arc<ClientConfig> {
        let (chain, key) = own.der();
        Arc::new(trusting(&self.pem).with_client_auth_cert(chain, key).unwrap())
    }
}

/// Returns the configuration of a bare rustls client without a certificate.
pub fn anonymous_dialler(authority: &str) -> Arc<ClientConfig> {
    Arc::new(trusting(authority).with_no_client_auth())
}

fn trusting(authority: &str) -> rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.as_bytes()).unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    builder.unwrap().with_root_certificates(roots)
}

impl Issued {
    /// Returns settings with this certificate, and without authorities.
    pub fn shown(&self) -> Tls {
        Tls::new().certificate(&self.chain, &self.key).unwrap()
    }

    pub fn trusting(&self, authority: &Authority) -> Tls {
        self.shown().authorities(&authority.pem).unwrap()
    }

    /// Returns the configuration of a bare rustls server.
    pub fn listener(&self) -> Arc<ServerConfig> {
        let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let (chain, key) = self.der();
        Arc::new(builder.unwrap().with_no_client_auth().with_single_cert(chain, key).unwrap())
    }

    fn der(&self) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        let chain = CertificateDer::pem_slice_iter(self.chain.as_bytes()).map(Result::unwrap).collect();
        (chain, PrivateKeyDer::from_pem_slice(self.key.as_bytes()).unwrap())
    }
}

#[allow(deprecated, reason = "the library uses the same provider")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// A terminator in front of a raw peer that listens. It takes connections until it is dropped.
pub type Front = Acceptor;

/// Returns where a raw peer binds, so that engines reach it at `endpoint`.
pub fn behind(endpoint: &str) -> &str {
    if transport::is_under_tls() { "tcp://127.0.0.1:*" } else { endpoint }
}

/// Returns where engines reach a raw peer that listens at `raw`. In a run under TLS, that is a terminator at `wanted`.
pub fn front(raw: Endpoint, wanted: &str) -> (Endpoint, Option<Front>) {
    tcp::claim(raw.as_str());
    if !transport::is_under_tls() {
        return (raw, None);
    }
    threads::own();
    // The port of an earlier peer may take a moment to become free.
    let (at, mut listener) = (wanted.trim_start_matches("tcp://").replace('*', "0"), None);
    wait_until(wanted, || {
        listener = TcpListener::bind(&at).ok();
        listener.is_some()
    });
    let front = Acceptor::new(listener.unwrap(), move |secured| {
        if let Ok(plain) = TcpStream::connect(address(&raw)) {
            let connection = ServerConnection::new(USUAL.1.listener()).unwrap();
            thread::spawn(move || join(connection.into(), secured, plain));
        }
    });
    let endpoint: Endpoint = front.address.try_into().unwrap();
    tcp::claim(endpoint.as_str());
    (endpoint, Some(front))
}

/// Returns what a raw peer dials to reach an engine. In a run under TLS, that is a terminator for one connection.
pub fn through(engine: &Endpoint) -> Endpoint {
    tcp::claim(engine.as_str());
    if !transport::is_under_tls() {
        return engine.clone();
    }
    crate::threads::own();
    let (listener, to) = (TcpListener::bind((LOOPBACK, 0)).unwrap(), address(engine));
    let endpoint: Endpoint = listener.local_addr().unwrap().try_into().unwrap();
    tcp::claim(endpoint.as_str());
    thread::spawn(move || {
        let connection = ClientConnection::new(USUAL.0.dialler(&USUAL.1), to.ip().into()).unwrap();
        if let (Ok((plain, _)), Ok(secured)) = (listener.accept(), TcpStream::connect(to)) {
            join(connection.into(), secured, plain);
        }
    });
    endpoint
}

pub fn address(endpoint: &Endpoint) -> SocketAddr {
    endpoint.as_str().split_once("://").unwrap().1.parse().unwrap()
}

/// Passes bytes between two sockets until both have ended.
fn join(mut connection: Connection, mut secured: TcpStream, mut plain: TcpStream) {
    for stream in [&secured, &plain] {
        stream.set_nonblocking(false).and_then(|()| stream.set_nodelay(true)).unwrap();
    }
    connection.set_buffer_limit(None);
    if connection.complete_io(&mut secured).is_err() {
        return;
    }
    let connection = Mutex::new(connection);
    let (mut from, mut to) = (plain.try_clone().unwrap(), secured.try_clone().unwrap());
    thread::scope(|scope| {
        scope.spawn(|| {
            let (mut buffer, mut ciphertext) = (vec![0; 16 << 10], Vec::new());
            while let Ok(bytes @ 1..) = from.read(&mut buffer) {
                let mut connection = connection.lock().unwrap();
                connection.writer().write_all(&buffer[..bytes]).unwrap();
                while connection.wants_write() {
                    connection.write_tls(&mut ciphertext).unwrap();
                }
                drop(connection);
                if to.write_all(&std::mem::take(&mut ciphertext)).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(Shutdown::Write);
        });
        let (mut buffer, mut bytes) = ([0; 4096], 0);
        loop {
            let (mut connection, mut text) = (connection.lock().unwrap(), Vec::new());
            let mut ciphertext = &buffer[..bytes];
            let is_closed = loop {
                let is_closed = connection.reader().read_to_end(&mut text).is_ok();
                if is_closed || ciphertext.is_empty() {
                    break is_closed;
                }
                connection.read_tls(&mut ciphertext).unwrap();
                connection.process_new_packets().unwrap();
            };
            drop(connection);
            bytes = if plain.write_all(&text).is_err() || is_closed {
                0
            } else {
                secured.read(&mut buffer).unwrap_or(0)
            };
            if bytes == 0 {
                break;
            }
        }
        let _ = plain.shutdown(Shutdown::Write);
    });
}
