//! Service records: the head, the content of each command, and the table of who may send which command on
//! which lane.

use std::ops::RangeInclusive;

use super::admission::Admission;
use super::bytes::{DecodeError, Fault, Reader, put_bytes8};
use super::calls::{CANCELS_MAX, TIME_BYTES};
use super::grant::Grant;
use super::outcome::Outcome;
use super::reject::RejectReason;
use super::streams::MORE_MAX;
use super::values::{Command, Correlation, HostState, Lane, Name, ProbeId, Sender, TopologyKind};

/// The most payload parts of an application record.
pub(crate) const PARTS_MAX: usize = 255;

pub(crate) const MAGIC: [u8; 2] = [0x5A, 0x4D];
const MAJOR: u8 = 1;
const FLAGS: u8 = 0;
/// The position of the body in a head.
pub(super) const BODY_AT: usize = 5;

/// The parsed head of a service record. The payload parts after the head belong to the application, and pass
/// through unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Record<'a> {
    /// The dialler introduces itself.
    Hello(Admission<'a>),
    /// The acceptor introduces itself and admits the dialler.
    Admit(Admission<'a>),
    /// The sender refuses this connection. A reject is never answered.
    Reject(RejectReason),
    /// A node's state, weights or extensions have changed.
    Update(Admission<'a>),
    /// A probe: is the peer alive?
    LivenessProbe(ProbeId),
    /// The ACK to the probe with this id.
    LivenessAck(ProbeId),
    /// More credit for this lane, and what the receiver has handled.
    Grant(Grant),
    /// The receiver asks for the credit that the sender does not need.
    Reclaim,
    /// The answer: the sender gives up this much credit.
    Release(u64),
    /// The next bytes of a large record.
    Fragment,
    /// The sender is about to close the connection.
    Closing,
    /// The sender has seen the notice of this revision that its peer leaves. It had accepted this many records
    /// for the lane by then, and starts no further call.
    LastCall { revision: u64, records: u64 },
    /// A message to the node.
    NodeSend,
    /// A request to the node.
    NodeRequest { correlation: Correlation },
    /// A message to a channel.
    ChannelSend { channel: Name<'a> },
    /// A request to a channel.
    ChannelRequest { correlation: Correlation, channel: Name<'a> },
    /// A request to a channel or to the node, with the milliseconds for which its caller waits. If it `is_streamed`, the caller takes pieces.
    TimedRequest { correlation: Correlation, millis: u32, channel: Option<Name<'a>>, is_streamed: bool },
    /// A part of a streamed reply.
    Piece { correlation: Correlation },
    /// New limits for streamed replies.
    More(&'a [u8]),
    /// The requests that their caller has given up.
    Cancel(&'a [u8]),
    /// The result of a request.
    Reply { correlation: Correlation, outcome: Outcome },
}

/// The kinds of application records, as far as their counts differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Payload {
    Message,
    Request,
    /// A reply or a piece.
    Answer,
}

/// Whether the table in WIRE.md lets this sender send a record on this lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Allowed {
    /// The record is allowed.
    Yes,
    /// The record is allowed only until the connection's completion lane is up. It is an orderly close during
    /// the opening.
    BeforeCompletion,
    /// The record is a protocol error.
    No,
}

impl Command {
    /// Returns the command of a head that begins as it must.
    #[inline]
    pub(crate) fn of_head(head: &[u8]) -> Option<Self> {
        let &[0x5A, 0x4D, MAJOR, command, FLAGS, ..] = head else { return None };
        Self::from_number(command)
    }

    /// Returns the command that a head has if it is valid. Checks nothing else.
    #[inline(always)]
    pub(crate) fn hinted_by(head: &[u8]) -> Option<Self> {
        Self::from_number(*head.get(3)?)
    }
}

impl<'a> Record<'a> {
    /// Parses the head of a record with `parts` payload parts. Borrows from `head` and allocates nothing.
    pub fn parse(head: &'a [u8], parts: usize) -> Result<Self, DecodeError> {
        let &[0x5A, 0x4D, MAJOR, command, FLAGS, ..] = head else {
            return Err(head_fault(head));
        };
        let Some(command) = Command::from_number(command) else {
            return Err(Fault::Command { command }.at(3));
        };
        let mut body = Reader::new(head, BODY_AT);
        let record = match command {
            Command::Hello => return Self::parse_admission(Self::Hello, body, parts),
            Command::Admit => return Self::parse_admission(Self::Admit, body, parts),
            Command::Update => return Self::parse_admission(Self::Update, body, parts),
            Command::Reject => Self::Reject(RejectReason::from_number(body.u32("reason")?)),
            Command::LivenessProbe => Self::LivenessProbe(probe_id(&mut body)?),
            Command::LivenessAck => Self::LivenessAck(probe_id(&mut body)?),
            Command::Grant => Self::Grant(Grant::read(&mut body)?),
            Command::Reclaim => Self::Reclaim,
            Command::Release => Self::Release(body.u64("cost")?),
            Command::Fragment => Self::Fragment,
            Command::Cancel => {
                Self::Cancel(body.take("requests", ((head.len() - BODY_AT) / 8).clamp(1, CANCELS_MAX) * 8)?)
            }
            Command::More => {
                Self::More(body.take("limits", ((head.len() - BODY_AT) / 16).clamp(1, MORE_MAX) * 16)?)
            }
            Command::Closing => Self::Closing,
            Command::LastCall => {
                Self::LastCall { revision: body.u64("revision")?, records: body.u64("records")? }
            }
            _ => Self::read_payload(command, &mut body)?,
        };
        record.ending(body, parts)
    }

    /// Parses a valid application record, and returns `None` for any other. `command` is [that of the head](Command::of_head).
    #[inline(always)]
    pub(crate) fn parse_payload(command: Command, head: &'a [u8], parts: usize) -> Option<Self> {
        let mut body = Reader::new(head, BODY_AT);
        let record = Self::read_payload(command, &mut body).ok()?;
        (body.is_at_end() && record.parts().contains(&parts)).then_some(record)
    }

    #[inline(always)]
    fn read_payload(command: Command, body: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok(match command {
            Command::NodeSend => Self::NodeSend,
            Command::NodeRequest => Self::NodeRequest { correlation: correlation(body)? },
            Command::ChannelSend => Self::ChannelSend { channel: channel(body)? },
            Command::ChannelRequest => {
                Self::ChannelRequest { correlation: correlation(body)?, channel: channel(body)? }
            }
            Command::Piece => Self::Piece { correlation: correlation(body)? },
            Command::TimedRequest | Command::StreamRequest => Self::TimedRequest {
                is_streamed: command == Command::StreamRequest,
                correlation: correlation(body)?,
                millis: body.u32("time left")?,
                channel: if body.is_at_end() { None } else { Some(channel(body)?) },
            },
            Command::Reply => Self::Reply {
                correlation: correlation(body)?,
                outcome: body.checked("outcome", Reader::u8, Outcome::from_number)?,
            },
            _ => return Err(Fault::Command { command: command.number() }.at(3)),
        })
    }

    /// Returns the channel that the head of a message names, or `None` if the message goes to the node.
    /// Checks nothing, so `head` must have been parsed before.
    #[inline]
    pub fn channel_of(head: &[u8]) -> Option<Name<'_>> {
        head.get(BODY_AT + 1..).map(Name::understood)
    }

    /// Returns whether a head has the command of a request. Checks nothing else.
    pub(crate) fn is_request(head: &[u8]) -> bool {
        let command = Command::hinted_by(head);
        matches!(
            command,
            Some(
                Command::NodeRequest
                    | Command::ChannelRequest
                    | Command::TimedRequest
                    | Command::StreamRequest
            )
        )
    }

    /// Returns the correlation of a timed request and the field with its time left, or `None` for any other head.
    pub(crate) fn time_field(head: &mut [u8]) -> Option<(Correlation, &mut [u8; TIME_BYTES])> {
        let command = Command::hinted_by(head);
        if !matches!(command, Some(Command::TimedRequest | Command::StreamRequest)) {
            return None;
        }
        let (correlation, rest) = head.get_mut(BODY_AT..)?.split_first_chunk_mut()?;
        Some((Correlation::new(u64::from_be_bytes(*correlation))?, rest.first_chunk_mut()?))
    }

    /// Returns whether a head is that of the request with this correlation, without parsing it.
    #[inline]
    pub(crate) fn is_request_with(head: &[u8], correlation: Correlation) -> bool {
        head.get(BODY_AT..).and_then(<[u8]>::first_chunk) == Some(&correlation.get().to_be_bytes())
            && Self::is_request(head)
    }

    /// Returns the correlation in the head of a reply, without parsing the rest.
    pub(crate) fn replied_to(head: &[u8]) -> Option<u64> {
        let body = head.get(BODY_AT..).filter(|_| Command::of_head(head) == Some(Command::Reply))?;
        body.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// Never inlined: parsing an application record should not pay for the size of an admission.
    #[inline(never)]
    fn parse_admission(
        record: fn(Admission<'a>) -> Self,
        mut body: Reader<'a>,
        parts: usize,
    ) -> Result<Self, DecodeError> {
        record(Admission::read(&mut body)?).ending(body, parts)
    }

    /// Returns this record if its body ends here and its command takes this many payload parts.
    #[inline]
    fn ending(self, body: Reader<'_>, parts: usize) -> Result<Self, DecodeError> {
        body.end()?;
        if self.parts().contains(&parts) { Ok(self) } else { Err(Fault::Parts { parts }.at(3)) }
    }

    /// Appends the head to `out`. Keeps the earlier content of `out`, so the caller clears a buffer that it
    /// reuses.
    #[inline(always)]
    pub fn emit(&self, out: &mut Vec<u8>) {
        put_head(self.command(), out);
        match *self {
            Self::Hello(admission) | Self::Admit(admission) | Self::Update(admission) => {
                out.extend_from_slice(admission.body());
            }
            Self::Reject(reason) => out.extend_from_slice(&reason.number().to_be_bytes()),
            Self::LivenessProbe(id) | Self::LivenessAck(id) => out.extend_from_slice(&id.get().to_be_bytes()),
            Self::Cancel(entries) | Self::More(entries) => out.extend_from_slice(entries),
            Self::TimedRequest { correlation, millis, channel, .. } => {
                out.extend_from_slice(&correlation.get().to_be_bytes());
                out.extend_from_slice(&millis.to_be_bytes());
                if let Some(channel) = channel {
                    put_bytes8(out, channel.as_bytes());
                }
            }
            Self::Grant(grant) => grant.emit(out),
            Self::LastCall { revision, records } => {
                out.extend_from_slice(&revision.to_be_bytes());
                out.extend_from_slice(&records.to_be_bytes());
            }
            Self::Release(cost) => out.extend_from_slice(&cost.to_be_bytes()),
            Self::NodeSend | Self::Fragment | Self::Closing | Self::Reclaim => {}
            Self::NodeRequest { correlation } | Self::Piece { correlation } => {
                out.extend_from_slice(&correlation.get().to_be_bytes());
            }
            Self::ChannelSend { channel } => put_bytes8(out, channel.as_bytes()),
            Self::ChannelRequest { correlation, channel } => {
                out.extend_from_slice(&correlation.get().to_be_bytes());
                put_bytes8(out, channel.as_bytes());
            }
            Self::Reply { correlation, outcome } => {
                out.extend_from_slice(&correlation.get().to_be_bytes());
                out.push(outcome.number());
            }
        }
    }

    /// Returns the command.
    #[inline]
    pub(crate) const fn command(&self) -> Command {
        match self {
            Self::Hello(_) => Command::Hello,
            Self::Admit(_) => Command::Admit,
            Self::Reject(_) => Command::Reject,
            Self::Update(_) => Command::Update,
            Self::LivenessProbe(_) => Command::LivenessProbe,
            Self::LivenessAck(_) => Command::LivenessAck,
            Self::Grant(_) => Command::Grant,
            Self::Reclaim => Command::Reclaim,
            Self::Release(_) => Command::Release,
            Self::Fragment => Command::Fragment,
            Self::Cancel(_) => Command::Cancel,
            Self::TimedRequest { is_streamed: false, .. } => Command::TimedRequest,
            Self::TimedRequest { is_streamed: true, .. } => Command::StreamRequest,
            Self::Piece { .. } => Command::Piece,
            Self::More(_) => Command::More,
            Self::Closing => Command::Closing,
            Self::LastCall { .. } => Command::LastCall,
            Self::NodeSend => Command::NodeSend,
            Self::NodeRequest { .. } => Command::NodeRequest,
            Self::ChannelSend { .. } => Command::ChannelSend,
            Self::ChannelRequest { .. } => Command::ChannelRequest,
            Self::Reply { .. } => Command::Reply,
        }
    }

    /// Returns the length of an application record's head.
    #[inline]
    pub fn head_bytes(&self) -> usize {
        debug_assert!(self.carries_payload());
        BODY_AT
            + match self {
                Self::NodeRequest { .. } | Self::Piece { .. } => 8,
                Self::ChannelSend { channel } => 1 + channel.as_bytes().len(),
                Self::ChannelRequest { channel, .. } => 9 + channel.as_bytes().len(),
                Self::Reply { .. } => 9,
                Self::TimedRequest { channel, .. } => {
                    12 + channel.map_or(0, |channel| 1 + channel.as_bytes().len())
                }
                _ => 0,
            }
    }

    /// Returns the kind of an application record.
    #[inline]
    pub(crate) const fn payload(&self) -> Payload {
        match self {
            Self::NodeSend | Self::ChannelSend { .. } => Payload::Message,
            Self::Reply { .. } | Self::Piece { .. } => Payload::Answer,
            _ => Payload::Request,
        }
    }

    /// Returns whether this is a one-way message.
    #[inline]
    pub(crate) const fn is_message(&self) -> bool {
        matches!(self, Self::NodeSend | Self::ChannelSend { .. })
    }

    /// Returns the correlation of a request, its channel, and the milliseconds for which its caller waits.
    #[inline]
    pub(crate) const fn request(&self) -> Option<(Correlation, Option<Name<'a>>, u32)> {
        match *self {
            Self::NodeRequest { correlation } => Some((correlation, None, u32::MAX)),
            Self::ChannelRequest { correlation, channel } => Some((correlation, Some(channel), u32::MAX)),
            Self::TimedRequest { correlation, millis, channel, .. } => Some((correlation, channel, millis)),
            _ => None,
        }
    }

    /// Returns whether this is an application record, which goes to the host and not to the engine.
    #[inline]
    pub const fn carries_payload(&self) -> bool {
        self.command().number() >= Command::NodeSend.number()
    }

    /// Returns whether this is new work for the host: a message or a request, but not a reply or a piece.
    #[inline]
    pub(crate) const fn carries_new_work(&self) -> bool {
        self.carries_payload() && !matches!(self, Self::Reply { .. } | Self::Piece { .. })
    }

    /// Returns whether only a peer with credit may send this record.
    #[inline]
    pub(crate) const fn needs_credit(&self) -> bool {
        matches!(
            self,
            Self::Grant(_)
                | Self::Reclaim
                | Self::Release(_)
                | Self::Fragment
                | Self::Closing
                | Self::LastCall { .. }
        )
    }

    /// Returns how many payload parts may follow this head.
    #[inline]
    pub(crate) const fn parts(&self) -> RangeInclusive<usize> {
        match self {
            Self::NodeSend
            | Self::NodeRequest { .. }
            | Self::ChannelSend { .. }
            | Self::TimedRequest { .. }
            | Self::Piece { .. }
            | Self::ChannelRequest { .. } => 1..=PARTS_MAX,
            Self::Reply { outcome: Outcome::Reply, .. } => 0..=PARTS_MAX,
            Self::Fragment => 1..=1,
            _ => 0..=0,
        }
    }

    /// Returns whether `sender` may send this record on this lane. Ignores the phase of the connection.
    #[inline(always)]
    pub(crate) fn allowed(&self, topology: TopologyKind, lane: Lane, sender: Sender) -> Allowed {
        let command = match self {
            // These go where the plain request goes.
            Self::TimedRequest { channel: None, .. } => Command::NodeRequest,
            Self::TimedRequest { .. } | Self::Cancel(_) | Self::More(_) => Command::ChannelRequest,
            Self::Piece { .. } => Command::Reply,
            _ => self.command(),
        };
        let allowed = match (topology, lane) {
            (TopologyKind::ClientServer, Lane::Completion) => false,
            _ if self.needs_credit() => command != Command::LastCall || lane == Lane::Application,
            (TopologyKind::RouteMesh, Lane::Application) => match command {
                Command::LivenessProbe
                | Command::LivenessAck
                | Command::NodeSend
                | Command::NodeRequest
                | Command::ChannelSend
                | Command::ChannelRequest => true,
                Command::Update => return self.allowed_while_opening(),
                _ => opens_lane(command, sender),
            },
            (TopologyKind::RouteMesh, Lane::Completion) => match command {
                Command::Update | Command::Reply => true,
                _ => opens_lane(command, sender),
            },
            (TopologyKind::ClientServer, Lane::Application) => match command {
                Command::LivenessProbe | Command::LivenessAck | Command::Update => true,
                Command::ChannelSend | Command::ChannelRequest => sender == Sender::Dialler,
                Command::Reply => sender == Sender::Acceptor,
                _ => opens_lane(command, sender),
            },
        };
        if allowed { Allowed::Yes } else { Allowed::No }
    }

    /// Allows an update on a RouteMesh application lane only if it is an orderly close. Updates belong to the
    /// completion lane, but an orderly close cannot wait for that lane.
    fn allowed_while_opening(&self) -> Allowed {
        match self {
            Self::Update(admission) if admission.state() == HostState::Stopped => Allowed::BeforeCompletion,
            _ => Allowed::No,
        }
    }
}

/// Returns true if the command opens or refuses a lane and `sender` may send that command. The rule is the
/// same for all lanes and topologies.
const fn opens_lane(command: Command, sender: Sender) -> bool {
    match command {
        Command::Hello => matches!(sender, Sender::Dialler),
        Command::Admit => matches!(sender, Sender::Acceptor),
        Command::Reject => true,
        _ => false,
    }
}

/// Appends the five bytes that every head begins with.
#[inline]
pub(super) fn put_head(command: Command, out: &mut Vec<u8>) {
    out.extend_from_slice(&head_of(command));
}

pub(super) const fn head_of(command: Command) -> [u8; BODY_AT] {
    [MAGIC[0], MAGIC[1], MAJOR, command.number(), FLAGS]
}

#[inline]
fn probe_id(body: &mut Reader<'_>) -> Result<ProbeId, DecodeError> {
    body.checked("id", Reader::u64, ProbeId::new)
}

#[inline]
fn correlation(body: &mut Reader<'_>) -> Result<Correlation, DecodeError> {
    body.checked("correlation", Reader::u64, Correlation::new)
}

#[inline]
fn channel<'a>(body: &mut Reader<'a>) -> Result<Name<'a>, DecodeError> {
    Name::read(body, "channel")
}

/// Returns the fault in the first five bytes.
#[cold]
fn head_fault(head: &[u8]) -> DecodeError {
    match *head {
        [0x5A, 0x4D, MAJOR, _, flags, ..] => Fault::Flags { flags }.at(4),
        [] | [0x5A] | [0x5A, 0x4D] | [0x5A, 0x4D, MAJOR, ..] => Fault::Truncated { what: "head" }.at(0),
        [0x5A, 0x4D, major, ..] => Fault::Major { major }.at(2),
        _ => Fault::Magic.at(0),
    }
}
