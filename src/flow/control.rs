//! The kinds of control records that can wait in a send queue. The queue stores only one bit for each kind, and the
//! record is encoded when it is sent. So it is never out of date, and a repetition takes no memory.

/// A kind of control record. Earlier kinds leave first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Control {
    /// Our hello, or our admit.
    Greeting,
    /// Answers the peer's probe.
    Ack,
    /// Our heartbeat.
    Probe,
    /// Gives the peer credit, and confirms its messages.
    Grant,
    /// Asks an idle peer to give its unused credit back.
    Reclaim,
    /// Answers the peer's reclaim.
    Release,
    /// Names requests of ours that were cancelled or have timed out.
    Cancel,
    /// Raises the limits of streamed replies.
    More,
    /// Tells a departing peer the number of our last record.
    LastCall,
    /// Announces a graceful close, after which we may exceed our credit.
    Closing,
    /// Announces our state and weights. Keep it last: the peer drops whatever follows the state `stopped`.
    Update,
}

impl Control {
    /// All kinds in the order of their declaration, so that the number of a bit in [`Controls`] is an index.
    pub(super) const ALL: [Self; 11] = [
        Self::Greeting,
        Self::Ack,
        Self::Probe,
        Self::Grant,
        Self::Reclaim,
        Self::Release,
        Self::Cancel,
        Self::More,
        Self::LastCall,
        Self::Closing,
        Self::Update,
    ];
}

/// A set of kinds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Controls(u16);

impl Controls {
    pub(crate) const fn contains(self, kind: Control) -> bool {
        self.0 & 1 << kind as u8 != 0
    }

    pub(crate) const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) const fn insert(&mut self, kind: Control) {
        self.0 |= 1 << kind as u8;
    }

    pub(crate) const fn remove(&mut self, kind: Control) {
        self.0 &= !(1 << kind as u8);
    }

    /// Returns the earliest kind that is not `deferred`.
    pub(super) fn first(self, deferred: Self) -> Option<Control> {
        Control::ALL.get((self.0 & !deferred.0).trailing_zeros() as usize).copied()
    }
}
