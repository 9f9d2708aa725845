//! Hostile servers against the engine's client. Whatever such a server answers, only its own connection may
//! end. The client's other server must not notice.

use wakeful::{
    Client, Failure, Generation, IntentStatus, LostReason, OwnedEvent, RejectReason, Rid, RouteState,
    SecurityId,
};
use wakeful_testkit::steps::Neighbours;
use wakeful_testkit::{Node, channel, ms, rid, s, until};

use super::raw::{self, Admission, Frames, Raw};

const CHANNEL: &str = "trap";

/// A hostile server: its answers to each hello, and the records that it sends after the client's first probe.
struct Trap {
    what: String,
    answers: Box<dyn Fn(u64) -> Vec<Frames>>,
    later: Vec<Frames>,
    end: End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Failed(Failure),
    Lost(LostReason),
    Stays,
}

fn admission(pair: u64) -> Admission {
    raw::server(CHANNEL, "trapper", pair)
}

fn admit(pair: u64) -> Frames {
    vec![admission(pair).head(raw::ADMIT)]
}

fn at_once(what: &str, answers: impl Fn(u64) -> Vec<Frames> + 'static, end: End) -> Trap {
    Trap { what: what.into(), answers: Box::new(answers), later: Vec::new(), end }
}

fn admits_wrongly(what: &str, reason: u32, change: fn(&mut Admission)) -> Trap {
    let answer = move |pair| vec![vec![admission(pair).but(change).head(raw::ADMIT)]];
    let mut trap = at_once(what, answer, End::Stays);
    trap.end = if reason == 0 { End::Failed(Failure::Protocol) } else { End::Failed(unexpected(reason)) };
    trap
}

fn unexpected(reason: u32) -> Failure {
    Failure::Unexpected(named(reason))
}

fn named(reason: u32) -> RejectReason {
    match reason {
        2 => RejectReason::TopologyMismatch,
        3 => RejectReason::IdentityMismatch,
        4 => RejectReason::SecurityIdentityMismatch,
        5 => RejectReason::ChannelMismatch,
        6 => RejectReason::LifecycleGenerationStale,
        _ => unreachable!(),
    }
}

fn in_use(what: &str, later: Vec<Frames>, end: End) -> Trap {
    Trap { what: what.into(), answers: Box::new(|pair| vec![admit(pair)]), later, end }
}

/// A client of two channels. A healthy server serves the first. Each endpoint of the second leads to a trap.
struct Field {
    client: Node,
    decent: Node,
    servers: Vec<Raw>,
    said: usize,
}

impl Neighbours for Field {
    fn nodes(&mut self) -> [&mut Node; 2] {
        [&mut self.client, &mut self.decent]
    }
}

impl Field {
    fn lay(traps: usize, expected: Option<&(Rid, Generation, SecurityId)>) -> Self {
        let servers: Vec<_> = (0..traps).map(|_| Raw::server("")).collect();
        let (mut decent, endpoint) = Node::server("decent");
        let mut client = Node::client("client", &endpoint);
        let mut trapped = Client::new(CHANNEL.parse().unwrap(), rid("client"));
        for Raw { endpoint, .. } in &servers {
            trapped = match expected {
                None => trapped.server(endpoint.clone()),
                Some((rid, generation, security)) => trapped.expected_server(
                    endpoint.clone(),
                    rid.clone(),
                    Some(*generation),
                    Some(security.clone()),
                ),
            };
        }
        client.engine.connect(trapped).unwrap();
        until(&mut [&mut client, &mut decent], "the decent server is ready", |nodes| {
            nodes[1].ready_peers() == 1
        });
        Self { client, decent, servers, said: 0 }
    }

    /// Answers every hello that has come with the records of its trap.
    fn answer(&mut self, traps: &[Trap]) {
        for (server, trap) in self.servers.iter_mut().zip(traps) {
            let Some(hello) = server.got(raw::HELLO) else { continue };
            server.route.clone_from(&hello.route);
            for record in (trap.answers)(hello.admission().pair) {
                server.offer(&record);
            }
        }
    }

    fn intent(&self, at: usize) -> IntentStatus {
        let intents = self.client.engine.snapshot().intents;
        intents.into_iter().find(|intent| intent.endpoint == self.servers[at].endpoint).unwrap()
    }

    /// Returns every failure and loss that the client reported for this endpoint.
    fn ends(&self, at: usize) -> Vec<End> {
        let endpoint = &self.servers[at].endpoint;
        let end = |event: &OwnedEvent| match event {
            OwnedEvent::Failed { endpoint: failed, failure, .. } if failed == endpoint => {
                Some(End::Failed(*failure))
            }
            OwnedEvent::Lost { peer, reason } if peer.endpoint() == Some(endpoint) => {
                Some(End::Lost(*reason))
            }
            _ => None,
        };
        self.client.inbox.events.iter().filter_map(end).collect()
    }

    fn decent_is_served(&mut self) {
        self.said += 1;
        let text = format!("message {}", self.said);
        self.client.engine.outbox().send(&channel(), &[text.as_bytes()]).unwrap();
        self.until("the decent server's message", |field| {
            let is =
                |event: &OwnedEvent| matches!(event, OwnedEvent::Message { parts, .. } if parts[0] == text.as_bytes());
            field.decent.inbox.events.iter().any(is)
        });
    }
}

/// Runs all traps at once, and checks how each attempt or connection ended.
fn spring(field: &mut Field, traps: &[Trap]) {
    field.until("every hello came", |field| {
        field.answer(traps);
        field.servers.iter().all(|server| !server.route.is_empty())
    });
    field.until("a probe at every trap with later records", |field| {
        field.servers.iter_mut().zip(traps).all(|(server, trap)| {
            server.poll();
            trap.later.is_empty() || server.seen.iter().any(|seen| seen.command() == raw::PROBE)
        })
    });
    field.decent_is_served();
    for (at, trap) in traps.iter().enumerate() {
        for record in &trap.later {
            assert!(field.servers[at].offer(record), "{}", trap.what);
        }
    }
    field.until("the end of every attempt and connection", |field| {
        traps.iter().enumerate().all(|(at, trap)| trap.end == End::Stays || !field.ends(at).is_empty())
    });
    field.settle();
    for (at, trap) in traps.iter().enumerate() {
        let expected = if trap.end == End::Stays { vec![] } else { vec![trap.end] };
        assert_eq!(field.ends(at), expected, "{}", trap.what);
        let state = field.intent(at).state;
        assert_eq!(state == RouteState::Ready, trap.end == End::Stays, "{}: {state:?}", trap.what);
    }
    let ready = traps.iter().filter(|trap| trap.end == End::Stays).count();
    assert_eq!(field.client.engine.snapshot().connections.len(), ready + 1, "no other connection is left");
    field.decent_is_served();
}

#[test]
fn an_answer_to_a_hello_other_than_a_valid_admit_fails_the_attempt() {
    let protocol = End::Failed(Failure::Protocol);
    let one = |what: &str, record: Frames| at_once(what, move |_| vec![record.clone()], protocol);
    let mut traps = vec![
        one("garbage", vec![b"garbage".into()]),
        one("an empty record", vec![Vec::new()]),
        one("300 parts", vec![Vec::new(); 300]),
        one("data before the admit", vec![raw::send_head(CHANNEL), b"x".to_vec()]),
        one("a reply before the admit", vec![raw::reply_head(1, 0)]),
        one("a probe before the admit", raw::probe(1)),
        one("an ACK before the admit", raw::ack(1)),
        one("its own hello", admission(1).hello()),
        one("an update", vec![admission(1).head(raw::UPDATE)]),
        one("a reserved command", vec![raw::head(9, &[])]),
        one("another major version", vec![vec![0x5A, 0x4D, 2, 2, 0]]),
        one("a broken reject", vec![raw::head(raw::REJECT, &[0, 0])]),
        at_once("an admit with a part", |pair| vec![[admit(pair), vec![Vec::new()]].concat()], protocol),
        at_once("a megabyte of probes", |_| (0..500).map(|id| raw::probe(1 + id)).collect(), protocol),
    ];
    let whole = admit(99).remove(0).len();
    for length in (5..whole).step_by(3) {
        traps.push(at_once(
            &format!("an admit cut at {length}"),
            move |pair| vec![vec![admit(pair)[0][..length].to_vec()]],
            protocol,
        ));
    }
    let mut field = Field::lay(traps.len(), None);
    spring(&mut field, &traps);
}

#[test]
fn a_server_whose_admission_is_not_as_expected_is_not_used() {
    let traps = [
        admits_wrongly("another topology", 2, |admit| admit.topology = 1),
        admits_wrongly("a client", 2, |admit| admit.role = 1),
        admits_wrongly("another channel", 5, |admit| admit.name = "traps".into()),
        admits_wrongly("the client's own RID", 3, |admit| admit.rid = "client".into()),
        admits_wrongly("another RID", 3, |admit| admit.rid = "trappers".into()),
        admits_wrongly("another generation", 6, |admit| admit.generation = 78),
        admits_wrongly("another security identity", 4, |admit| admit.security = "somebody".into()),
        admits_wrongly("no security identity", 4, |admit| admit.security.clear()),
        admits_wrongly("generation 0", 0, |admit| admit.generation = 0),
        admits_wrongly("a wildcard endpoint", 0, |admit| admit.endpoint = "tcp://0.0.0.0:1".into()),
        admits_wrongly("weight 10,001", 0, |admit| admit.channels[0].1 = 10_001),
        at_once("the right one", |pair| vec![admit(pair)], End::Stays),
        at_once("the right one with another pair", |pair| vec![admit(pair ^ 1)], End::Stays),
    ];
    let expected = (rid("trapper"), Generation::new(77).unwrap(), SecurityId::new("nobody").unwrap());
    spring(&mut Field::lay(traps.len(), Some(&expected)), &traps);
}

#[test]
fn a_ready_server_that_breaks_the_protocol_is_lost_once_for_that_reason() {
    let protocol = End::Lost(LostReason::Protocol);
    let update = |change: fn(&mut Admission)| vec![admission(99).but(change).head(raw::UPDATE)];
    // The update must repeat the admit's pair, so the admit has a fixed pair.
    let updates = |what: &str, change: fn(&mut Admission), end: End| {
        let mut trap = in_use(what, vec![update(change)], end);
        trap.answers = Box::new(|_| vec![admit(99)]);
        trap
    };
    let one = |what: &str, record: Frames| in_use(what, vec![record], protocol);
    let traps = [
        one("garbage", vec![b"garbage".into()]),
        one("a second admit", admit(99)),
        one("a hello", admission(99).hello()),
        one("a message to a client", raw::send(CHANNEL, "x")),
        one("a request to a client", vec![raw::request_head(1, CHANNEL), b"x".to_vec()]),
        one("a node send", vec![raw::head(raw::NODE_SEND, &[]), b"x".to_vec()]),
        one("a reply with an unknown outcome", vec![raw::reply_head(1, 14)]),
        one("a failed reply with a part", vec![raw::reply_head(1, 1), b"x".to_vec()]),
        one("a reply with 256 parts", [vec![raw::reply_head(1, 0)], vec![Vec::new(); 256]].concat()),
        one("a reply to correlation 0", vec![raw::reply_head(0, 0)]),
        one("probe 2^63", raw::probe(1 << 63)),
        updates("a lower revision", |update| update.revision = 4, protocol),
        updates("the same revision with another state", |update| update.state = 3, protocol),
        updates("the same revision with another weight", |update| update.channels[0].1 = 1, protocol),
        updates("another RID", |update| (update.revision, update.rid) = (6, "x".into()), protocol),
        updates("another generation", |update| (update.revision, update.generation) = (6, 1), protocol),
        updates("another limit", |update| (update.revision, update.max_message) = (6, 9_000), protocol),
        updates(
            "another membership",
            |update| (update.revision, update.channels) = (6, Vec::new()),
            protocol,
        ),
        updates("a stop", |update| (update.revision, update.state) = (6, 4), End::Lost(LostReason::Orderly)),
        updates("the same again", |_| {}, End::Stays),
        updates("a new weight", |update| (update.revision, update.channels[0].1) = (6, 7), End::Stays),
        in_use("replies without a request", vec![vec![raw::reply_head(1 << 40, 0)]; 100], End::Stays),
        in_use(
            "failed replies without a request",
            vec![vec![raw::reply_head(u64::MAX, 13)]; 100],
            End::Stays,
        ),
        in_use("a flood of probes", (1..=900).map(raw::probe).collect(), End::Stays),
        in_use("ACKs without a probe", (1..=500).map(|id| raw::ack((1 << 62) + id)).collect(), End::Stays),
    ];
    let mut field = Field::lay(traps.len(), None);
    spring(&mut field, &traps);
    assert_eq!(field.client.engine.snapshot().counters.late_replies, 200);
}

#[test]
fn a_client_reports_and_retries_every_reject_reason() {
    let numbers: Vec<u32> = (0..=16).chain([1 << 31, u32::MAX]).collect();
    let mut servers: Vec<Raw> = numbers.iter().map(|_| Raw::server("")).collect();
    let mut node = Node::new();
    let mut client = Client::new(CHANNEL.parse().unwrap(), rid("client"));
    for Raw { endpoint, .. } in &servers {
        client = client.server(endpoint.clone());
    }
    node.engine.connect(client).unwrap();
    let mut hellos = vec![0; numbers.len()];
    // The client repeats a refused attempt after at most 200 ms of virtual time, and the next after at most
    // 400 ms.
    for round in 1..=3 {
        until(&mut [&mut node], "every hello came", |_| {
            for (server, (number, hellos)) in servers.iter_mut().zip(numbers.iter().zip(&mut hellos)) {
                while let Some(hello) = server.take(|_| true) {
                    assert_eq!(hello.command(), raw::HELLO);
                    server.route = hello.route;
                    server.offer(&raw::reject(*number));
                    *hellos += 1;
                }
            }
            hellos.iter().all(|hellos| *hellos == round)
        });
        until(&mut [&mut node], "every refusal came", |nodes| {
            let intents = nodes[0].engine.snapshot().intents;
            intents.iter().map(|intent| intent.attempts_failed as usize).sum::<usize>()
                == hellos.iter().sum::<usize>()
        });
        for _ in 0..5 {
            let _ = node.pass(ms(100));
            until(&mut [&mut node], "the sockets are gone", |nodes| nodes[0].turn().records == 0);
        }
        let _ = node.pass(s(1));
    }
    for (Raw { endpoint, .. }, number) in servers.iter().zip(&numbers) {
        let mut reasons = node.inbox.events.iter().filter_map(|event| match event {
            OwnedEvent::Failed {
                endpoint: refused, failure: Failure::Refused(reason), attempt: 1, ..
            } if refused == endpoint => Some(reason.number()),
            _ => None,
        });
        assert_eq!((reasons.next(), reasons.next()), (Some(*number), None), "each refusal is reported once");
        let snapshot = node.engine.snapshot();
        let intent = snapshot.intents.iter().find(|intent| intent.endpoint == *endpoint).unwrap();
        assert_ne!(intent.state, RouteState::NotRequired, "only a mesh has needless pairs: {number}");
    }
}
