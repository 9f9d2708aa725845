//! The ready set: the sockets that have work, in two round-robin rings that share the time equally.
//!
//! With a single ring, a gateway with 500 busy clients would give its back end one share in 501. It would take requests
//! far faster than replies, and requests would time out with their replies unread. So the sockets on which the host
//! awaits an answer form a class of their own.
//!
//! The two classes are balanced by a deficit counter of time, `lead`. While both have a socket that the rotation has
//! not served, each service is timed, and the class that is behind goes next. The counter carries over between
//! rotations, because one handler can outlast a turn. For example, after an answer has taken 3 ms, work sockets go
//! first until they have had 3 ms, too. A class cannot save up time while it has nothing to serve.

use super::ring::Ring;
use super::socket::SocketAccount;
use super::{AccountKey, Rotation, SocketKey, TURN_TIME_MAX};
use crate::clock::RealTime;

/// Bounds the lead of either class, in nanoseconds, to the longest rotation that can be configured. With more, one
/// handler that hangs would hold back its whole class for longer. With less, a class with slow handlers would get over
/// half of the time.
const LEAD_MAX: i64 = TURN_TIME_MAX.as_nanos() as i64;

/// Selects a socket's ring in the ready set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Work,
    /// The socket has pending requests of the host, or carries only replies (a mesh's completion lane).
    Answers,
}

/// A service during which the other class waits, and whose time therefore counts towards the lead.
#[derive(Debug, Clone, Copy)]
struct Contest {
    since: RealTime,
    served: Class,
}

#[derive(Debug)]
pub(super) struct Ready {
    pub(super) work: Ring,
    pub(super) answers: Ring,
    /// The contested time of the answers minus that of the work, in nanoseconds. Answers go first unless it is
    /// positive.
    lead: i64,
    contest: Option<Contest>,
}

impl Ready {
    pub(super) const EMPTY: Self = Self { work: Ring::EMPTY, answers: Ring::EMPTY, lead: 0, contest: None };

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.work.head().is_none() & self.answers.head().is_none()
    }

    #[inline]
    pub(super) fn ring(&mut self, class: Class) -> &mut Ring {
        match class {
            Class::Work => &mut self.work,
            Class::Answers => &mut self.answers,
        }
    }

    /// Returns the next socket of each ring that is not empty.
    #[inline]
    pub(super) fn heads(&self) -> impl Iterator<Item = u32> {
        [self.work.head(), self.answers.head()].into_iter().flatten()
    }

    /// Moves a socket whose service begins to the tail of its ring.
    #[inline]
    pub(super) fn begin(&mut self, socket: &SocketAccount) {
        self.ring(socket.class).start_behind(socket.neighbours);
        // A class is owed time only while it waits for the other.
        if self.contest.is_none() {
            self.lead = 0;
        }
    }

    /// Makes this socket the next one of the whole ready set, by giving its class the smallest advantage that wins.
    pub(super) fn start_with(&mut self, index: u32, class: Class) {
        self.ring(class).start_with(index);
        self.lead = match class {
            Class::Work => 1,
            Class::Answers => 0,
        };
        self.contest = None;
    }

    /// Charges the time of a contested service to its class.
    #[cold]
    fn end_contest(&mut self, now: RealTime) {
        let Some(Contest { since, served }) = self.contest.take() else { return };
        // A service costs at least 1 ns, so that the classes alternate even if the clock has not advanced.
        let nanos = i64::try_from(now.nanos_since(since)).unwrap_or(LEAD_MAX).clamp(1, LEAD_MAX);
        let lead = match served {
            Class::Work => self.lead - nanos,
            Class::Answers => self.lead + nanos,
        };
        self.lead = lead.clamp(-LEAD_MAX, LEAD_MAX);
    }
}

impl<R> Rotation<R> {
    /// Returns the socket that is next in line. The caller checks that time is left, and that this rotation has not
    /// served the socket yet.
    #[inline]
    pub(super) fn next_ready(&mut self) -> Option<u32> {
        if self.ready.contest.is_some() {
            self.ready.end_contest(self.meter.now());
        }
        match (self.ready.work.head(), self.ready.answers.head()) {
            (Some(work), Some(answer)) => Some(self.choose(work, answer)),
            (work, answer) => work.or(answer),
        }
    }

    /// Chooses between the heads of the two rings.
    #[inline(never)]
    fn choose(&mut self, work: u32, answer: u32) -> u32 {
        // Served sockets go to the tail, so a ring whose head was served is finished for this rotation.
        let has_work = self.sockets[work].last_rotation != self.number;
        let has_answer = self.sockets[answer].last_rotation != self.number;
        let is_answer_next = has_answer && (!has_work || self.ready.lead <= 0);
        let served = if is_answer_next { Class::Answers } else { Class::Work };
        // If the time is over, no service follows. A contest would then charge the gap until the next turn.
        let now = self.meter.now();
        let is_contested = has_work && has_answer && now < self.turn_end;
        self.ready.contest = is_contested.then_some(Contest { since: now, served });
        if is_answer_next { answer } else { work }
    }

    /// Ends the share of a peer whose records must wait for an event.
    ///
    /// If the rotation's time is over, too, the lead is reset. An empty share costs almost nothing, so under a small
    /// budget this class would otherwise stay behind, go first in every turn, and starve the other class. While time is
    /// left, the lead stays, because other peers of this class can still use what it is owed.
    pub(crate) fn yield_share(&mut self, peer: AccountKey) {
        self.end_share(peer);
        if !self.has_time() {
            self.ready.lead = 0;
        }
    }

    /// Returns whether a socket is ready besides the one being served. That one has moved to the tail of its ring, so
    /// it is a head only if it is alone there.
    pub(crate) fn has_other_ready(&self) -> bool {
        let own = self.serving.as_ref().map(|serving| serving.socket);
        self.ready.heads().any(|head| Some(head) != own)
    }

    /// Notes that the host awaits an answer of this peer, which has a socket of its own.
    #[inline]
    pub(crate) fn await_answer(&mut self, peer: AccountKey) {
        let Some(index) = self.peer(peer).map(|peer| peer.socket) else { return };
        if self.sockets[index].class != Class::Answers {
            self.change_ring(index, Class::Answers);
        }
    }

    /// Sets whether the host awaits answers on this socket.
    #[inline]
    pub(crate) fn set_awaited(&mut self, socket: SocketKey, is_awaited: bool) {
        let class = if is_awaited { Class::Answers } else { Class::Work };
        if self.socket(socket).is_some_and(|socket| socket.class != class) {
            self.change_ring(socket.index(), class);
        }
    }

    /// Changes a socket's class. If the socket is ready, it joins the tail of its new ring.
    #[inline(never)]
    fn change_ring(&mut self, index: u32, class: Class) {
        let socket = &self.sockets[index];
        if socket.neighbours.is_in() {
            self.ready.ring(socket.class).remove(&mut self.sockets, index);
        }
        self.update_socket(index, |socket| socket.class = class);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::rotation::{Caps, Offer};

    /// Returns how many records the answers and the work get in 1,000 turns. `rings` gives each ring's number of
    /// flooded sockets, and the microseconds that one of their records takes.
    fn served(rings: [(u32, u64); 2]) -> [u64; 2] {
        let (mut rotation, mut accounts) = (Rotation::<()>::new(Caps::default()), Vec::new());
        for (ring, (sockets, _)) in rings.into_iter().enumerate() {
            for _ in 0..sockets {
                let (socket, account) = rotation.add_dedicated(accounts.len() as u32, 0);
                rotation.note_readable(socket);
                rotation.set_awaited(socket, ring == 0);
                accounts.push((ring, account));
            }
        }
        let (mut now, mut served) = (RealTime::START, [0; 2]);
        for _ in 0..1_000 {
            let running = rotation.begin(now);
            let mut sockets = Vec::new();
            while let Some(socket) = rotation.next_socket(&running) {
                assert!(!sockets.contains(&socket.owner), "one share a turn");
                sockets.push(socket.owner);
                let (ring, account) = accounts[socket.owner as usize];
                while rotation.may_read() {
                    assert_eq!(rotation.offer(account, 1, true), Offer::Deliver);
                    (now, served[ring]) = (now.plus(Duration::from_micros(rings[ring].1)), served[ring] + 1);
                    rotation.done(|| now);
                }
            }
        }
        served
    }

    #[test]
    fn two_busy_rings_get_half_of_the_time_each_however_slow_their_handlers_are() {
        for rings in [
            [(20, 10), (500, 1_000)],
            [(500, 20_000), (20, 10)],
            [(1, 5_000), (1, 3_000)],
            [(50, 1), (50, 1)],
        ] {
            let [answers, work] = served(rings);
            let percent = 100 * answers * rings[0].1 / (answers * rings[0].1 + work * rings[1].1);
            assert!((49..=50).contains(&percent), "{rings:?}: {percent}");
        }
    }

    #[test]
    fn a_ring_whose_peer_stands_aside_does_not_keep_the_other_ring_waiting() {
        for is_awaited in [false, true] {
            let mut rotation = Rotation::<()>::new(Caps::default());
            let accounts = [is_awaited, !is_awaited].map(|is_awaited| {
                let (socket, account) = rotation.add_dedicated(u32::from(is_awaited), 0);
                rotation.note_readable(socket);
                rotation.set_awaited(socket, is_awaited);
                account
            });
            let (mut now, mut handled) = (RealTime::START, 0);
            for _ in 0..100 {
                let running = rotation.begin_until(now, now);
                let socket = rotation.next_socket(&running).expect("both are ready");
                if socket.owner == u32::from(is_awaited) {
                    now = now.plus_nanos(100);
                    rotation.note_time(now);
                    rotation.yield_share(accounts[0]);
                } else {
                    assert_eq!(rotation.offer(accounts[1], 1, true), Offer::Deliver);
                    (now, handled) = (now.plus(Duration::from_millis(1)), handled + 1);
                }
                rotation.note_time(now);
                assert!(rotation.next_socket(&running).is_none(), "a turn without time serves one socket");
            }
            assert_eq!(handled, 50, "{is_awaited}");
        }
    }

    #[test]
    fn a_ring_keeps_its_time_while_its_peers_stand_aside_within_the_turn() {
        let mut rotation = Rotation::<()>::new(Caps::default());
        let accounts: Vec<_> = (0..10).map(|owner| rotation.add_dedicated(owner, 0)).collect();
        for (socket, _) in &accounts {
            rotation.note_readable(*socket);
        }
        rotation.set_awaited(accounts[0].0, true);
        let (mut now, mut order) = (RealTime::START, Vec::new());
        for _ in 0..2 {
            let running = rotation.begin(now);
            while let Some(socket) = rotation.next_socket(&running) {
                now = now.plus_nanos(if socket.owner == 0 { 3_000_000 } else { 100 });
                rotation.note_time(now);
                if socket.owner > 0 {
                    rotation.yield_share(accounts[socket.owner as usize].1);
                }
                order.push(socket.owner);
            }
        }
        assert_eq!(order, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 0]);
    }

    #[test]
    fn one_awaited_socket_gets_its_share_in_each_turn_and_the_work_gets_the_rest() {
        assert_eq!(served([(1, 1), (100, 1_000)]), [64_000, 2_000]);
    }
}
