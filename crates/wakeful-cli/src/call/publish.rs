//! `publish`: waits for subscribers, publishes at the pace of the slowest, and stays until they have read all.
//!
//! Fanout has no flow control. The direct transport shows the queue of each subscriber, so the command can wait for
//! it. libzmq shows nothing, so there the whole input must fit the queue.

use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use clap::Args;
use wakeful::{
    BindEndpoint, ChannelName, Engine, Event, Publisher, PublisherDescriptor, Registration, Rid, Transport,
    host_fn,
};

use crate::call::records::{Next, PayloadFlags, Records};
use crate::call::timeout::Timeout;
use crate::call::{Outcome, wait};
use crate::connection::ConnectionFlags;
use crate::errors::usage;
use crate::hosting::flags::{AccessFlags, topic};
use crate::hosting::numbering::NumberingFlags;
use crate::hosting::registry::{Part, Registry, RegistryFlags};
use crate::identity::random_generation;
use crate::node::roles::{dialable, publisher_at};
use crate::output::say;
use crate::signals;
use crate::time;

const QUEUE_RECORDS_MAX: u32 = 1_000_000;
/// The most records and bytes between two looks at the queues.
const BURST: (usize, usize) = (4_096, 256 << 10);
/// The time that the last records may take. It stands for no limit.
const CLOSING_TIME_MAX: Duration = Duration::from_hours(20 * 24);
/// The time after which the user learns why the command stands still.
const SLOW: Duration = Duration::from_secs(10);
/// Why a subscriber refuses a publisher.
const DIFFER: &str = "differ in --channel or --numbered";

#[derive(Args)]
pub struct Flags {
    /// The name of the channel.
    #[arg(long)]
    channel: ChannelName,
    /// The address to publish at, which the subscribers dial. Repeat the flag for more addresses. A registry gets the
    /// first.
    #[arg(long, value_name = "EP", required = true)]
    bind: Vec<BindEndpoint>,
    /// The topic of the records.
    #[arg(long, value_parser = topic)]
    topic: String,
    #[command(flatten)]
    payload: PayloadFlags,
    /// How many subscribers of the topic must be there before the first record.
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u16).range(1..))]
    subscribers: u16,
    /// The longest wait for them, in milliseconds. A subscriber that has waited long dials only every 5 s.
    #[arg(long, value_name = "MS", default_value = "10000")]
    timeout: Timeout,
    /// How long they must stay before the first record, in milliseconds. Make it longer than a round trip.
    #[arg(long, value_name = "MS", default_value = "250", value_parser = time::millis)]
    settle: Duration,
    #[command(flatten)]
    numbering: NumberingFlags,
    #[command(flatten)]
    door: AccessFlags,
    #[command(flatten)]
    registry: RegistryFlags,
    #[command(flatten)]
    connection: ConnectionFlags,
}

struct Broadcast {
    engine: Engine,
    registry: Registry,
    /// The last notice of the registry.
    notice: Option<String>,
    channel: ChannelName,
    topic: String,
    is_numbered: bool,
    /// The time in which a subscriber hangs up if it refuses this publisher.
    settle: Duration,
    /// How many subscribers are connected, with any filters.
    connected: usize,
    /// Since when the command waits for a subscriber to read, until it has said so.
    slow_since: Option<Instant>,
    first_record: Option<Instant>,
}

pub fn run(flags: Flags) -> Outcome {
    let mut engine = flags.connection.engine()?;
    if engine.transport() == Transport::Libzmq && flags.bind.iter().any(|it| it.as_str().starts_with("ipc:"))
    {
        return Err(usage("over ipc:// libzmq can lose the last records; use --transport direct"));
    }
    let mut records = Records::open(&flags.payload)?;
    signals::catch()?;
    let Flags { channel, topic, door, .. } = flags;
    let own = &flags.connection.credentials;
    let publisher = publisher_at(&channel, &flags.bind).report_subscribers();
    let mut publisher = flags.connection.configure(publisher);
    // Each burst waits for empty queues, so it fits the direct transport's bound in bytes.
    if engine.transport() == Transport::Libzmq {
        publisher = publisher.queue_records_max(QUEUE_RECORDS_MAX);
    }
    publisher = flags.numbering.apply(publisher, Publisher::numbered, Publisher::classic);
    let bound = engine.bind_publisher(door.allowed().fold(publisher, Publisher::allowed_keys))?;
    let registry = Registry::start(&flags.registry, own, || {
        let (endpoint, rid) = (dialable(&bound, door.advertise, own.public())?, Rid::unique("publisher")?);
        Ok(Part::Publisher(
            channel.clone(),
            PublisherDescriptor { endpoint, rid, generation: random_generation() },
        ))
    })?;
    let mut broadcast = Broadcast {
        engine,
        registry,
        notice: None,
        channel,
        topic,
        is_numbered: flags.numbering.numbered,
        settle: flags.settle,
        connected: 0,
        slow_since: None,
        first_record: None,
    };
    broadcast.gather(flags.subscribers.into(), flags.timeout)?;
    // What was published before a failure is still delivered.
    let outcome = broadcast.publish(&mut records).and(broadcast.close());
    outcome.map_err(|error| format!("{error}; records published: {}", records.taken()).into())
}

impl Broadcast {
    fn step(&mut self, input: Option<BorrowedFd<'_>>) -> Outcome {
        wait(&mut self.engine, input)?;
        self.turn()
    }

    fn turn(&mut self) -> Outcome {
        signals::check()?;
        self.notice =
            self.registry.apply(&mut self.engine).pop().map(|(_, text)| text).or(self.notice.take());
        let mut host = host_fn(|event, _| {
            if let Event::Subscribers { count, .. } = event {
                self.connected = count;
            }
        });
        self.engine.turn(&mut host).polled()?;
        if self.slow_since.take_if(|since| since.elapsed() >= SLOW).is_some() {
            say!("waiting for a subscriber that reads slowly or not at all");
        }
        Ok(())
    }

    /// Returns how many subscribers want the topic, and whether records wait for one of them.
    fn reach(&self) -> (usize, bool) {
        let reach = self.engine.reach(&self.channel, self.topic.as_bytes());
        reach.map_or((self.connected, false), |reach| (reach.subscribers, reach.queued > 0))
    }

    /// Waits until enough subscribers have stayed for a while. One that refuses this publisher hangs up in that time,
    /// and the filters of the others arrive, which libzmq does not report.
    fn gather(&mut self, wanted: usize, timeout: Timeout) -> Outcome {
        let (end, mut since, mut has_hung_up) = (Instant::now() + timeout.time, None, false);
        loop {
            let (found, now) = (self.reach().0, Instant::now());
            if found >= wanted {
                if now >= *since.get_or_insert(now) + self.settle {
                    return Ok(());
                }
                // A numbered subscriber refuses a classic connection only when it hears from the publisher.
                if !self.is_numbered {
                    self.engine.send_beacon(&self.channel)?;
                }
            } else if since.take().is_some() {
                has_hung_up = true;
            }
            if found < wanted && now >= end {
                let refusal = if has_hung_up {
                    format!("; one hung up at once, so it may {DIFFER}")
                } else {
                    String::new()
                };
                let others = match self.connected.saturating_sub(found) {
                    0 => String::new(),
                    others => format!("; subscribers that want other topics: {others}"),
                };
                let notice = self.notice.as_ref().map_or_default(|text| format!("; registry: {text}"));
                let advice = timeout.advice();
                let publishers = self.engine.snapshot().publishers;
                let bound: Vec<_> = publishers.iter().map(|it| it.bound.as_str()).collect();
                let came = format!("{found} of {wanted} subscribers came to {}", bound.join(" or "));
                return Err(format!("nothing was published: {came}{refusal}{others}{notice}{advice}").into());
            }
            self.step(None)?;
        }
    }

    /// Publishes all records, and waits until the sockets have taken them.
    fn publish(&mut self, records: &mut Records) -> Outcome {
        let (mut before, mut has_left, mut was_queued, mut has_ended) = (0, false, false, false);
        loop {
            let (subscribers, is_queued) = self.reach();
            has_left |= subscribers < std::mem::replace(&mut before, subscribers);
            if std::mem::replace(&mut was_queued, is_queued) != is_queued {
                self.slow_since = is_queued.then(Instant::now);
            }
            if subscribers == 0 || has_ended && !is_queued {
                return if has_left { Err("a subscriber left before the end".into()) } else { Ok(()) };
            }
            if is_queued {
                self.step(None)?;
                continue;
            }
            has_ended = self.burst(records)?;
            self.first_record = self.first_record.or((records.taken() > 0).then(Instant::now));
            match records.awaited() {
                Some(input) => self.step(Some(input))?,
                // A subscriber may leave as soon as it has the last record.
                None if has_ended => {}
                None => self.turn()?,
            }
        }
    }

    /// Publishes some records. Returns true at the end of the input.
    fn burst(&mut self, records: &mut Records) -> Outcome<bool> {
        let is_blind = self.engine.transport() == Transport::Libzmq;
        let (mut outbox, mut bytes) = (self.engine.outbox(), 0);
        for _ in 0..BURST.0 {
            let is_full = is_blind && records.taken() == u64::from(QUEUE_RECORDS_MAX);
            let published = match records.peek()? {
                Next::End => return Ok(true),
                Next::Later => break,
                Next::Record(_) if bytes >= BURST.1 => break,
                Next::Record(_) if is_full => {
                    Err(format!("libzmq's queue takes only {QUEUE_RECORDS_MAX} records"))
                }
                Next::Record(parts) => {
                    bytes += parts.iter().map(|part| part.len()).sum::<usize>();
                    outbox
                        .publish(&self.channel, self.topic.as_bytes(), &parts)
                        .map_err(|error| error.to_string())
                }
            };
            published.map_err(|why| records.at_next(&format!("the record was not published: {why}")))?;
            records.take();
        }
        Ok(false)
    }

    /// Ends the publisher, and waits until each subscriber has read to the end and has closed its connection.
    fn close(&mut self) -> Outcome {
        let resets = self.engine.sockets().reset;
        let subscribers = self.reach().0;
        // A subscriber that refuses the first record gets the time to hang up.
        while self.reach().0 > 0 && self.first_record.is_some_and(|at| at.elapsed() < self.settle) {
            self.step(None)?;
        }
        // A refusal that took longer than `--settle` looks like a subscriber that has had enough.
        if self.reach().0 < subscribers {
            say!("hint: a subscriber hung up first; it has taken nothing if the ends {DIFFER}");
        }
        // The deadline of a drain is the time that closing sockets get.
        self.engine.drain(CLOSING_TIME_MAX)?;
        self.engine.unregister(&Registration::Publisher(self.channel.clone()))?;
        self.slow_since = Some(Instant::now());
        while self.engine.sockets().open > 0 {
            self.step(None)?;
        }
        match self.engine.sockets().reset - resets {
            0 => Ok(()),
            _ => Err("a subscriber left before it had read all".into()),
        }
    }
}
