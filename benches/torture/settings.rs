//! A player's settings: the driver draws them as flags, and the player makes its engine and its registration of them.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use wakeful::{
    BindEndpoint, ChannelName, Client, Endpoint, Engine, EngineBuilder, Lanes, MeshNode, Publisher,
    RegisterError, Registration, Secret, Server, SessionDialler, SessionListener, Subscriber, Tls, Transport,
};
use wakeful_benchkit::options::option;
use wakeful_testkit::Dice;

/// The name in the certificate that all players show.
pub const NAME: &str = "torture.test";
/// Subscribers have no filter for the last one.
pub const TOPICS: [&str; 3] = ["a", "b", "unwanted"];
/// The queues of the direct transport count bytes. They get this many for each of `--queue-records`.
pub const QUEUED_RECORD_BYTES: u64 = 20_000;

/// Each of these is left at its default two times in three.
const CHOICES: [(&str, &[u32]); 17] = [
    ("--window-bytes", &[64 << 10, 100_000, 256 << 10, 4 << 20]),
    ("--window-budget-bytes", &[0, 200_000, 2 << 20]),
    ("--queue-frames", &[2, 3, 16, 1000]),
    ("--queue-bytes", &[1024, 70_000, 1 << 20]),
    ("--queue-records", &[2, 10, 100]),
    ("--unsent-bytes", &[16 << 10, 256 << 10]),
    ("--share-bytes", &[4 << 10, 50_000, 16 << 20]),
    ("--share-us", &[50, 10_000]),
    ("--receiving-us", &[100, 100_000]),
    ("--deferred-flush", &[1]),
    ("--strict-budget", &[1]),
    ("--deferred-confirmations", &[1]),
    ("--deferred-replies", &[1]),
    ("--calls-per-outbox", &[1, 3]),
    ("--calls-per-turn", &[1, 5, 2000]),
    ("--calls-in-handlers", &[1]),
    ("--ring-bytes", &[64 << 10, 64 << 10, 1 << 20]),
];

pub fn draw(dice: &mut Dice) -> Vec<String> {
    let mut flags = Vec::new();
    for (flag, values) in CHOICES {
        if dice.roll(3) == 0 {
            flags.extend([flag.into(), values[dice.index(values.len())].to_string()]);
        }
    }
    flags
}

/// Calls each method for which there is a value.
macro_rules! set {
    ($builder:expr, $($method:ident: $value:expr),*) => {{
        let mut builder = $builder;
        $(if let Some(value) = $value {
            builder = builder.$method(value);
        })*
        builder
    }};
}

pub fn is_on(flag: &str) -> bool {
    option(flag) == Some(1)
}

pub fn role() -> String {
    option("--role").unwrap()
}

pub fn channel() -> ChannelName {
    "torture".parse().unwrap()
}

/// Returns the seats to dial, and their endpoints.
pub fn peers() -> Vec<(String, Endpoint)> {
    let list: String = option("--dial").unwrap_or_default();
    let pairs = list.split(',').filter_map(|pair| pair.split_once('='));
    pairs.map(|(seat, endpoint)| (seat.into(), endpoint.parse().unwrap())).collect()
}

fn tls() -> Option<Tls> {
    let folder: PathBuf = option("--tls")?;
    let read = |name| fs::read(folder.join(name)).unwrap();
    let mut tls = Tls::new().certificate(read("chain.pem"), read("key.pem")).unwrap();
    tls = tls.authorities(read("authority.pem")).unwrap();
    Some(tls.server_name(NAME).unwrap())
}

pub fn engine() -> Engine {
    let micros = |flag| option(flag).map(Duration::from_micros);
    let transport = if is_on("--direct") { Transport::Direct } else { Transport::Libzmq };
    let builder = set!(
        EngineBuilder::new().transport(transport).deferred_flush(is_on("--deferred-flush")).strict_budget(is_on("--strict-budget")),
        window_bytes_max: option("--window-bytes"),
        window_budget_bytes: option("--window-budget-bytes"),
        queue_frames_max: option("--queue-frames"),
        share_bytes_max: option("--share-bytes"),
        share_time_max: micros("--share-us"),
        receiving_time_max: micros("--receiving-us"),
        retry_wait_max: option("--retry-ms").map(Duration::from_millis),
        shared_memory_bytes_max: option("--shared-memory-bytes"),
        ring_bytes: option("--ring-bytes"),
        seed: option("--seed")
    );
    builder.build().unwrap()
}

/// Returns `None` for the ends of sessions.
pub fn registration() -> Option<Registration> {
    Some(match role().as_str() {
        "server" => Registration::Server(channel()),
        "client" => Registration::Client(channel()),
        "node" => Registration::MeshNode("mesh".parse().unwrap()),
        "publisher" => Registration::Publisher(channel()),
        "subscriber" => Registration::Subscriber(channel()),
        _ => return None,
    })
}

pub fn register(engine: &mut Engine) -> Result<(), RegisterError> {
    macro_rules! guarded {
        ($end:expr) => {
            set!($end, tls: tls(), secret: option::<String>("--secret").map(|text| Secret::new(&text).unwrap()))
        };
    }
    macro_rules! service {
        ($end:expr) => {
            set!(guarded!($end), queue_bytes_max: option("--queue-bytes"))
        };
    }
    macro_rules! fanout {
        ($end:expr) => {{
            let end = if is_on("--numbered") { guarded!($end).numbered() } else { guarded!($end) };
            let records: Option<u32> = option("--queue-records");
            if is_on("--direct") {
                set!(end, queue_bytes_max: records.map(|records| u64::from(records) * QUEUED_RECORD_BYTES))
            } else {
                set!(end, queue_records_max: records)
            }
        }};
    }
    macro_rules! session {
        ($end:expr) => {
            set!($end, tls: tls(), payload_bytes_max: option("--payload-bytes"),
                queue_bytes_max: option("--queue-bytes"), unsent_bytes_max: option("--unsent-bytes"))
        };
    }
    let bind = |flag| option::<BindEndpoint>(flag).unwrap();
    let (rid, mut peers) = (option("--seat").unwrap(), peers().into_iter().map(|(_, endpoint)| endpoint));
    match role().as_str() {
        "server" => engine.serve(service!(Server::new(channel(), rid, bind("--bind")))).map(drop),
        "client" => engine.connect(service!(peers.fold(Client::new(channel(), rid), Client::server))),
        "node" => {
            let lanes = Lanes { application: bind("--bind"), completion: bind("--bind-completion") };
            let node = MeshNode::new("mesh".parse().unwrap(), rid).listen(lanes);
            engine.join(service!(peers.fold(node, MeshNode::peer))).map(drop)
        }
        "publisher" => engine.bind_publisher(fanout!(Publisher::new(channel(), bind("--bind")))).map(drop),
        "subscriber" => {
            let subscriber = Subscriber::new(channel()).filter(b"a").filter(b"b");
            engine.subscribe(fanout!(peers.fold(subscriber, Subscriber::publisher)))
        }
        "listener" => {
            engine.listen_sessions(session!(SessionListener::new(channel(), bind("--bind")))).map(drop)
        }
        _ => engine.dial_session(session!(SessionDialler::new(channel(), peers.next().unwrap()))),
    }
}
