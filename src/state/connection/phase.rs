//! The phases of a connection, the data of the half-closed phase, and which phase may follow which. Only
//! `protocol::lifecycle` changes a phase.

use crate::clock::{RealTime, WatchTime};
use crate::rotation::LookMark;
use crate::state::peer::{Failure, LostReason};

/// The phase of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// We dialled, and the transport is not up yet.
    Dialling,
    /// We dialled, and our hello was sent or waits for a slot.
    HelloSent,
    /// The peer dialled, and has sent nothing valid yet.
    AwaitingHello,
    /// The peer dialled, and its hello is held until an older connection of the same peer has ended.
    AwaitingReplacement,
    /// RouteMesh: the application lane is admitted, and the completion lane is not yet.
    AwaitingCompletion,
    /// The peer dialled, and our admit was sent. The peer's first probe makes the connection ready.
    ///
    /// Whichever side dialled, the connection also stays in this phase while this host prepares its handlers.
    Admitted,
    /// RouteMesh: an admitted completion lane. It ends together with its application lane.
    CompletionAdmitted,
    /// In use.
    Ready,
    /// The transport has ended, or the peer has reported that it stops. Last records are still delivered, and
    /// then the host is notified of the end.
    HalfClosed(HalfClosed),
    /// Ended. The sweep at the end of the turn notifies the host and closes the connection.
    Closing(End),
    /// Accepted and ended, but the transport is still up. Records from the peer are ignored.
    Fenced,
}

/// The data of a half-closed connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HalfClosed {
    /// The reason that the host will get.
    pub(crate) reason: LostReason,
    pub(crate) since: RealTime,
    /// If the transport is still up at this watched time, the connection ends then.
    pub(crate) until: WatchTime,
    /// If the host's pause still holds back the connection's records at this watched time, the connection
    /// ends then. `None` while nothing is held back. Handling a record of this connection also clears this,
    /// unless a new run of the peer waits for the connection to end.
    pub(crate) held_back_until: Option<WatchTime>,
    /// When the engine finished the first complete look at the lane after the connection's last record. Any
    /// new record of the connection clears this.
    pub(crate) quiet_since: Option<RealTime>,
    /// The look at its lane that has begun and is not complete.
    pub(crate) look: Option<LookMark>,
    /// Whether this lane is done and the other lane of its pair is not.
    pub(crate) is_over: bool,
    /// Whether the host was told of the end, ahead of the last records.
    pub(crate) is_reported: bool,
}

/// The way in which a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The connection was admitted, or its publisher was ready.
    Lost(LostReason),
    /// We dialled, and the connection was never admitted.
    Failed(Failure),
    /// The peer dialled and was never admitted, or this host dropped its own dial. The host gets no event.
    Unadmitted,
}

/// The phases without their data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::state) enum PhaseKind {
    Dialling,
    HelloSent,
    AwaitingHello,
    AwaitingReplacement,
    AwaitingCompletion,
    Admitted,
    CompletionAdmitted,
    Ready,
    HalfClosed,
    Closing,
    Fenced,
}

impl HalfClosed {
    pub(crate) const fn new(reason: LostReason, since: RealTime, until: WatchTime) -> Self {
        Self {
            reason,
            since,
            until,
            held_back_until: None,
            quiet_since: None,
            look: None,
            is_over: false,
            is_reported: false,
        }
    }
}

impl Phase {
    pub(in crate::state) const fn kind(&self) -> PhaseKind {
        match self {
            Self::Dialling => PhaseKind::Dialling,
            Self::HelloSent => PhaseKind::HelloSent,
            Self::AwaitingHello => PhaseKind::AwaitingHello,
            Self::AwaitingReplacement => PhaseKind::AwaitingReplacement,
            Self::AwaitingCompletion => PhaseKind::AwaitingCompletion,
            Self::Admitted => PhaseKind::Admitted,
            Self::CompletionAdmitted => PhaseKind::CompletionAdmitted,
            Self::Ready => PhaseKind::Ready,
            Self::HalfClosed(_) => PhaseKind::HalfClosed,
            Self::Closing(_) => PhaseKind::Closing,
            Self::Fenced => PhaseKind::Fenced,
        }
    }
}

impl PhaseKind {
    /// Returns the phases that may follow this one. A phase may also be entered again with other data.
    const fn next(self) -> &'static [Self] {
        use PhaseKind::{
            Admitted, AwaitingCompletion, AwaitingHello, AwaitingReplacement, Closing, CompletionAdmitted,
            Dialling, Fenced, HalfClosed, HelloSent, Ready,
        };
        match self {
            // A publisher's first record can arrive before the monitor event that reports the transport.
            Dialling => &[HelloSent, Ready, Closing],
            HelloSent => &[AwaitingCompletion, Admitted, CompletionAdmitted, Ready, Closing],
            AwaitingHello => {
                &[AwaitingReplacement, AwaitingCompletion, Admitted, CompletionAdmitted, Closing]
            }
            AwaitingReplacement => &[AwaitingCompletion, Admitted, Closing],
            AwaitingCompletion => &[Admitted, Ready, Closing],
            Admitted => &[Ready, HalfClosed, Closing],
            CompletionAdmitted | Ready => &[HalfClosed, Closing],
            Closing => &[Fenced],
            // A fenced connection closes when its transport has ended.
            HalfClosed | Fenced => &[Closing],
        }
    }

    pub(in crate::state) fn may_become(self, next: Self) -> bool {
        self == next || self.next().contains(&next)
    }
}

#[cfg(test)]
mod tests {
    use super::PhaseKind::{self, *};

    const ALL: [PhaseKind; 11] = [
        Dialling,
        HelloSent,
        AwaitingHello,
        AwaitingReplacement,
        AwaitingCompletion,
        Admitted,
        CompletionAdmitted,
        Ready,
        HalfClosed,
        Closing,
        Fenced,
    ];

    /// Allowed transitions: a row for each phase and a column for each next phase, both in the order of
    /// [`ALL`]. `=` marks the phase itself, `x` an allowed next phase.
    const TABLE: [&str; 11] = [
        "=x.....x.x.",
        ".=..xxxx.x.",
        "..=xxxx..x.",
        "...=xx...x.",
        "....=x.x.x.",
        ".....=.xxx.",
        "......=.xx.",
        ".......=xx.",
        "........=x.",
        ".........=x",
        ".........x=",
    ];

    #[test]
    fn only_the_transitions_in_the_table_are_allowed() {
        for (row, phase) in TABLE.iter().zip(ALL) {
            for (mark, next) in row.chars().zip(ALL) {
                assert_eq!(phase.may_become(next), mark != '.', "{phase:?} to {next:?}");
            }
        }
    }

    #[test]
    fn a_connection_never_comes_back_from_its_end() {
        let ended = [HalfClosed, Closing, Fenced];
        for phase in ended {
            assert!(phase.next().iter().all(|next| ended.contains(next)), "{phase:?}");
        }
    }

    #[test]
    fn every_phase_can_be_reached_and_can_close() {
        for phase in ALL {
            assert!(phase.may_become(Closing), "{phase:?}");
            let begins = matches!(phase, Dialling | AwaitingHello | Ready);
            assert!(begins || ALL.iter().any(|before| before.next().contains(&phase)), "{phase:?}");
        }
    }
}
