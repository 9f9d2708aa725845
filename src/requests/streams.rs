//! Flow control for the pieces of one streamed reply (WIRE.md). Both ends count the cost of the pieces since the request. The caller sets
//! a limit on that total, and raises it as its host takes the pieces.
//!
//! A piece may leave while the total is below the limit, however large it is. So no piece can wait for ever, and at most a window and one
//! piece are under way. The connection's own credit returns at once, so a stream that is not read holds up no other call.
//!
//! The window is half of what the stream has brought, up to the window of its connection, which follows the link. It is never below
//! [`FIRST_LIMIT`]. So a long stream gets the rate of its connection, and one that nobody reads takes little memory.

use crate::wire::streams::FIRST_LIMIT;

/// The end that sends the pieces.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Producer {
    sent: u64,
    limit: u64,
    /// The number of its last piece among the records of its connection.
    pub(crate) served_at: u64,
    /// Why its last piece was refused, until the host is told to try again.
    pub(crate) awaits: Option<Room>,
}

/// What a refused piece lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Room {
    Window,
    Queue,
}

impl Producer {
    pub(crate) const NEW: Self = Self { sent: 0, limit: FIRST_LIMIT, served_at: 0, awaits: None };

    #[inline]
    pub(crate) fn has_room(&self) -> bool {
        self.sent < self.limit
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.sent > 0
    }

    #[inline]
    pub(crate) fn count(&mut self, cost: u64) {
        self.sent += cost;
    }

    /// Applies a limit of the caller. Returns whether the host must be told to try again.
    pub(crate) fn raise(&mut self, limit: u64) -> bool {
        self.limit = self.limit.max(limit);
        let has_room = self.has_room();
        self.awaits.take_if(|room| *room == Room::Window && has_room).is_some()
    }
}

/// The end that has made the request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Consumer {
    received: u64,
    limit: u64,
    /// The window of the last limit.
    window: u64,
    pub(crate) is_paused: bool,
}

impl Consumer {
    pub(crate) const NEW: Self =
        Self { received: 0, limit: FIRST_LIMIT, window: FIRST_LIMIT, is_paused: false };

    pub(crate) fn has_begun(&self) -> bool {
        self.received > 0
    }

    /// Returns what further pieces may cost. The last of them may exceed that.
    #[inline]
    pub(crate) fn room(&self) -> u64 {
        self.limit.saturating_sub(self.received)
    }

    #[inline]
    pub(crate) fn count(&mut self, cost: u64) {
        self.received += cost;
    }

    /// Returns whether the producer needs a new limit, because an eighth of the window is used. What is used and not renewed leaves a long
    /// link idle, but each renewal costs a record.
    #[inline]
    pub(crate) fn is_renewal_due(&self) -> bool {
        !self.is_paused && self.room() <= self.window - self.window / 8
    }

    /// Returns the next limit.
    pub(crate) fn renew(&mut self, connection_window: u64) -> u64 {
        self.window = (self.received / 2).min(connection_window).max(FIRST_LIMIT);
        self.limit = self.limit.max(self.received + self.window);
        self.limit
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::model::with_seeds;

    #[test]
    fn a_stream_keeps_to_its_window_and_stalls_only_in_a_pause() {
        with_seeds(50, |dice, _| {
            let window = dice.pick(&[FIRST_LIMIT, 16 * FIRST_LIMIT]);
            let (mut producer, mut consumer) = (Producer::NEW, Consumer::NEW);
            let (mut pieces, mut limits) = (VecDeque::new(), VecDeque::new());
            for _ in 0..2_000 {
                match dice.pick(&[0, 0, 0, 1, 1, 2, 3]) {
                    0 if producer.has_room() => {
                        assert!(
                            pieces.iter().sum::<u64>() < window.min(FIRST_LIMIT.max(consumer.received / 2))
                        );
                        pieces.push_back(50 + dice.size(&[64, 64 << 10, 2 << 20]) as u64);
                        producer.count(pieces[pieces.len() - 1]);
                    }
                    0 => {
                        producer.awaits = Some(Room::Window);
                        assert!(consumer.is_paused || !pieces.is_empty() || !limits.is_empty());
                    }
                    1 if let Some(cost) = pieces.pop_front() => {
                        assert!(consumer.room() > 0);
                        consumer.count(cost);
                    }
                    2 if let Some(limit) = limits.pop_front() => {
                        let was_refused = producer.awaits.is_some();
                        assert_eq!(producer.raise(limit), was_refused && producer.has_room());
                    }
                    3 => consumer.is_paused ^= true,
                    _ => {}
                }
                if consumer.is_renewal_due() {
                    limits.push_back(consumer.renew(dice.pick(&[window / 16, window])));
                }
            }
        });
    }
}
