//! The accounts of a numbered channel. From a subscriber's first record on a topic, delivered plus reported as
//! missed must equal published. Each record carries its own place, so the check needs no number of the engine.

use std::collections::BTreeMap;

use crate::names::number_in;

/// How many topics a publisher has. A topic is one byte.
pub const TOPICS: usize = 3;

/// What a publisher has published since it registered.
#[derive(Debug, Default)]
pub struct Published {
    run: u64,
    counts: [u64; TOPICS],
}

impl Published {
    pub fn begin_run(&mut self) {
        *self = Self { run: self.run + 1, ..Self::default() };
    }

    /// Returns the run and the place of the topic's next record.
    pub fn stamp(&self, topic: u8) -> Vec<u8> {
        [self.run, self.counts[usize::from(topic)]].map(u64::to_be_bytes).concat()
    }

    pub fn count(&mut self, topic: u8) {
        self.counts[usize::from(topic)] += 1;
    }
}

/// The run and the place that a subscriber expects next, by publisher and topic.
#[derive(Debug, Default)]
pub struct Followed(BTreeMap<(usize, u8), (u64, u64)>);

impl Followed {
    pub fn delivered(&mut self, from: usize, topic: u8, stamp: &[u8]) -> Result<(), String> {
        let [run, place] = [stamp, &stamp[8..]].map(|bytes| number_in(bytes).expect("a whole stamp"));
        match self.0.insert((from, topic), (run, place + 1)) {
            Some((known, next)) if known == run && next != place => Err(unequal(from, topic, next, place)),
            _ => Ok(()),
        }
    }

    pub fn missed(&mut self, from: usize, topic: u8, missed: u64) -> Result<(), String> {
        let known = self.0.get_mut(&(from, topic)).filter(|_| missed > 0);
        known.ok_or("a gap is empty, or came before the first record of its topic")?.1 += missed;
        Ok(())
    }

    /// Checks the totals of a publisher that has been quiet for some beacons.
    pub fn settle(&self, from: usize, published: &Published) -> Result<(), String> {
        (0..).zip(published.counts).try_for_each(|(topic, count)| match self.0.get(&(from, topic)) {
            Some(&(run, next)) if run == published.run && next != count => {
                Err(unequal(from, topic, next, count))
            }
            _ => Ok(()),
        })
    }
}

fn unequal(from: usize, topic: u8, next: u64, count: u64) -> String {
    format!(
        "node {from} had published {count} records on topic {topic}, but deliveries and gaps lead to {next}"
    )
}
