//! Fuzzes the whole engine with damaged records. Each record starts as a valid one and gets up to four
//! mutations. Some fuzzers connect to a node. Others listen, and an engine of their own dials them
//! (`listener.rs`). No engine may panic, and the attack must not affect the honest peers.

mod listener;

use std::simulated;

use crate::foreign::{Frames, Socket};
use crate::guest::{head, text8};
use crate::host::Role;
use crate::node::SECOND;
use listener::Listener;

/// The number of every fuzzer. A mutation can change a fuzzer's RID. So the checks give this number to each
/// RID that is not the RID of a node or a guest.
pub const FUZZER: usize = 97;
const RID: &str = "fuzzer";
/// The most records that a fuzzer sends at once.
const RECORDS_MAX: u64 = 6;
/// The time between two batches of records in a run without `--fuzz`.
pub const RARELY: u64 = SECOND / 2;
/// The time between two batches of records under `--fuzz`.
pub const OFTEN: u64 = SECOND / 50;

pub struct Fuzzer {
    pub looks_at: u64,
    every: u64,
    attack: Attack,
}

enum Attack {
    Dialler(Dialler),
    Listener(Box<Listener>),
}

/// Connects to the listening lane of a node.
struct Dialler {
    endpoint: String,
    socket: Option<Socket>,
    revision: u64,
    corpus: Vec<Frames>,
}

fn below(bound: usize) -> usize {
    (simulated::draw() % bound.max(1) as u64) as usize
}

impl Fuzzer {
    /// Attacks the node that listens at `endpoint`.
    pub fn new(endpoint: String, now: u64, every: u64) -> Self {
        let attack = Attack::Dialler(Dialler { endpoint, socket: None, revision: 0, corpus: Vec::new() });
        Self { looks_at: now, every, attack }
    }

    /// Attacks an engine of its own, which dials the fuzzer. `role` is the role of the fuzzer.
    pub fn listening(role: &Role, now: u64, every: u64) -> Self {
        Self { looks_at: now, every, attack: Attack::Listener(Box::new(Listener::new(role, now))) }
    }

    pub fn look(&mut self, now: u64) {
        self.looks_at = now + self.every;
        match &mut self.attack {
            Attack::Dialler(dialler) => dialler.look(),
            Attack::Listener(listener) => listener.look(now),
        }
    }
}

impl Dialler {
    /// Sends some damaged records. One call in eight first replaces the connection. Half of the new
    /// connections begin with a valid hello.
    fn look(&mut self) {
        zmq::world::with(|world| world.enter(FUZZER));
        if self.socket.is_none() || below(8) == 0 {
            let socket = self.socket.insert(Socket::dial(&self.endpoint).hostile());
            self.revision += 1;
            self.corpus = corpus(self.revision);
            if below(2) == 0 {
                socket.send(&self.corpus[below(3)]);
            }
        }
        let Some(socket) = &mut self.socket else { return };
        while socket.receive().is_some() {}
        for _ in 0..=simulated::draw() % RECORDS_MAX {
            let mut record = self.corpus[below(self.corpus.len())].clone();
            damage(&mut record, &self.corpus);
            socket.send(&record);
        }
    }
}

/// Returns the body of an admission. `kind` is its topology, its lane and the sender's role.
fn admission(kind: [u8; 3], generation: u64, pair: u64, endpoints: [&str; 2]) -> Vec<u8> {
    let is_mesh = kind[0] == 1;
    let mut body = [&kind[..], &[1]].concat();
    body.extend([text8(if is_mesh { "lobby" } else { "orders" }), text8(RID)].concat());
    [generation, 1, pair].iter().for_each(|number| body.extend(number.to_be_bytes()));
    // No security identity. The length of an endpoint has two bytes. There is no message limit.
    body.push(0);
    endpoints.iter().for_each(|endpoint| body.extend([&[0][..], &text8(endpoint)].concat()));
    body.extend([0; 4]);
    // A mesh node serves one channel.
    if is_mesh {
        body.extend([&[0, 1][..], &text8("work"), &[0, 100]].concat());
    } else {
        body.extend([0, 0]);
    }
    // Every second run of a fuzzer offers credit, with packs of up to 8 KiB.
    let credit: &[u8] =
        if generation.is_multiple_of(2) { &[2, 0, 0, 0, 8, 0, 1, 0, 0, 0, 0, 32, 0] } else { &[] };
    body.extend([0, 0, 0, credit.len() as u8]);
    body.extend(credit);
    body
}

/// Returns a valid record of each command. The first three are hellos: one to a server, and one for each lane
/// of a mesh node.
fn corpus(revision: u64) -> Vec<Frames> {
    let admission = |kind| admission(kind, revision, revision, ["", ""]);
    let id = 7_u64.to_be_bytes();
    let send = head(18, &text8("orders"));
    let packed = [&[0, send.len() as u8, 1, 0, 0, 0, 8][..], &send, &id].concat();
    vec![
        vec![head(1, &admission([2, 1, 1]))],
        vec![head(1, &admission([1, 1, 0]))],
        vec![head(1, &admission([1, 2, 0]))],
        vec![head(2, &admission([2, 1, 1]))],
        vec![head(3, &[0, 0, 0, 14])],
        vec![head(4, &admission([2, 1, 1]))],
        vec![head(5, &id)],
        vec![head(6, &id)],
        vec![head(7, &[&packed[..], &packed].concat())],
        vec![head(8, &[&(1_u64 << 20).to_be_bytes()[..], &[0; 24]].concat())],
        vec![head(9, &[]), packed[..packed.len() - id.len()].to_vec()],
        vec![head(9, &[]), id.to_vec()],
        vec![head(10, &[])],
        vec![head(11, &[id, id].concat())],
        vec![head(16, &[]), id.to_vec()],
        vec![head(17, &id), id.to_vec()],
        vec![send, id.to_vec()],
        vec![head(19, &[&id[..], &text8("orders")].concat()), id.to_vec(), Vec::new()],
        vec![head(20, &[&id[..], &[0]].concat()), id.to_vec()],
    ]
}

/// Applies up to four mutations to a record.
fn damage(record: &mut Frames, others: &[Frames]) {
    for _ in 0..below(5) {
        mutate(record, others);
    }
}

fn mutate(record: &mut Frames, others: &[Frames]) {
    let frame = below(record.len());
    let at = below(record[frame].len());
    match below(9) {
        0 | 1 if !record[frame].is_empty() => record[frame][at] ^= 1 << below(8),
        2 if !record[frame].is_empty() => record[frame][at] = [0, 1, 0x7F, 0x80, 0xFF][below(5)],
        3 => record[frame].truncate(at),
        4 => record[frame].extend(simulated::draw().to_be_bytes()),
        5 => record.push(vec![0x5A; below(300)]),
        6 if record.len() > 1 => drop(record.remove(frame)),
        7 => {
            // Joins the start of this frame and the end of a frame from another record.
            let other = &others[below(others.len())][0];
            record[frame].truncate(at);
            record[frame].extend(&other[below(other.len())..]);
        }
        _ => record.insert(frame, Vec::new()),
    }
}
