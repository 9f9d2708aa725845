//! The admission that this node sends. Its typed values cannot form an illegal admission.

use thiserror::Error;

use super::bytes::{HEAD_BYTES_MAX, put_bytes8, put_text16};
use super::record::{BODY_AT, put_head};
use super::values::{Command, HostState, Lane, Name, ObjectRole, Pair, Revision, TopologyKind};
use crate::endpoint::Endpoint;
use crate::name::{ChannelName, Generation, MeshName, Rid, SecurityId, Weight};

/// The role of a node in its topology.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Service {
    /// A node of a RouteMesh. `completion` is its endpoint for completion lanes, if it listens.
    RouteMesh { mesh: MeshName, role: ObjectRole, completion: Option<Endpoint> },
    /// A client of a ClientServer channel. `max_message` is the largest record that it takes, in bytes; 0
    /// means no limit.
    Client { channel: ChannelName, max_message: u32 },
    /// A server of a ClientServer channel. `max_message` means the same as for a client.
    Server { channel: ChannelName, max_message: u32 },
}

/// The part of an admission that stays the same for one lifecycle generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) service: Service,
    pub(crate) rid: Rid,
    pub(crate) generation: Generation,
    pub(crate) security: SecurityId,
    /// The node's endpoint for application lanes, if it listens.
    pub(crate) endpoint: Option<Endpoint>,
}

/// The record that carries an admission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Announce {
    /// The dialler's first record on a lane.
    Hello,
    /// The acceptor's answer to a hello.
    Admit,
    /// A later change.
    Update,
}

/// The content of this node's hello, admit and update, except for lane and pair. These two belong to the
/// connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AdmissionBody {
    identity: Identity,
    revision: Revision,
    state: HostState,
    /// In strictly ascending order of name.
    channels: Vec<(ChannelName, Weight)>,
    /// In strictly ascending order of id.
    extensions: Vec<(u8, Box<[u8]>)>,
}

/// The reason why an admission cannot be made. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum AdmissionBodyError {
    /// The same channel was given twice. (A Server membership is a channel that the node serves, with its
    /// weight.)
    #[error("channel {channel} is given twice")]
    DuplicateChannel { channel: ChannelName },
    /// The same extension was given twice.
    #[error("extension {id} is given twice")]
    DuplicateExtension { id: u8 },
    /// There are more Server memberships than the wire can count.
    #[error("an admission can hold at most 65535 channels, not {channels}")]
    TooManyChannels { channels: usize },
    /// The record would be longer than a head may be.
    #[error("a head can hold at most {HEAD_BYTES_MAX} bytes, but the admission has {bytes}")]
    TooLong { bytes: usize },
}

impl AdmissionBody {
    /// Creates an admission from memberships and extensions in any order. Refuses a name or id that occurs
    /// twice, and more content than fits one head of 1 MiB.
    pub(crate) fn new(
        identity: Identity,
        state: HostState,
        mut channels: Vec<(ChannelName, Weight)>,
        mut extensions: Vec<(u8, Box<[u8]>)>,
    ) -> Result<Self, AdmissionBodyError> {
        if channels.len() > u16::MAX.into() {
            return Err(AdmissionBodyError::TooManyChannels { channels: channels.len() });
        }
        channels.sort_unstable();
        if let Some(twice) = channels.windows(2).find(|two| two[0].0 == two[1].0) {
            return Err(AdmissionBodyError::DuplicateChannel { channel: twice[0].0.clone() });
        }
        extensions.sort_unstable_by_key(|&(id, _)| id);
        if let Some(twice) = extensions.windows(2).find(|two| two[0].0 == two[1].0) {
            return Err(AdmissionBodyError::DuplicateExtension { id: twice[0].0 });
        }
        let body = Self { identity, revision: Revision::FIRST, state, channels, extensions };
        match body.head_bytes() {
            0..=HEAD_BYTES_MAX => Ok(body),
            bytes => Err(AdmissionBodyError::TooLong { bytes }),
        }
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(crate) const fn revision(&self) -> Revision {
        self.revision
    }

    /// Starts the revisions of this admission above those of an earlier admission.
    pub(crate) fn follow(&mut self, earlier: Revision) {
        self.revision = earlier.next();
    }

    /// Returns the Server memberships in ascending order of name.
    pub(crate) fn channels(&self) -> &[(ChannelName, Weight)] {
        &self.channels
    }

    /// Returns whether a channel is among the Server memberships. Its weight does not matter.
    pub(crate) fn serves(&self, channel: Name<'_>) -> bool {
        self.channels.binary_search_by(|(name, _)| name.as_str().as_bytes().cmp(channel.as_bytes())).is_ok()
    }

    /// Returns whether this node is an Object Client that serves no channel. Two such nodes need no
    /// connection (contract §3).
    pub(crate) fn is_bare_client(&self) -> bool {
        self.identity.service.role() == ObjectRole::Client && self.channels.is_empty()
    }

    pub(crate) const fn state(&self) -> HostState {
        self.state
    }

    /// Changes the state. If it differs from the last one, raises the revision and returns true.
    pub(crate) fn set_state(&mut self, state: HostState) -> bool {
        let news = self.state != state;
        if news {
            self.state = state;
            self.revision = self.revision.next();
        }
        news
    }

    /// Changes the weight of a membership. If the new weight differs from the old one, raises the revision
    /// and returns true. Returns `None` if there is no such membership.
    pub(crate) fn set_weight(&mut self, channel: &ChannelName, weight: Weight) -> Option<bool> {
        let at = self.channels.binary_search_by(|(name, _)| name.cmp(channel)).ok()?;
        let news = self.channels[at].1 != weight;
        if news {
            self.channels[at].1 = weight;
            self.revision = self.revision.next();
        }
        Some(news)
    }

    /// Changes the content of an extension that the admission has. If it differs, raises the revision.
    pub(crate) fn set_extension(&mut self, id: u8, content: &[u8]) {
        let changed = self.extensions.iter_mut().find(|(there, bytes)| *there == id && **bytes != *content);
        if let Some((_, bytes)) = changed {
            *bytes = content.into();
            self.revision = self.revision.next();
        }
    }

    /// Appends the head of a hello, admit or update for one lane of the connection that `pair` identifies.
    /// ClientServer has only the application lane, so its admissions ignore `lane`.
    pub(crate) fn emit(&self, announce: Announce, lane: Lane, pair: Pair, out: &mut Vec<u8>) {
        let Identity { service, rid, generation, security, endpoint } = &self.identity;
        let lane = if service.topology() == TopologyKind::RouteMesh { lane } else { Lane::Application };
        out.reserve(self.head_bytes());
        let start = out.len();

        put_head(announce.command(), out);
        let state = self.state.number();
        out.extend_from_slice(&[service.topology().number(), lane.number(), service.role().number(), state]);
        put_bytes8(out, service.name().as_bytes());
        put_bytes8(out, rid.as_bytes());
        for number in [generation.get(), self.revision.get(), pair.get()] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        put_bytes8(out, security.as_str().as_bytes());
        put_text16(out, text(endpoint.as_ref()));
        put_text16(out, text(service.completion()));
        out.extend_from_slice(&service.max_message().to_be_bytes());

        out.extend_from_slice(&(self.channels.len() as u16).to_be_bytes());
        for (name, weight) in &self.channels {
            put_bytes8(out, name.as_str().as_bytes());
            out.extend_from_slice(&weight.get().to_be_bytes());
        }
        out.extend_from_slice(&(self.extension_bytes() as u32).to_be_bytes());
        for (id, bytes) in &self.extensions {
            out.push(*id);
            out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
            out.extend_from_slice(bytes);
        }
        debug_assert_eq!(out.len() - start, self.head_bytes());
    }

    /// Returns the length of a head that carries this admission.
    fn head_bytes(&self) -> usize {
        // Four numbers of one byte, three lengths of one byte, three numbers of eight bytes, two lengths of
        // two bytes, the limit on records, the count of channels, and the total length of the extensions.
        const FIXED: usize = BODY_AT + 4 + 3 + 3 * 8 + 2 * 2 + 4 + 2 + 4;
        let Identity { service, rid, security, endpoint, .. } = &self.identity;
        FIXED
            + service.name().as_bytes().len()
            + rid.as_bytes().len()
            + security.as_str().len()
            + text(endpoint.as_ref()).len()
            + text(service.completion()).len()
            + self.channels.iter().map(|(name, _)| 1 + name.as_str().len() + 2).sum::<usize>()
            + self.extension_bytes()
    }

    fn extension_bytes(&self) -> usize {
        self.extensions.iter().map(|(_, bytes)| 1 + 4 + bytes.len()).sum()
    }
}

impl Announce {
    const fn command(self) -> Command {
        match self {
            Self::Hello => Command::Hello,
            Self::Admit => Command::Admit,
            Self::Update => Command::Update,
        }
    }
}

impl Service {
    pub(crate) const fn topology(&self) -> TopologyKind {
        match self {
            Self::RouteMesh { .. } => TopologyKind::RouteMesh,
            Self::Client { .. } | Self::Server { .. } => TopologyKind::ClientServer,
        }
    }

    pub(crate) const fn role(&self) -> ObjectRole {
        match self {
            Self::RouteMesh { role, .. } => *role,
            Self::Client { .. } => ObjectRole::Client,
            Self::Server { .. } => ObjectRole::Server,
        }
    }

    pub(crate) fn name(&self) -> Name<'_> {
        match self {
            Self::RouteMesh { mesh, .. } => mesh.into(),
            Self::Client { channel, .. } | Self::Server { channel, .. } => channel.into(),
        }
    }

    const fn completion(&self) -> Option<&Endpoint> {
        match self {
            Self::RouteMesh { completion, .. } => completion.as_ref(),
            Self::Client { .. } | Self::Server { .. } => None,
        }
    }

    const fn max_message(&self) -> u32 {
        match self {
            Self::RouteMesh { .. } => 0,
            Self::Client { max_message, .. } | Self::Server { max_message, .. } => *max_message,
        }
    }
}

fn text(endpoint: Option<&Endpoint>) -> &str {
    endpoint.map_or("", Endpoint::as_str)
}
