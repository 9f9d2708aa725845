//! The clock that a host reads for its turns. The engine also reads the node's own clock.

#[derive(Debug, Default)]
pub struct HostClock {
    /// How far this clock is ahead of the node's own clock, in nanoseconds.
    pub ahead: i64,
    /// The time at which this clock stands still.
    stands_at: Option<u64>,
}

impl HostClock {
    /// Returns what this clock shows when the node's own clock shows `own`.
    pub fn at(&self, own: u64) -> u64 {
        self.stands_at.unwrap_or_else(|| own.saturating_add_signed(self.ahead))
    }

    /// Stops this clock.
    pub fn stand(&mut self, own: u64) {
        self.stands_at = Some(self.at(own));
    }

    /// Continues this clock, from the time at which it stood or from the right time.
    pub fn go_on(&mut self, own: u64, is_right: bool) {
        let Some(stood) = self.stands_at.take() else { return };
        self.ahead = if is_right { 0 } else { stood as i64 - own as i64 };
    }
}
