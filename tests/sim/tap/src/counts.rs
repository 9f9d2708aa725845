//! Follows the sequence numbers and the counts on the connections of publishers. An agreed connection may carry a
//! topic's count only once for each record that it has skipped, and once for each request of its subscriber
//! (docs/WIRE.md).

use std::collections::BTreeMap;

use crate::record::records_in;
use crate::zmtp::Item;
use crate::{End, Process, Tap};

const STATUS_TOPIC: &[u8] = b"\x01ZLF1N";
/// The filter whose cancel asks for the counts of all topics.
const REQUEST: &[u8] = b"\x01ZLF1N\xFF\xFE";
const RECORDS: u8 = 1;
const DROPPED: u8 = 4;
const CHANGED: u8 = 6;

/// What all connections have carried.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    pub envelopes: u64,
    /// The counts that answer no request, and those of them that no skipped record explains.
    pub unrequested: u64,
    pub needless: u64,
}

/// What one connection has carried.
#[derive(Debug, Default)]
pub(crate) struct Numbers {
    subscriber: Process,
    requests: u64,
    topics: BTreeMap<u64, Topic>,
}

#[derive(Debug, Default)]
struct Topic {
    /// The highest number that a record, a name or a count has shown.
    seen: u64,
    skipped: u64,
    counts: u64,
}

impl Topic {
    fn skip_to(&mut self, number: u64) {
        self.skipped = self.skipped.saturating_add(number.saturating_sub(self.seen));
        self.seen = self.seen.max(number);
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

impl Tap {
    /// Returns how often a process has asked for all counts.
    pub fn count_requests(&self, process: Process) -> u64 {
        self.numbers.values().filter(|it| it.subscriber == process).map(|it| it.requests).sum()
    }

    pub(crate) fn follow_counts(&mut self, end: End, item: &Item<'_>, is_published: bool) {
        let frames = match item {
            Item::Message(frames) if is_published && end.own < crate::ENGINES_MAX => frames,
            Item::Command(body) if body.strip_prefix(b"\x06CANCEL") == Some(REQUEST) => {
                let numbers = self.numbers.entry(end.number ^ 1).or_default();
                (numbers.subscriber, numbers.requests) = (end.own, numbers.requests + 1);
                return;
            }
            _ => return,
        };
        let [name, envelope @ [0x5A, 0x4E, kind, ..]] = frames[..] else { return };
        let Numbers { requests, topics, .. } = self.numbers.entry(end.number).or_default();
        let (index, mut content) = envelope[15..].split_at(4);
        self.counts.envelopes += 1;
        match (*kind, name) {
            (RECORDS, _) => {
                let (topic, first) = (topics.entry(number(index)).or_default(), number(&content[..8]));
                topic.skip_to(first);
                topic.seen = topic.seen.max(first + records_in(&content[8..]).count() as u64);
            }
            (DROPPED, STATUS_TOPIC) => {
                while let Some((head, rest)) = content.split_at_checked(13) {
                    topics.entry(number(&head[..4])).or_default().skip_to(number(&head[4..12]));
                    content = &rest[head[12].into()..];
                }
            }
            (CHANGED, STATUS_TOPIC) => {
                while let Some((head, rest)) = content.split_at_checked(13) {
                    content = &rest[head[12].into()..];
                    let topic = topics.entry(number(&head[..4])).or_default();
                    topic.skip_to(number(&head[4..12]));
                    topic.counts += 1;
                    self.counts.unrequested += u64::from(topic.counts > *requests);
                    self.counts.needless += u64::from(topic.counts > requests.saturating_add(topic.skipped));
                }
            }
            _ => {}
        }
    }
}
