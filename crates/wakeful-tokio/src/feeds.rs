//! Which registrations fill which queues: ends the streams of a drained one, and warns of streams and queues that wait in vain.

use std::time::{Duration, Instant};

use wakeful::internal::Deferrable;
use wakeful::{Engine, Registration, Snapshot, TopologyState};

use crate::clock;
use crate::queue::Queue;
use crate::state::Dispatcher;

/// How often the queues are looked at, while one of them may need a warning.
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Feeds {
    /// The registrations that drain for good. Once one is drained, whether no message was cut off.
    pub(crate) ending: Vec<(Registration, Option<bool>)>,
    pub(crate) due_at: Option<Instant>,
    /// Whether the log has named a stream that nothing fills. That explains a queue without a stream, too.
    has_named_stream: bool,
    driver: wakeful::Waker,
}

impl Feeds {
    pub(crate) fn new(driver: wakeful::Waker) -> Self {
        Self { ending: Vec::new(), due_at: None, has_named_stream: false, driver }
    }

    /// Makes a look due.
    #[inline]
    pub(crate) fn watch(&mut self) {
        if self.due_at.is_none() {
            self.due_at = Some(clock::now() + INTERVAL);
            self.driver.wake();
        }
    }
}

/// Returns the servers and mesh nodes that fill a queue of requests or messages.
fn servers_of<'a, T>(queue: &'a Queue<T>, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a Registration> {
    let serves = |mesh| {
        let mut meshes = snapshot.meshes.iter().filter(move |it| it.mesh == mesh);
        meshes.any(|it| it.channels.iter().any(|channel| channel.as_str() == &*queue.name))
    };
    snapshot.topologies.iter().map(|it| &it.registration).filter(move |end| match end {
        Registration::Server(channel) => !queue.is_node && channel.as_str() == &*queue.name,
        Registration::MeshNode(mesh) if queue.is_node => mesh.as_str() == &*queue.name,
        Registration::MeshNode(mesh) => serves(mesh.clone()),
        _ => false,
    })
}

fn is_subscriber_of(end: &Registration, channel: &str) -> bool {
    matches!(end, Registration::Subscriber(it) if it.as_str() == channel)
}

impl Dispatcher {
    /// Ends the streams that only drained registrations fill.
    pub(crate) fn end_streams(&mut self, engine: &mut Engine) {
        let (snapshot, ending) = (engine.snapshot(), &mut self.feeds.ending);
        let drains = |end: &Registration| {
            let mut all = snapshot.topologies.iter();
            all.any(|it| it.registration == *end && it.state == TopologyState::Stopping)
        };
        ending.retain(|(end, _)| drains(end));
        let is_over = |servers: Vec<&Registration>| {
            let is_drained = |end| ending.iter().any(|(other, result)| other == end && result.is_some());
            (!servers.is_empty()).then(|| servers.into_iter().all(is_drained))
        };
        for queue in &mut self.requests.all {
            queue.end_if(is_over(servers_of(queue, &snapshot).collect()), &mut self.wakeups);
        }
        for queue in &mut self.messages.all {
            queue.end_if(is_over(servers_of(queue, &snapshot).collect()), &mut self.wakeups);
        }
        for queue in &mut self.published.all {
            let all = snapshot.topologies.iter().map(|it| &it.registration);
            queue.end_if(
                is_over(all.filter(|end| is_subscriber_of(end, &queue.name)).collect()),
                &mut self.wakeups,
            );
        }
        self.note_change(engine);
    }

    /// Returns how many published records of a registration wait in their queue, and how many it has discarded.
    pub(crate) fn published_of(&self, end: &Registration) -> (usize, u64) {
        let queue = self.published.all.iter().find(|queue| is_subscriber_of(end, &queue.name));
        queue.map_or((0, 0), |queue| (queue.len(), queue.discarded))
    }

    /// Takes the look that is due.
    pub(crate) fn look_at_queues(&mut self, engine: &mut Engine) {
        self.feeds.due_at = None;
        let mut goes_on = self.feeds.ending.iter().any(|(_, result)| result.is_none());
        if goes_on {
            self.end_streams(engine);
        }
        if self.requests.has_new_stream() || self.messages.has_new_stream() || self.published.has_new_stream()
        {
            self.name_unfed_streams(&engine.snapshot());
        }
        goes_on |= self.look_at_publishers(engine);
        let is_explained = self.feeds.has_named_stream;
        goes_on |= self.requests.all.iter_mut().fold(false, |on, queue| queue.look(is_explained) | on);
        goes_on |= self.messages.all.iter_mut().fold(false, |on, queue| queue.look(is_explained) | on);
        if goes_on && self.stopped.is_none() {
            self.feeds.watch();
        }
    }

    fn name_unfed_streams(&mut self, snapshot: &Snapshot) {
        let ends = || snapshot.topologies.iter().map(|it| &it.registration);
        let has_client =
            |name: &str| ends().any(|end| matches!(end, Registration::Client(it) if it.as_str() == name));
        let has_subscriber = |name: &str| ends().any(|end| is_subscriber_of(end, name));
        let unfed = (self.requests.take_new_streams())
            .filter_map(|it| servers_of(it, snapshot).next().is_none().then_some(&it.label))
            .chain(self.messages.take_new_streams().filter_map(|it| {
                (servers_of(it, snapshot).next().is_none() && !has_client(&it.name)).then_some(&it.label)
            }))
            .chain(
                self.published
                    .take_new_streams()
                    .filter_map(|it| (!has_subscriber(&it.name)).then_some(&it.label)),
            );
        for label in unfed.flatten().filter(|_| self.stopped.is_none()) {
            let known: Vec<_> = ends().map(ToString::to_string).collect();
            let known = if known.is_empty() { "no registration".into() } else { known.join(", ") };
            log::warn!(
                logger: Deferrable,
                "a stream waits for {label}, but nothing brings those: check the name; this engine has {known}"
            );
            self.feeds.has_named_stream = true;
        }
    }
}
