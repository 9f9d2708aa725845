//! Each ready task gets a step within one lap, and each connection within one rotation.

use std::collections::BTreeMap;

use mio::tcp;
use wakeful::{ConnectionStatus, Engine, StopReason};

use super::expected::Owed;
use super::ordered::{Got, Ordered};
use super::{Kind, Source, Turn, require};

/// The most turns of a lap under a strict budget: two for each task that is busy in a run. Otherwise each turn is a lap.
pub(super) const LAP_TURNS_MAX: u64 = 24;
/// So many steps of receiving in a row may meet a socket that has nothing for the host.
const IDLE_STEPS_MAX: u64 = 4;
/// A time-out takes a step, a look at its connection a second one, and its event a third.
const TIME_OUT_LAPS: u64 = 3;
/// One step passes over so many overdue requests that have got their replies after all.
const ANSWERED_PER_STEP: u64 = 8;
/// The most events that can be ahead of a time-out: those at which their source waits, and one for each session of a run.
const AHEAD_MAX: u64 = 1_024 + 256;
/// The shares of one connection between two looks at the others. A rotation that the budget cuts begins anew, in two rings.
const SHARES_MAX: u64 = 8;

/// The turns in a row in which a task has had work, and no step.
#[derive(Debug, Default)]
struct Wait(u64);

impl Wait {
    fn check(&mut self, goes_on: bool, most: u64, who: &str) -> Result<(), String> {
        self.0 = if goes_on { self.0 + 1 } else { 0 };
        require(self.0 < most, || format!("{who} has had no step for {} turns", self.0))
    }
}

#[derive(Debug, Default)]
pub(super) struct Fair {
    /// The turns in a row that had no time for records.
    unreceived: u64,
    /// A source that had input after too many of them, and what the host had got of it.
    starved: Option<(Source, Got)>,
    events: Wait,
    time_outs: Wait,
    /// The other events and the replies since a time-out fell due.
    ahead: u64,
    answered: u64,
    /// The longest time that records have taken in a turn since no work was left, and their least time since the last look:
    /// in each connection's first share, and in the others.
    slowest: u64,
    owed: u64,
    spent: u64,
    /// In how many turns each source has brought records, since the last look and the last event.
    shares: BTreeMap<Source, u64>,
    /// The sources that had input at that look, and how far each had been served.
    waiting: BTreeMap<Source, u64>,
}

impl Fair {
    pub(super) fn check(
        &mut self,
        turn: &Turn<'_>,
        engine: &Engine,
        owed: Owed,
        known: &Ordered,
    ) -> Result<(), String> {
        let (report, lap) = (turn.report, if turn.budget.is_strict { LAP_TURNS_MAX } else { 1 });
        self.check_receiving(turn, engine, known, lap)?;

        let events = turn.events().count() as u64;
        // One step may find that a closed session has no request left to end.
        self.events.check(owed.has_event && events == 0, 2 * lap, "the event of a cancelled request")?;

        let has_input = report.records > 0 || report.stopped != StopReason::Empty;
        let is_due = owed.time_out_at.is_some_and(|at| at <= turn.at);
        let has_ended = turn.events().any(|kind| matches!(kind, Kind::Unanswered(_)));
        let answers = turn.calls.iter().filter(|call| matches!(call.kind, Kind::Answer(_))).count() as u64;
        self.answered =
            if owed.time_out_at.is_some_and(|at| at <= turn.last_at) { self.answered + answers } else { 0 };
        let laps = TIME_OUT_LAPS + self.answered / ANSWERED_PER_STEP;
        self.time_outs.check(is_due && events == 0 && !has_input, laps * lap, "a time-out")?;
        self.ahead =
            if is_due && !has_ended && (owed.is_mute || !has_input) { self.ahead + events } else { 0 };
        require(self.ahead <= AHEAD_MAX, || format!("{} events have overtaken a time-out", self.ahead))?;

        self.check_rotation(turn, engine, known)
    }

    /// Checks that receiving gets its steps. One that meets records that wait for their event shows nothing. Whether they did,
    /// the host learns only afterwards.
    fn check_receiving(
        &mut self,
        turn: &Turn<'_>,
        engine: &Engine,
        known: &Ordered,
        lap: u64,
    ) -> Result<(), String> {
        let report = turn.report;
        let is_left = report.stopped == StopReason::TurnTime
            && report.records + report.held == 0
            && turn.tally.reads == 0;
        self.unreceived = if is_left { self.unreceived + 1 } else { 0 };
        // The step that reaches a mark needs no call of the system.
        let at_marks =
            || tcp::with(|it| known.accepted().filter(|(_, end)| it.ends[*end].is_at_mark()).count());
        let most = (IDLE_STEPS_MAX + if is_left { at_marks() as u64 } else { 0 }) * lap;
        if self.starved.is_none() && self.unreceived.checked_rem(most) == Some(0) && is_left {
            let mut waiting = with_input(engine, known, None).into_keys();
            let is_explained = |got: &Got| got.explained_in + most <= known.turns;
            self.starved = waiting.find_map(|source| Some((source, known.got(source).filter(is_explained)?)));
        }
        let Some((source, before)) = self.starved else { return Ok(()) };
        let now = known.got(source).filter(|now| now.explained_in == before.explained_in);
        self.starved.take_if(|_| now.is_none() || !report.work_left);
        require(now.is_none_or(|now| now.records == before.records), || {
            format!("{source:?} had input, but receiving had no step for {IDLE_STEPS_MAX} laps or more")
        })
    }

    /// Checks that no connection has input and stands still, while another one gets many shares.
    fn check_rotation(&mut self, turn: &Turn<'_>, engine: &Engine, known: &Ordered) -> Result<(), String> {
        let records = turn.calls.iter().filter(|call| call.kind.is_record());
        let time: u64 = records.map(|call| call.ended - call.begun).sum();
        self.slowest = if turn.report.work_left { self.slowest.max(time) } else { 0 };
        // Records may wait for an event.
        if turn.events().next().is_some() || !turn.report.work_left {
            self.shares.clear();
            self.waiting.clear();
            (self.spent, self.owed) = (0, 0);
            return Ok(());
        }
        let sources = turn
            .calls
            .iter()
            .filter_map(|it| if let Kind::Record(from) = it.kind { Some(from) } else { None });
        let mut sources: Vec<_> = sources.collect();
        sources.sort_unstable();
        sources.dedup();
        let is_first = sources.iter().any(|source| !self.shares.contains_key(source));
        *(if is_first { &mut self.owed } else { &mut self.spent }) += time + turn.budget.call / 4;
        sources.iter().for_each(|source| *self.shares.entry(*source).or_default() += 1);
        // The two rings share the time equally, so one may wait until the other has made up for its slow handler, and for one share
        // of each connection before it in its own ring.
        let leader = sources.into_iter().find(|it| self.shares[it] >= SHARES_MAX);
        let Some(leader) = leader.filter(|_| self.spent >= self.slowest + self.owed) else { return Ok(()) };
        self.shares.clear();
        (self.spent, self.owed) = (0, 0);
        let before = std::mem::replace(&mut self.waiting, with_input(engine, known, Some(leader)));
        match self.waiting.iter().find(|(source, served)| before.get(source) == Some(served)) {
            Some((source, _)) => {
                Err(format!("{source:?} has input, and waited for {SHARES_MAX} shares of {leader:?}"))
            }
            None => Ok(()),
        }
    }
}

/// Returns the sources with input that no reply without room holds back, and how far each was served. A pause concerns a whole
/// topology, so with a `leader` only its own peers count.
fn with_input(engine: &Engine, known: &Ordered, leader: Option<Source>) -> BTreeMap<Source, u64> {
    let snapshot = engine.snapshot();
    let source = |status: &ConnectionStatus| Source::Peer(status.peer.connection());
    let topology =
        snapshot.connections.iter().find(|it| Some(source(it)) == leader).map(|it| it.peer.topology());
    let peers = snapshot.connections.iter().filter(|it| {
        // The last record may have come only in part, and others may only be announced.
        let has_input = it.unhandled > 1 && it.flow.unhandled > 0;
        has_input && it.flow.queued == 0 && (leader.is_none() || Some(it.peer.topology()) == topology)
    });
    // Pings and pongs in the engine's buffer take shares, although the host sees none of them.
    let handled: BTreeMap<_, _> =
        snapshot.sessions.iter().map(|it| (Source::Session(it.session.id()), it.received.records)).collect();
    let sessions = known.accepted().filter_map(|(session, socket)| {
        let records = handled.get(&session).unwrap_or(&0);
        tcp::with(|network| {
            let end = &network.ends[socket];
            let is_waiting = end.is_held && !end.input.is_empty() && end.output.is_empty();
            is_waiting.then(|| (session, (end.arrived - end.input.len()) as u64 + records))
        })
    });
    peers
        .map(|it| (source(it), it.received.records))
        .chain(sessions)
        .filter(|it| Some(it.0) != leader)
        .collect()
}
