//! Publishers and subscribers of fanout channels: their settings, their registration, and changes of them
//! (contract §4).

mod common;

use self::common::{Common, common_settings};
use super::credentials::{Credentials, discard_listener};
use super::keys::ClientKind;
use super::tls::takes_tls;
use super::{intents, keys, registry};
use crate::config::{FILTER_BYTES_MAX, Transport, bound};
use crate::endpoint::{BindEndpoint, Endpoint};
use crate::error::RegisterError;
use crate::fanout::{self, Settings, TopicTable};
use crate::io::Listen;
use crate::keys::KeyPair;
use crate::name::{ChannelName, TopologyName};
use crate::protocol::fanout::broadcast::RECORDS_PER_REFRESH;
use crate::protocol::fanout::feeds::with_feed;
use crate::protocol::fanout::publishing;
use crate::rng::random;
use crate::secret::Secret;
use crate::state::Core;
use crate::state::dial::descriptor::{Expected, PublisherDescriptor, Wanted};
use crate::state::ids::{SocketIx, TopologyIx};
use crate::state::table::{Attached, Traffic};
use crate::state::topology::allowed::AllowedKey;
use crate::state::topology::publishing::{Broadcast, Numbers, Publishing};
use crate::state::topology::registry::{Descriptors, Registry};
use crate::state::topology::{Topology, TopologyEnd};
use crate::wire::RESERVED_TOPIC;
use crate::wire::agreement::Numbering;
use crate::wire::numbered::{Source, channel_id};

/// The largest frame that a publisher's socket accepts. Subscribers send only filters. Each filter comes in
/// one frame, after the name of a ZeroMQ command such as `SUBSCRIBE`.
const FILTER_FRAME_BYTES_MAX: u32 = FILTER_BYTES_MAX as u32 + 16;

/// The largest frame that the socket of a publisher with keys or a secret accepts. The frames of their handshake are
/// larger than those of filters.
const KEYED_FRAME_BYTES_MAX: u32 = 512;

/// The settings of a publisher, which sends one channel's records to many [`Subscriber`]s.
///
/// Register it with [`Engine::bind_publisher`](crate::Engine::bind_publisher), and then call
/// [`publish`](crate::Engine::publish). By default, a slow or late subscriber misses records, and a slow one gets an
/// [`Event::Gap`](crate::Event::Gap) for them. [`retain_latest`](Self::retain_latest) brings subscribers up to date,
/// and [`try_publish`](crate::Engine::try_publish) lets you wait for slow ones.
/// [The front page](crate#publish-and-subscribe) shows both ends, and the manual explains
/// [these choices](crate::manual::fanout).
///
/// ```
/// use wakeful::{ChannelName, Publisher};
/// let publisher = Publisher::new(ChannelName::new("ticks")?, "tcp://127.0.0.1:0".parse()?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Untrusted subscribers
///
/// **On libzmq, any client that can connect can block the host's thread.** libzmq handles changes of filters inside a
/// turn or a `publish`. It continues while more changes arrive. Two limits bound the effect of one subscriber
/// that changes its filters without a pause: a short queue for filters, and
/// [`FILTER_BYTES_MAX`](crate::FILTER_BYTES_MAX). On two busy cores, the longest call took 10 ms with filters
/// of 16 bytes, and 0.1 s with filters of 128 bytes.
///
/// No setting of the engine bounds a single record with very many filters. So publish only where you trust every client
/// that can connect.
///
/// # Closing
///
/// To deliver the last records, [`drain`](crate::Engine::drain) with a deadline. If you call `stop` or `unregister`
/// during the drain, the records still have until that deadline. Dropping the engine during a drain waits until the
/// deadline too, but for 700 ms at most. On libzmq, a thread then frees the sockets at the deadline.
///
/// A complete drain means that the subscribers' engines have read the records, not that their applications have handled them. An
/// engine reads many small records at once, and loses them if it is then killed, stopped or dropped. So a subscriber should
/// end by [a drain of its own](Subscriber#closing), or wait for `PublisherLost`.
///
/// The direct transport counts what was lost. The counts are final once [`Engine::sockets`](crate::Engine::sockets)
/// shows no open socket:
///
/// * [`Counters::published_dropped`](crate::Counters::published_dropped) counts each unsent record once for each
///   subscriber. It includes records that met a full queue, and those queued for subscribers that went away.
/// * [`Sockets::reset`](crate::Sockets::reset) counts the subscribers that went away with unread records in the
///   kernel.
///
/// libzmq reports neither. It can also abort if a subscriber disconnects just as the closed socket's linger time
/// expires (see [the manual](crate::manual::libzmq#untrusted-clients-on-libzmq)), and only a socket that never closes would
/// be safe from that. The engine therefore adds a random 30 to 100 ms to that time, so that a subscriber with the same
/// deadline does not trigger the abort.
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is registered"]
#[doc(alias("PUB", "XPUB", "fanout", "pubsub"))]
pub struct Publisher {
    channel: ChannelName,
    /// At least one.
    binds: Vec<BindEndpoint>,
    credentials: Credentials,
    common: Common,
    filters_queued_max: u32,
    filters_max: u32,
    subscribers_max: Option<u32>,
    subscribers_required: u32,
    reports: bool,
    retained_bytes: Option<u64>,
}

impl Publisher {
    /// Creates a publisher that binds `bind`.
    pub fn new(channel: ChannelName, bind: BindEndpoint) -> Self {
        Self {
            channel,
            binds: vec![bind],
            credentials: Credentials::default(),
            common: Common::DEFAULT,
            filters_queued_max: 16,
            filters_max: 1 << 16,
            subscribers_max: None,
            subscribers_required: 0,
            reports: false,
            retained_bytes: None,
        }
    }

    /// Listens at a further endpoint, for example at a TCP port for other machines beside an `ipc://` path. You can call
    /// this several times. If any endpoint cannot be bound, the registration fails and gives up all of them. libzmq
    /// does that in the background, so its TCP ports can stay in use for a moment.
    ///
    /// All endpoints share the publisher's sequence numbers, retained records, limits, credentials and drain. TLS also
    /// covers all of them, and so rules out [shared memory](crate::EngineBuilder::shared_memory_bytes_max).
    ///
    /// [`bind_publisher`](crate::Engine::bind_publisher) returns the first endpoint.
    /// [`Snapshot::publishers`](crate::Snapshot::publishers) lists all of them, with their actual ports and paths.
    ///
    /// ```
    /// use wakeful::{ChannelName, Publisher};
    /// let camera = Publisher::new(ChannelName::new("frames")?, "ipc:///run/robot/frames".parse()?)
    ///     .also_bind("tcp://0.0.0.0:5556".parse()?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn also_bind(mut self, bind: BindEndpoint) -> Self {
        self.binds.push(bind);
        self
    }

    /// Sets the largest record that [`publish`](crate::Engine::publish) accepts, topic and parts together, in bytes.
    /// Default 256 MiB. 0 means no limit. Any other limit must be at least
    /// [`MESSAGE_BYTES_MIN`](crate::MESSAGE_BYTES_MIN).
    pub fn message_bytes_max(mut self, bytes: u32) -> Self {
        self.common.message_bytes_max = Some(bytes);
        self
    }

    /// Sets the publisher's own keys. All its connections are then encrypted with CURVE. The linked ZeroMQ
    /// must have CURVE.
    pub fn keys(mut self, keys: KeyPair) -> Self {
        self.credentials.keys = Some(keys);
        self
    }

    /// Lets only the owners of these keys connect. Subscribers send no RID, so a key here cannot be bound to
    /// one. Without a list, every subscriber that knows the publisher's public key may connect.
    /// [`Outbox::set_allowed_keys`](crate::Outbox::set_allowed_keys) replaces the list.
    pub fn allowed_keys<K: Into<AllowedKey>>(mut self, keys: impl IntoIterator<Item = K>) -> Self {
        self.credentials.allowed = Some(keys.into_iter().map(Into::into).collect());
        self
    }

    /// Retains the newest record of each topic, and sends it to each subscriber that connects or adds a matching filter later.
    /// It needs [`Transport::Direct`](crate::Transport::Direct) at this end only.
    ///
    /// **A subscriber that keeps reading ends up with the newest retained record of every topic that it matches.** If its full queue
    /// drops a record, the publisher remembers the topic, and sends the newest record later. The drop is still
    /// counted, and a `Gap` may report it. While a subscriber is behind, this takes up to 16 bytes for each retained topic.
    ///
    /// `bytes_max` bounds all retained records together, from 4 KiB to 1 TiB. Each costs its size, its topic once more, and under
    /// 200 bytes; records of varying size can take twice that in memory. Beyond the bound, `publish` fails with [`RetainLimit`](crate::SendError::RetainLimit) until
    /// [`forget_retained`](crate::Outbox::forget_retained) makes room.
    /// Subscribers are not told that a topic is forgotten.
    ///
    /// The guarantee ends at the subscriber's engine. In tokio and Python, set [`keep_latest`](Subscriber::keep_latest) on the
    /// subscriber, so that their queues need room for only one record of each topic. If you publish faster than the link can carry, a
    /// replay can take many seconds, unless the publisher has `keep_latest` too.
    ///
    /// Retained records leave as fast as their subscriber reads, between new records. If a topic
    /// gets a new record first, the subscriber gets only that. Records no longer share frames. Up to 128 retained
    /// records, or about 64 KiB, can wait beyond the bound of a queue.
    ///
    /// The records for one filter come sorted by topic. When the publisher [closes](Self#closing), the rest of a replay
    /// is sent or counted like any queued record. That takes one step over the topics of each subscriber whose replay
    /// is not over. After a reconnect, a subscriber gets them all again, even if a `Gap` has counted them. A
    /// [numbered](Subscriber::numbered) one gets only those that it lacks. Removing a filter and adding it
    /// again repeats its retained records.
    ///
    /// If you dial a publisher at two addresses, the second connection takes over after 6 s of silence on the
    /// first, and asks for the retained records again. If the publisher closes before that, its last records are
    /// missing, and the first connection ends with a reason other than `Orderly`, just as a single connection would.
    #[doc(alias = "last value cache")]
    pub fn retain_latest(mut self, bytes_max: u64) -> Self {
        self.retained_bytes = Some(bytes_max);
        self
    }

    /// Asks for [`Event::Subscribers`](crate::Event::Subscribers). It comes for each change, 15 ms after it.
    ///
    /// On the direct transport, a subscriber is counted once all its filters have arrived. A plain ZeroMQ subscriber does not
    /// tell when that is. It is counted when it subscribes to all topics, 100 ms after its latest filter, or 2 s after its
    /// handshake, whichever comes first.
    ///
    /// At most 1,024 changes wait for their events. Even without this setting, the publisher's entry in
    /// [`Snapshot::topologies`](crate::Snapshot::topologies) shows the number of subscribers as `ready`.
    pub fn report_subscribers(mut self) -> Self {
        self.reports = true;
        self
    }

    /// Sets how many filters of one subscriber wait for the next turn. Default 16, 2 to 65,536. A frame loop learns at
    /// least this many in each frame: with 1,024, it takes 20,000 filters in under a second at 60 Hz. But a longer
    /// queue lets a subscriber that changes its filters without a pause block a call for longer. The direct transport
    /// has no such queue, and takes over 1,000 filters in each turn.
    pub fn filters_queued_max(mut self, filters: u32) -> Self {
        self.filters_queued_max = filters;
        self
    }

    /// Sets how many filters one subscriber may have on the direct transport. Default 65,536, 1 to 16,777,216. The
    /// publisher closes the connection of a subscriber that sets more. Each filter takes 200 to 500 bytes. libzmq has no
    /// such limit.
    pub fn filters_max(mut self, filters: u32) -> Self {
        self.filters_max = filters;
        self
    }

    /// Sets how many subscribers may be connected. No limit by default; 1 to 1,000,000. A further one fails as
    /// [`RejectReason::ResourceLimit`](crate::RejectReason::ResourceLimit), and tries again. A plain SUB socket does not,
    /// because libzmq never redials after ZMTP's ERROR, so its program must connect again. Subscribers do not count
    /// towards [`EngineBuilder::connections_max`](crate::EngineBuilder::connections_max).
    ///
    /// A subscriber whose machine vanishes keeps its slot until TCP gives up: if it was reading, within 45 s where
    /// [`cap_retransmission`](crate::EngineBuilder::cap_retransmission) applies, and otherwise after some 15 minutes.
    /// On libzmq, a handshake with any listener of the engine may then wait for a turn.
    ///
    /// libzmq does not say which connection a finished handshake belongs to, so its count is approximate. A
    /// connection that never finishes its handshake may occupy a slot until it is closed after 20 s. If an
    /// unauthenticated client's handshake overlaps a subscriber's, the count can be too low until that subscriber
    /// leaves.
    pub fn subscribers_max(mut self, subscribers: u32) -> Self {
        self.subscribers_max = Some(subscribers);
        self
    }

    /// Makes [`try_publish`](crate::Engine::try_publish) fail with `WouldBlock` while fewer than this many subscribers
    /// want the record's topic. [`Event::Writable`](crate::Event::Writable) follows when they may be back. Default 0, and
    /// at most [`subscribers_max`](Self::subscribers_max) or 1,000,000. [`publish`](crate::Engine::publish) ignores this
    /// setting. It needs the direct transport.
    ///
    /// A subscriber counts while one of its filters matches the topic, and so no longer once its drain has cancelled
    /// them. [`Event::Subscribers`](crate::Event::Subscribers) counts it until it disconnects. The manual states
    /// [the guarantee](crate::manual::fanout#publishing-without-loss) that this setting gives.
    ///
    /// The publisher counts connections, and does not know who is behind them. So a monitor, the second connection of a
    /// subscriber, or a successor that starts early can stand in for a subscriber that is missing.
    #[doc(alias("NOT_CONNECTED", "subscribers_min"))]
    pub fn require_subscribers(mut self, subscribers: u32) -> Self {
        self.subscribers_required = subscribers;
        self
    }
}

/// The settings of a subscriber, which receives one channel's records from one or more [`Publisher`]s.
///
/// Give it at least one [`filter`](Self::filter), or [`filters_later`](Self::filters_later). Register it with
/// [`Engine::subscribe`](crate::Engine::subscribe), and handle [`Event::Published`](crate::Event::Published). [The
/// front page](crate#publish-and-subscribe) shows both ends. Its publishers come either from fixed endpoints or from [a
/// service registry](crate::manual::discovery), never from both.
///
/// ```
/// use wakeful::{ChannelName, Subscriber};
/// let subscriber = Subscriber::new(ChannelName::new("ticks")?)
///     .publisher("tcp://127.0.0.1:5556".parse()?)
///     .filter(b"EUR");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Closing
///
/// In a [drain](crate::Engine::drain) with a deadline, the feed lasts as long as the host has requests open, but only
/// until 700 ms before the deadline. Then the subscriber does this for each publisher:
///
/// 1. It reads the backlog into memory until the stream is quiet. The time limit for that is a quarter of the time to the
///    deadline, but at least 200 ms and at most 700 ms. [`backpressure`](Self::backpressure) omits this reading.
/// 2. It cancels its filters, and handles the rest of the stream. That includes the retained records that it still lacks.
///
/// A publisher on the direct transport marks the end of its stream, so the drain gets every queued record,
/// however slow the link is. Later records are not reported as a gap. If the publisher closes without a drain of its own just
/// then, the cancel can reset the connection and destroy the records in transit, which makes the drain incomplete.
///
/// If you begin a request after the cancel, and it outlasts the backlog, the feed comes back as after
/// [`resume`](crate::Engine::resume). A second drain is then incomplete until each topic's next record, or a beacon, has
/// arrived. If the records themselves cause your requests, remove your filters to stop sooner.
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is registered"]
#[doc(alias("SUB", "XSUB"))]
pub struct Subscriber {
    channel: ChannelName,
    endpoints: Vec<Endpoint>,
    descriptors: Vec<PublisherDescriptor>,
    filters: Vec<Vec<u8>>,
    may_lack_filters: bool,
    publisher_channel: Option<ChannelName>,
    common: Common,
    credentials: Credentials,
    reports_caught_up: bool,
    has_backpressure: bool,
}

impl Subscriber {
    /// Creates a subscriber without publishers, filters or a limit on the size of records. The first list of publishers
    /// decides whether the subscriber takes endpoints or descriptors from then on.
    pub fn new(channel: ChannelName) -> Self {
        Self {
            channel,
            endpoints: Vec::new(),
            descriptors: Vec::new(),
            filters: Vec::new(),
            may_lack_filters: false,
            publisher_channel: None,
            common: Common::DEFAULT,
            credentials: Credentials::default(),
            reports_caught_up: false,
            has_backpressure: false,
        }
    }

    /// Adds a publisher by its endpoint.
    pub fn publisher(mut self, endpoint: Endpoint) -> Self {
        self.endpoints.push(endpoint);
        self
    }

    /// Adds a publisher by its descriptor. [`Outbox::set_publisher_descriptors`](crate::Outbox::set_publisher_descriptors) replaces
    /// all publishers.
    pub fn described_publisher(mut self, descriptor: PublisherDescriptor) -> Self {
        self.descriptors.push(descriptor);
        self
    }

    /// Sets the subscriber's own keys. Without them, the engine draws new keys if the publishers' endpoints
    /// have keys.
    pub fn keys(mut self, keys: KeyPair) -> Self {
        self.credentials.keys = Some(keys);
        self
    }

    /// Adds a filter of at most [`FILTER_BYTES_MAX`](crate::FILTER_BYTES_MAX) bytes. The subscriber receives
    /// records whose topic begins with `prefix`. An empty prefix matches all topics. Each new connection
    /// sends all filters to its publisher within one turn. For 10,000 filters, that took 5 ms.
    #[doc(alias = "ZMQ_SUBSCRIBE")]
    pub fn filter(mut self, prefix: &[u8]) -> Self {
        self.filters.push(prefix.to_vec());
        self
    }

    /// Lets the subscriber begin without a filter, which is otherwise refused as a likely mistake. It learns which
    /// publishers are alive, but receives no record until [`add_filter`](crate::Outbox::add_filter).
    pub fn filters_later(mut self) -> Self {
        self.may_lack_filters = true;
        self
    }

    /// Names the channel of the publishers, if that is meant to differ from this subscriber's. An engine has one
    /// subscriber for each channel, so this lets it read one feed twice. Events still name the subscriber's own
    /// channel.
    ///
    /// A publisher of any other channel fails as [`RejectReason::ChannelMismatch`](crate::RejectReason::ChannelMismatch).
    pub fn publisher_channel(mut self, channel: ChannelName) -> Self {
        self.publisher_channel = Some(channel);
        self
    }

    /// Asks for [`Event::CaughtUp`](crate::Event::CaughtUp), which follows the last [retained](Publisher::retain_latest) record of a
    /// connect or of an added filter. It also proves that the publisher has the filter, even if that publisher retains nothing.
    /// A [`classic`](Self::classic) subscriber cannot have it, and one on libzmq must be [`numbered`](Self::numbered).
    ///
    /// Your state is then at least as new as the publisher's was when it received the filter. In tokio and Python, that holds only if
    /// their queue has discarded nothing.
    ///
    /// Each connection brings one event for the connect. It also brings one for each filter from
    /// [`add_filter`](crate::Outbox::add_filter), unless you remove that filter first. If two connections lead to one publisher,
    /// the events of the second can come up to 5 s late.
    ///
    /// A classic publisher, or one on libzmq, causes [`Event::CatchUpUnsupported`](crate::Event::CatchUpUnsupported) instead.
    /// So does one behind a ZeroMQ proxy, because it takes the proxy for a single subscriber, and replays each filter only once.
    #[doc(alias = "wait_for_historical_data")]
    pub fn report_caught_up(mut self) -> Self {
        self.reports_caught_up = true;
        self
    }

    /// Lets a full queue of the application stop this subscriber's reading, so that the queue need not discard records.
    /// The queues of tokio and Python then do that by themselves. A host with a queue of its own pauses and resumes the
    /// subscriber with [`set_registration_pressure`](crate::Outbox::set_registration_pressure).
    ///
    /// A pause takes effect before the next record, and holds up nothing else in the engine. The backlog builds up at the
    /// publisher, whose [`try_publish`](crate::Engine::try_publish) then waits, whereas `publish` drops records. The
    /// subscriber cannot have [`keep_latest`](Self::keep_latest) too.
    ///
    /// A pause counts as at most 1 s against a publisher's deadline, however long it lasts. A new publisher becomes ready,
    /// and the last records and the end of a closed one arrive, only after the pause. A drain waits for that, too.
    ///
    /// With this setting, a drain does not read ahead from a publisher on the direct transport. So it does not
    /// release a producer that waits in `try_publish`, and the backlog does not grow.
    #[doc(alias("push back", "pause"))]
    pub fn backpressure(mut self) -> Self {
        self.has_backpressure = true;
        self
    }

    /// Sets the largest record that the subscriber accepts, topic and parts together, in bytes. Default 256 MiB. 0 means no
    /// limit. Any other limit must be at least
    /// [`MESSAGE_BYTES_MIN`](crate::MESSAGE_BYTES_MIN).
    ///
    /// The publisher does not learn the limit. If it sends a larger record, the record is not delivered, and
    /// the publisher is lost at once as [`LostReason::Protocol`](crate::LostReason::Protocol). Other
    /// publishers are not affected.
    ///
    /// A single frame of more than twice the limit, and more than 32 KiB, costs no memory. The connection ends at the first
    /// bytes of the frame. libzmq gives no reason for that, so there this loss appears as
    /// [`LostReason::Transport`](crate::LostReason::Transport).
    ///
    /// In both cases the engine dials the publisher again, and loses it again at the next record above the
    /// limit.
    #[doc(alias = "ZMQ_MAXMSGSIZE")]
    pub fn message_bytes_max(mut self, bytes: u32) -> Self {
        self.common.message_bytes_max = Some(bytes);
        self
    }
}

common_settings!(Publisher Subscriber);
takes_tls!(Publisher, credentials.tls);
takes_tls!(Subscriber, credentials.tls);

/// Checks the settings that only a publisher has.
fn check_limits(publisher: &Publisher, transport: Transport) -> Result<(), RegisterError> {
    let Publisher {
        filters_max,
        filters_queued_max,
        subscribers_max,
        subscribers_required,
        retained_bytes,
        ..
    } = *publisher;
    bound("filters_max", filters_max.into(), 1..=1 << 24)?;
    bound("subscribers_max", subscribers_max.unwrap_or(1).into(), 1..=1_000_000)?;
    bound(
        "require_subscribers",
        subscribers_required.into(),
        0..=subscribers_max.unwrap_or(1_000_000).into(),
    )?;
    if subscribers_required > 0 && transport != Transport::Direct {
        return Err(RegisterError::RequireNeedsDirect);
    }
    bound("filters_queued_max", filters_queued_max.into(), 2..=1 << 16)?;
    if let Some(bytes) = retained_bytes {
        bound("retain_latest", bytes, 4 << 10..=1 << 40)?;
        if transport != Transport::Direct {
            return Err(RegisterError::RetainNeedsDirect);
        }
    }
    Ok(())
}

/// Registers a publisher. Its first beacon leaves at once.
pub(crate) fn bind(core: &mut Core, publisher: Publisher) -> Result<BindEndpoint, RegisterError> {
    check_limits(&publisher, core.config.transport)?;
    let Publisher {
        channel,
        binds,
        credentials,
        common,
        filters_queued_max,
        filters_max,
        subscribers_max,
        subscribers_required,
        reports,
        retained_bytes,
    } = publisher;
    let common = common.on(core.config.transport)?;
    // libzmq frees the slots of a queue only in halves, so only half of them are sure to be free for a burst.
    let frames = common.frames(2);
    core.host.check_running()?;
    if core.topologies.publisher(&channel).is_some() {
        return Err(RegisterError::SecondPublisher { channel });
    }
    let topology = core.topologies.fanout(&channel)?;
    let checked = credentials.check(core, (ClientKind::Unnamed, &Vec::from_iter(&binds)), None)?;
    let is_keyed = checked.keys.is_some() || checked.secret.is_some();
    let frame_bytes_max = if is_keyed { KEYED_FRAME_BYTES_MAX } else { FILTER_FRAME_BYTES_MAX };
    let source = Source { channel: channel_id(&channel), run: random() };
    let kind = Listen::Pub {
        channel: channel.clone(),
        frames,
        bound: common.publisher_bound(),
        filters_queued: filters_queued_max,
        filters_max,
        subscribers_max,
        subscribers_required,
        keeps_latest: common.keeps_latest,
        numbering: common.numbering,
        retained_bytes,
        source,
    };
    let (socket, first) = checked.listen(
        core,
        (kind, &binds[0]),
        frame_bytes_max,
        (Attached::Publisher, Traffic::Published),
    )?;
    let bound = [vec![first.clone()], also_listen(core, socket, &binds[1..])?].concat();
    let index = core.next_topology();
    let check = core.liveness.beacon(index.number(), &core.watch.moment());
    let state = Box::new(Publishing {
        is_numbered: common.is_numbered(),
        reports: reports.then(std::collections::VecDeque::new),
        broadcast: (core.config.transport != Transport::Direct).then(|| Broadcast {
            frames: 0,
            refresh_every: (frames / 8).clamp(1, RECORDS_PER_REFRESH),
            numbers: common.is_numbered().then(|| Numbers {
                topics: TopicTable::new(source),
                envelope: Vec::new(),
                index: 0,
            }),
        }),
        ..Publishing::default()
    });
    let end = TopologyEnd::Publisher { socket, bound, check, state };
    checked.register(core, index, Topology::new(topology, None, common.record_bytes_max(), None, end));
    publishing::beacon(core, index);
    Ok(first)
}

/// Adds endpoints to a publisher's new socket, and returns them as bound. If one fails, the socket is closed.
fn also_listen(
    core: &mut Core,
    socket: SocketIx,
    binds: &[BindEndpoint],
) -> Result<Vec<BindEndpoint>, RegisterError> {
    let id = core.table.socket(socket).expect("the socket was just opened").id;
    let listen = |bind: &BindEndpoint| {
        core.io.also_listen(id, bind).map_err(|error| RegisterError::Io { endpoint: bind.clone(), error })
    };
    let bound: Result<Vec<_>, _> = binds.iter().map(listen).collect();
    bound.inspect_err(|_| discard_listener(core, socket))
}

/// Registers a subscriber. Its first attempts to connect are due at once.
pub(crate) fn subscribe(core: &mut Core, subscriber: Subscriber) -> Result<(), RegisterError> {
    let Subscriber {
        channel,
        endpoints,
        descriptors,
        filters,
        may_lack_filters,
        publisher_channel,
        common,
        credentials,
        reports_caught_up,
        has_backpressure,
    } = subscriber;
    core.host.check_running()?;
    let common = common.on(core.config.transport)?;
    if reports_caught_up && common.numbering == Numbering::Off {
        return Err(RegisterError::CatchUpNeedsNumbered);
    }
    if has_backpressure && common.keeps_latest {
        return Err(RegisterError::BackpressureWithKeepLatest);
    }
    if core.topologies.subscriber(&channel).is_some() {
        return Err(RegisterError::SecondSubscriber { channel });
    }
    let topology = core.topologies.fanout(&channel)?;
    if !endpoints.is_empty() && !descriptors.is_empty() {
        return Err(RegisterError::MixedSources { channel });
    }
    filters.iter().try_for_each(|filter| check_filter(filter))?;
    if filters.is_empty() && !may_lack_filters {
        return Err(RegisterError::NoFilter { channel });
    }
    let is_described = endpoints.is_empty();
    let manual = endpoints.into_iter().map(|endpoint| (endpoint, Expected::default()));
    let wanted: Vec<_> = manual.chain(wanted_of(&descriptors)?).collect();
    intents::check_once(&topology, &wanted)?;
    let checked = credentials.check(core, (ClientKind::Nobody, &[]), Some(&wanted))?;
    let settings = Settings {
        numbering: common.numbering,
        channel: channel_id(publisher_channel.as_ref().unwrap_or(&channel)),
        bytes_max: common.record_bytes_max() as usize,
        frames_max: common.frames(1),
        latest: common.latest_bound(),
        has_backpressure,
        reports_caught_up,
    };
    let end = TopologyEnd::Subscriber(fanout::Subscription::new(settings, filters));
    let registry = is_described.then(Registry::default);
    let index = core.next_topology();
    checked.register(core, index, Topology::new(topology, None, common.record_bytes_max(), registry, end));
    intents::replace(core, index, wanted, is_described);
    Ok(())
}

/// Replaces the publishers of a subscriber that has descriptors. The new publishers come from `snapshot`.
/// Publishers on both lists do not change.
pub(crate) fn set_publishers(
    core: &mut Core,
    channel: &ChannelName,
    snapshot: Descriptors<'_, PublisherDescriptor>,
) -> Result<(), RegisterError> {
    let (index, _) = subscription(core, channel)?;
    registry::judge(&core.topologies, index, snapshot)?;
    let wanted = wanted_of(snapshot.entries)?;
    intents::check_once(&TopologyName::Fanout(channel.clone()), &wanted)?;
    keys::settle_again(core, index, &wanted, true)?;
    intents::replace(core, index, wanted, true);
    registry::take(core, index, snapshot);
    Ok(())
}

/// Replaces the publishers of a subscriber that has fixed endpoints, or that never had a publisher.
pub(crate) fn set_endpoints(
    core: &mut Core,
    channel: &ChannelName,
    endpoints: &[Endpoint],
) -> Result<(), RegisterError> {
    let (index, _) = subscription(core, channel)?;
    let had_snapshot = |registry: &Registry| registry.taken.is_some();
    let is_described = core.topologies.get(index).registry.as_ref().is_some_and(had_snapshot)
        || !keys::endpoints(&core.table, index, |intent| intent.is_described).is_empty();
    if is_described {
        return Err(RegisterError::MixedSources { channel: channel.clone() });
    }
    let wanted: Vec<_> = endpoints.iter().map(|endpoint| (endpoint.clone(), Expected::default())).collect();
    intents::check_once(&TopologyName::Fanout(channel.clone()), &wanted)?;
    keys::settle_again(core, index, &wanted, false)?;
    core.topologies.get_mut(index).registry = None;
    intents::replace(core, index, wanted, false);
    Ok(())
}

/// Adds or removes a filter, for all current and future publishers of a channel. Returns whether that changed
/// anything.
pub(crate) fn set_filter(
    core: &mut Core,
    channel: &ChannelName,
    prefix: &[u8],
    wanted: bool,
) -> Result<bool, RegisterError> {
    check_filter(prefix)?;
    let now = core.watch.moment().watched;
    let (index, state) = subscription(core, channel)?;
    let is_changed = if wanted { state.add_filter(prefix) } else { state.remove_filter(prefix, now) };
    if !is_changed {
        return Ok(false);
    }
    let connections: Vec<_> =
        core.table.iter().filter(|(_, it)| it.topology == index).map(|(index, _)| index).collect();
    for connection in connections {
        with_feed(core, connection, |feed, cx| feed.set_filter(cx, prefix, wanted));
    }
    Ok(true)
}

/// Refuses the reserved topic, and a filter that is too long.
fn check_filter(prefix: &[u8]) -> Result<(), RegisterError> {
    if prefix == RESERVED_TOPIC {
        return Err(RegisterError::ReservedTopic);
    }
    if prefix.len() > FILTER_BYTES_MAX {
        return Err(RegisterError::FilterTooLong { bytes: prefix.len() });
    }
    Ok(())
}

fn subscription<'a>(
    core: &'a mut Core,
    channel: &ChannelName,
) -> Result<(TopologyIx, &'a mut fanout::Subscription), RegisterError> {
    core.host.check_running()?;
    let unknown = || RegisterError::UnknownChannel { channel: channel.clone() };
    let index = core.topologies.subscriber(channel).ok_or_else(unknown)?;
    match &mut core.topologies.get_mut(index).end {
        TopologyEnd::Subscriber(state) => Ok((index, state)),
        _ => Err(unknown()),
    }
}

fn wanted_of(descriptors: &[PublisherDescriptor]) -> Result<Vec<Wanted>, RegisterError> {
    // Two runs of one publisher may exist side by side.
    let runs = descriptors.iter().map(|descriptor| (&descriptor.rid, descriptor.generation));
    intents::check_described_once(runs)?;
    let wanted = |PublisherDescriptor { endpoint, rid, generation }: PublisherDescriptor| {
        (endpoint, Expected { rid: Some(rid), generation: Some(generation), security: None })
    };
    Ok(descriptors.iter().cloned().map(wanted).collect())
}
