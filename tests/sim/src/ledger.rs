//! The one ledger of a run: each record that a call has accepted is handled once and in order, or is counted where
//! a host can see it.
//!
//! Records form *streams*: all calls on one connection, or all records of one topic in one run of a publisher. Each
//! receiver has a place in its stream. The place moves when the host gets a record or a gap. It may pass over a
//! record only for a reason that a host knows. The ledger uses no number of the engine but those that a host gets.

use std::cell::RefCell;
use std::collections::BTreeMap;

use wakeful::{Confirmed, ConnectionId, Delivery};
use zmq::world;

pub use tap::TOPICS;

/// The removal of a filter explains this many jumps: over what arrived without it, and over what was not sent.
const JUMPS_PER_REMOVAL: u32 = 2;

/// The way of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Way {
    /// To one node, which may be the sender.
    Call { to: usize, connection: ConnectionId },
    /// To all subscribers. `run` counts the publisher's registrations.
    Topic { run: u64, topic: u8, is_numbered: bool, is_retained: bool },
}

/// The name of a stream. `life` is the number of the sender's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    pub from: usize,
    pub life: u64,
    pub way: Way,
}

/// How a request has ended for its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The handler answered.
    Answered,
    /// The engine of the receiver declined it, because its host took no work.
    Refused,
    /// That engine declined it to shed load.
    Shed,
    Cancelled,
    TimedOut,
    /// Its connection or its engine ended.
    Lost,
}

/// What a host has done with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It has queued the message, and deferred its confirmation.
    Deferred,
    Handled,
    /// It has confirmed the message as discarded.
    Discarded,
}

#[derive(Debug)]
struct Record {
    number: u64,
    /// The time of the call.
    at: u64,
    /// The tick of the [departures](tap::Departures) at the call.
    tick: u64,
    is_request: bool,
    /// The earliest time of its sender's engine at which it can time out.
    until: u64,
    /// `None` until a host gets it.
    fate: Option<Fate>,
    /// How the request ended, at which time, and at which tick.
    end: Option<(End, u64, u64)>,
}

/// A receiver of a stream.
#[derive(Debug, Default)]
struct Reader {
    /// The place of the first record that is neither handled nor passed over.
    next: usize,
    /// How many jumps were put down to removed filters.
    jumps: u32,
    /// The place of the last record that its host has got, and how many it has got again.
    last: Option<usize>,
    repeats: u32,
}

#[derive(Debug, Default)]
struct Stream {
    records: Vec<Record>,
    /// How many of them are no requests.
    messages: u64,
    /// A subscriber is a reader from its first record on.
    readers: BTreeMap<usize, Reader>,
    /// Whether the receiver has ended the registration of this connection. A new registration does not take it over.
    is_orphaned: bool,
}

#[derive(Debug, Default)]
pub struct Ledger {
    streams: BTreeMap<Source, Stream>,
    /// The stream of each record and its place there, by the sender and the record's number.
    places: BTreeMap<(usize, u64), (Source, usize)>,
    /// The numbers of the records that are too small to carry them, by sender and size.
    tiny: BTreeMap<(usize, usize), u64>,
    /// The stream that a gap belongs to, by subscriber, publisher and topic.
    followed: BTreeMap<(usize, usize, u8), Source>,
    /// How often a subscriber has removed the filter of a topic.
    removals: BTreeMap<(usize, u8), u32>,
    /// How often a subscriber has lost a publisher.
    losses: BTreeMap<(usize, usize), u32>,
    /// The last time at which each node could refuse work.
    refused_at: BTreeMap<usize, u64>,
    /// The last time at which each node has ended its registration, and with it all its requests.
    unregistered_at: BTreeMap<usize, u64>,
    /// The time of each engine whose last turn has left work, and so perhaps the events of time-outs.
    pub behind_at: BTreeMap<usize, u64>,
    /// How many requests the present turn has passed over before their callers knew why. Its engine must have shed them.
    pub presumed_shed: u64,
}

std::thread_local! {
    static LEDGER: RefCell<Ledger> = RefCell::default();
}

/// Forgets all records before a run.
pub fn begin() {
    LEDGER.take();
}

/// Calls `run` with this thread's ledger.
pub fn with<T>(run: impl FnOnce(&mut Ledger) -> T) -> T {
    LEDGER.with_borrow_mut(run)
}

/// Returns the world's time and the tick of its departures.
fn moment() -> (u64, u64) {
    (world::with(|world| world.now()), tap::with(|tap| tap.departures.tick))
}

impl Source {
    /// Names the stream of a record. The upper half of its number is the number of the sender's process.
    pub fn of(from: usize, number: u64, way: Way) -> Self {
        Self { from, life: number >> 32, way }
    }
}

impl Record {
    /// Returns whether a host knows why this call may reach no handler: the request has ended, or the receiver
    /// refused work after the call. Or it will know when it gets to the event of a time-out.
    fn is_excused(&self, refused_at: Option<&u64>, behind_at: Option<&u64>) -> bool {
        self.end.is_some()
            || behind_at.is_some_and(|at| *at >= self.until)
            || refused_at.is_some_and(|refused_at| *refused_at >= self.at)
    }

    /// Returns whether the caller gave up before the request began to leave, and no `lastCall` has counted it.
    fn has_left_in_vain(&self, from: usize, to: usize) -> bool {
        let Some((End::Cancelled | End::TimedOut, _, ended)) = self.end else { return false };
        tap::with(|tap| {
            let left = &tap.departures;
            left.requests.get(&(from, self.number)).is_some_and(|began| *began > ended)
                && left.last_calls.get(&(from, to)).is_none_or(|counted| *counted <= self.tick)
        })
    }
}

impl Ledger {
    /// Notes a new connection. Its other end may unregister before the first call.
    pub fn admit(&mut self, source: Source) {
        self.streams.entry(source).or_default();
    }

    /// Notes that a call has accepted a record. A request can time out from `until` on. Returns how many messages its stream
    /// has now.
    pub fn accept(&mut self, from: usize, number: u64, way: Way, until: Option<u64>) -> u64 {
        let is_request = until.is_some();
        let (source, (at, tick)) = (Source::of(from, number, way), moment());
        let stream = self.streams.entry(source).or_default();
        if let Way::Call { to, .. } = way {
            stream.readers.entry(to).or_default();
        }
        self.places.insert((from, number), (source, stream.records.len()));
        stream.records.push(Record {
            number,
            at,
            tick,
            is_request,
            until: until.unwrap_or(u64::MAX),
            fate: None,
            end: None,
        });
        stream.messages += u64::from(!is_request);
        stream.messages
    }

    /// Returns the number of the one accepted record of a node that has this size, and is too small for its number.
    pub fn tiny(&self, from: usize, bytes: usize) -> Option<u64> {
        self.tiny.get(&(from, bytes)).copied().filter(|number| self.places.contains_key(&(from, *number)))
    }

    /// Lets a record be that one, unless another is. Returns whether it may.
    pub fn claim_tiny(&mut self, from: usize, bytes: usize, number: u64) -> bool {
        let is_free = self.tiny(from, bytes).is_none();
        self.tiny.extend(is_free.then_some(((from, bytes), number)));
        is_free
    }

    /// Notes what a host does with a message that it has got.
    pub fn set_fate(&mut self, from: usize, number: u64, fate: Fate) {
        let (source, place) = self.places[&(from, number)];
        self.streams.get_mut(&source).expect("a place has its stream").records[place].fate = Some(fate);
    }

    /// Notes that a node may refuse the calls that are on their way to it. Its host takes no new work (contract §5),
    /// or has ended its registration.
    pub fn may_refuse(&mut self, node: usize) {
        self.refused_at.insert(node, moment().0);
    }

    /// Notes that a node has ended its registration. Its host learns the end of its requests only in its next turn.
    pub fn unregister(&mut self, node: usize) {
        self.may_refuse(node);
        self.unregistered_at.insert(node, moment().0);
        for (source, stream) in &mut self.streams {
            stream.is_orphaned |=
                source.from != node && matches!(source.way, Way::Call { to, .. } if to == node);
        }
    }

    /// Notes that a subscriber has removed the filter of a topic.
    pub fn remove_filter(&mut self, subscriber: usize, topic: u8) {
        *self.removals.entry((subscriber, topic)).or_default() += 1;
    }

    /// Notes that a subscriber has lost a publisher, whose retained records it will get again.
    pub fn lose_publisher(&mut self, subscriber: usize, from: usize) {
        *self.losses.entry((subscriber, from)).or_default() += 1;
    }

    /// Returns the sequence number that a published record must have, and whether its publisher retains.
    pub fn published(&self, from: usize, number: u64) -> Option<(Option<u64>, bool)> {
        let (source, place) = self.places.get(&(from, number))?;
        let Way::Topic { is_numbered, is_retained, .. } = source.way else { return None };
        Some((is_numbered.then_some(*place as u64 + 1), is_retained))
    }

    /// Returns whether a host has got the last record of a stream.
    pub fn has_last(&self, source: Source, to: usize) -> bool {
        let Stream { records, readers, .. } = &self.streams[&source];
        readers.get(&to).is_some_and(|reader| reader.last == Some(records.len() - 1))
    }

    /// Notes that a subscriber has registered. It follows no topic yet.
    pub fn subscribe(&mut self, subscriber: usize) {
        for stream in self.streams.values_mut() {
            stream.readers.remove(&subscriber);
        }
        self.followed.retain(|(of, ..), _| *of != subscriber);
        self.removals.retain(|(of, _), _| *of != subscriber);
    }

    /// Notes that the host of node `to` has got a record. Returns what is wrong with it, or with those before it.
    pub fn handle(&mut self, from: usize, number: u64, to: usize) -> Result<(), String> {
        let wrong = |what: &str| Err(format!("record {number} of node {from} {what}"));
        let Some(&(source, place)) = self.places.get(&(from, number)) else {
            return wrong("arrived, though its call had failed");
        };
        let Stream { records, readers, .. } = self.streams.get_mut(&source).expect("a place has its stream");
        if let Way::Topic { topic, .. } = source.way {
            readers.entry(to).or_insert(Reader { next: place, ..Reader::default() });
            self.followed.insert((to, from, topic), source);
        }
        let Some(reader) = readers.get_mut(&to) else { return wrong("arrived at the wrong node") };
        let is_twice = reader.last.replace(place) == Some(place);
        // A retained record can follow the gap that has counted it. It comes twice only for a filter that is back, or after a
        // reconnect of a subscriber that is not `numbered()`.
        if let Way::Topic { topic, is_retained: true, .. } = source.way
            && (is_twice || place + 1 == reader.next)
        {
            let losses = self.losses.get(&(to, from));
            let causes = self.removals.get(&(to, topic)).into_iter().chain(losses).sum();
            reader.repeats += u32::from(is_twice);
            return if reader.repeats > causes { wrong("was repeated without a cause") } else { Ok(()) };
        }
        let Some(passed) = records.get(reader.next..place) else {
            return wrong("arrived twice, after a later one, or after it was reported as missed");
        };
        let silent = match source.way {
            Way::Call { .. } => {
                let has_ended =
                    |it: &Record| it.is_request && self.unregistered_at.get(&from) >= Some(&it.at);
                let (shed, silent): (Vec<_>, Vec<_>) = passed
                    .iter()
                    .filter(|it| {
                        !it.is_excused(self.refused_at.get(&to), self.behind_at.get(&from)) && !has_ended(it)
                    })
                    .partition(|it| it.is_request);
                self.presumed_shed += shed.len() as u64;
                silent.len()
            }
            Way::Topic { is_numbered: false, .. } => 0,
            Way::Topic { topic, .. } => {
                reader.jumps += u32::from(!passed.is_empty());
                let removals = self.removals.get(&(to, topic)).copied().unwrap_or_default();
                if reader.jumps > JUMPS_PER_REMOVAL * removals { passed.len() } else { 0 }
            }
        };
        if silent > 0 {
            return wrong(&format!(
                "arrived, and {silent} records before it are neither handled nor counted"
            ));
        }
        let record = &mut records[place];
        (reader.next, record.fate) = (place + 1, Some(Fate::Handled));
        match record.end {
            Some((End::Refused | End::Shed, ..)) => wrong("was handled after it was declined"),
            _ if record.has_left_in_vain(from, to) => {
                wrong("had ended before it began to leave, and was handled")
            }
            _ => Ok(()),
        }
    }

    /// Notes that a subscriber was told of missed records. Returns false if the gap has come too early: before a record of
    /// this topic in this run.
    pub fn miss(&mut self, from: usize, topic: u8, missed: u64, to: usize) -> Result<bool, String> {
        if missed == 0 {
            return Err("a gap is empty".into());
        }
        let too_many =
            || format!("more records of node {from} were reported as missed than it has published");
        let Some(&source) = self.followed.get(&(to, from, topic)) else {
            // Only the direct transport names a topic of which no record has come.
            if crate::network::transport() == wakeful::Transport::Direct {
                let is_of_topic = |it: &Source| {
                    it.from == from && matches!(it.way, Way::Topic { topic: it, .. } if it == topic)
                };
                let streams = self.streams.iter().filter(|(source, _)| is_of_topic(source));
                let published: usize = streams.map(|(_, stream)| stream.records.len()).sum();
                return if missed as usize <= published { Ok(true) } else { Err(too_many()) };
            }
            // The engine may have read the first record after the host had removed its filter.
            return Ok(self.removals.contains_key(&(to, topic)));
        };
        let Stream { records, readers, .. } =
            self.streams.get_mut(&source).expect("a followed stream exists");
        let reader = readers.entry(to).or_default();
        if reader.next + missed as usize <= records.len() {
            reader.next += missed as usize;
            return Ok(true);
        }
        // A gap does not name its run.
        let is_later = |other: &Source| {
            other.from == from
                && *other > source
                && matches!(other.way, Way::Topic { topic: it, .. } if it == topic)
        };
        if self.streams.keys().any(is_later) {
            return Ok(false);
        }
        Err(too_many())
    }

    /// Notes how a request has ended. Only the first call counts.
    pub fn end(&mut self, from: usize, number: u64, end: End) -> Result<(), String> {
        let (source, place) = self.places[&(from, number)];
        let stream = self.streams.get_mut(&source).expect("a place has its stream");
        let record = &mut stream.records[place];
        let Way::Call { to, .. } = source.way else { unreachable!("a request is a call") };
        let wrong = match end {
            End::Answered if record.fate.is_none() => Some("was answered, though no host has got it"),
            End::Refused | End::Shed if record.fate.is_some() => Some("was declined after a host had got it"),
            End::Refused if !stream.is_orphaned && !record.is_excused(self.refused_at.get(&to), None) => {
                Some("was declined by a node that serves")
            }
            _ => None,
        };
        let (at, tick) = moment();
        record.end.get_or_insert((end, at, tick));
        wrong.map_or(Ok(()), |wrong| Err(format!("request {number} {wrong}")))
    }

    /// Returns the time since a record was accepted.
    pub fn age(&self, from: usize, number: u64) -> u64 {
        let (source, place) = self.places[&(from, number)];
        moment().0 - self.streams[&source].records[place].at
    }

    /// Returns the stream of a request, and when its caller cancelled it.
    pub fn cancelled(&self, from: usize, number: u64) -> Option<(Source, u64)> {
        let (source, place) = *self.places.get(&(from, number))?;
        let (end, at, _) = self.streams[&source].records[place].end?;
        (end == End::Cancelled).then_some((source, at))
    }

    /// Returns the streams of a topic, with the time of the last record of each.
    pub fn last_of_topic(&self, wanted: u8) -> impl Iterator<Item = (Source, u64)> {
        let is_wanted = move |way| matches!(way, Way::Topic { topic, .. } if topic == wanted);
        let streams = self.streams.iter().filter(move |(source, _)| is_wanted(source.way));
        streams.filter_map(|(source, stream)| Some((*source, stream.records.last()?.at)))
    }

    /// Returns whether a call is handled, or may never be.
    pub fn is_settled(&self, from: usize, number: u64) -> bool {
        let (source, place) = self.places[&(from, number)];
        let (record, Way::Call { to, .. }) = (&self.streams[&source].records[place], source.way) else {
            return false;
        };
        record.fate.map_or(record.is_excused(self.refused_at.get(&to), None), |fate| fate != Fate::Deferred)
    }

    /// Checks the engine's account of a connection. The pending messages are the last ones. Of those before them,
    /// none is deferred, and exactly the discarded ones were not handled. None of these counts as handled.
    pub fn check_delivery(
        &self,
        source: Source,
        delivery: Delivery,
        confirmed: Confirmed,
    ) -> Result<(), String> {
        let records = self.streams.get(&source).map_or(&[][..], |stream| &stream.records);
        let messages = (1..).zip(records.iter().filter(|record| !record.is_request));
        let earlier = || messages.clone().take(confirmed.count() as usize);
        if let Some((number, _)) = earlier().find(|(_, it)| it.fate == Some(Fate::Deferred)) {
            return Err(format!("{confirmed:?}, but message {number} is still deferred: {source:?}"));
        }
        let unhandled = earlier().filter(|(_, it)| it.fate != Some(Fate::Handled)).count() as u64;
        let is_wrong = |(number, it): (u64, &Record)| match confirmed.is_handled(number) {
            true => it.fate != Some(Fate::Handled),
            false => number <= confirmed.count() && delivery.discarded == 0,
        };
        if unhandled != delivery.discarded || messages.clone().any(is_wrong) {
            return Err(format!(
                "{delivery:?} and {confirmed:?}, but {unhandled} of these were not handled: {source:?}"
            ));
        }
        if confirmed.count() + delivery.pending != messages.count() as u64 {
            return Err(format!(
                "{delivery:?} and {confirmed:?} do not add up to the messages of {source:?}"
            ));
        }
        Ok(())
    }

    /// Returns a record that is neither handled nor counted, though it is due. `due_until` gets a stream and its
    /// receiver, and returns the time until which their records are due.
    pub fn overdue(&self, due_until: impl Fn(Source, usize) -> Option<u64>) -> Option<String> {
        let readers = self.streams.iter().flat_map(|(source, stream)| {
            stream.readers.iter().map(move |(to, reader)| (*source, *to, &stream.records[reader.next..]))
        });
        readers.filter(|(.., open)| !open.is_empty()).find_map(|(source, to, open)| {
            if let Way::Topic { topic, is_numbered, .. } = source.way
                && (!is_numbered || self.removals.contains_key(&(to, topic)))
            {
                return None;
            }
            let until = due_until(source, to)?;
            let refused_at = self.refused_at.get(&to).filter(|_| matches!(source.way, Way::Call { .. }));
            let mut due = open
                .iter()
                .take_while(|it| it.at < until)
                .filter(|it| !it.is_excused(refused_at, self.behind_at.get(&source.from)));
            let (first, more) = (due.next()?.number, due.count());
            Some(format!(
                "record {first} and {more} more are neither handled nor counted at node {to}: {source:?}"
            ))
        })
    }
}
