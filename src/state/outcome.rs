//! Decides whether a drain was complete, from how each of its waits has ended. This module must not know a connection.
//!
//! A drain waits for the host's own work, and for the last record of each peer, publisher and session. The code that
//! ends such a wait only reports the facts, as a [`WaitEnd`]. [`WaitEnd::loss`] alone judges them. Three rules keep a
//! new way to end from passing for a success:
//!
//! * The matches here have no arm for "anything else is fine", so a new reason must be judged before it compiles.
//! * Each connection and session reports its end where it is freed, however it got there. A publisher's stream must
//!   show there that its last record was found and delivered.
//! * A drain of the host is complete only once its stop has been reported, and found to be in order.

use super::peer::LostReason;
use super::session_view::SessionEnd;
use crate::fanout::StreamPosition;
use crate::liveness::Silence;

/// How one wait of a drain has ended.
#[derive(Debug, Clone, Copy)]
pub(crate) enum WaitEnd {
    /// The host has got the call that a peer has named as its last.
    LastCallTaken,
    /// A source that cannot name its last record has sent none for the quiet period.
    Quiet,
    /// A peer has used up its time or its records, and has not named its last call.
    LastCallAbandoned,
    /// A message has come too late, and was dropped.
    MessageRefused,
    /// A publisher has marked the end of its stream. `has_loss` says that records may be missing before the marker,
    /// which no gap has reported.
    Marker { has_loss: bool },
    /// The connection of a client, a server or a mesh node has ended. `unhandled` of its records have not reached the
    /// host, and `unconfirmed` of our messages may not have reached the peer.
    Peer { reason: LostReason, has_credit: bool, unhandled: u64, unconfirmed: u64 },
    /// The connection to a publisher has ended.
    Publisher { reason: LostReason, stream: StreamPosition },
    /// A session has ended.
    Session { end: SessionEnd, is_reset: bool },
    /// The handler has panicked, and so has not finished its work.
    Panic,
    /// The host has stopped or dropped its engine.
    Interrupted,
    /// The engine has stopped. `lost` is what [`Losses`] has gained during the drain.
    Stop { is_late: bool, lost: Losses },
}

/// The engine's running counts of known losses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Losses {
    /// The records that have arrived but not reached the host, or were published and dropped.
    pub(crate) records: u64,
    /// The subscribers that have left, and may not have read all that was written to them.
    pub(crate) subscribers: u64,
}

impl Losses {
    pub(crate) const NONE: Self = Self { records: 0, subscribers: 0 };

    pub(crate) fn since(self, earlier: Self) -> Self {
        Self {
            records: self.records.saturating_sub(earlier.records),
            subscribers: self.subscribers.saturating_sub(earlier.subscribers),
        }
    }
}

/// What the end of a wait may have cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    None,
    /// Only records that this host has sent. The drain of one registration does not cover those.
    Output,
    /// Records for this host.
    Input,
}

impl WaitEnd {
    pub(crate) fn loss(self) -> Loss {
        let input_unless = |is_whole| if is_whole { Loss::None } else { Loss::Input };
        match self {
            Self::LastCallTaken | Self::Quiet => Loss::None,
            Self::Marker { has_loss } => input_unless(!has_loss),
            Self::Peer { reason, has_credit, unhandled, unconfirmed } => {
                // Without credit, nothing tells how many records were left in the socket, and nothing confirms ours.
                if unhandled > 0 || !has_credit && may_leave_input_unread(reason) {
                    Loss::Input
                } else if matches!(reason, LostReason::Silence(_)) || has_credit && unconfirmed > 0 {
                    Loss::Output
                } else {
                    Loss::None
                }
            }
            Self::Publisher { reason, stream } => input_unless(match stream {
                StreamPosition::Delivered => true,
                StreamPosition::Behind => false,
                // A disconnect after the cancel may be a reset that the cancel has caused.
                StreamPosition::Cancelled | StreamPosition::LiveNumbered => reason == LostReason::Orderly,
                StreamPosition::LiveClassic => reason == LostReason::Transport,
            }),
            // The close of an accepted client, or of a dialled server, follows its last packet.
            Self::Session { end, is_reset } => input_unless(
                matches!(end, SessionEnd::PeerClosed(_) | SessionEnd::Closed(_))
                    || end == SessionEnd::Disconnected && !is_reset,
            ),
            // At the deadline, closes end without their confirmation, so records may be lost that no counter shows.
            Self::Stop { is_late, lost } => input_unless(!is_late && lost == Losses::NONE),
            Self::LastCallAbandoned | Self::MessageRefused | Self::Panic | Self::Interrupted => Loss::Input,
        }
    }
}

/// Returns whether the engine has given a peer up without reading its socket to the end.
fn may_leave_input_unread(reason: LostReason) -> bool {
    match reason {
        // The peer has ended the connection, or has fallen silent behind its last record.
        LostReason::Orderly
        | LostReason::Transport
        | LostReason::Rejected(_)
        | LostReason::Replaced
        | LostReason::NeverReady
        | LostReason::Silence(Silence::NoAnswer)
        // The host has ended it. In a drain, the wait for the peer's last call has then had its own end.
        | LostReason::Closed
        | LostReason::Retired
        | LostReason::Unregistered
        | LostReason::Stopped => false,
        LostReason::Silence(_)
        | LostReason::Protocol
        | LostReason::Unverified
        | LostReason::KeyRevoked
        | LostReason::Untrusted => true,
    }
}

/// The result of the host's last drain or relocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The engine has not stopped at the end of one.
    Open,
    Complete,
    /// Accepted work may be lost.
    Incomplete,
}

impl Outcome {
    pub(crate) fn note(&mut self, end: WaitEnd) {
        if end.loss() != Loss::None {
            *self = Self::Incomplete;
        } else if *self == Self::Open && matches!(end, WaitEnd::Stop { .. }) {
            *self = Self::Complete;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IN_ORDER: WaitEnd = WaitEnd::Stop { is_late: false, lost: Losses::NONE };

    fn outcome_of(ends: &[WaitEnd]) -> Outcome {
        let mut outcome = Outcome::Open;
        for end in ends {
            outcome.note(*end);
        }
        outcome
    }

    #[test]
    fn a_drain_is_complete_only_after_a_stop_that_no_loss_has_preceded() {
        assert_eq!(outcome_of(&[WaitEnd::Quiet, WaitEnd::LastCallTaken]), Outcome::Open);
        assert_eq!(outcome_of(&[WaitEnd::Quiet, IN_ORDER]), Outcome::Complete);
        assert_eq!(outcome_of(&[WaitEnd::Panic, WaitEnd::Quiet, IN_ORDER]), Outcome::Incomplete);
        assert_eq!(outcome_of(&[WaitEnd::Stop { is_late: true, lost: Losses::NONE }]), Outcome::Incomplete);
    }

    #[test]
    fn a_stream_is_whole_only_if_it_was_delivered_or_its_publisher_has_ended_it() {
        use LostReason::{Orderly, Protocol, Stopped, Transport};
        let whole_ends = [
            (StreamPosition::Delivered, &[Orderly, Transport, Protocol, Stopped][..]),
            (StreamPosition::Behind, &[]),
            (StreamPosition::Cancelled, &[Orderly]),
            (StreamPosition::LiveNumbered, &[Orderly]),
            (StreamPosition::LiveClassic, &[Transport]),
        ];
        for (stream, expected) in whole_ends {
            let is_whole = |&reason: &LostReason| WaitEnd::Publisher { reason, stream }.loss() == Loss::None;
            let whole: Vec<_> =
                [Orderly, Transport, Protocol, Stopped].into_iter().filter(is_whole).collect();
            assert_eq!(whole, expected, "{stream:?}");
        }
    }
}
