//! What a node registers, and how its host changes that: its lists of endpoints, its filters and its weight.

use wakeful::{
    ChannelName, Client, Descriptors, Endpoint, Generation, Lanes, MeshNode, NodeEndpoint, Pressure,
    Publisher, Registration, Server, Subscriber, TopologyName, Weight,
};

use super::Node;
use crate::host::Role;
use crate::ledger::{self, TOPICS};
use crate::names::{Entry, NOBODY, channel, endpoint, guests_endpoint, mesh, rid, stock, work};
use crate::run::draws::one_in;
use crate::setup;

/// The settings of a node's windows and queues, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sizes {
    pub window_budget: u64,
    pub window_max: u32,
    /// `None` leaves the bound to the set-up.
    pub queue_max: Option<u64>,
}

impl Sizes {
    /// Returns the bound of a send queue.
    pub fn queue_bound(self) -> u64 {
        self.queue_max.unwrap_or(setup::SEND_QUEUE_BYTES)
    }
}

/// Applies [`Sizes`] to a server, a client or a mesh node.
macro_rules! sized {
    ($end:expr, $sizes:expr) => {
        $sizes
            .queue_max
            .into_iter()
            .fold($end.window_bytes_max($sizes.window_max), |end, bytes| end.queue_bytes_max(bytes))
    };
}

impl Node {
    /// Returns the endpoints that the host names. A list of servers must not be empty.
    fn endpoints(&self) -> Vec<Endpoint> {
        let listed =
            self.role.wanted().iter().filter(|node| !self.is_described && !self.unlisted.contains(node));
        let mut endpoints: Vec<_> = listed.copied().map(endpoint).collect();
        let is_client = matches!(self.role, Role::Client { .. } | Role::Gateway { .. });
        endpoints.extend((is_client && !self.is_described && endpoints.is_empty()).then(|| endpoint(NOBODY)));
        endpoints
    }

    /// Returns the channel that the node calls or subscribes to.
    fn called(&self) -> ChannelName {
        if self.role.is_gateway() { stock() } else { channel() }
    }

    /// Registers the node's role. `is_registered` shows whether that succeeded.
    pub fn register(&mut self, now: u64) {
        self.enter(now);
        let (endpoints, called) = (self.endpoints().into_iter(), self.called());
        let Some(engine) = &mut self.engine else { return };
        let generation = Generation::new(self.generation).unwrap();
        let bind = |port: u32| format!("tcp://10.0.0.{}:{port}", self.number).parse().unwrap();
        let server = |channel| {
            sized!(Server::new(channel, rid(self.number), bind(5000)), self.sizes).generation(generation)
        };
        let client = sized!(Client::new(called, rid(self.number)), self.sizes).generation(generation);
        let client = if self.is_described { client.described([]) } else { client };
        let client = if self.style.keeps_key_order { client.keep_key_order() } else { client };
        let client =
            self.style.requests_per_member_max.into_iter().fold(client, Client::requests_per_member_max);
        self.seen.registrations += 1;
        let done = match &self.role {
            Role::Server => engine.serve(server(channel())).map(drop),
            Role::Back => engine.serve(server(stock())).map(drop),
            Role::Client { .. } => engine.connect(endpoints.fold(client, Client::server)),
            Role::Gateway { .. } => {
                // Only the front is ever unregistered, so the client may exist already.
                let _ = engine.connect(endpoints.fold(client, Client::server));
                self.seen.gateway.is_paused = false;
                engine.serve(server(channel())).map(drop)
            }
            Role::Mesh { .. } => {
                let node = sized!(MeshNode::new(mesh(), rid(self.number)), self.sizes).generation(generation);
                let node = if self.style.keeps_key_order { node.keep_key_order() } else { node };
                let node = self
                    .style
                    .requests_per_member_max
                    .into_iter()
                    .fold(node, MeshNode::requests_per_member_max);
                let node = node.serve(work(), Weight::new(100).unwrap());
                let node = node.listen(Lanes { application: bind(5000), completion: bind(5001) });
                engine.join(endpoints.fold(node, MeshNode::peer)).map(drop)
            }
            Role::Publisher => {
                let publisher = self.bound.apply(Publisher::new(channel(), bind(5000)));
                self.seen.is_retaining = self.may_retain && engine.transport() == wakeful::Transport::Direct;
                let publisher =
                    if self.seen.is_retaining { publisher.retain_latest(1 << 30) } else { publisher };
                engine.bind_publisher(self.ends.publisher.publisher(publisher)).map(drop)
            }
            Role::Subscriber { .. } => {
                let mut subscriber = self.ends.subscriber.subscriber(Subscriber::new(channel()));
                subscriber = (0..TOPICS).fold(subscriber, |subscriber, topic| subscriber.filter(&[topic]));
                if engine.transport() != wakeful::Transport::Direct {
                    subscriber = subscriber.queue_records_max(self.fanout_queue);
                }
                ledger::with(|ledger| ledger.subscribe(self.number));
                self.seen.unfiltered.clear();
                engine.subscribe(endpoints.fold(subscriber, Subscriber::publisher))
            }
        };
        self.is_registered = done.is_ok();
        if let Err(error) = done {
            self.seen.note(format_args!("the registration failed: {error}"));
        }
    }

    /// Registers a server beside the node's role.
    pub(super) fn serve_guests(&mut self) {
        let Some(engine) = &mut self.engine else { return };
        let generation = Generation::new(self.generation).unwrap();
        let at = guests_endpoint(self.number).as_str().parse().unwrap();
        if let Err(error) = engine.serve(Server::new(channel(), rid(self.number), at).generation(generation))
        {
            self.seen.note(format_args!("the server for guests was not registered: {error}"));
        }
    }

    /// Returns the registration of the node's role. For a gateway, that is its front.
    pub(super) fn registration(&self) -> Registration {
        match self.role {
            Role::Server | Role::Gateway { .. } => Registration::Server(channel()),
            Role::Back => Registration::Server(stock()),
            Role::Client { .. } => Registration::Client(channel()),
            Role::Mesh { .. } => Registration::MeshNode(mesh()),
            Role::Publisher => Registration::Publisher(channel()),
            Role::Subscriber { .. } => Registration::Subscriber(channel()),
        }
    }

    /// Pauses the engine, or only the registration of the node's role. A gateway regulates its front by itself.
    pub fn pause(&mut self, now: u64) {
        if self.is_paused {
            return;
        }
        let may_be_alone =
            self.is_registered && !self.role.is_fanout() && !self.role.is_gateway() && !self.also_serves;
        self.pauses_registration = may_be_alone && one_in(2);
        self.is_paused = self.set_pressure(now, Pressure::Paused);
    }

    /// Returns whether the process runs, so that it could make the call.
    pub fn set_pressure(&mut self, now: u64, pressure: Pressure) -> bool {
        let alone = self.pauses_registration.then(|| self.registration());
        let called = self.call(now, |engine| match &alone {
            Some(registration) => _ = engine.outbox().set_registration_pressure(registration, pressure),
            None => engine.set_pressure(pressure),
        });
        called.is_some()
    }

    /// Ends the registration of the node's role.
    pub fn unregister(&mut self, now: u64) {
        let registration = self.registration();
        if let Some(Ok(())) = self.call(now, |engine| engine.unregister(&registration)) {
            ledger::with(|ledger| ledger.unregister(self.number));
            self.is_registered = false;
            self.forget_drain();
            self.seen.keyed.clear();
            self.is_paused &= !self.pauses_registration;
        }
    }

    /// Passes the host's own list of endpoints to the engine. The engine refuses the call if the node is not
    /// registered.
    pub fn pass_list(&mut self, now: u64) {
        if self.is_described {
            return;
        }
        let (role, endpoints, called) = (self.role.clone(), self.endpoints(), self.called());
        self.call(now, |engine| match role {
            Role::Mesh { .. } => {
                let nodes = endpoints.into_iter().map(|endpoint| NodeEndpoint { endpoint, rid: None });
                engine.set_node_endpoints(&mesh(), 0, &nodes.collect::<Vec<_>>())
            }
            Role::Subscriber { .. } => engine.set_publisher_endpoints(&called, &endpoints),
            _ => engine.set_server_endpoints(&called, &endpoints),
        });
    }

    /// Adds or removes the filter of a topic.
    pub fn set_filter(&mut self, now: u64, topic: u8, is_wanted: bool) {
        let changed = self.call(now, |engine| match is_wanted {
            true => engine.add_filter(&channel(), &[topic]),
            false => engine.remove_filter(&channel(), &[topic]),
        });
        match changed {
            Some(Ok(true)) if is_wanted => {
                self.seen.unfiltered.remove(&topic);
                self.seen.refiltered.insert(topic, now);
            }
            Some(Ok(true)) => {
                self.seen.unfiltered.insert(topic);
                self.seen.early_gaps.retain(|(_, of), _| *of != topic);
                self.seen.refiltered.remove(&topic);
                ledger::with(|ledger| ledger.remove_filter(self.number, topic));
            }
            _ => {}
        }
    }

    /// Sets the weight of the channel that the node serves.
    pub fn set_weight(&mut self, now: u64, weight: u16) {
        let served = match self.role {
            Role::Mesh { .. } => work(),
            Role::Back => stock(),
            _ => channel(),
        };
        self.call(now, |engine| engine.set_weight(&served, Weight::new(weight.into()).unwrap()));
    }

    /// Returns the node's entry in the service registry, if its process runs and is registered.
    pub fn entry(&self) -> Option<Entry> {
        let is_there = self.engine.is_some() && self.is_registered && !self.seen.has_stopped;
        is_there.then_some(Entry { node: self.number, generation: self.generation })
    }

    /// Passes the entries of the service registry to the engine. `None` means that the registry cannot be
    /// read. The engine refuses a revision older than its last one. It also refuses the call if the node is
    /// not registered.
    pub fn read_store(&mut self, now: u64, revision: u64, entries: Option<&[Entry]>) {
        let called = self.called();
        let topology = match self.role {
            Role::Mesh { .. } => TopologyName::RouteMesh(mesh()),
            Role::Client { .. } | Role::Gateway { .. } => TopologyName::ClientServer(called.clone()),
            Role::Subscriber { .. } => TopologyName::Fanout(called.clone()),
            Role::Server | Role::Back | Role::Publisher => return,
        };
        let is_wanted = |entry: &&Entry| {
            (entry.node == self.number && matches!(self.role, Role::Mesh { .. })
                || self.role.wanted().contains(&entry.node))
                && !self.unlisted.contains(&entry.node)
        };
        let entries: Option<Vec<_>> =
            entries.map(|entries| entries.iter().filter(is_wanted).copied().collect());
        self.call(now, |engine| {
            let Some(entries) = &entries else { return engine.registry_unavailable(&topology) };
            match topology {
                TopologyName::RouteMesh(_) => {
                    let nodes: Vec<_> = entries.iter().map(Entry::mesh_node).collect();
                    engine.set_node_descriptors(&mesh(), Descriptors::at(revision, &nodes))
                }
                TopologyName::ClientServer(_) => {
                    let servers: Vec<_> = entries.iter().map(Entry::server).collect();
                    engine.set_server_descriptors(&called, Descriptors::at(revision, &servers))
                }
                _ => {
                    let publishers: Vec<_> = entries.iter().map(Entry::publisher).collect();
                    engine.set_publisher_descriptors(&called, Descriptors::at(revision, &publishers))
                }
            }
        });
    }
}
