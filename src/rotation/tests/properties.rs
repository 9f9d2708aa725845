//! Compares the rotation with a model, in random scenarios.

use std::collections::VecDeque;
use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::select;

use super::world::{Deed, RECEIVE, Served, World};
use crate::rotation::*;

/// The longest time that the host needs for one record, in nanoseconds: four time caps.
const COST_MAX: u64 = 400_000;

fn caps() -> Caps {
    Caps { bytes: 4096, time: Duration::from_micros(100), turn_time: Duration::from_micros(400) }
}

/// Returns small caps in most cases, and otherwise caps at either end of their bounds.
fn any_caps() -> impl Strategy<Value = Caps> {
    let ends = (
        select(&[BYTES_MIN, BYTES_MAX][..]),
        select(&[TIME_MIN, TIME_MAX][..]),
        select(&[TURN_TIME_MIN, TURN_TIME_MAX][..]),
    );
    prop_oneof![
        3 => Just(caps()),
        2 => ends.prop_map(|(bytes, time, turn_time)| Caps { bytes, time, turn_time }),
    ]
}

#[derive(Debug, Clone, Copy)]
enum Op {
    Turn { wait: u32, deed: Option<Act> },
    Act(Act),
    AddPeer { socket: usize },
    AddDedicated,
}

/// A [`Deed`] whose targets are random numbers. [`deed`] turns them into existing sockets and peers.
#[derive(Debug, Clone, Copy)]
enum Act {
    Send { peer: usize, count: u64, bytes: u64, cost: u64 },
    RemovePeer(usize),
    RemoveSocket(usize),
    Pause(usize, u32),
    Resume(usize),
}

fn sends() -> impl Strategy<Value = Act> {
    let bytes = prop_oneof![8 => 1u64..64, 1 => 64u64..6000];
    let cost = prop_oneof![8 => 20u64..400, 3 => 400u64..20_000, 1 => 20_000u64..COST_MAX];
    (any::<usize>(), 1u64..200, bytes, cost).prop_map(|(peer, count, bytes, cost)| Act::Send {
        peer,
        count,
        bytes,
        cost,
    })
}

fn acts() -> impl Strategy<Value = Act> {
    prop_oneof![
        20 => sends(),
        2 => any::<usize>().prop_map(Act::RemovePeer),
        1 => any::<usize>().prop_map(Act::RemoveSocket),
        1 => (any::<usize>(), 1u32..300).prop_map(|(socket, records)| Act::Pause(socket, records)),
        2 => any::<usize>().prop_map(Act::Resume),
    ]
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let op = prop_oneof![
        8 => (0u32..200, prop::option::weighted(0.3, acts())).prop_map(|(wait, deed)| Op::Turn { wait, deed }),
        10 => acts().prop_map(Op::Act),
        1 => any::<usize>().prop_map(|socket| Op::AddPeer { socket }),
        1 => Just(Op::AddDedicated),
    ];
    prop::collection::vec(op, 1..60)
}

fn deed(world: &World, act: Act) -> Deed {
    let socket = |at: usize| at % world.sockets.len();
    let peer = |at: usize| at % world.peers.len();
    match act {
        Act::Send { peer: at, count, bytes, cost } => Deed::Send { peer: peer(at), count, bytes, cost },
        Act::RemovePeer(at) => Deed::RemovePeer(peer(at)),
        Act::RemoveSocket(at) => Deed::RemoveSocket(socket(at)),
        Act::Pause(at, records) => Deed::Pause(socket(at), HoldLimits { records, bytes: 1 << 20 }),
        Act::Resume(at) => Deed::Resume(socket(at)),
    }
}

/// Creates two shared sockets with three peers each, and three dedicated sockets.
fn world(caps: Caps) -> World {
    let mut world = World::new(caps);
    for _ in 0..2 {
        let socket = world.shared();
        for _ in 0..3 {
            world.peer(socket);
        }
    }
    for _ in 0..3 {
        world.dedicated();
    }
    world
}

/// Checks that no peer got more than its caps and the record that crosses them.
fn check_caps(world: &World, turn: &[Served]) {
    let caps = world.rotation.caps;
    for peer in 0..world.peers.len() {
        let records: Vec<_> = turn.iter().flat_map(|served| served.of(peer)).collect();
        assert!(records.len() <= usize::from(COUNT_CAP));
        if let Some((_, before)) = records.split_last() {
            assert!(before.iter().map(|record| record.bytes).sum::<u64>() < caps.bytes);
        }
        if world.peers[peer].gone {
            continue;
        }
        let sim = &world.sockets[world.peers[peer].socket];
        let is_dedicated = world.rotation.socket(sim.key).is_some_and(SocketAccount::is_dedicated);
        let unmetered = records.len().saturating_sub(usize::from(STRIDE_MAX));
        if is_dedicated {
            let time: u64 = records[..unmetered].iter().map(|record| record.cost).sum();
            assert!(u128::from(time) < caps.time.as_nanos());
        }
    }
}

/// Checks that no hold exceeds its limits by more than two entries.
fn check_holds(world: &World) {
    for peer in world.peers.iter().filter(|peer| !peer.gone) {
        let load = world.rotation.holding(peer.key).unwrap();
        if !world.sockets[peer.socket].was_paused {
            assert!(load.records < u32::from(COUNT_CAP) + 2 * world.batch_records as u32);
            assert!(load.bytes < world.rotation.caps.bytes + 2 * world.batch_records * 6000);
        }
    }
    for socket in world.sockets.iter().filter(|socket| !socket.gone) {
        let load = world.rotation.socket_holding(socket.key).unwrap();
        let peers = world
            .peers
            .iter()
            .filter(|peer| !peer.gone && world.sockets[peer.socket].key == socket.key)
            .count();
        assert!(load.records as usize <= (63 + 2 * world.batch_records as usize) * peers + 300);
    }
}

/// A model of the order of service. The socket at the front is served and moves to the back, once per turn.
#[derive(Default)]
struct Order {
    queue: VecDeque<usize>,
}

impl Order {
    /// Removes sockets that are not ready any more, and appends the socket that became ready. An operation makes
    /// at most one socket ready.
    fn update(&mut self, world: &World) {
        self.queue.retain(|&socket| is_ready(world, socket));
        for socket in 0..world.sockets.len() {
            if is_ready(world, socket) && !self.queue.contains(&socket) {
                self.queue.push_back(socket);
            }
        }
    }
}

fn is_ready(world: &World, socket: usize) -> bool {
    world.rotation.socket(world.sockets[socket].key).is_some_and(|socket| socket.neighbours.is_in())
}

/// Runs the operations and checks the rotation after each. A batch has at most `batch_records` records.
fn run(caps: Caps, batch_records: u64, ops: Vec<Op>) -> World {
    let mut world = world(caps);
    world.batch_records = batch_records;
    let mut order = Order::default();
    for op in ops {
        match op {
            Op::Act(act) => {
                let deed = deed(&world, act);
                world.act(deed);
                order.update(&world);
                // A socket whose pause ends may go first, but the cycle stays.
                if let Deed::Resume(socket) = deed {
                    let first = order.queue.iter().position(|each| *each == socket);
                    let goes_first = world.ready_order().front() == Some(&socket);
                    order.queue.rotate_left(first.filter(|_| goes_first).unwrap_or(0));
                }
            }
            Op::AddPeer { socket } => {
                let socket = socket % world.sockets.len();
                if world
                    .rotation
                    .socket(world.sockets[socket].key)
                    .is_some_and(|socket| socket.kind == Kind::Shared)
                {
                    world.peer(socket);
                }
            }
            Op::AddDedicated => {
                world.dedicated();
            }
            Op::Turn { wait, deed: act } => {
                let mut deeds: VecDeque<_> = act.map(|act| (wait, deed(&world, act))).into_iter().collect();
                let is_calm = deeds.is_empty();
                let began = world.clock;
                let expected = order.queue.clone();
                let turn = world.turn_with(&mut deeds);
                let sockets: Vec<_> = turn.iter().map(|served| served.socket).collect();
                if is_calm {
                    assert_eq!(sockets, expected.iter().copied().take(sockets.len()).collect::<Vec<_>>());
                }
                order.queue.rotate_left(sockets.len().min(expected.len()));
                if !is_calm {
                    // A callback changed the order, so the model adopts the new one.
                    order.queue = world.ready_order();
                }
                check_caps(&world, &turn);
                check_holds(&world);
                let overrun = u64::from(STRIDE_MAX) * (COST_MAX + RECEIVE);
                assert!(world.clock - began <= caps.turn_time.as_nanos() as u64 + overrun);
                if world.rotation.end() != RotationEnd::TurnTime && is_calm {
                    assert_eq!(sockets.len(), expected.len(), "a whole round serves every ready socket");
                }
            }
        }
        order.update(&world);
        assert_eq!(order.queue, world.ready_order());
        world.rotation.check();
    }
    world
}

impl World {
    pub(super) fn ready_order(&self) -> VecDeque<usize> {
        let mut order = VecDeque::new();
        let Some(head) = self.rotation.ready.work.head() else { return order };
        let mut at = head;
        loop {
            let socket = &self.rotation.sockets[at];
            order.push_back(socket.owner as usize);
            at = socket.neighbours.ends().1;
            if at == head {
                return order;
            }
        }
    }

    fn drain(&mut self) {
        for socket in 0..self.sockets.len() {
            self.act(Deed::Resume(socket));
        }
        let mut turns = 0;
        while self.rotation.work_left() {
            let handled: u64 = self.peers.iter().map(|peer| peer.handled).sum();
            let turn = self.turn();
            check_caps(self, &turn);
            let after: u64 = self.peers.iter().map(|peer| peer.handled).sum();
            assert!(after > handled || !self.rotation.work_left() || !turn.is_empty());
            turns += 1;
            assert!(turns < 20_000, "the sockets never become empty");
        }
    }
}

/// The host pauses a socket while a record of a held batch is handled. The rest of the batch returns to the hold,
/// and the hold is then below the limit of the pause. So the engine must continue to read the socket.
#[test]
fn a_socket_paused_within_a_batch_is_read_further_while_its_hold_has_room() {
    let caps =
        Caps { bytes: 16 << 20, time: Duration::from_micros(50), turn_time: Duration::from_micros(100) };
    let send = |count| Op::Act(Act::Send { peer: 1, count, bytes: 1, cost: 20 });
    let pause = Op::Turn { wait: 15, deed: Some(Act::Pause(0, 49)) };
    let ops = vec![send(1), Op::AddDedicated, send(128), Op::Turn { wait: 0, deed: None }, pause];
    // Each step checks that the ready set holds exactly the sockets with work.
    run(caps, 26, ops).drain();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: crate::model::cases(400), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_events_break_no_cap_order_or_hold_and_lose_no_record(
        caps in any_caps(),
        batch_records in prop_oneof![2 => Just(1), 1 => 2..100u64],
        ops in ops(),
    ) {
        let mut world = run(caps, batch_records, ops);
        world.drain();
        for peer in world.peers.iter().filter(|peer| !peer.gone) {
            prop_assert_eq!(peer.handled, peer.sent);
        }
    }

    #[test]
    fn no_socket_waits_longer_than_the_sum_of_the_other_sockets_caps(
        loads in prop::collection::vec((1u64..300, 1u64..64, 20u64..40_000), 2..12),
        shared in any::<bool>(),
    ) {
        let mut world = World::new(caps());
        for &(count, bytes, cost) in &loads {
            let peer = world.dedicated();
            world.send(peer, count, bytes, cost);
        }
        if shared {
            let socket = world.shared();
            for &(count, bytes, cost) in &loads {
                let peer = world.peer(socket);
                world.send(peer, count, bytes, cost);
            }
        }
        // For each socket: how often each other socket was served since this socket was last served, and for how
        // long.
        let sockets = world.sockets.len();
        let mut waits = vec![vec![(0u32, 0u64); sockets]; sockets];
        while world.rotation.work_left() {
            for served in world.turn() {
                for (socket, wait) in waits.iter_mut().enumerate() {
                    let other = &mut wait[served.socket];
                    if socket != served.socket {
                        *other = (other.0 + 1, other.1 + served.ended - served.began);
                    }
                }
                let longest = |socket: usize| {
                    let cap = if socket < loads.len() { caps().time } else { caps().turn_time };
                    cap.as_nanos() as u64 + u64::from(STRIDE_MAX) * (40_000 + RECEIVE)
                };
                for (other, (times, time)) in std::mem::take(&mut waits[served.socket]).into_iter().enumerate() {
                    prop_assert!(times <= 1 && time <= longest(other));
                }
                waits[served.socket] = vec![(0, 0); sockets];
            }
        }
    }

    #[test]
    fn a_quiet_peer_gets_as_many_records_as_a_flooder_and_up_to_64(
        flooders in 1usize..4,
        bursts in prop::collection::vec((0u64..200, any::<prop::sample::Index>()), 1..30),
        quiet in 1usize..4,
        cost in prop_oneof![Just(100u64), 100u64..20_000],
    ) {
        // The turn's time must not end the socket's service. Otherwise the quiet peers have no guarantee within
        // one turn.
        let caps = Caps { bytes: 1 << 20, time: Duration::from_micros(100), turn_time: Duration::from_secs(1) };
        let mut world = World::new(caps);
        let socket = world.shared();
        let flooders: Vec<_> = (0..flooders).map(|_| world.peer(socket)).collect();
        let quiet: Vec<_> = (0..quiet).map(|_| world.peer(socket)).collect();
        for (burst, who) in bursts {
            for &flooder in &flooders {
                let unread = world.unread(flooder) as u64;
                world.send(flooder, 1000 - unread.min(1000), 10, cost);
            }
            world.send(*who.get(&quiet), burst, 10, cost);
            let waiting: Vec<_> = quiet.iter().map(|&peer| world.unread(peer) + world.holding(peer).records as usize).collect();
            let crossed = flooders.iter().chain(&quiet).any(|&peer| world.holding(peer).records > 64);
            let slow: Vec<_> = quiet.iter().map(|&peer| world.counters(peer).capped_by_time).collect();
            let turn = world.turn();
            prop_assert_eq!(turn.len(), 1);
            // A full hold ends the reading. The peer with the full hold may have got fewer records than
            // another flooder.
            let full = flooders.iter().chain(&quiet).filter(|&&peer| world.holding(peer).records >= 64);
            let least = full.map(|&peer| turn[0].count(peer)).min().unwrap_or(usize::MAX);
            // A quiet peer may get one record less if a hold already had 65 records, and one less if libzmq
            // left its order.
            let less = usize::from(crossed) + usize::from(world.left_order(socket));
            for ((&peer, &waiting), &slow) in quiet.iter().zip(&waiting).zip(&slow) {
                let due = waiting.min(if cost == 100 { 64 } else { least }.saturating_sub(less));
                let spent_its_time = world.counters(peer).capped_by_time > slow;
                let count = turn[0].count(peer);
                prop_assert!(count >= due || spent_its_time, "{count} of {due}");
            }
        }
    }

    /// Checks that a watermark is reached only behind the record that waited before it, whatever other peers send.
    /// Every watermark must be reached.
    #[test]
    fn a_watermark_is_reached_behind_the_record_that_waited_before_it(
        flooders in 1usize..6,
        bytes in prop_oneof![Just(10u64), Just(4_000), Just(4_096), Just(4_200), Just(6_000), 10u64..6_000],
        cost in prop_oneof![Just(100u64), 100u64..20_000, 100_000u64..COST_MAX],
        turns in prop::collection::vec((prop::collection::vec(prop_oneof![0u64..3, 0u64..80], 6), any::<bool>()), 1..200),
        failed_handshakes in any::<bool>(),
    ) {
        let mut world = World::new(caps());
        let socket = world.shared();
        let flooders: Vec<_> = (0..flooders).map(|_| world.peer(socket)).collect();
        let quiet = world.peer(socket);
        if failed_handshakes {
            let unknown = flooders[0];
            world.act(Deed::RemovePeer(unknown));
        }
        let mut watermark = None;
        let mut pending = 0;
        // First random bursts, some of which leave pipes empty. Then a steady flood that lasts until the watermark
        // is reached.
        let steady = (vec![79; 6], false);
        for (bursts, peeks) in turns.iter().chain(std::iter::repeat_n(&steady, 2_000)) {
            for (&flooder, &burst) in flooders.iter().zip(bursts) {
                let unread = world.unread(flooder) as u64;
                world.flood(flooder, burst.min(200 - unread.min(200)), bytes, cost);
            }
            // A peer whose last record was read keeps its place in the fair queue until libzmq finds it
            // empty. This covers that case.
            if watermark.is_none() && bursts[5] < 40 {
                world.send(quiet, 1, 10, 100);
            }
            world.turn();
            if *peeks {
                world.sockets[socket].queue.refresh();
            }
            let is_read = world.unread(quiet) == 0;
            let had_watermark = watermark.is_some();
            match world.has_read(quiet, &mut watermark) {
                false if !had_watermark && !is_read => watermark = None,
                false if !had_watermark => {
                    pending = 0;
                    world.send(quiet, 1, 10, 100);
                }
                false => {
                    pending += 1;
                    prop_assert!(pending <= 400, "the mark is not reached");
                }
                true => {
                    prop_assert!(is_read, "the mark is reached, but the record is unread");
                    watermark = None;
                    if bursts == &steady.0 && is_read {
                        break;
                    }
                }
            }
        }
    }
}
