//! The two drains of a listener's host: that of the whole engine, and that of the listener alone.

use std::time::Instant;

use wakeful::{Engine, SessionListener};

use super::ledger::{Ledger, now};
use crate::names::channel;
use crate::node::{MILLI, SECOND};
use crate::run::draws::{below, one_in};

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Stage {
    #[default]
    Listening,
    /// The host waits for `Drained`, until this deadline.
    Draining(Option<u64>),
    Reported,
    Removed,
}

#[derive(Default)]
pub(super) struct Drain {
    pub(super) is_wanted_of_host: bool,
    pub(super) is_wanted_of_listener: bool,
    is_host_draining: bool,
    listener: Option<SessionListener>,
    stage: Stage,
    /// Whether a fault has reset or delayed a session that has closed. The drain may then have given up its client.
    pub(super) may_be_cut: bool,
}

impl Drain {
    pub(super) fn listen(&mut self, engine: &mut Engine, listener: SessionListener) {
        engine.listen_sessions(self.listener.insert(listener).clone()).unwrap();
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_host_draining || self.stage != Stage::Listening
    }

    /// Begins or ends the drains after a turn that began at `turned_at`. Returns when to call again.
    pub(super) fn act(
        &mut self,
        engine: &mut Engine,
        (turned_at, has_work_left): (u64, bool),
        open: usize,
        ledger: &mut Ledger,
    ) -> u64 {
        if let Stage::Draining(deadline) = self.stage {
            let is_over = open == 0 || deadline.is_some_and(|at| at <= turned_at);
            let is_due = engine.next_due().is_some_and(|due| due.at.nanos() <= std::simulated::now());
            assert!(!is_over || is_due, "the drain of the listener is not reported");
        }
        if std::mem::replace(&mut self.is_host_draining, self.is_wanted_of_host) != self.is_wanted_of_host {
            if self.is_wanted_of_host { engine.drain(None) } else { engine.resume() }.unwrap();
        }
        match (self.stage, self.is_wanted_of_listener) {
            (Stage::Listening, true) => {
                let deadline = one_in(2).then(|| now() + below(3 * SECOND));
                engine.drain_sessions(&channel(), deadline.map(Instant::at)).unwrap();
                self.stage = Stage::Draining(deadline);
                self.may_be_cut = false;
            }
            // `Drained` may be waiting.
            (Stage::Draining(_), false) if has_work_left => {}
            (Stage::Draining(_) | Stage::Reported, false) => {
                engine.unregister_sessions(&channel()).unwrap();
                (self.stage, ledger.removed_at) = (Stage::Removed, Some(now()));
            }
            // This fails while the process has no file descriptor.
            (Stage::Removed, _) if engine.listen_sessions(self.listener.clone().unwrap()).is_ok() => {
                self.stage = Stage::Listening;
            }
            _ => {}
        }
        ledger.has_drained |= self.is_on();
        if self.stage == Stage::Removed { now() + 100 * MILLI } else { u64::MAX }
    }

    /// Checks the event that ends the drain of the listener.
    pub(super) fn reported(&mut self, is_complete: bool, open: usize) {
        let Stage::Draining(deadline) = self.stage else { panic!("only a drain is reported, and once") };
        assert!(open == 0 || !is_complete, "a drain is complete, but sessions are open");
        assert!(
            is_complete || open > 0 || self.may_be_cut,
            "a drain is incomplete, but all its clients have closed"
        );
        let is_late = deadline.is_some_and(|at| at <= std::simulated::now());
        assert!(open == 0 || is_late, "a drain has ended before its deadline");
        self.stage = Stage::Reported;
    }
}
