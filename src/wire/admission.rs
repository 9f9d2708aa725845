//! An admission is a node's description of itself: its name, state, endpoints and channels. A peer sends one
//! in each hello, admit and update. This file reads them, and decides what may change from one to the next.

use std::cmp::Ordering;

use thiserror::Error;

use super::bytes::{DecodeError, Fault, Reader};
use super::values::{HostState, Lane, Name, ObjectRole, Pair, Revision, Sender, TopologyKind};
use crate::endpoint::Endpoint;
use crate::name::{Generation, Weight};

/// A parsed admission body. Every field was checked, and none was copied.
///
/// The fields fit the topology, as WIRE.md demands. A ClientServer admission has the application lane, a
/// role, and no completion endpoint. A RouteMesh admission has its limit on records in an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Admission<'a> {
    body: &'a [u8],
    topology: TopologyKind,
    lane: Lane,
    role: ObjectRole,
    state: HostState,
    name: Name<'a>,
    rid: &'a [u8],
    generation: Generation,
    revision: Revision,
    pair: Pair,
    security: &'a str,
    endpoint: Option<&'a str>,
    completion: Option<&'a str>,
    max_message: u32,
    channels: &'a [u8],
    extensions: &'a [u8],
}

impl<'a> Admission<'a> {
    /// Parses a separate body. The positions in errors count from its first byte.
    pub(super) fn parse(body: &'a [u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(body, 0);
        let admission = Self::read(&mut reader)?;
        reader.end()?;
        Ok(admission)
    }

    /// Reads the body of a record. `reader` then stands after the body.
    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        reader.check_length()?;
        let start = reader.at();
        let topology = reader.checked("topology", Reader::u8, TopologyKind::from_number)?;
        let mesh = topology == TopologyKind::RouteMesh;
        Ok(Self {
            topology,
            lane: reader.checked("lane", Reader::u8, |number| {
                Lane::from_number(number).filter(|&lane| mesh || lane == Lane::Application)
            })?,
            role: reader.checked("role", Reader::u8, |number| {
                ObjectRole::from_number(number).filter(|&role| mesh || role != ObjectRole::None)
            })?,
            state: reader.checked("state", Reader::u8, HostState::from_number)?,
            name: Name::read(reader, "name")?,
            rid: reader.bytes8("rid")?,
            generation: reader.checked("generation", Reader::u64, |number| Generation::new(number).ok())?,
            revision: reader.checked("revision", Reader::u64, Revision::new)?,
            pair: reader.checked("pair", Reader::u64, Pair::new)?,
            security: reader.text8("security")?,
            endpoint: endpoint(reader, "endpoint")?,
            completion: completion(reader, mesh)?,
            max_message: reader
                .checked("max_message", Reader::u32, |bytes| (!mesh || bytes == 0).then_some(bytes))?,
            channels: channels(reader)?,
            extensions: extensions(reader)?,
            body: reader.since(start),
        })
    }

    /// Returns the bytes of the body. The engine keeps them to compare them with the next admission.
    pub(crate) fn body(&self) -> &'a [u8] {
        self.body
    }

    #[cfg(test)]
    pub(crate) fn topology(&self) -> TopologyKind {
        self.topology
    }

    /// Returns the lane that this admission opens or updates.
    pub(crate) fn lane(&self) -> Lane {
        self.lane
    }

    #[cfg(test)]
    pub(crate) fn role(&self) -> ObjectRole {
        self.role
    }

    pub(crate) fn state(&self) -> HostState {
        self.state
    }

    /// Returns the mesh name in RouteMesh, and the channel name in ClientServer.
    pub(crate) fn name(&self) -> Name<'a> {
        self.name
    }

    /// Returns the node's RID, 1 to 255 bytes.
    pub fn rid(&self) -> &'a [u8] {
        self.rid
    }

    pub(crate) fn generation(&self) -> Generation {
        self.generation
    }

    pub fn revision(&self) -> Revision {
        self.revision
    }

    pub(crate) fn pair(&self) -> Pair {
        self.pair
    }

    /// Returns the security identity, 0 to 255 bytes. An empty one claims nothing.
    pub(crate) fn security(&self) -> &'a str {
        self.security
    }

    /// Returns the node's endpoint for application lanes. It can be dialled, but its spelling may not be
    /// canonical.
    #[cfg(test)]
    pub(crate) fn endpoint(&self) -> Option<&'a str> {
        self.endpoint
    }

    /// Returns the node's endpoint for completion lanes. ClientServer has none.
    pub fn completion(&self) -> Option<&'a str> {
        self.completion
    }

    /// Returns the largest record that the node takes, head and parts together, in bytes; 0 means
    /// no limit.
    pub fn max_message(&self) -> u32 {
        match self.topology {
            TopologyKind::ClientServer => self.max_message,
            TopologyKind::RouteMesh => super::limit::announced(self.extensions()).unwrap_or(0),
        }
    }

    /// Returns the Server memberships in ascending order of name.
    pub fn channels(&self) -> Channels<'a> {
        Channels(Reader::new(self.channels, 0))
    }

    /// Returns the extensions in ascending order of id, including unknown ones.
    pub fn extensions(&self) -> Extensions<'a> {
        Extensions(Reader::new(self.extensions, 0))
    }

    /// Returns whether the node is an Object Client that serves no channel. Two such nodes need no connection
    /// (contract §3).
    pub(crate) fn is_bare_client(&self) -> bool {
        self.role == ObjectRole::Client && self.channels.is_empty()
    }

    /// Returns whether the admission fits this topology, lane and sender. If the admission in a hello does
    /// not fit, the answer is `reject 2`.
    pub(crate) fn fits(&self, topology: TopologyKind, lane: Lane, sender: Sender) -> bool {
        let role_fits = match (topology, sender) {
            (TopologyKind::RouteMesh, _) => true,
            (TopologyKind::ClientServer, Sender::Dialler) => self.role == ObjectRole::Client,
            (TopologyKind::ClientServer, Sender::Acceptor) => self.role == ObjectRole::Server,
        };
        self.topology == topology && self.lane == lane && role_fits
    }

    /// Compares the revision with that of an `earlier` admission of the same lifecycle generation. The
    /// earlier one may come from another lane or another attempt. So the comparison ignores lane and pair,
    /// which belong to the connection.
    pub(crate) fn revision_order(&self, earlier: &Admission<'_>) -> RevisionOrder {
        match self.revision.cmp(&earlier.revision) {
            Ordering::Less => RevisionOrder::Older,
            Ordering::Greater => RevisionOrder::Newer,
            Ordering::Equal if self.says_the_same(earlier) => RevisionOrder::Same,
            Ordering::Equal => RevisionOrder::Conflicting,
        }
    }

    /// Returns what this update changes in the `earlier` admission of the same connection, or why it is not
    /// allowed. An update may change only the state, the channel weights and the extensions. An update may
    /// also come on another lane than the earlier admission.
    pub fn updates(&self, earlier: &Admission<'_>) -> Result<AdmissionChange, UpdateFault> {
        if let Some(what) = self.other_identity(earlier) {
            return Err(UpdateFault::Identity { what });
        }
        if self.pair != earlier.pair {
            return Err(UpdateFault::Identity { what: "pair" });
        }
        if !self.channels().map(|(name, _)| name).eq(earlier.channels().map(|(name, _)| name)) {
            return Err(UpdateFault::Identity { what: "channels" });
        }
        match self.revision_order(earlier) {
            RevisionOrder::Same => Ok(AdmissionChange::Repeated),
            RevisionOrder::Newer => Ok(AdmissionChange::Newer),
            RevisionOrder::Older => Err(UpdateFault::Older { revision: self.revision.get() }),
            RevisionOrder::Conflicting => Err(UpdateFault::Conflicting { revision: self.revision.get() }),
        }
    }

    /// Returns the first field of the node's identity that differs.
    fn other_identity(&self, other: &Admission<'_>) -> Option<&'static str> {
        let same = [
            ("topology", self.topology == other.topology),
            ("role", self.role == other.role),
            ("name", self.name == other.name),
            ("rid", self.rid == other.rid),
            ("generation", self.generation == other.generation),
            ("security", self.security == other.security),
            ("endpoint", self.endpoint == other.endpoint),
            ("completion", self.completion == other.completion),
            ("max_message", self.max_message == other.max_message),
        ];
        same.into_iter().find_map(|(what, same)| (!same).then_some(what))
    }

    /// Returns whether both bodies have the same bytes, except for lane, revision and pair. Comparing fields
    /// is enough, because each value has only one encoding.
    fn says_the_same(&self, other: &Admission<'_>) -> bool {
        self.other_identity(other).is_none()
            && self.state == other.state
            && self.channels == other.channels
            && self.extensions == other.extensions
    }
}

/// A peer's last admission. The engine uses its content, and compares the next admission with it.
#[derive(Debug, Clone)]
pub struct KeptAdmission {
    body: Vec<u8>,
    endpoint: Option<Endpoint>,
    completion: Option<Endpoint>,
}

impl KeptAdmission {
    pub fn new(admission: &Admission<'_>) -> Self {
        // Both endpoints were checked when the record was parsed.
        let parse = |endpoint: Option<&str>| endpoint.and_then(|endpoint| Endpoint::exact(endpoint).ok());
        Self {
            body: admission.body.to_vec(),
            endpoint: parse(admission.endpoint),
            completion: parse(admission.completion),
        }
    }

    /// Returns the parsed admission.
    pub fn read(&self) -> Admission<'_> {
        Admission::parse(&self.body).expect("these bytes were read as an admission before they were kept")
    }

    /// Returns the node's endpoint for application lanes.
    pub(crate) fn endpoint(&self) -> Option<&Endpoint> {
        self.endpoint.as_ref()
    }

    /// Returns the node's endpoint for completion lanes.
    pub fn completion(&self) -> Option<&Endpoint> {
        self.completion.as_ref()
    }
}

/// The order of two admissions by their revisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RevisionOrder {
    /// The revision and the content are the same. Nothing is to be done.
    Same,
    /// The revision is higher.
    Newer,
    /// The revision is lower. A hello like this gets reject 7; an update like this is a protocol error.
    Older,
    /// The revision is the same, but the content differs. This is a protocol error.
    Conflicting,
}

/// The effect of an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdmissionChange {
    /// The update repeats the last revision and changes nothing.
    Repeated,
    /// The new admission's state, weights and extensions apply.
    Newer,
}

/// The reason why an update is a protocol error. The earlier admission stays valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum UpdateFault {
    /// The update changes a field that is fixed for the lifecycle generation.
    #[error("an update cannot change {what}")]
    Identity { what: &'static str },
    /// The revision is lower than the last one.
    #[error("revision {revision} is lower than the last one")]
    Older { revision: u64 },
    /// The revision equals the last one, but the content differs.
    #[error("revision {revision} was used before with other content")]
    Conflicting { revision: u64 },
}

/// An iterator over the Server memberships of an admission. The bytes were checked before.
#[derive(Debug, Clone)]
pub struct Channels<'a>(Reader<'a>);

impl<'a> Iterator for Channels<'a> {
    type Item = (Name<'a>, Weight);

    fn next(&mut self) -> Option<Self::Item> {
        membership(&mut self.0).ok()
    }
}

/// An iterator over the extensions of an admission. The bytes were checked before.
#[derive(Debug, Clone)]
pub struct Extensions<'a>(Reader<'a>);

impl<'a> Iterator for Extensions<'a> {
    type Item = (u8, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        extension(&mut self.0).ok()
    }
}

fn endpoint<'a>(reader: &mut Reader<'a>, what: &'static str) -> Result<Option<&'a str>, DecodeError> {
    let text = reader.text16(what)?;
    if text.is_empty() {
        return Ok(None);
    }
    let at = reader.at() - text.len();
    Endpoint::check(text).map_err(|error| Fault::Endpoint { what, error }.at(at))?;
    Ok(Some(text))
}

fn completion<'a>(reader: &mut Reader<'a>, mesh: bool) -> Result<Option<&'a str>, DecodeError> {
    let what = "completion";
    let at = reader.at();
    match endpoint(reader, what)? {
        Some(_) if !mesh => Err(Fault::NotEmpty { what }.at(at)),
        completion => Ok(completion),
    }
}

fn membership<'a>(reader: &mut Reader<'a>) -> Result<(Name<'a>, Weight), DecodeError> {
    let name = Name::read(reader, "channel")?;
    let weight = reader.checked("weight", Reader::u16, |weight| Weight::new(weight.into()).ok())?;
    Ok((name, weight))
}

/// Checks the list of memberships. Returns its bytes without the count.
fn channels<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], DecodeError> {
    let count = reader.u16("channels")?;
    let start = reader.at();
    let mut last = None;
    for _ in 0..count {
        let at = reader.at();
        let name = Some(membership(reader)?.0);
        if name <= last {
            return Err(Fault::Order { what: "channel" }.at(at));
        }
        last = name;
    }
    Ok(reader.since(start))
}

fn extension<'a>(reader: &mut Reader<'a>) -> Result<(u8, &'a [u8]), DecodeError> {
    let id = reader.u8("extension id")?;
    let length = reader.u32("extension length")?;
    Ok((id, reader.take("extension", length as usize)?))
}

/// Checks the list of extensions. Returns its bytes without the total length.
fn extensions<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], DecodeError> {
    let total = reader.u32("extensions")?;
    let start = reader.at();
    let mut items = reader.sub_reader("extensions", total as usize)?;
    let mut last = None;
    while !items.is_at_end() {
        let at = items.at();
        let id = Some(extension(&mut items)?.0);
        if id <= last {
            return Err(Fault::Order { what: "extension id" }.at(at));
        }
        last = id;
    }
    Ok(reader.since(start))
}
