//! Simulates what the rotation's caller sees: sockets with queues, and a clock that advances only by the cost
//! of each action. It also has the caller's loop.

use std::collections::VecDeque;
use std::time::Duration;

use crate::rotation::ring::{NONE, Neighbours};
use crate::rotation::*;

/// Nanoseconds that one attempt to receive takes.
pub(super) const RECEIVE: u64 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) peer: usize,
    pub(super) number: u64,
    pub(super) bytes: u64,
    /// Nanoseconds that the host needs to handle it.
    pub(super) cost: u64,
    /// How many more records like this one are in the same entry.
    pub(super) further: u64,
}

impl Record {
    /// Returns the rest of the entry after this record.
    fn rest(self) -> Option<Self> {
        (self.further > 0).then(|| Self { number: self.number + 1, further: self.further - 1, ..self })
    }

    /// Returns the load of the whole entry.
    fn load(self) -> Load {
        Load { records: self.further as u32 + 1, bytes: (self.further + 1) * self.bytes }
    }
}

/// A model of libzmq's fair queue, which serves the peers with input in turn.
///
/// A peer that gets input joins the end of the active part of the array. That need not be the end of the
/// current round. A peer found empty swaps places with the last active one.
#[derive(Debug, Default)]
pub(super) struct FairQueue {
    pipes: Vec<(usize, VecDeque<Record>)>,
    active: usize,
    current: usize,
    /// A record that left its pipe when the socket was polled. It is received next.
    prefetched: Option<Record>,
    /// Whether the last active peer took the place of an empty one and was served out of turn.
    left_order: bool,
}

impl FairQueue {
    fn push(&mut self, record: Record) {
        let known = self.pipes.iter().position(|(peer, _)| *peer == record.peer);
        let at = known.unwrap_or(self.pipes.len());
        if known.is_none() {
            self.pipes.push((record.peer, VecDeque::new()));
        }
        self.pipes[at].1.push_back(record);
        if at >= self.active {
            self.pipes.swap(at, self.active);
            self.active += 1;
        }
    }

    /// Polls the socket. This takes the next record out of its pipe.
    pub(super) fn refresh(&mut self) {
        self.prefetched = self.prefetched.take().or_else(|| self.next());
    }

    fn pop(&mut self) -> Option<Record> {
        self.prefetched.take().or_else(|| self.next())
    }

    fn next(&mut self) -> Option<Record> {
        while self.active > 0 {
            if let Some(record) = self.pipes[self.current].1.pop_front() {
                self.current = (self.current + 1) % self.active;
                return Some(record);
            }
            self.active -= 1;
            self.left_order |= self.current < self.active;
            self.pipes.swap(self.current, self.active);
            if self.current == self.active {
                self.current = 0;
            }
        }
        None
    }

    fn forget(&mut self, peer: usize) {
        self.prefetched = self.prefetched.take().filter(|record| record.peer != peer);
        if let Some((_, queue)) = self.pipes.iter_mut().find(|(owner, _)| *owner == peer) {
            queue.clear();
        }
    }

    fn len_of(&self, peer: usize) -> usize {
        let queued = self.pipes.iter().find(|(owner, _)| *owner == peer).map_or(0, |(_, queue)| queue.len());
        queued + usize::from(self.prefetched.is_some_and(|record| record.peer == peer))
    }
}

#[derive(Debug)]
pub(super) struct SimSocket {
    pub(super) key: SocketKey,
    pub(super) queue: FairQueue,
    pub(super) paused: bool,
    pub(super) was_paused: bool,
    pub(super) gone: bool,
}

#[derive(Debug)]
pub(super) struct SimPeer {
    pub(super) key: AccountKey,
    pub(super) socket: usize,
    pub(super) sent: u64,
    /// The number of the next record to be handled. All earlier ones were handled.
    pub(super) handled: u64,
    pub(super) gone: bool,
}

/// A handled record, and whether it was held first.
#[derive(Debug, Clone, Copy)]
pub(super) struct Handled {
    pub(super) record: Record,
    pub(super) from_hold: bool,
}

/// The records handled during one socket's service, and its times.
#[derive(Debug)]
pub(super) struct Served {
    pub(super) socket: usize,
    pub(super) handled: Vec<Handled>,
    pub(super) began: u64,
    pub(super) ended: u64,
}

impl Served {
    pub(super) fn count(&self, peer: usize) -> usize {
        self.of(peer).count()
    }

    pub(super) fn of(&self, peer: usize) -> impl Iterator<Item = &Record> {
        self.handled.iter().map(|handled| &handled.record).filter(move |record| record.peer == peer)
    }
}

/// An action of the host inside a callback.
#[derive(Debug, Clone, Copy)]
pub(super) enum Deed {
    RemovePeer(usize),
    RemoveSocket(usize),
    Send {
        peer: usize,
        count: u64,
        bytes: u64,
        cost: u64,
    },
    Pause(usize, HoldLimits),
    Resume(usize),
    /// The host pauses, which pauses all sockets.
    PauseHost(HoldLimits),
    ResumeHost,
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) rotation: Rotation<Record>,
    pub(super) sockets: Vec<SimSocket>,
    pub(super) peers: Vec<SimPeer>,
    pub(super) clock: u64,
    pub(super) readings: u64,
    /// How many records of a peer come in one batch.
    pub(super) batch_records: u64,
}

impl World {
    pub(super) fn new(caps: Caps) -> Self {
        let rotation = Rotation::new(caps);
        Self { rotation, sockets: Vec::new(), peers: Vec::new(), clock: 0, readings: 0, batch_records: 1 }
    }

    pub(super) fn dedicated(&mut self) -> usize {
        let (socket, peer) = (self.sockets.len(), self.peers.len());
        let (socket_key, key) = self.rotation.add_dedicated(socket as u32, peer as u32);
        self.sockets.push(SimSocket {
            key: socket_key,
            queue: FairQueue::default(),
            paused: false,
            was_paused: false,
            gone: false,
        });
        self.peers.push(SimPeer { key, socket, sent: 0, handled: 0, gone: false });
        peer
    }

    pub(super) fn shared(&mut self) -> usize {
        let socket = self.sockets.len();
        let key = self.rotation.add_shared(socket as u32);
        self.sockets.push(SimSocket {
            key,
            queue: FairQueue::default(),
            paused: false,
            was_paused: false,
            gone: false,
        });
        socket
    }

    pub(super) fn peer(&mut self, socket: usize) -> usize {
        let peer = self.peers.len();
        let key = self.rotation.add_peer(self.sockets[socket].key, peer as u32).unwrap();
        self.peers.push(SimPeer { key, socket, sent: 0, handled: 0, gone: false });
        peer
    }

    pub(super) fn send(&mut self, peer: usize, count: u64, bytes: u64, cost: u64) {
        let SimPeer { socket, gone, .. } = self.peers[peer];
        if gone || count == 0 {
            return;
        }
        let mut left = count;
        while left > 0 {
            let (number, further) = (self.peers[peer].sent, self.batch_records.min(left) - 1);
            left -= further + 1;
            self.peers[peer].sent += further + 1;
            self.sockets[socket].queue.push(Record { peer, number, bytes, cost, further });
        }
        self.rotation.note_readable(self.sockets[socket].key);
    }

    /// Like [`send`](Self::send), but works for a removed peer, too. The rotation does not know the sender of
    /// such records.
    pub(super) fn flood(&mut self, peer: usize, count: u64, bytes: u64, cost: u64) {
        if !self.peers[peer].gone {
            return self.send(peer, count, bytes, cost);
        }
        let socket = self.peers[peer].socket;
        (0..count).for_each(|number| {
            self.sockets[socket].queue.push(Record { peer, number, bytes, cost, further: 0 });
        });
        self.rotation.note_readable(self.sockets[socket].key);
    }

    pub(super) fn unread(&self, peer: usize) -> usize {
        self.sockets[self.peers[peer].socket].queue.len_of(peer)
    }

    /// Returns whether the socket served a peer out of turn since the last call.
    pub(super) fn left_order(&mut self, socket: usize) -> bool {
        std::mem::take(&mut self.sockets[socket].queue.left_order)
    }

    pub(super) fn holding(&self, peer: usize) -> Load {
        self.rotation.holding(self.peers[peer].key).unwrap()
    }

    /// Asks for a watermark, and sets it as libzmq would. Only turns read.
    pub(super) fn has_read(&mut self, peer: usize, watermark: &mut Option<Watermark>) -> bool {
        let (rotation, key) = (&mut self.rotation, self.peers[peer].key);
        let has_read = rotation.has_read(key, watermark);
        let pass = rotation.begin_ahead(rotation.now(), rotation.now(), PassScope::All);
        while rotation.next_ahead(&pass, || RealTime::START).is_some() {
            if rotation.wants_watermark() {
                rotation.note_watermark(false);
            }
            rotation.leave_to_shares();
        }
        has_read
    }

    pub(super) fn is_empty(&self, peer: usize) -> bool {
        self.rotation.is_empty(self.peers[peer].key)
    }

    pub(super) fn stopped(&self, socket: usize) -> Option<Stop> {
        self.rotation.stopped(self.sockets[socket].key)
    }

    pub(super) fn counters(&self, peer: usize) -> AccountCounters {
        self.rotation.counters(self.peers[peer].key).unwrap()
    }

    pub(super) fn act(&mut self, deed: Deed) {
        match deed {
            Deed::RemovePeer(peer) => self.remove_peer(peer),
            Deed::RemoveSocket(socket) => self.remove_socket(socket),
            Deed::Send { peer, count, bytes, cost } => self.send(peer, count, bytes, cost),
            Deed::Pause(socket, limits) => {
                self.sockets[socket].paused = true;
                self.sockets[socket].was_paused = true;
                self.rotation.pause(self.sockets[socket].key, limits);
            }
            Deed::Resume(socket) => {
                self.sockets[socket].paused = false;
                self.rotation.resume(self.sockets[socket].key);
            }
            Deed::PauseHost(limits) => {
                (0..self.sockets.len()).for_each(|socket| self.act(Deed::Pause(socket, limits)));
            }
            Deed::ResumeHost => {
                (0..self.sockets.len()).for_each(|socket| self.act(Deed::Resume(socket)));
            }
        }
    }

    fn remove_peer(&mut self, peer: usize) {
        let SimPeer { key, socket, gone, .. } = self.peers[peer];
        let held = self.rotation.holding(key).map(|load| load.records);
        assert_eq!(held.is_none(), gone);
        if self.rotation.sockets.get(self.sockets[socket].key.0).is_some_and(SocketAccount::is_dedicated)
            && !gone
        {
            self.sockets[socket].gone = true;
        }
        assert_eq!(self.rotation.remove_peer(key), held);
        assert_eq!(self.rotation.remove_peer(key), None);
        self.peers[peer].gone = true;
        self.sockets[socket].queue.forget(peer);
    }

    fn remove_socket(&mut self, socket: usize) {
        let key = self.sockets[socket].key;
        let held = self.rotation.socket_holding(key).map(|load| load.records);
        assert_eq!(held.is_none(), self.sockets[socket].gone);
        assert_eq!(self.rotation.remove_socket(key), held);
        self.sockets[socket].gone = true;
        for peer in self.peers.iter_mut().filter(|peer| peer.socket == socket) {
            assert_eq!(self.rotation.counters(peer.key), None);
            peer.gone = true;
        }
    }

    fn now(clock: u64) -> RealTime {
        RealTime::START.plus(Duration::from_nanos(clock))
    }

    fn done(&mut self) {
        let Self { rotation, clock, readings, .. } = self;
        rotation.done(|| {
            *readings += 1;
            Self::now(*clock)
        });
    }

    fn step(&mut self) {
        let Self { rotation, clock, readings, .. } = self;
        rotation.done(|| {
            *readings += 1;
            Self::now(*clock)
        });
    }

    /// Handles a record as the host does: this takes time, and may run a deed.
    fn handle(&mut self, record: Record, deeds: &mut VecDeque<(u32, Deed)>) {
        self.clock += record.cost;
        let peer = &mut self.peers[record.peer];
        assert!(!peer.gone, "a record of a removed peer was handled");
        assert_eq!(record.number, peer.handled, "a record was lost, repeated or out of order");
        peer.handled += 1;
        if let Some((wait, deed)) = deeds.front_mut() {
            if *wait == 0 {
                let deed = *deed;
                deeds.pop_front();
                self.act(deed);
            } else {
                *wait -= 1;
            }
        }
    }

    pub(super) fn turn(&mut self) -> Vec<Served> {
        self.turn_with(&mut VecDeque::new())
    }

    /// Runs one rotation with the caller's loop. The number before each deed says for how many records the
    /// deed waits after the previous deed.
    pub(super) fn turn_with(&mut self, deeds: &mut VecDeque<(u32, Deed)>) -> Vec<Served> {
        let mut turn = Vec::new();
        self.rotation.take_report();
        let running = self.rotation.begin(Self::now(self.clock));
        while let Some(service) = self.rotation.next_socket(&running) {
            let socket = service.owner as usize;
            assert_eq!(service.socket, self.sockets[socket].key);
            let mut served = Served { socket, handled: Vec::new(), began: self.clock, ended: 0 };
            while let Some(held) = self.rotation.next_held(&service) {
                assert_eq!(held.owner as usize, held.record.peer);
                self.serve_held(held.loan, held.record, &mut served, deeds);
                self.done();
                self.rotation.check();
            }
            self.sockets[socket].queue.refresh();
            while self.rotation.may_read() {
                self.clock += RECEIVE;
                match self.sockets[socket].queue.pop() {
                    None => _ = self.rotation.emptied(),
                    Some(record) => self.receive(record, &mut served, deeds),
                }
                self.done();
                self.rotation.check();
            }
            let Self { rotation, clock, readings, .. } = self;
            rotation.leave(service, || {
                *readings += 1;
                Self::now(*clock)
            });
            served.ended = self.clock;
            turn.push(served);
        }
        turn
    }

    fn serve_held(
        &mut self,
        loan: Loan,
        mut record: Record,
        served: &mut Served,
        deeds: &mut VecDeque<(u32, Deed)>,
    ) {
        loop {
            served.handled.push(Handled { record, from_hold: true });
            self.handle(record, deeds);
            let Some(rest) = record.rest() else { return self.rotation.finish(loan) };
            self.step();
            if !self.rotation.may_go_on(&loan, rest.bytes) {
                let is_gone = self.peers[rest.peer].gone;
                return assert_eq!(
                    self.rotation.give_back(loan, rest, rest.bytes, rest.load()).is_err(),
                    is_gone
                );
            }
            record = rest;
        }
    }

    fn receive(&mut self, record: Record, served: &mut Served, deeds: &mut VecDeque<(u32, Deed)>) {
        let SimPeer { key, socket, .. } = self.peers[record.peer];
        let mut offered = self.rotation.offer(key, record.bytes, !self.sockets[socket].paused);
        let mut record = record;
        loop {
            match offered {
                Offer::Deliver => {
                    served.handled.push(Handled { record, from_hold: false });
                    self.handle(record, deeds);
                }
                Offer::Hold(offered) => {
                    return assert_eq!(self.rotation.hold_entry(offered, record, record.load()), Ok(()));
                }
                Offer::Gone => return assert!(self.peers[record.peer].gone),
            }
            let Some(rest) = record.rest() else { return };
            self.step();
            record = rest;
            offered = self.rotation.offer_more(key, record.bytes, !self.sockets[socket].paused);
        }
    }
}

impl<R> Rotation<R> {
    /// Checks that all redundant fields agree.
    pub(super) fn check(&self) {
        let mut ready = 0;
        for (key, socket) in self.sockets.iter() {
            let index = key.index();
            assert_eq!(socket.neighbours.is_in(), socket.wants_service(), "socket {index}");
            ready += usize::from(socket.neighbours.is_in());
            let mut load = Load::default();
            let (mut full, mut held) = (0, 0);
            for (_, peer) in self.peers.iter().filter(|(_, peer)| peer.socket == index) {
                assert_eq!(peer.neighbours.is_in(), peer.hold.is_some());
                assert_eq!(peer.hold.is_some(), peer.load().records > 0);
                load.records += peer.load().records;
                load.bytes += peer.load().bytes;
                full += u32::from(socket.limits.reached(peer.load()));
                held += usize::from(peer.neighbours.is_in());
            }
            assert_eq!((socket.load, socket.full_holds), (load, full));
            assert_eq!(walk(&socket.holders, |at| self.peers[at].neighbours), held);
        }
        let rings = [&self.ready.work, &self.ready.answers];
        assert_eq!(
            rings.map(|ring| walk(ring, |at| self.sockets[at].neighbours)).iter().sum::<usize>(),
            ready
        );
        for (_, peer) in self.peers.iter() {
            assert!(self.sockets.at(peer.socket).is_some());
        }
    }
}

/// Walks a ring both ways and counts its entries.
fn walk(ring: &Ring, neighbours: impl Fn(u32) -> Neighbours) -> usize {
    let Some(head) = ring.head() else { return 0 };
    let (mut at, mut count) = (head, 0);
    loop {
        let (_, next) = neighbours(at).ends();
        assert_ne!(next, NONE);
        assert_eq!(neighbours(next).ends().0, at);
        count += 1;
        at = next;
        if at == head {
            return count;
        }
    }
}
