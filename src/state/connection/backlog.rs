//! How far a `keep_latest` subscriber reads before it delivers, if it does not find its socket empty.
//!
//! A ring or a Unix socket can hold seconds of records, and a small turn budget needs many turns to read them. Delivering meanwhile would
//! give the host old records although newer ones have arrived. So the subscriber first reads up to a *watermark*, the end
//! of what has arrived. More arrives during such a round, so it sets another watermark, for as long as each round at least
//! halves the backlog. All rounds together thus read less than twice the first backlog.
//!
//! For example, a subscriber that reads ten times as fast as its publisher writes takes rounds of 4 MB, 400 KB and 40 KB,
//! and then finds its socket empty. One that cannot keep up leaves its round as soon as half as much again has arrived, and
//! begins no other until its socket was empty.
//!
//! The watermarks of `rotation` do not serve here, because they do not tell how many bytes lie before them.

use std::ops::Range;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Backlog {
    /// There was no round since the socket was last empty.
    #[default]
    Unmeasured,
    /// A round of `bytes` is under way, which ends at the stream position `watermark`.
    Round { watermark: u64, bytes: u64 },
    /// A round could not halve the backlog, so further ones would only keep records from the host.
    Persistent,
}

impl Backlog {
    /// Notes the stream positions of the input that has arrived and is still unread.
    pub(crate) fn note(&mut self, unread: Range<u64>) {
        let behind = |position: u64| unread.end.saturating_sub(position.max(unread.start));
        *self = match *self {
            Self::Persistent => return,
            Self::Round { watermark, bytes } if 2 * behind(watermark) >= bytes => Self::Persistent,
            Self::Round { watermark, .. } if unread.start < watermark => return,
            Self::Round { .. } | Self::Unmeasured => Self::Round { watermark: unread.end, bytes: behind(0) },
        };
    }

    pub(crate) fn delays_delivery(self) -> bool {
        matches!(self, Self::Round { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fast_reader_gets_to_the_end_and_a_slow_one_gives_up_within_its_first_round() {
        for percent in 0..300 {
            let arrived = |read: u64| 1_000 + read * percent / 100;
            let mut backlog = Backlog::default();
            let mut positions = 0..2_000;
            let read = positions.find(|&read| {
                backlog.note(read..arrived(read));
                !backlog.delays_delivery()
            });
            let read = read.expect("the rounds end within twice the backlog");
            if percent >= 50 {
                assert_eq!(read, 50_000_u64.div_ceil(percent), "{percent}");
            } else if percent < 40 {
                assert!(arrived(read).saturating_sub(read) <= 10, "{percent}");
            }
        }
    }
}
