//! An engine with its inbox: when it turns, and when its calls leave. It needs no GIL, and knows no threads.

use std::collections::HashMap;
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use wakeful as w;
use wakeful::internal::{Answers, Ticket, set_absent};
use wakeful_dns::Follower;

use crate::clock::now;
use crate::inbox::Inbox;
use crate::logs;
use crate::notices::Notice;
use crate::progress::{Backlog, Progress};
use crate::waiters::{Followers, Want};

/// Calls that follow each other within this time are a burst. A debug build needs more than 20 µs for each call, and would
/// never batch with the shorter time.
const BURST_GAP: Duration = Duration::from_micros(if cfg!(debug_assertions) { 200 } else { 20 });
/// So many calls of a burst leave at once. The others share frames.
const BURST_CALLS: u32 = 4;
/// A call turns the engine if nothing else has for so long.
const TURN_GAP: Duration = Duration::from_millis(5);
/// The same, while events wait, unless requests among them could be shed.
const REST: Duration = Duration::from_millis(100);
/// The time for receiving what has piled up.
pub(crate) const BUDGET: Duration = Duration::from_millis(1);
/// The same, if the program would otherwise take a record that a newer one should replace.
const CATCH_UP: Duration = Duration::from_millis(20);
/// How long the helper thread accepts the subscribers of a new publisher, while the program sleeps before its first record. With less,
/// a longer sleep would lose the records of late subscribers. With more, a program that hangs would seem alive for longer.
const ACCEPT_TIME: Duration = Duration::from_secs(5);

#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct State {
    pub(crate) engine: w::Engine,
    pub(crate) inbox: Inbox,
    /// The tokens of requests that Python has dropped without an answer.
    abandoned: Receiver<w::ReplyToken>,
    pub(crate) names: HashMap<w::Registration, Follower>,
    /// The subscribers that dial only one family of addresses of each name.
    pub(crate) of_one_family: Vec<w::Registration>,
    pub(crate) followers: Followers,
    /// The calls of an event loop whose turn has come.
    pub(crate) woken: Vec<u64>,
    pub(crate) lines: Vec<logs::Line>,
    /// When the levels of `logging` were last read.
    pub(crate) levelled_at: Instant,
    /// Whether there can be lines, or a reason to read the levels.
    pub(crate) may_have_logged: bool,
    /// Whether a hint is among the lines. It must reach even a program that never waits.
    pub(crate) has_hint: bool,
    /// Tells an event loop of turns that were not its own.
    pub(crate) bell: Option<UnixStream>,
    pub(crate) has_rung: bool,
    /// The channel of the last call by name. It saves an allocation for each call.
    pub(crate) channel: Option<w::ChannelName>,
    /// Whether the last call may have left something that only a turn sends.
    pub(crate) may_have_backlog: bool,
    /// Until when the helper thread turns for a new publisher, unless the program runs the engine before.
    pub(crate) accepts_until: Option<Instant>,
    /// Whether no registration minds that its peers find it ready while the program is still starting.
    may_accept_early: bool,
    pub(crate) turned_at: Instant,
    /// When the last turn was that answered probes, and whether the later ones did not.
    pub(crate) present_at: Instant,
    is_absent: bool,
    /// Since when the program has waited for an event, unless it has taken one.
    pub(crate) awaits_since: Option<Instant>,
    called_at: Instant,
    burst: u32,
    /// How many calls have sent a record, or have tried to.
    pub(crate) calls: u64,
    pub(crate) closing: Progress,
}

impl State {
    pub(crate) fn new(
        engine: w::Engine,
        mut inbox: Inbox,
        abandoned: Receiver<w::ReplyToken>,
        is_strict: bool,
    ) -> Self {
        let now = now();
        inbox.is_strict = is_strict;
        Self {
            engine,
            inbox,
            abandoned,
            names: HashMap::new(),
            of_one_family: Vec::new(),
            followers: Followers::default(),
            woken: Vec::new(),
            lines: Vec::new(),
            levelled_at: now,
            may_have_logged: false,
            has_hint: false,
            bell: None,
            has_rung: false,
            channel: None,
            may_have_backlog: false,
            accepts_until: None,
            may_accept_early: true,
            turned_at: now,
            present_at: now,
            is_absent: false,
            awaits_since: None,
            called_at: now,
            burst: 0,
            calls: 0,
            closing: Progress::default(),
        }
    }

    /// Waits for work, and does it.
    pub(crate) fn step(&mut self, timeout: Option<Duration>) -> Result<(), w::IoError> {
        self.set_absent(false);
        let begun = now();
        self.wait(timeout)?;
        self.turn_after(Some(begun), None)
    }

    /// Does the same for an event loop that is blocked. Probes stay unanswered until its own next turn, so that its peers notice if it hangs.
    pub(crate) fn step_in_absence(&mut self, timeout: Duration) -> Result<(), w::IoError> {
        self.set_absent(true);
        self.wait(Some(timeout))?;
        self.run_turns(None)
    }

    #[inline]
    fn set_absent(&mut self, is_absent: bool) {
        if std::mem::replace(&mut self.is_absent, is_absent) != is_absent {
            set_absent(&mut self.engine, is_absent);
            self.suggest_thread(now() - self.present_at);
        }
    }

    fn wait(&mut self, timeout: Option<Duration>) -> Result<(), w::IoError> {
        let until_check = self.inbox.due_at(&self.engine).map(|at| at.saturating_duration_since(now()));
        self.engine.wait(timeout.into_iter().chain(until_check).min())
    }

    /// Runs one turn, or as many as the budget and the inbox allow.
    pub(crate) fn turn(&mut self, budget: Option<Duration>) -> Result<(), w::IoError> {
        self.set_absent(false);
        self.turn_after(None, budget)
    }

    /// `waited_since` is the beginning of the engine's own wait before this turn.
    fn turn_after(
        &mut self,
        waited_since: Option<Instant>,
        budget: Option<Duration>,
    ) -> Result<(), w::IoError> {
        self.run_turns(budget)?;
        if let Some(stall) = self.inbox.stall.take() {
            self.explain_stall(stall, waited_since);
        }
        self.present_at = self.turned_at;
        Ok(())
    }

    /// A thread cannot help a process that was stopped. That is the cause of a stall within the engine's wait. An event loop waits
    /// unseen, so a stall while a task waits for events can have either cause.
    #[cold]
    fn explain_stall(&mut self, stall: Duration, waited_since: Option<Instant>) {
        let away = waited_since
            .or(self.awaits_since)
            .map_or(stall, |begun| begun.saturating_duration_since(self.present_at));
        self.suggest_thread(away);
        if self.bell.is_some() && stall >= w::PEER_DEADLINE && self.inbox.may_suggest_thread {
            log::warn!(
                target: "wakeful::hint",
                "the event loop did not run the engine for {stall:.0?}, and peers give up after 10 to 15 s; either a \
                 task has blocked the loop, or the process was stopped"
            );
        }
        self.has_hint |= logs::collect(&mut self.lines);
    }

    /// Gives the hint about `thread=True` if the program was away so long that every peer has given up.
    fn suggest_thread(&mut self, away: Duration) {
        if away >= w::PEER_DEADLINE && std::mem::take(&mut self.inbox.may_suggest_thread) {
            log::warn!(
                target: "wakeful::hint",
                "the program did not run the engine for {away:.0?}, and peers give up after 10 to 15 s; create the \
                 engine with `thread=True` if the program sleeps or computes between its calls"
            );
        }
    }

    fn run_turns(&mut self, budget: Option<Duration>) -> Result<(), w::IoError> {
        let end = budget.map(|budget| now() + budget);
        let mut report = self.engine.turn(&mut self.inbox);
        let mut has_read = report.records > 0;
        while report.work_left && !self.inbox.is_crowded() && end.is_some_and(|end| now() < end) {
            report = self.engine.turn(&mut self.inbox);
            has_read |= report.records > 0;
        }
        // These follow the poll, which may have used up the wake-up that announced them.
        self.follow_names();
        self.settle();
        let turned_at = now();
        self.inbox.run_timers(&mut self.engine, turned_at);
        self.inbox.waiting.follow(&mut self.engine, has_read);
        self.wake_waiting();
        self.wake_threads_of_streams();
        self.followers.follow(&self.inbox);
        (self.turned_at, self.burst, self.may_have_logged) = (turned_at, 0, true);
        self.has_hint |= logs::collect(&mut self.lines);
        report.polled()
    }

    /// Has the helper thread turn for a while. A program that sleeps to let subscribers connect would otherwise accept none.
    /// An event loop turns by itself.
    pub(crate) fn note_publisher(&mut self) {
        if self.may_accept_early && self.bell.is_none() {
            self.accepts_until = Some(now() + ACCEPT_TIME);
            self.may_have_backlog = true;
        }
    }

    /// Call this for a registration whose peers must not find it ready while the program is still starting.
    pub(crate) fn forbid_early_accepts(&mut self) {
        (self.may_accept_early, self.accepts_until) = (false, None);
    }

    /// Declines the requests that Python has dropped.
    pub(crate) fn settle(&mut self) {
        for token in self.abandoned.try_iter() {
            self.inbox.streams.note_caller(token.id());
            self.inbox.decline(&mut self.engine, token, w::DeclineReason::InternalFailure);
        }
    }

    /// Lets the engine decline the waiting requests that a drain concerns, and sends all that the drain has to say.
    pub(crate) fn follow_drain(&mut self) {
        self.inbox.retain_requests(|token, _| self.engine.check_request(token));
        self.inbox.resume(&mut self.engine);
        self.inbox.flush(&mut self.engine.outbox());
        self.may_have_backlog |= self.inbox.is_strict;
    }

    /// Stops the engine with the call `stop`. The requests that the program has not taken are declined first.
    pub(crate) fn stop(&mut self, stop: impl FnOnce(&mut w::Engine, &mut Inbox)) {
        self.inbox.decline_requests(&mut self.engine, |_| true);
        self.settle();
        stop(&mut self.engine, &mut self.inbox);
        self.note_change();
        self.wake_streams();
        self.followers.follow(&self.inbox);
    }

    /// Lets all waiting calls try again, after a change of which no event tells.
    pub(crate) fn note_change(&mut self) {
        self.inbox.waiting.follow_change(&mut self.engine);
        self.wake_waiting();
        if !self.woken.is_empty() {
            self.ring();
        }
    }

    /// Ends the wait of a call, so that the next one may try.
    pub(crate) fn end_wait(&mut self, ticket: Ticket, was_accepted: bool) {
        self.inbox.waiting.leave(&mut self.engine, ticket, was_accepted);
        self.wake_waiting();
    }

    /// Wakes the threads whose calls may try now. An event loop fetches its own.
    #[inline]
    pub(crate) fn wake_waiting(&mut self) {
        for (ticket, ()) in self.inbox.waiting.take_woken() {
            if self.bell.is_some() {
                self.woken.push(ticket.0);
            } else {
                self.followers.wake(Want::Turn(ticket));
            }
        }
    }

    /// Wakes the readers and producers of streams for which a call has changed something.
    #[inline]
    pub(crate) fn wake_streams(&mut self) {
        if !self.inbox.streams.met.is_empty() {
            self.wake_threads_of_streams();
            self.ring();
        }
    }

    /// An event loop fetches its own.
    #[inline]
    fn wake_threads_of_streams(&mut self) {
        if self.bell.is_none() {
            self.inbox.streams.met.drain(..).for_each(|wish| self.followers.wake(Want::Stream(wish)));
        }
    }

    /// Flushes, and returns what is left.
    pub(crate) fn backlog(&mut self) -> Backlog {
        self.engine.flush();
        let w::Snapshot { connections, session_groups, sessions, subscribers, .. } = self.engine.snapshot();
        let queued = (connections.iter().map(|it| it.flow.queued))
            .chain(session_groups.iter().map(|it| it.queue_memory))
            .chain(sessions.iter().map(|it| it.queued_bytes as u64))
            .chain(subscribers.iter().map(|it| it.queued as u64));
        let diallers = session_groups.iter().filter(|it| !it.is_listener && it.sent.records > 0);
        let hopeless = connections.iter().filter(|it| !it.has_flow_control).map(|it| it.delivery.pending);
        Backlog {
            queued: queued.sum::<u64>() + self.inbox.unsent.len() as u64,
            pending: self.engine.delivery().pending.saturating_sub(hopeless.sum()),
            has_subscribers: !subscribers.is_empty(),
            has_dialled: diallers.clone().next().is_some(),
            dialled: diallers.map(|it| it.open).sum(),
        }
    }

    fn follow_names(&mut self) {
        for (end, follower) in &mut self.names {
            for notice in follower.apply(&mut self.engine) {
                notice.log(end);
                if let wakeful_dns::Notice::Unresolved { name, error, .. } = notice {
                    self.inbox.push_notice(Notice::unresolved(end, &name, error));
                }
            }
        }
    }

    /// Tells the event loop, if there is one, of a turn that was not its own. That turn may have brought events, or
    /// have made the next one due earlier than the loop knows.
    pub(crate) fn ring(&mut self) {
        if let Some(bell) = self.bell.as_mut().filter(|_| !self.has_rung) {
            self.has_rung = bell.write(&[0]).is_ok();
        }
    }

    pub(crate) fn has_news(&self) -> bool {
        self.inbox.len()
            + self.inbox.answers.len()
            + self.lines.len()
            + self.woken.len()
            + self.inbox.streams.met.len()
            > 0
    }

    /// Turns if the program has been busy for long, so that liveness goes on as long as it makes any calls.
    #[inline]
    pub(crate) fn keep_alive(&mut self, now: Instant) {
        let since_turn = now.saturating_duration_since(self.present_at);
        if since_turn < TURN_GAP {
            return;
        }
        // Load shedding cannot see the time that a request spends in its socket, so that must be short.
        let sheds_load = self.inbox.check_at().is_some() && !self.inbox.is_crowded();
        if self.inbox.len() == 0 || sheds_load || since_turn >= REST {
            // The next wait reports a failed poller.
            let _ = self.turn(self.inbox.has_latest().then_some(CATCH_UP).or(sheds_load.then_some(BUDGET)));
            self.ring();
        }
    }

    /// Returns whether the call that begins now may wait for the next flush. Calls `may_pile_up` unless they are
    /// small and their peer sets their pace, as with requests and replies.
    #[inline]
    pub(crate) fn begin_call(&mut self, may_pile_up: bool) -> bool {
        let now = now();
        self.keep_alive(now);
        let is_near = now.saturating_duration_since(self.called_at) < BURST_GAP;
        self.burst = if is_near { self.burst.saturating_add(1) } else { 1 };
        (self.called_at, self.calls) = (now, self.calls + 1);
        self.may_have_backlog |= may_pile_up || self.burst > BURST_CALLS || self.inbox.is_strict;
        self.burst > BURST_CALLS
    }

    /// Makes a call, and sends its record now unless it belongs to a burst.
    #[inline]
    pub(crate) fn call<T>(
        &mut self,
        may_wait: bool,
        call: impl FnOnce(&mut w::Outbox<'_>, &mut Answers) -> T,
    ) -> T {
        let mut outbox = self.engine.outbox();
        let result = call(&mut outbox, &mut self.inbox.unsent);
        if !may_wait {
            self.inbox.flush(&mut outbox);
            // The time of the system call is no gap between calls.
            self.called_at = now();
        }
        result
    }
}
