//! The ready set: the sockets that have work, in two rings. Sockets on which the host awaits an answer have a ring of their own.
//! Otherwise a gateway's back end would have one share among those of all its clients.
//!
//! While both rings have a socket that the rotation has not served, each gets half of the time. A handler can outlast a turn, so
//! what one ring has had too much is carried into the next rotations.

use super::ring::Ring;
use super::socket::SocketAccount;
use super::{AccountKey, Rotation, SocketKey, TURN_TIME_MAX};
use crate::clock::RealTime;

/// No ring is ahead by more nanoseconds, even after a handler that has hung.
const LEAD_MAX: i64 = TURN_TIME_MAX.as_nanos() as i64;

#[derive(Debug)]
pub(super) struct Ready {
    pub(super) work: Ring,
    pub(super) answers: Ring,
    /// How many nanoseconds the answers have had more than the work.
    lead: i64,
    /// Since when a socket is served although one of the other ring waits, and whether it is awaited.
    contest: Option<(RealTime, bool)>,
}

impl Ready {
    pub(super) const EMPTY: Self = Self { work: Ring::EMPTY, answers: Ring::EMPTY, lead: 0, contest: None };

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.work.head().is_none() & self.answers.head().is_none()
    }

    #[inline]
    pub(super) fn ring(&mut self, is_awaited: bool) -> &mut Ring {
        if is_awaited { &mut self.answers } else { &mut self.work }
    }

    /// Moves a socket whose service begins to the tail of its ring.
    #[inline]
    pub(super) fn begin(&mut self, socket: &SocketAccount) {
        self.ring(socket.is_awaited).start_behind(socket.neighbours);
        // A ring is owed time only while it waits for the other.
        if self.contest.is_none() {
            self.lead = 0;
        }
    }

    /// Makes this socket the next one.
    pub(super) fn start_with(&mut self, index: u32, is_awaited: bool) {
        self.ring(is_awaited).start_with(index);
        // The answers go first unless they lead.
        self.lead = i64::from(!is_awaited);
        self.contest = None;
    }

    #[cold]
    fn end_contest(&mut self, now: RealTime) {
        if let Some((since, is_awaited)) = self.contest.take() {
            let time = i64::try_from(now.nanos_since(since)).unwrap_or(LEAD_MAX).clamp(1, LEAD_MAX);
            self.lead = (self.lead + if is_awaited { time } else { -time }).clamp(-LEAD_MAX, LEAD_MAX);
        }
    }
}

impl<R> Rotation<R> {
    /// Returns the socket that is next, unless it was served already or the time is over.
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

    #[inline(never)]
    fn choose(&mut self, work: u32, answer: u32) -> u32 {
        let ([has_work, has_answer], now) =
            ([work, answer].map(|index| self.sockets[index].last_rotation != self.number), self.meter.now());
        let is_awaited = has_answer && (!has_work || self.ready.lead <= 0);
        self.ready.contest = (has_work && has_answer && now < self.turn_end).then_some((now, is_awaited));
        if is_awaited { answer } else { work }
    }

    /// Ends the share of a peer that cannot go on yet. If the turn ends with it, its ring gives up the time that it is owed: one
    /// empty share in each turn would never use that up.
    pub(crate) fn yield_share(&mut self, peer: AccountKey) {
        self.end_share(peer);
        if !self.has_time() {
            self.ready.lead = 0;
        }
    }

    /// Returns whether a socket is ready besides the one that is being served, which is the last of its ring.
    pub(crate) fn has_other_ready(&self) -> bool {
        let own = self.serving.as_ref().map(|serving| serving.socket);
        [self.ready.work.head(), self.ready.answers.head()]
            .into_iter()
            .flatten()
            .any(|head| Some(head) != own)
    }

    /// Notes that the host awaits an answer of this peer, which has a socket of its own.
    #[inline]
    pub(crate) fn await_answer(&mut self, peer: AccountKey) {
        if let Some(index) =
            self.peer(peer).map(|peer| peer.socket).filter(|it| !self.sockets[*it].is_awaited)
        {
            self.change_ring(index, true);
        }
    }

    /// Sets whether the host awaits answers on this socket.
    #[inline]
    pub(crate) fn set_awaited(&mut self, socket: SocketKey, is_awaited: bool) {
        if self.socket(socket).is_some_and(|socket| socket.is_awaited != is_awaited) {
            self.change_ring(socket.index(), is_awaited);
        }
    }

    #[inline(never)]
    fn change_ring(&mut self, index: u32, is_awaited: bool) {
        if self.sockets[index].neighbours.is_in() {
            self.ready.ring(!is_awaited).remove(&mut self.sockets, index);
        }
        self.update_socket(index, |socket| socket.is_awaited = is_awaited);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::rotation::{Caps, Offer};

    /// Returns how many records the answers and the work get in 1,000 turns. Each ring has so many flooded sockets, whose records take
    /// so many microseconds.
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
