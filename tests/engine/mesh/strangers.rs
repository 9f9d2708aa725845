//! Helpers for tests with malformed and misplaced records. Raw nodes send such records to an engine's node,
//! while a healthy neighbour keeps using it.

use wakeful::{BindEndpoint, Endpoint, Lanes, LostReason, OwnedEvent};
use wakeful_testkit::mesh::{application, mesh, plain};
use wakeful_testkit::raw::{
    ADMIT, APPLICATION, Admission, COMPLETION, HELLO, Raw, RawNode, ack, channel_request, channel_send, head,
    host, node_request, node_send, pair_of, probe, says,
};
use wakeful_testkit::steps::{Neighbours, loss_of};
use wakeful_testkit::{Config, Node, rid, seeded};

use Stage::{Admitted, Ready, Stranger};

pub const TOPOLOGY: u32 = 2;
pub const IDENTITY: u32 = 3;
pub const SECURITY: u32 = 4;
pub const GENERATION: u32 = 6;
pub const REVISION: u32 = 7;
pub const DUPLICATE: u32 = 10;
pub const INVALID: u32 = 11;
pub const NOT_ADMITTED: u32 = 14;

pub type Change = fn(&mut Admission);

/// A record: its head, and the number of its payload parts.
pub type Word = (Vec<u8>, usize);

/// How far the handshake of a raw node has come before it sends the case's record.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Stage {
    /// Both lanes are dialled. The raw node has sent nothing.
    Stranger,
    /// The application lane is admitted.
    Joining,
    /// Both lanes are admitted. The first probe is missing.
    Admitted,
    Ready,
}

pub struct Case {
    pub what: String,
    pub stage: Stage,
    pub leg: usize,
    pub word: Word,
    /// The reason of the reject that comes back on the same lane. `None`: the engine sends no reject.
    pub told: Option<u32>,
}

/// An engine's node that listens, and a healthy neighbour that is connected to it.
pub struct ExposedNode {
    pub node: Node,
    pub neighbour: Node,
    pub bound: Lanes<BindEndpoint>,
    said: u32,
}

impl Neighbours for ExposedNode {
    fn nodes(&mut self) -> [&mut Node; 2] {
        [&mut self.node, &mut self.neighbour]
    }
}

impl ExposedNode {
    pub fn new() -> Self {
        Self::with(seeded())
    }

    pub fn with(config: Config) -> Self {
        let (node, bound) = Node::join_with(config, host("node"));
        let bound = bound.unwrap();
        let (neighbour, _) = Node::join(plain("neighbour").peer(application(&bound)));
        let mut scene = Self { node, neighbour, bound, said: 0 };
        scene.until("the neighbour is ready", |scene| {
            scene.node.ready_peers() == 1 && scene.neighbour.ready_peers() == 1
        });
        scene.node.events();
        scene
    }

    pub fn at(&self) -> Endpoint {
        application(&self.bound)
    }

    /// Sends a message from the neighbour to the node. Its arrival shows that neither node was harmed.
    pub fn neighbour_is_served(&mut self) {
        self.said += 1;
        let text = format!("message {}", self.said);
        self.neighbour.outbox().send((&mesh(), &rid("node")), &[text.as_bytes()]).unwrap();
        let is = |event: &OwnedEvent| matches!(event, OwnedEvent::Message { parts, .. } if parts[0] == text.as_bytes());
        self.until("the neighbour's message", |scene| scene.node.inbox.events.iter().any(is));
        assert_eq!(loss_of(&self.node, "neighbour"), None);
        assert!(!self.neighbour.inbox.events.iter().any(|event| matches!(event, OwnedEvent::Lost { .. })));
    }

    /// Returns a raw dialler whose handshake has reached this stage.
    pub fn stranger(&mut self, name: &str, stage: Stage) -> RawNode {
        let mut raw = RawNode::dialling(name, &self.at());
        raw.admission.revision = 5;
        let completion = Endpoint::try_from(&self.bound.completion).unwrap();
        raw.lanes[COMPLETION] = Some(Raw::lane(COMPLETION, &completion));
        if stage != Stranger {
            raw.send(APPLICATION, &head(HELLO, &raw.body(APPLICATION)), &[]);
            raw.wait(&mut self.node, APPLICATION, ADMIT);
        }
        if matches!(stage, Admitted | Ready) {
            raw.open_completion();
            raw.wait(&mut self.node, COMPLETION, ADMIT);
        }
        if stage == Ready {
            raw.sync(&mut self.node);
        }
        raw
    }

    /// Waits until the node keeps no connection, request or reply except those of the neighbour.
    #[track_caller]
    pub fn all_gone(&mut self) {
        self.until("nothing is left of the raw nodes", |scene| {
            let now = scene.node.engine.snapshot();
            let left = (now.connections.len(), now.unadmitted, now.fenced_open, now.requests, now.replies);
            left == (1, 0, 0, 0, 0)
        });
        assert_eq!(self.node.peers(), ["neighbour"]);
        assert_eq!(self.node.engine.snapshot().meshes[0].nodes.len(), 1, "only the neighbour is remembered");
    }
}

pub fn name(at: usize) -> String {
    format!("stranger-{at}")
}

/// Sends each case's record to one node, each from another raw node. Then checks the reject that each raw
/// node got, the neighbour, and the tables.
pub fn let_loose(cases: &[Case]) {
    let mut scene = ExposedNode::new();
    let mut strangers: Vec<RawNode> =
        cases.iter().enumerate().map(|(at, case)| scene.stranger(&name(at), case.stage)).collect();
    scene.neighbour_is_served();
    let before = scene.node.engine.snapshot().counters;
    for (at, case) in cases.iter().enumerate() {
        let (head, parts) = &case.word;
        // The case's record carries the template's RID and pair. Each raw node sends its own instead.
        strangers[at].send(case.leg, &as_stranger(head, &name(at)), &vec![&b"x"[..]; *parts]);
    }
    let mut told = vec![None; cases.len()];
    scene.until("every raw node gets its reject and is lost", |scene| {
        let hear = |at: usize, told: &mut Option<u32>, strangers: &mut Vec<RawNode>| {
            *told = told.take().or_else(|| strangers[at].lane(cases[at].leg).rejected());
        };
        (0..cases.len()).for_each(|at| hear(at, &mut told[at], &mut strangers));
        let is_done = |at: usize, case: &Case| {
            let stood = matches!(case.stage, Admitted | Ready);
            (case.told.is_none() || told[at].is_some())
                && (!stood || loss_of(&scene.node, &name(at)).is_some())
        };
        let counters = scene.node.engine.snapshot().counters;
        let ended = counters.protocol_errors + counters.refused - before.protocol_errors - before.refused;
        cases.iter().enumerate().all(|(at, case)| is_done(at, case)) && ended == cases.len() as u64
    });
    scene.settle();
    for (at, case) in cases.iter().enumerate() {
        let stood = matches!(case.stage, Admitted | Ready);
        let lost = stood.then_some(LostReason::Protocol);
        assert_eq!(
            (told[at], loss_of(&scene.node, &name(at))),
            (case.told, lost),
            "{:?}: {}",
            case.stage,
            case.what
        );
        // No raw node gets a second reject within the same second.
        let again = strangers[at].lane(case.leg).rejected();
        assert_eq!(again, None, "{:?}: {}", case.stage, case.what);
    }
    assert_eq!(scene.node.peers(), ["neighbour"]);
    scene.neighbour_is_served();
    drop(strangers);
    scene.all_gone();
    scene.neighbour_is_served();
}

/// The RID in the cases' admissions. [`as_stranger`] replaces it.
pub const TEMPLATE: &str = "stranger-#";

/// The admission that the cases change.
pub fn template() -> Admission {
    Admission { revision: 5, ..says(TEMPLATE) }
}

/// Returns the record with the template's RID and pair replaced by those of this raw node.
pub fn as_stranger(head: &[u8], name: &str) -> Vec<u8> {
    let template = [&[TEMPLATE.len() as u8], TEMPLATE.as_bytes()].concat();
    let Some(at) = head.windows(template.len()).position(|window| window == template) else {
        return head.to_vec();
    };
    let rid = [&[name.len() as u8], name.as_bytes()].concat();
    let mut tail = head[at + template.len()..].to_vec();
    // Generation, revision, pair.
    if tail.get(16..24).is_some_and(|pair| pair == 1_u64.to_be_bytes()) {
        let pair = pair_of(name);
        tail[16..24].copy_from_slice(&pair.to_be_bytes());
    }
    [&head[..at], &rid, &tail].concat()
}

/// Returns a record with the template's admission for this lane, after one change.
pub fn but(command: u8, leg: usize, change: Change) -> Word {
    let mut admission = Admission { lane: leg as u8 + 1, ..template() };
    change(&mut admission);
    (head(command, &admission.bytes()), 0)
}

pub fn right(command: u8, leg: usize) -> Word {
    but(command, leg, |_| ())
}

pub fn case(what: impl Into<String>, stage: Stage, leg: usize, word: Word, told: u32) -> Case {
    Case { what: what.into(), stage, leg, word, told: Some(told) }
}

/// Changes that break the layout or a bound of an admission, in a hello, admit or update alike.
pub const BROKEN: &[(&str, Change)] = &[
    ("topology 0", |it| it.topology = 0),
    ("topology 3", |it| it.topology = 3),
    ("lane 0", |it| it.lane = 0),
    ("lane 3", |it| it.lane = 3),
    ("role 3", |it| it.role = 3),
    ("state 6", |it| it.state = 6),
    ("no mesh name", |it| it.name.clear()),
    ("a mesh name with a NUL", |it| it.name = "lob\0y".into()),
    ("no RID", |it| it.rid.clear()),
    ("generation 0", |it| it.generation = 0),
    ("revision 0", |it| it.revision = 0),
    ("pair 0", |it| it.pair = 0),
    ("a security identity with a NUL", |it| it.security = "\0".into()),
    ("a wildcard port", |it| it.endpoint = "tcp://127.0.0.1:0".into()),
    ("a wildcard host", |it| it.endpoint = "tcp://0.0.0.0:1".into()),
    ("a host name", |it| it.endpoint = "tcp://localhost:1".into()),
    ("a wildcard completion port", |it| it.completion = "tcp://127.0.0.1:0".into()),
    ("a wildcard completion host", |it| it.completion = "tcp://*:1".into()),
    ("a completion endpoint that does not parse", |it| it.completion = "somewhere".into()),
    ("a record limit", |it| it.max_message = 5_000),
    ("a channel without a name", |it| it.channels = vec![(String::new(), 1)]),
    ("weight 10,001", |it| it.channels = vec![("a".into(), 10_001)]),
    ("one channel twice", |it| it.channels = vec![("a".into(), 1), ("a".into(), 1)]),
    ("channels out of order", |it| it.channels = vec![("b".into(), 1), ("a".into(), 1)]),
    ("an extension cut off", |it| it.extensions = vec![7, 0, 0, 0, 2, 0]),
    ("an extension of 4 GiB", |it| it.extensions = vec![7, 0xFF, 0xFF, 0xFF, 0xFF]),
    ("extensions out of order", |it| it.extensions = vec![2, 0, 0, 0, 0, 1, 0, 0, 0, 0]),
    ("more than 1 MiB", |it| {
        it.extensions = [&[1][..], &(1_u32 << 20).to_be_bytes(), &vec![0; 1 << 20]].concat();
    }),
];

/// Returns a record for each change in [`BROKEN`], and records with other errors of layout.
pub fn broken(command: u8, leg: usize) -> Vec<(String, Word)> {
    let mut words: Vec<(String, Word)> =
        BROKEN.iter().map(|(what, change)| ((*what).to_owned(), but(command, leg, *change))).collect();
    let patched = |at: usize, byte: u8| {
        let (mut head, parts) = right(command, leg);
        head[at] = byte;
        (head, parts)
    };
    words.push(("a mesh name that is not UTF-8".into(), patched(10, 0xFF)));
    words.push(("a mesh name longer than the record".into(), patched(9, 255)));
    let (mut longer, _) = right(command, leg);
    longer.push(0);
    words.push(("a trailing byte".into(), (longer, 0)));
    words.push(("a payload part".into(), (right(command, leg).0, 1)));
    words.push(("300 payload parts".into(), (right(command, leg).0, 300)));
    words
}

/// Returns the record truncated at every byte after the command.
pub fn cut(command: u8, leg: usize) -> Vec<(String, Word)> {
    let (head, _) = right(command, leg);
    (4..head.len()).map(|length| (format!("cut at {length}"), (head[..length].to_vec(), 0))).collect()
}

/// Returns complete records that are allowed on one lane and forbidden on the other.
pub fn application_words() -> Vec<(&'static str, Word)> {
    vec![
        ("a probe", (probe(9), 0)),
        ("an ACK", (ack(9), 0)),
        ("a node send", (node_send(), 1)),
        ("a node request", (node_request(9), 1)),
        ("a channel send", (channel_send("work"), 1)),
        ("a channel request", (channel_request(9, "work"), 1)),
    ]
}
