//! The host's side: starts and ends the thread, and passes its snapshots to the engine.

use std::convert::Infallible;
use std::io;
use std::thread::{self, JoinHandle};

use tokio::sync::oneshot;
use wakeful::{
    ChannelName, Engine, MeshName, NodeDescriptor, ObjectRole, PublisherDescriptor, RegisterError,
    SecurityId, ServerDescriptor, TopologyName,
};

use crate::entry::{self, EntryError};
use crate::mailbox::{Mailbox, Notice};
use crate::options::Options;
use crate::own::Own;
use crate::table::Table;
use crate::worker::Worker;

/// Connects one registration of an engine to etcd. The constructors do not wait for etcd. They fail only if the
/// system gives no thread or file descriptor.
///
/// A descriptor must have the generation that the registration was given. Dropping the value removes this
/// host's entry, through any member. That waits up to 1 s, or up to 5 s if a member answers but has no leader. Peers
/// then close their connections, so drain first.
///
/// # Failures
///
/// Each `Discovery` has one thread, which recovers from failures by itself, and reports them as [`Notice`]s.
///
/// * A call to etcd times out after a fifth of the [lease time](Options::lease_time), clamped to between 1 and 10
///   s.
/// * During an outage, the thread tries all addresses in turn. Its pauses grow from about 0.25 s to 1 s, or to 5 s
///   if access is denied.
/// * If a member hangs when the host starts, the thread also tries the next address after 0.25 s.
/// * The names of members are looked up again after a failure. A name that does not resolve keeps its last
///   addresses.
/// * If the authentication token expires, the thread logs in again and repeats the call.
/// * After a graceful GOAWAY from a member or a proxy, it reconnects without a notice.
/// * If the watch is lost or compacted, it reads all entries again.
/// * If the thread panics, it reports [`Notice::Crashed`] and starts over after 1 s.
/// * After etcd was restored from a backup, hosts register again, missing entries are kept for one lease time, and
///   entries that may be [outdated](EntryError::Outdated) are skipped.
///
/// If you monitor etcd's count of failed requests: registering and renewing add nothing to it. An expired token
/// adds one. So does the end of a watch, which etcd offers no graceful way to close, and a slow removal that is
/// repeated.
#[derive(Debug)]
#[must_use = "dropping it removes the entry"]
pub struct Discovery {
    /// The topology that takes snapshots.
    follows: Option<TopologyName>,
    folder: String,
    mailbox: Mailbox,
    /// The engine's objection to the last snapshot, so that it is told once.
    refusal: Option<RegisterError>,
    thread: Option<(oneshot::Sender<Infallible>, JoinHandle<()>)>,
}

#[expect(clippy::missing_errors_doc, reason = "the type states them once")]
impl Discovery {
    /// Registers a mesh node, and follows the other nodes.
    pub fn mesh(options: &Options, mesh: MeshName, own: &NodeDescriptor) -> io::Result<Self> {
        Self::start(options, TopologyName::RouteMesh(mesh), Some(own))
    }

    /// Registers a server.
    pub fn server(options: &Options, channel: ChannelName, own: &ServerDescriptor) -> io::Result<Self> {
        Self::start(options, TopologyName::ClientServer(channel), Some(&as_node(own.clone())))
    }

    /// Follows the servers of a client that was registered with [`described`](wakeful::Client::described).
    pub fn client(options: &Options, channel: ChannelName) -> io::Result<Self> {
        Self::start(options, TopologyName::ClientServer(channel), None)
    }

    /// Registers a publisher.
    pub fn publisher(options: &Options, channel: ChannelName, own: &PublisherDescriptor) -> io::Result<Self> {
        let PublisherDescriptor { endpoint, rid, generation } = own.clone();
        let own = as_node(ServerDescriptor { endpoint, rid, generation, security: SecurityId::default() });
        Self::start(options, TopologyName::Fanout(channel), Some(&own))
    }

    /// Follows the publishers of a subscriber that was registered without endpoints.
    pub fn subscriber(options: &Options, channel: ChannelName) -> io::Result<Self> {
        Self::start(options, TopologyName::Fanout(channel), None)
    }

    fn start(options: &Options, topology: TopologyName, own: Option<&NodeDescriptor>) -> io::Result<Self> {
        let (kind, is_mesh) = match topology {
            TopologyName::RouteMesh(_) => ("nodes", true),
            TopologyName::ClientServer(_) => ("servers", false),
            TopologyName::Fanout(_) => ("publishers", false),
        };
        let folder = format!("{}/{kind}/{}/", options.prefix, entry::segment(topology.as_str().as_bytes()));
        let follows = (is_mesh || own.is_none()).then_some(topology);
        let table = follows
            .is_some()
            .then(|| Table::new(folder.clone(), options.has_keys, !is_mesh, options.lease_time));
        let own = own
            .map(|own| Own::new(folder.clone() + &entry::segment(own.rid.as_bytes()), entry::written(own)));
        let mailbox = Mailbox::default();
        let worker = Worker::new(options.clone(), mailbox.clone(), own, table);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (stop, stopped) = oneshot::channel();
        let thread = thread::Builder::new().name("wakeful-etcd".into()).spawn(move || {
            worker.run(&runtime, stopped);
            // A name look-up that hangs must not hold the host.
            runtime.shutdown_background();
        })?;
        Ok(Self { follows, folder, mailbox, refusal: None, thread: Some((stop, thread)) })
    }

    /// Passes the newest snapshot to the engine, or tells it that etcd cannot be read. Returns the notices since
    /// the last call; the thread keeps the newest 256. It never waits.
    ///
    /// Call it once in each round of the loop. From the first call on, news ends [`Engine::wait`].
    pub fn apply(&mut self, engine: &mut Engine) -> Vec<Notice> {
        let mail = self.mailbox.take(engine);
        let mut notices = Vec::from(mail.notices);
        let Some(topology) = &self.follows else { return notices };
        if let Some(mut nodes) = mail.snapshot {
            let mut refusal = hand_over(engine, topology, &nodes).err();
            if let Some(RegisterError::OwnRid { rid, .. }) = &refusal {
                nodes.retain(|node| node.rid != *rid);
                refusal = hand_over(engine, topology, &nodes).err().or(refusal);
            }
            match refusal.clone().filter(|_| refusal != self.refusal) {
                None | Some(RegisterError::ShuttingDown) => {}
                Some(RegisterError::OwnRid { rid, .. }) => {
                    let key = self.folder.clone() + &entry::segment(rid.as_bytes());
                    notices.push(Notice::Skipped { key, error: EntryError::OwnRid });
                }
                Some(error) => notices.push(Notice::Refused(error)),
            }
            self.refusal = refusal;
        }
        if mail.has_failed {
            // What makes this fail also refuses the next snapshot, and is told then.
            let _ = engine.registry_unavailable(topology);
        }
        notices
    }
}

impl Drop for Discovery {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

/// Snapshots carry no revision: one thread orders them, and a restored etcd counts from an earlier one.
fn hand_over(
    engine: &mut Engine,
    topology: &TopologyName,
    nodes: &[NodeDescriptor],
) -> Result<(), RegisterError> {
    let servers = nodes.iter().cloned().filter_map(|node| {
        let NodeDescriptor { endpoint, rid, generation, security, .. } = node;
        Some(ServerDescriptor { endpoint: endpoint?, rid, generation, security })
    });
    match topology {
        TopologyName::RouteMesh(mesh) => engine.set_node_descriptors(mesh, nodes),
        TopologyName::ClientServer(channel) => {
            engine.set_server_descriptors(channel, &servers.collect::<Vec<_>>())
        }
        TopologyName::Fanout(channel) => {
            let publisher = |ServerDescriptor { endpoint, rid, generation, .. }| PublisherDescriptor {
                endpoint,
                rid,
                generation,
            };
            engine.set_publisher_descriptors(channel, &servers.map(publisher).collect::<Vec<_>>())
        }
    }
}

fn as_node(ServerDescriptor { endpoint, rid, generation, security }: ServerDescriptor) -> NodeDescriptor {
    NodeDescriptor {
        rid,
        generation,
        security,
        role: ObjectRole::None,
        serves: Vec::new(),
        endpoint: Some(endpoint),
    }
}
