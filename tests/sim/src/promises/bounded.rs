//! A turn ends within its budget, its allowance and one step. Without a strict budget, add its writes and one step for each
//! ready task. No handler runs in the allowance, but events have one of their own if the host has chosen no budget.

use std::collections::BTreeMap;

use wakeful::{Engine, RouteState};

use super::{Kind, Source, Turn, WAIT_MAX, require};
use crate::node::MILLI;
use crate::run::draws::MICRO;

/// The engine reads the clock after this many records of a fast peer, and after each record of a slow one.
pub const UNTIMED_MAX: u64 = 16;
/// A record that takes a whole share is slow by any measure.
const SLOW: u64 = 250 * MICRO;
/// The tasks that call the handler: events, receiving, and the calls of a mesh node to itself.
const HANDLING_TASKS: u64 = 3;
/// The most calls of the system or of libzmq in one step, with the poll of its turn, and in one step of each ready task.
const STEP_CALLS_MAX: u64 = 40;
const LAP_CALLS_MAX: u64 = 120;
/// The most calls that belong to one write: it may look for room first, or ask the poller to report room.
const WRITE_CALLS_MAX: u64 = 3;
/// Work for peers has no allowance until it has waited so long.
const WAIT_MIN: u64 = 100 * MILLI;
/// The largest allowance for events, and for opening and closing connections.
const EVENT_TIME_MAX: u64 = 25 * MILLI;
const TURNOVER_TIME_MAX: u64 = 500 * MILLI;

#[derive(Debug, Default)]
pub(super) struct Bounded {
    /// Since when each turn has left work. No work has waited longer.
    left_since: Option<u64>,
    /// How long the last turn took.
    took: u64,
    /// How many slow records each source has brought since the last turn with a fast one. Control records are fast.
    slow: BTreeMap<Source, u64>,
}

impl Bounded {
    pub(super) fn check(
        &mut self,
        turn: &Turn<'_>,
        engine: &Engine,
        stop_at: Option<u64>,
    ) -> Result<(), String> {
        let Turn { budget, time, took, at, last_at, gap, report, .. } = *turn;
        let wait = last_at - self.left_since.unwrap_or(at) + gap;
        let away = gap.saturating_sub(std::mem::replace(&mut self.took, took));
        self.left_since = report.work_left.then(|| self.left_since.unwrap_or(at));
        let events = turn.calls.iter().filter(|call| !call.kind.is_record());
        let event_time: u64 =
            events.map(|call| call.ended - call.begun + WRITE_CALLS_MAX * budget.call).sum();
        // The engine takes the end of a turn a few calls before it returns.
        let absence = away + STEP_CALLS_MAX * budget.call;
        let for_events = if turn.is_unbudgeted { absence.min(EVENT_TIME_MAX) } else { 0 };
        let time = time + event_time.min(for_events);
        let steps = self.late_steps(turn, time, for_events);
        let is_late =
            |until| if budget.is_strict { last_at + gap >= until + WAIT_MAX } else { last_at >= until };
        if report.was_overdue && stop_at.is_some_and(is_late) {
            return Ok(());
        }
        require(steps <= if budget.is_strict { 1 } else { HANDLING_TASKS }, || {
            let late = turn.calls.iter().filter(|call| call.ended > time).take(20);
            let late: String = late.map(|call| if call.kind.is_record() { 'r' } else { 'e' }).collect();
            format!("{steps} steps of the handler ended after the budget ({late}), in a turn of {took} ns")
        })?;
        require(!report.was_overdue || wait > WAIT_MIN && took >= turn.time, || {
            format!("a turn of {took} ns was overdue, after a wait of at most {wait} ns")
        })?;
        if report.was_overdue && wait >= WAIT_MAX {
            return Ok(());
        }
        let calls = match budget.is_strict {
            true => STEP_CALLS_MAX,
            false => LAP_CALLS_MAX + WRITE_CALLS_MAX * turn.tally.writes,
        };
        // Before it takes a new peer, a listener on libzmq reads its monitor to the end.
        let calls = calls + turn.tally.monitor_reads;
        let handling: u64 =
            turn.calls.iter().map(|call| call.ended.saturating_sub(call.begun.max(time))).sum();
        let overrun = handling + calls * budget.call;
        let has_turnover = wait + overrun > WAIT_MIN && !budget.is_strict;
        let turnover = if has_turnover { away.midpoint(overrun).min(TURNOVER_TIME_MAX) } else { 0 };
        let allowance = turnover.max(if report.was_overdue { gap } else { 0 });
        let (over, bound) = (took.saturating_sub(time + handling), allowance + calls * budget.call);
        // The step that ends the connection to a publisher reads what is left, to report it as gaps. One that ends the
        // connection to a peer writes what is left.
        let excused = || {
            let snapshot = engine.snapshot();
            let ready = snapshot.connections.iter().filter(|it| it.state == RouteState::Ready).count();
            let reads = if snapshot.sources.len() < turn.known.publishers { turn.tally.reads } else { 0 };
            reads + if ready < turn.known.peers { WRITE_CALLS_MAX * turn.tally.writes } else { 0 }
        };
        require(over <= bound || over <= bound + excused() * budget.call, || {
            format!(
                "the engine worked {over} ns beyond the budget, and not at most {bound} ns; {:?}",
                turn.tally
            )
        })
    }

    /// Returns how many steps have called the handler, and ended after the budget. Records share a step unless their source
    /// is known to be slow. A late event does not count if the rest of the allowance `for_events` covers it.
    fn late_steps(&mut self, turn: &Turn<'_>, time: u64, mut for_events: u64) -> u64 {
        let slow = turn.calls.iter().filter(|call| call.kind.is_record() && call.ended - call.begun >= SLOW);
        let is_all_slow = slow.count() as u64 >= turn.report.records.into();
        if !is_all_slow {
            self.slow.clear();
        }
        let (mut steps, mut room) = (0, 0);
        for call in turn.calls {
            let is_alone = match call.kind {
                Kind::Record(source) if is_all_slow => {
                    let slow = self.slow.entry(source).or_default();
                    *slow += 1;
                    *slow > UNTIMED_MAX
                }
                kind => !kind.is_record(),
            };
            let late_part = call.ended.saturating_sub(call.begun.max(turn.time));
            if !call.kind.is_record() && late_part < for_events {
                for_events -= late_part;
            } else if call.ended > time {
                if room == 0 || !call.kind.is_record() {
                    (steps, room) = (steps + 1, UNTIMED_MAX);
                }
                room = if is_alone { 0 } else { room - 1 };
            }
        }
        steps
    }
}
