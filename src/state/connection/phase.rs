//! The phases of a connection, what each means for it, and which may follow which. Only `protocol::lifecycle` changes a
//! phase. `docs/architecture.md` has the diagram.

use super::ending::{ConfirmedClose, End, Ending, HalfClosed, Remains, Sweep};
use super::{Connection, Side};
use crate::state::peer::{Failure, LostReason};
use crate::wire::Lane;

/// The phase of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Phase {
    /// We dialled, and the transport is not up yet.
    Dialling,
    /// We dialled, and our hello was sent or waits for a slot. A subscriber sends none, and waits here for the first record.
    HelloSent,
    /// Fanout: the transport has ended before the first record was read. That record decides whether the publisher was ready.
    AwaitingRecord,
    /// The peer dialled, and has sent nothing valid yet.
    AwaitingHello,
    /// The peer dialled, and its hello is held until an older connection of the same peer has ended.
    AwaitingReplacement,
    /// RouteMesh: the application lane is admitted, and the completion lane is not yet.
    AwaitingCompletion,
    /// The peer dialled, and our admit was sent. The peer's first probe makes the connection ready.
    ///
    /// Whichever side dialled, the connection also stays in this phase while this host prepares its handlers.
    Admitted {
        /// Whether that probe has come.
        has_opened: bool,
    },
    /// RouteMesh: an admitted completion lane. It ends together with its application lane.
    CompletionAdmitted,
    /// In use. That includes a close that the peer has begun: it only stops new calls (`Window::is_closing`), and the end
    /// comes when the peer closes the transport.
    Ready,
    Ending(Ending),
}

/// The phases without their data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Dialling,
    HelloSent,
    AwaitingRecord,
    AwaitingHello,
    AwaitingReplacement,
    AwaitingCompletion,
    Admitted,
    CompletionAdmitted,
    Ready,
    Confirming,
    HalfClosed,
    AwaitingSweep,
    Fenced,
}

impl Phase {
    const fn kind(&self) -> Kind {
        match self {
            Self::Dialling => Kind::Dialling,
            Self::HelloSent => Kind::HelloSent,
            Self::AwaitingRecord => Kind::AwaitingRecord,
            Self::AwaitingHello => Kind::AwaitingHello,
            Self::AwaitingReplacement => Kind::AwaitingReplacement,
            Self::AwaitingCompletion => Kind::AwaitingCompletion,
            Self::Admitted { .. } => Kind::Admitted,
            Self::CompletionAdmitted => Kind::CompletionAdmitted,
            Self::Ready => Kind::Ready,
            Self::Ending(Ending::Confirming(_)) => Kind::Confirming,
            Self::Ending(Ending::HalfClosed(_)) => Kind::HalfClosed,
            Self::Ending(Ending::AwaitingSweep(_)) => Kind::AwaitingSweep,
            Self::Ending(Ending::Fenced) => Kind::Fenced,
        }
    }
}

impl Kind {
    /// Returns the phases that may follow this one. A phase may also be entered again with other data.
    const fn next(self) -> &'static [Self] {
        use Kind::{
            Admitted, AwaitingCompletion, AwaitingHello, AwaitingRecord, AwaitingReplacement, AwaitingSweep,
            CompletionAdmitted, Confirming, Dialling, Fenced, HalfClosed, HelloSent, Ready,
        };
        match self {
            // A publisher's first record can arrive before the monitor event that reports the transport.
            Dialling => &[HelloSent, AwaitingRecord, Ready, AwaitingSweep],
            HelloSent => {
                &[AwaitingRecord, AwaitingCompletion, Admitted, CompletionAdmitted, Ready, AwaitingSweep]
            }
            AwaitingRecord => &[Ready, AwaitingSweep],
            AwaitingHello => {
                &[AwaitingReplacement, AwaitingCompletion, Admitted, CompletionAdmitted, AwaitingSweep]
            }
            AwaitingReplacement => &[AwaitingCompletion, Admitted, AwaitingSweep],
            AwaitingCompletion => &[Admitted, Ready, AwaitingSweep],
            Admitted => &[Ready, HalfClosed, AwaitingSweep],
            CompletionAdmitted | Ready => &[Confirming, HalfClosed, AwaitingSweep],
            // The host may put a peer back on its list before that peer was told of the close.
            Confirming => &[CompletionAdmitted, Ready, HalfClosed, AwaitingSweep],
            AwaitingSweep => &[Fenced],
            // A fenced connection closes when its transport has ended.
            HalfClosed | Fenced => &[AwaitingSweep],
        }
    }

    fn may_become(self, next: Self) -> bool {
        self == next || self.next().contains(&next)
    }
}

/// The phase and its data.
impl Connection {
    pub(crate) const fn phase(&self) -> Phase {
        self.phase
    }

    /// Changes the phase. Only `protocol::lifecycle` calls this.
    pub(crate) fn enter(&mut self, phase: Phase) {
        debug_assert!(self.phase.kind().may_become(phase.kind()), "{:?} cannot become {phase:?}", self.phase);
        self.phase = phase;
        // Records that have not left by the end of a connection are never sent (contract §6).
        if self.has_ended() {
            self.queue.clear();
        }
    }

    #[inline]
    pub(crate) const fn confirmed_close(&self) -> Option<&ConfirmedClose> {
        if let Phase::Ending(ending) = &self.phase { ending.confirmed_close() } else { None }
    }

    #[inline]
    pub(crate) const fn half_closed(&self) -> Option<&HalfClosed> {
        if let Phase::Ending(Ending::HalfClosed(it)) = &self.phase { Some(it) } else { None }
    }

    #[inline]
    pub(crate) const fn half_closed_mut(&mut self) -> Option<&mut HalfClosed> {
        if let Phase::Ending(Ending::HalfClosed(it)) = &mut self.phase { Some(it) } else { None }
    }

    #[inline]
    pub(crate) const fn sweep(&self) -> Option<&Sweep> {
        if let Phase::Ending(Ending::AwaitingSweep(it)) = &self.phase { Some(it) } else { None }
    }

    pub(crate) const fn awaits_sweep(&self) -> bool {
        self.sweep().is_some()
    }

    /// Returns how the connection has ended, if it waits for the sweep.
    pub(crate) fn outcome(&self) -> Option<End> {
        self.sweep().map(|sweep| sweep.end)
    }

    /// Returns what the sweep will find. Before the end there is nothing special.
    #[inline]
    pub(crate) fn remains(&self) -> Remains {
        if let Phase::Ending(ending) = &self.phase { ending.remains().copied() } else { None }
            .unwrap_or_default()
    }

    pub(crate) const fn remains_mut(&mut self) -> Option<&mut Remains> {
        if let Phase::Ending(ending) = &mut self.phase { ending.remains_mut() } else { None }
    }

    /// Notes that the opening probe has come. The phase stays.
    pub(crate) const fn note_probe(&mut self) {
        if let Phase::Admitted { has_opened }
        | Phase::Ending(Ending::HalfClosed(HalfClosed { has_opened, .. })) = &mut self.phase
        {
            *has_opened = true;
        }
    }
}

/// What the phase means.
impl Connection {
    /// Returns whether the connection is ready, and neither end has begun to close it.
    pub(crate) fn is_in_use(&self) -> bool {
        matches!(self.phase, Phase::Ready) && !self.window.is_closing
    }

    /// Returns whether records and probes pass both ways: the connection is ready, or in a confirmed close. Of a pair,
    /// only the application lane counts.
    #[inline]
    pub(crate) fn is_live(&self) -> bool {
        matches!(self.phase, Phase::Ready) || self.is_confirming() && self.lane == Lane::Application
    }

    /// Returns whether records of this connection can still reach the host.
    #[inline]
    pub(crate) fn may_deliver(&self) -> bool {
        self.is_live() || self.half_closed().is_some()
    }

    /// Returns whether a record that is read now may reach the host, now or after earlier records. On any other
    /// connection a batch counts as an unknown record.
    ///
    /// Admitted connections that are not ready yet are included. Their opening probe may still be held while the
    /// record behind it is read.
    #[inline]
    pub(crate) fn may_bring_work(&self) -> bool {
        matches!(
            self.phase,
            Phase::AwaitingCompletion
                | Phase::Admitted { .. }
                | Phase::CompletionAdmitted
                | Phase::Ready
                | Phase::Ending(Ending::Confirming(_) | Ending::HalfClosed(_))
        )
    }

    /// Returns whether the connection is up from the host's view: admitted and not ended.
    pub(crate) fn stands(&self) -> bool {
        self.awaits_readiness() || self.is_live()
    }

    /// Returns whether the peer accepts new work on this connection.
    #[inline]
    pub(crate) fn takes_work(&self) -> bool {
        self.is_in_use() && self.peer_state.takes_work()
    }

    /// Returns whether a handshake with a time limit is under way.
    pub(crate) fn is_opening(&self) -> bool {
        matches!(
            self.phase,
            Phase::Dialling | Phase::HelloSent | Phase::AwaitingRecord | Phase::AwaitingCompletion
        ) || self.awaits_readiness()
    }

    /// Returns whether the connection is admitted, and not ready yet.
    pub(crate) fn awaits_readiness(&self) -> bool {
        matches!(self.phase, Phase::Admitted { .. })
    }

    /// Returns whether the handshake has come so far that records for the host, and grants, are allowed.
    #[inline]
    pub(crate) fn has_opened(&self) -> bool {
        match &self.phase {
            Phase::CompletionAdmitted | Phase::Ready | Phase::Ending(Ending::Confirming(_)) => true,
            Phase::Admitted { has_opened }
            | Phase::Ending(Ending::HalfClosed(HalfClosed { has_opened, .. })) => *has_opened,
            _ => false,
        }
    }

    /// Returns whether only this host keeps the connection from being ready. The peer has sent its opening
    /// probe, or we dialled and the peer has nothing more to do.
    pub(crate) fn waits_for_host(&self) -> bool {
        self.awaits_readiness() && (self.has_opened() || matches!(self.side, Side::Dialled { .. }))
    }

    /// Returns whether the connection waits for the peer to prepare its handlers. The peer sends the opening
    /// probe when they are prepared. Until then its state can be any but `Serving`: a host that prepares may
    /// also drain, relocate or fail.
    pub(crate) fn waits_for_peer(&self) -> bool {
        self.awaits_readiness() && !self.waits_for_host() && !self.peer_state.takes_work()
    }

    #[inline]
    pub(crate) fn is_confirming(&self) -> bool {
        matches!(self.phase, Phase::Ending(Ending::Confirming(_)))
    }

    /// Returns whether the connection has ended. Its last records may still be delivered.
    #[inline]
    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Ending(_)) && !self.is_confirming()
    }

    #[inline]
    pub(crate) fn is_fenced(&self) -> bool {
        matches!(self.phase, Phase::Ending(Ending::Fenced))
    }

    /// Returns whether the connection has ended, and the host has not got its `Lost` event yet.
    pub(crate) fn is_loss_unreported(&self) -> bool {
        self.half_closed().is_some() || matches!(self.outcome(), Some(End::Lost(_)))
    }

    /// Returns whether the connection has ended, and its peer had said that it stops or leaves.
    pub(crate) fn has_closed_gracefully(&self) -> bool {
        matches!(self.outcome(), Some(End::Lost(reason)) if reason == LostReason::Orderly || self.peer_state.is_shutting_down())
    }

    /// Returns how the connection would end now: as `lost` if it was admitted, as `failed` if it is a dial without
    /// success, and otherwise as unadmitted.
    pub(crate) fn ended_as(&self, lost: LostReason, failed: Failure) -> End {
        match self.side {
            _ if self.stands() || self.half_closed().is_some() => End::Lost(lost),
            Side::Dialled { .. } => End::Failed(failed),
            Side::Accepted { .. } | Side::Loopback => End::Unadmitted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Kind::{self, *};

    /// Allowed transitions: a row for each phase, and a column for each next phase in the same order. `=` marks the phase
    /// itself, `x` an allowed next phase.
    const TABLE: [(Kind, &str); 13] = [
        (Dialling, "=xx.....x..x."),
        (HelloSent, ".=x..xxxx..x."),
        (AwaitingRecord, "..=.....x..x."),
        (AwaitingHello, "...=xxxx...x."),
        (AwaitingReplacement, "....=xx....x."),
        (AwaitingCompletion, ".....=x.x..x."),
        (Admitted, "......=.x.xx."),
        (CompletionAdmitted, ".......=.xxx."),
        (Ready, "........=xxx."),
        (Confirming, ".......xx=xx."),
        (HalfClosed, "..........=x."),
        (AwaitingSweep, "...........=x"),
        (Fenced, "...........x="),
    ];

    fn all() -> [Kind; 13] {
        TABLE.map(|(phase, _)| phase)
    }

    #[test]
    fn only_the_transitions_in_the_table_are_allowed() {
        for (phase, row) in TABLE {
            assert_eq!(row.len(), TABLE.len());
            for (mark, next) in row.chars().zip(all()) {
                assert_eq!(phase.may_become(next), mark != '.', "{phase:?} to {next:?}");
            }
        }
    }

    #[test]
    fn a_connection_never_comes_back_from_its_end() {
        let ended = [HalfClosed, AwaitingSweep, Fenced];
        for phase in ended {
            assert!(phase.next().iter().all(|next| ended.contains(next)), "{phase:?}");
        }
    }

    #[test]
    fn every_phase_can_be_reached_and_can_close() {
        for phase in all() {
            assert!(phase.may_become(AwaitingSweep), "{phase:?}");
            let begins = matches!(phase, Dialling | AwaitingHello | Ready);
            assert!(begins || all().iter().any(|before| before.next().contains(&phase)), "{phase:?}");
        }
    }
}
