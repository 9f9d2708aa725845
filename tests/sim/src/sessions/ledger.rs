//! What really happened in a run of sessions: its faults, and what each end has sent. No engine knows all this.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use mio::tcp;
use wakeful::SessionEnd;

use super::Fault;
use crate::node::SECOND;

/// One end of a session.
#[derive(Default)]
pub(super) struct Account {
    /// The payloads that calls have accepted and the other host has not got, and whether each is a request.
    pub(super) sent: VecDeque<(Vec<u8>, bool)>,
    pub(super) end: Option<SessionEnd>,
    /// The end that its closing notice has named. Under a strict budget the notice can leave before the host has its event.
    pub(super) announced: Option<SessionEnd>,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) faults: Vec<(Fault, Range<u64>)>,
    /// By the number of the socket.
    pub(super) accounts: BTreeMap<usize, Account>,
    /// The numbers of the requests that the listener's host has got.
    pub(super) handled: BTreeSet<u64>,
    pub(super) packets: u64,
    pub(super) has_drained: bool,
    /// When the host last removed its listener.
    pub(super) removed_at: Option<u64>,
    pub(super) verdicts: u64,
    pub(super) is_traced: bool,
    pub(super) trace: Vec<String>,
}

pub(super) fn now() -> u64 {
    zmq::world::with(|world| world.now())
}

impl Ledger {
    pub(super) fn note(&mut self, what: std::fmt::Arguments<'_>) {
        if self.is_traced {
            self.trace.push(format!("{:.6} {what}", now() as f64 / 1e9));
        }
    }

    pub(super) fn has(&self, fault: Fault, now: u64) -> bool {
        self.faults.iter().any(|(each, time)| *each == fault && time.contains(&now))
    }

    pub(super) fn of(&mut self, socket: usize) -> &mut Account {
        self.accounts.entry(socket).or_default()
    }

    /// Returns how long faults have kept the other end of a socket from answering. A stall of the socket's own
    /// host does not count.
    pub(super) fn muted(&self, socket: usize, since: u64) -> u64 {
        let [own, other] = tcp::with(|network| [socket, socket ^ 1].map(|end| network.ends[end].process));
        let causes =
            [Fault::Stall(other), Fault::Scarce(other), Fault::Cut(own, other), Fault::Cut(other, own)];
        let times = self.faults.iter().filter(|(fault, _)| causes.contains(fault));
        times.map(|(_, time)| time.end.min(now()).saturating_sub(time.start.max(since))).sum()
    }

    /// Returns whether a fault has delayed either end.
    pub(super) fn was_disturbed(&self, socket: usize, since: u64) -> bool {
        self.muted(socket, since) + self.muted(socket ^ 1, since) > 0
    }

    pub(super) fn was_removed(&self, since: u64) -> bool {
        self.removed_at.is_some_and(|at| at >= since)
    }

    /// Checks the end of a session that a drain could close from `since` on. The host has every message that the
    /// client has sent before it read the notice, and the client has closed. Only faults that take half of the client's
    /// 2 s excuse that. Even then, nothing that has arrived is left unread.
    pub(super) fn check_drained(&mut self, socket: usize, since: u64) {
        let (was_reset, is_read) = tcp::with(|network| {
            let end = &network.ends[socket];
            (end.was_reset, end.unread_at_close.unwrap_or(end.input.len()) == 0)
        });
        if was_reset || self.was_removed(since) {
            return;
        }
        let since = since.saturating_sub(2 * SECOND);
        let is_cut_off = self.muted(socket, since) + self.muted(socket ^ 1, since) > SECOND;
        if !is_cut_off {
            self.check_complete(socket);
            assert!(
                self.of(socket ^ 1).end.is_some() || tcp::with(|network| network.ends[socket ^ 1].is_shut),
                "a drain has not waited for the client of socket {socket}"
            );
        }
        assert!(is_read, "a drain leaves input of socket {socket} unread");
    }

    /// Checks that a packet is the next one of the other end. A listener that drains declines requests itself.
    pub(super) fn arrived(&mut self, socket: usize, payload: &[u8], is_request: bool) {
        loop {
            let next = self
                .of(socket ^ 1)
                .sent
                .pop_front()
                .expect("a packet that arrives was sent, and arrives once");
            if (&next.0[..], next.1) == (payload, is_request) {
                return;
            }
            assert!(next.1 && self.has_drained, "a packet for socket {socket} is lost, damaged or overtaken");
        }
    }

    /// Checks that the host of a socket has got all messages of the other end.
    pub(super) fn check_complete(&mut self, socket: usize) {
        assert!(
            self.of(socket ^ 1).sent.iter().all(|(_, is_request)| *is_request),
            "a message for socket {socket} has not arrived"
        );
    }
}
