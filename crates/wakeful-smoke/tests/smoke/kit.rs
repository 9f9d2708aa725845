//! An engine with its events, and the ways in which two of them can meet.

use std::sync::LazyLock;
use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{
    BindEndpoint, ChannelName, Client, Endpoint, Engine, EngineBuilder, Inbox, OwnedEvent, OwnedSessionEvent,
    Server, Tls, Transport, Waker,
};

pub const HAS_LIBZMQ: bool = cfg!(all(unix, not(wakeful_no_libzmq)));
/// How long one engine may live. An emulator on a busy machine is slow.
pub const PATIENCE: Duration = Duration::from_secs(120);
/// A record of this size fills every socket on its way.
pub const LARGE: usize = 8 << 20;

pub static TLS: LazyLock<Tls> = LazyLock::new(|| {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap();
    let chain = own.cert.pem();
    Tls::new().certificate(&chain, own.signing_key.serialize_pem()).unwrap().authorities(chain).unwrap()
});

#[derive(Debug, Clone, Copy)]
pub enum Way {
    Direct,
    Tls,
    Libzmq,
}

/// Plays a scene in each way that this build has, side by side.
pub fn in_each_way(scene: fn(Way)) {
    thread::scope(|scope| {
        for way in [Way::Direct, Way::Tls].into_iter().chain(HAS_LIBZMQ.then_some(Way::Libzmq)) {
            thread::Builder::new().name(format!("{way:?}")).spawn_scoped(scope, move || scene(way)).unwrap();
        }
    });
}

pub fn channel() -> ChannelName {
    "orders".parse().unwrap()
}

pub fn any() -> BindEndpoint {
    "tcp://127.0.0.1:0".parse().unwrap()
}

/// Returns bytes in which a shift shows.
pub fn payload(bytes: usize) -> Vec<u8> {
    let mut all = (0..251).collect::<Vec<u8>>().repeat(bytes / 251 + 1);
    all.truncate(bytes);
    all
}

pub struct Node {
    pub engine: Engine,
    inbox: Inbox,
    deadline: Instant,
}

/// Turns a node until an event matches a pattern, and returns a value of it.
macro_rules! next {
    ($node:expr, $pattern:pat => $value:expr) => {
        $node.until(|event| if let $pattern = event { Some($value) } else { None })
    };
}
pub(crate) use next;

impl Node {
    pub fn new(way: Way) -> Self {
        let builder = EngineBuilder::new();
        Self::of(match way {
            Way::Direct => builder,
            Way::Tls => builder.tls(TLS.clone()),
            Way::Libzmq => builder.transport(Transport::Libzmq),
        })
    }

    pub fn of(builder: EngineBuilder) -> Self {
        Self {
            engine: builder.build().unwrap(),
            inbox: Inbox::default(),
            deadline: Instant::now() + PATIENCE,
        }
    }

    pub fn serve(&mut self, at: BindEndpoint) -> Endpoint {
        let server =
            Server::new(channel(), "server".parse().unwrap(), at).message_bytes_max(2 * LARGE as u32);
        (&self.engine.serve(server).unwrap()).try_into().unwrap()
    }

    pub fn connect(&mut self, to: Endpoint) {
        let client = Client::new(channel(), "client".parse().unwrap()).message_bytes_max(2 * LARGE as u32);
        self.engine.connect(client.server(to)).unwrap();
    }

    #[track_caller]
    pub fn step(&mut self) {
        let left = self.deadline.saturating_duration_since(Instant::now());
        assert!(!left.is_zero(), "the scene has stalled: {}", self.engine.snapshot());
        self.engine.wait(Some(left)).unwrap();
        self.turn();
    }

    pub fn turn(&mut self) {
        self.engine.turn(&mut self.inbox).polled().unwrap();
    }

    #[track_caller]
    pub fn until<T>(&mut self, mut take: impl FnMut(OwnedEvent) -> Option<T>) -> T {
        loop {
            if let Some(found) = std::iter::from_fn(|| self.inbox.pop()).find_map(&mut take) {
                return found;
            }
            self.step();
        }
    }

    /// Answers each request with its own payload, on another thread, while `scene` runs.
    pub fn echoes<T>(&mut self, scene: impl FnOnce() -> T) -> T {
        self.beside(echo, scene)
    }

    /// Passes each event to `handle`, on another thread, while `scene` runs.
    pub fn beside<T>(
        &mut self,
        mut handle: impl FnMut(&mut Engine, OwnedEvent) + Send,
        scene: impl FnOnce() -> T,
    ) -> T {
        struct WakesAtDrop(Waker);
        impl Drop for WakesAtDrop {
            fn drop(&mut self) {
                self.0.wake();
            }
        }
        thread::scope(|scope| {
            // These end the thread even if the scene panics. The sender drops first.
            let _waker = WakesAtDrop(self.engine.waker());
            let (_running, ends) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ends.try_recv() == Err(TryRecvError::Empty) {
                    self.step();
                    self.inbox.drain().for_each(|event| handle(&mut self.engine, event));
                }
            });
            scene()
        })
    }
}

fn echo(engine: &mut Engine, event: OwnedEvent) {
    match event {
        OwnedEvent::Request { parts, token, .. } => engine.reply(token, &[&parts[0]]).unwrap(),
        OwnedEvent::Session(OwnedSessionEvent::Request { packet, token, .. }) => {
            engine.session_reply(token, packet.as_packet()).unwrap();
        }
        _ => {}
    }
}

/// Returns the sizes of a conversation. If each of its records waited for a timer, it would outlast [`PATIENCE`].
pub fn sizes() -> impl Iterator<Item = usize> {
    (0..300).step_by(2).chain([64 << 10, LARGE, 1])
}
