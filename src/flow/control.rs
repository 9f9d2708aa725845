//! The kinds of control records that can wait for a slot. A queue stores only the kind. The record is written
//! when it leaves, so it is never out of date and a repetition takes no memory.

/// A kind of control record. Earlier kinds leave first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Control {
    /// Our hello, or our admit.
    Greeting,
    Ack,
    Probe,
    Grant,
    Reclaim,
    Release,
    Cancel,
    LastCall,
    Closing,
    Update,
}

impl Control {
    pub(super) const ALL: [Self; 10] = [
        Self::Greeting,
        Self::Ack,
        Self::Probe,
        Self::Grant,
        Self::Reclaim,
        Self::Release,
        Self::Cancel,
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
