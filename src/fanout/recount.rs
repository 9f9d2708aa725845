//! Chooses the counts for one agreed connection. A *count* says how many records a topic has had, and so reveals the
//! loss of a topic's last records, which no later sequence number would.
//!
//! The connection itself loses nothing, so the subscriber lacks a count in only two cases:
//!
//! * Its queue has dropped a record of the topic. One bit for each topic notes that.
//! * It was away, or has ignored this connection for another. It then asks for a *full* recount, of all topics that it
//!   matches.
//!
//! A *recount* is a pass over the topics by their indexes, in steps. So a feed without losses carries no counts at all.

/// The most topics, or words of 64 bits, that one step visits. More would lengthen the step. With fewer, the counts
/// would take more envelopes.
const VISITS_MAX: usize = 1_024;

#[derive(Default)]
pub(crate) struct Recount {
    /// A bit for each topic with a dropped record, until its count is sent.
    dropped: Vec<u64>,
    /// Whether a record was dropped since the last pass began.
    has_drops: bool,
    pass: Option<Pass>,
}

#[derive(Clone, Copy)]
struct Pass {
    next_topic: usize,
    is_full: bool,
}

impl Recount {
    #[inline]
    pub(crate) fn note_drop(&mut self, topic: u32) {
        let word = topic as usize / 64;
        if self.dropped.len() <= word {
            self.dropped.resize(word + 1, 0);
        }
        self.dropped[word] |= 1 << (topic % 64);
        self.has_drops = true;
    }

    #[inline]
    pub(crate) fn is_under_way(&self) -> bool {
        self.pass.is_some()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.pass.is_some_and(|pass| pass.is_full)
    }

    /// Returns whether the subscriber lacks any count.
    #[inline]
    pub(crate) fn is_owed(&self) -> bool {
        self.has_drops || self.is_under_way()
    }

    /// Begins a pass if records were dropped, unless one is under way.
    #[inline]
    pub(crate) fn begin(&mut self) {
        if self.has_drops && !self.is_under_way() {
            (self.pass, self.has_drops) = (Some(Pass { next_topic: 0, is_full: false }), false);
        }
    }

    pub(crate) fn begin_full(&mut self) {
        (self.pass, self.has_drops) = (Some(Pass { next_topic: 0, is_full: true }), false);
    }

    /// Takes one step of the pass, and calls `send` with each topic whose count is due, until that returns false. The
    /// publisher has this many `topics`, and the subscriber `wants` some.
    pub(crate) fn step(
        &mut self,
        topics: usize,
        wants: impl Fn(u32) -> bool,
        mut send: impl FnMut(u32) -> bool,
    ) {
        let Some(Pass { next_topic: mut topic, is_full }) = self.pass else { return };
        let end = if is_full { topics } else { topics.min(64 * self.dropped.len()) };
        let mut has_room = true;
        for _ in 0..VISITS_MAX {
            if topic >= end || !has_room {
                break;
            }
            let bits = self.dropped.get(topic / 64).map_or(0, |word| word >> (topic % 64));
            if bits & 1 == 1 {
                self.dropped[topic / 64] &= !(1 << (topic % 64));
            }
            if bits & 1 == 1 || is_full && wants(topic as u32) {
                has_room = send(topic as u32);
            }
            topic = match bits >> 1 {
                _ if is_full => topic + 1,
                0 => (topic + 1).next_multiple_of(64),
                later => topic + 1 + later.trailing_zeros() as usize,
            };
        }
        self.pass = (topic < end).then_some(Pass { next_topic: topic, is_full });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::model::with_seeds;

    #[test]
    fn each_drop_is_followed_by_one_count_and_a_full_pass_adds_only_the_wanted_topics() {
        with_seeds(30, |dice, _| {
            let topics = 1 + dice.size(&[3, 200, 20_000]);
            let (mut recount, mut owed) = (Recount::default(), BTreeSet::new());
            let wants = |topic: u32| topic.is_multiple_of(7);
            let mut was_full = false;
            for round in 0..400 {
                match dice.below(if round < 100 { 20 } else { 1 }) {
                    0..10 => {
                        recount.begin();
                        recount.step(topics, wants, |topic| {
                            assert!(owed.remove(&topic) || was_full && wants(topic));
                            !topic.is_multiple_of(1_000)
                        });
                    }
                    10 if !was_full => {
                        was_full = true;
                        recount.begin_full();
                        owed.extend((0..topics as u32).filter(|topic| wants(*topic)));
                    }
                    _ => (0..dice.size(&[2, 3_000])).for_each(|_| {
                        let topic = dice.below(topics) as u32;
                        recount.note_drop(topic);
                        owed.insert(topic);
                    }),
                }
                assert!(recount.is_owed() || owed.is_empty());
            }
            assert!(!recount.is_owed());
        });
    }
}
