//! From wakeful's publishers to plain SUB sockets. As in any fanout, a slow subscriber loses records, and slows nobody.

use std::collections::HashSet;
use std::error::Error;
use std::time::Instant;

use wakeful::internal::is_publisher_numbered;
use wakeful::{Event, Outbox};

use super::link::{Own, Parts, State};
use super::socket::{AnyPlain, Plain};
use super::zmtp::{Command, SocketType};
use super::{Counts, Direction, Drain, Flags, QUEUE_BYTES_MAX, topics};
use crate::lines::Lines;

pub struct ToSubscribers {
    socket: Plain<Filters>,
    counts: Counts,
    /// Whether each gap also gets a line. If each record has a topic of its own, those lines slow a bridge that is already behind.
    prints_gaps: bool,
}

/// A SUB socket filters again, so a subscriber may get more than it wants: a long filter is cut, and too many match everything.
#[derive(Default)]
struct Filters {
    prefixes: HashSet<Box<[u8]>>,
    /// A bit for each length that a prefix has had.
    lengths: u128,
}

const PREFIX_BYTES_MAX: usize = u128::BITS as usize - 1;
const FILTERS_MAX: usize = 65_536;

impl State for Filters {
    fn obey(&mut self, command: Command<'_>) {
        match command {
            Command::Subscribe(prefix) => {
                let length =
                    if self.prefixes.len() < FILTERS_MAX { prefix.len().min(PREFIX_BYTES_MAX) } else { 0 };
                self.prefixes.insert(prefix[..length].into());
                self.lengths |= 1 << length;
            }
            Command::Cancel(prefix) if prefix.len() < PREFIX_BYTES_MAX => drop(self.prefixes.remove(prefix)),
            _ => {}
        }
    }
}

impl Filters {
    fn want(&self, topic: &[u8]) -> bool {
        (0..=topic.len().min(PREFIX_BYTES_MAX))
            .any(|length| self.lengths >> length & 1 == 1 && self.prefixes.contains(&topic[..length]))
    }
}

impl ToSubscribers {
    pub fn open(flags: &Flags) -> Result<Self, Box<dyn Error>> {
        let own = Own::new(SocketType::Pub, &["SUB", "XSUB"]);
        Ok(Self {
            socket: Plain::open(flags, own, 1)?,
            counts: Counts::default(),
            prints_gaps: flags.numbering.numbered,
        })
    }
}

impl Direction for ToSubscribers {
    fn on_event<'a>(&mut self, event: Event<'a>, outbox: &mut Outbox<'_>) -> Option<Event<'a>> {
        if let Event::Gap { missed, .. } = event {
            self.counts.missed = self.counts.missed.saturating_add(missed);
            return self.prints_gaps.then_some(event);
        }
        let Event::Published { topic, parts, .. } = event else { return Some(event) };
        // Only a numbered bridge derives topics. Any other publisher's topic is a part of its record.
        let frame = parts.get(0).filter(|_| is_publisher_numbered(outbox));
        let is_shortened = frame.and_then(topics::shortened) == Some(topic);
        if is_shortened {
            self.socket.hint(topics::STRIPPED);
        }
        let is_whole = is_shortened || frame.is_some_and(|frame| topics::is_shared(topic, frame));
        let parts: Parts<'_> = (!is_whole).then_some(topic).into_iter().chain(parts.iter()).collect();
        let mut is_forwarded = false;
        for link in self.socket.links.iter_mut().filter(|link| link.state.want(parts[0])) {
            if link.unsent_bytes() < QUEUE_BYTES_MAX {
                link.send(&[], &parts);
                is_forwarded = true;
            } else {
                self.counts.dropped += 1;
            }
        }
        self.counts.forwarded += u64::from(is_forwarded);
        None
    }

    fn pump(&mut self, _: &mut Outbox<'_>, _: &mut Lines, _: Option<Drain>) -> bool {
        let now = Instant::now();
        self.socket.begin(now);
        for link in &mut self.socket.links {
            // ZMTP 3.0 and XSUB send their filters as messages.
            while link.has_message() {
                let (parts, filters) = link.message();
                if let Some(command) = parts.into_iter().next().and_then(Command::of_subscription) {
                    filters.obey(command);
                }
                link.take();
            }
        }
        self.socket.finish(now, |_| {});
        true
    }

    fn give_up(&mut self, _: &mut Outbox<'_>) {}

    fn counts(&self) -> Counts {
        Counts {
            dropped: self.counts.dropped + self.socket.dropped,
            waiting: self.socket.unsent(),
            ..self.counts
        }
    }

    fn socket(&mut self) -> &mut dyn AnyPlain {
        &mut self.socket
    }
}
