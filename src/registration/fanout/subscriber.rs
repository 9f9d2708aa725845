//! A subscriber: its settings, its registration, and changes of its publishers and filters.

use super::common::{Common, common_settings};
use crate::config::FILTER_BYTES_MAX;
use crate::endpoint::Endpoint;
use crate::error::RegisterError;
use crate::fanout::{self, Settings};
use crate::keys::KeyPair;
use crate::name::{ChannelName, TopologyName};
use crate::protocol::fanout::feeds::with_feed;
use crate::registration::credentials::Credentials;
use crate::registration::keys::ClientKind;
use crate::registration::tls::takes_tls;
use crate::registration::{intents, keys, registry};
use crate::secret::Secret;
use crate::state::Core;
use crate::state::dial::descriptor::{Expected, PublisherDescriptor, Wanted};
use crate::state::ids::TopologyIx;
use crate::state::topology::registry::{Descriptors, Registry};
use crate::state::topology::{Topology, TopologyEnd};
use crate::wire::RESERVED_TOPIC;
use crate::wire::agreement::Numbering;
use crate::wire::numbered::channel_id;

/// The settings of a subscriber, which receives one channel's records from one or more [`Publisher`](crate::Publisher)s.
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

    /// Asks for [`Event::CaughtUp`](crate::Event::CaughtUp), which follows the last [retained](crate::Publisher::retain_latest) record of a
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

common_settings!(Subscriber);
takes_tls!(Subscriber, credentials.tls);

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
