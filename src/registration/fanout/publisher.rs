//! A publisher: its settings and its registration.

use super::common::{Common, common_settings};
use crate::config::{FILTER_BYTES_MAX, Transport, bound};
use crate::endpoint::BindEndpoint;
use crate::error::RegisterError;
use crate::fanout::TopicTable;
use crate::io::Listen;
use crate::keys::KeyPair;
use crate::name::ChannelName;
use crate::protocol::fanout::broadcast::RECORDS_PER_REFRESH;
use crate::protocol::fanout::publishing;
use crate::registration::credentials::{Credentials, discard_listener};
use crate::registration::keys::ClientKind;
use crate::registration::tls::takes_tls;
use crate::rng::random;
use crate::secret::Secret;
use crate::state::Core;
use crate::state::ids::SocketIx;
use crate::state::table::{Attached, Traffic};
use crate::state::topology::allowed::AllowedKey;
use crate::state::topology::publishing::{Broadcast, Numbers, Publishing};
use crate::state::topology::{Topology, TopologyEnd};
use crate::wire::agreement::Numbering;
use crate::wire::numbered::{Source, channel_id};

/// The largest frame that a publisher's socket accepts. Subscribers send only filters. Each filter comes in
/// one frame, after the name of a ZeroMQ command such as `SUBSCRIBE`.
const FILTER_FRAME_BYTES_MAX: u32 = FILTER_BYTES_MAX as u32 + 16;

/// The largest frame that the socket of a publisher with keys or a secret accepts. The frames of their handshake are
/// larger than those of filters.
const KEYED_FRAME_BYTES_MAX: u32 = 512;

/// The settings of a publisher, which sends one channel's records to many [`Subscriber`](crate::Subscriber)s.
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
/// end by [a drain of its own](crate::Subscriber#closing), or wait for `PublisherLost`.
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
    /// The guarantee ends at the subscriber's engine. In tokio and Python, set [`keep_latest`](crate::Subscriber::keep_latest) on the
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
    /// [numbered](crate::Subscriber::numbered) one gets only those that it lacks. Removing a filter and adding it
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

common_settings!(Publisher);
takes_tls!(Publisher, credentials.tls);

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
