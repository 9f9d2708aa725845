//! The programs that embed an engine.

use std::net::Ipv4Addr;
use std::time::Duration;

use wakeful::{
    ChannelName, Client, Completion, Engine, EngineBuilder, Event, Lanes, MeshName, MeshNode, Packet,
    Publisher, Rid, Server, SessionDialler, SessionEvent, SessionId, SessionListener, Subscriber, Weight,
    host_fn,
};

use crate::stage::{Diary, LISTENER, Program, ms, s};

pub const PORT: u16 = 5000;
pub const COMPLETION_PORT: u16 = 5001;

pub struct Host {
    engine: Engine,
    call: Call,
    session: Option<SessionId>,
    reply: Vec<u8>,
    /// The time-out of its requests.
    patience: Duration,
}

#[derive(Clone, Copy)]
enum Call {
    Send,
    Request,
    Publish,
    Push,
}

pub fn endpoint<E: std::str::FromStr<Err: std::fmt::Debug>>(port: u16) -> E {
    format!("tcp://{LISTENER}:{port}").parse().unwrap()
}

fn channel() -> ChannelName {
    ChannelName::new("rig").unwrap()
}

fn mesh() -> MeshName {
    MeshName::new("rig").unwrap()
}

fn rid(name: &str) -> Rid {
    Rid::new(name).unwrap()
}

impl Host {
    fn new<T>(
        builder: &EngineBuilder,
        call: Call,
        register: impl FnOnce(&mut Engine) -> Result<T, wakeful::RegisterError>,
    ) -> Self {
        let mut engine = builder.clone().build().unwrap();
        register(&mut engine).unwrap();
        Self { engine, call, session: None, reply: b"done".into(), patience: s(2) }
    }

    pub fn with_replies_of(self, bytes: usize) -> Self {
        Self { reply: vec![0; bytes], ..self }
    }

    pub fn with_patience(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    pub fn server(builder: &EngineBuilder, port: u16) -> Self {
        Self::new(builder, Call::Send, |it| it.serve(Server::new(channel(), rid("server"), endpoint(port))))
    }

    pub fn client(builder: &EngineBuilder, port: u16) -> Self {
        Self::new(builder, Call::Send, |it| {
            it.connect(Client::new(channel(), rid("client")).server(endpoint(port)))
        })
    }

    pub fn serving_node(builder: &EngineBuilder) -> Self {
        let lanes = Lanes { application: endpoint(PORT), completion: endpoint(COMPLETION_PORT) };
        let node = MeshNode::new(mesh(), rid("serving")).listen(lanes);
        Self::new(builder, Call::Request, |it| it.join(node.serve(channel(), Weight::new(1).unwrap())))
    }

    pub fn calling_node(builder: &EngineBuilder) -> Self {
        let node = MeshNode::new(mesh(), rid("calling")).peer(endpoint(PORT));
        Self::new(builder, Call::Request, |it| it.join(node))
    }

    /// A mesh node that both listens and dials. Its RID is its own address. Only the node at `LISTENER` serves requests.
    pub fn mutual_node(
        builder: &EngineBuilder,
        own: Ipv4Addr,
        completion_port: u16,
        other: Ipv4Addr,
    ) -> Self {
        let bind = |port| format!("tcp://{own}:{port}").parse().unwrap();
        let node = MeshNode::new(mesh(), rid(&own.to_string()))
            .listen(Lanes { application: bind(PORT), completion: bind(completion_port) })
            .peer(format!("tcp://{other}:{PORT}").parse().unwrap());
        let node = if own == LISTENER { node.serve(channel(), Weight::new(1).unwrap()) } else { node };
        Self::new(builder, Call::Request, |it| it.join(node))
    }

    /// It takes a single subscriber.
    pub fn publisher(builder: &EngineBuilder) -> Self {
        let publisher = Publisher::new(channel(), endpoint(PORT)).subscribers_max(1);
        Self::new(builder, Call::Publish, |it| it.bind_publisher(publisher))
    }

    pub fn subscriber(builder: &EngineBuilder) -> Self {
        let subscriber = Subscriber::new(channel()).publisher(endpoint(PORT)).filter(b"");
        Self::new(builder, Call::Publish, |it| it.subscribe(subscriber))
    }

    /// Its queue holds a mebibyte.
    pub fn bounded_publisher(builder: &EngineBuilder) -> Self {
        let publisher = Publisher::new(channel(), endpoint(PORT)).queue_bytes_max(1 << 20);
        Self::new(builder, Call::Publish, |it| it.bind_publisher(publisher))
    }

    pub fn session_listener(builder: &EngineBuilder, port: u16, silent_seconds: u64) -> Self {
        let listener = SessionListener::new(channel(), endpoint(port)).heartbeat(s(1), s(silent_seconds));
        Self::new(builder, Call::Push, |it| {
            it.listen_sessions(listener.write_time_max(2 * s(silent_seconds)))
        })
    }

    pub fn session_dialler(builder: &EngineBuilder, port: u16, silent_seconds: u64) -> Self {
        let dialler = SessionDialler::new(channel(), endpoint(port)).heartbeat(s(1), s(silent_seconds));
        Self::new(builder, Call::Push, |it| it.dial_session(dialler.write_time_max(2 * s(silent_seconds))))
    }
}

impl Program for Host {
    fn turn(&mut self, diary: &mut Diary) {
        let mut host = host_fn(|event, outbox| match event {
            Event::Message { parts, .. } | Event::Published { parts, .. } => {
                diary.bytes += parts.get(0).map_or(0, <[u8]>::len);
                diary.published += u64::from(matches!(event, Event::Published { .. }));
            }
            Event::Gap { missed, .. } => diary.missed += missed,
            Event::Request { token, .. } => _ = outbox.reply(token, &[&self.reply]),
            Event::Completed { outcome: Completion::Reply(_), .. } => diary.replies += 1,
            Event::Failed { failure, .. } => diary.failed_dials.push(failure),
            Event::Completed { .. } => diary.failed_requests += 1,
            Event::Lost { reason, .. } | Event::PublisherLost { reason, .. } => {
                diary.losses.push(format!("{reason:?}"));
            }
            Event::Session(SessionEvent::Opened { session, .. }) => self.session = Some(session.id()),
            Event::Session(SessionEvent::Message { packet, .. }) => diary.bytes += packet.payload().len(),
            Event::Session(SessionEvent::Closed { end, .. }) => diary.losses.push(format!("{end:?}")),
            _ => {}
        });
        self.engine.turn_for(ms(20), &mut host).polled().unwrap();
    }

    fn send(&mut self, payload: &[u8]) -> bool {
        match self.call {
            Call::Send => self.engine.send(&channel(), &[payload]).is_ok(),
            Call::Request => self.engine.request((&mesh(), &channel()), &[payload], self.patience).is_ok(),
            Call::Publish => self.engine.publish(&channel(), b"topic", &[payload]).is_ok(),
            Call::Push => {
                self.session.is_some_and(|it| self.engine.push(it, Packet::new("state", payload)).is_ok())
            }
        }
    }
}
