//! Recognises common mistakes of a host by the harm that they do, and names the remedy in a
//! [`Hint`](crate::logs::Hint).
//!
//! Nothing here changes what the engine does. Each function is called only after a cheap check has found something
//! unusual, such as a caller that has given up a request. `io` gives the hints about its own queues and memory.

use std::time::Duration;

use crate::logs::anonymous;
use crate::requests::ReplyToken;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::ids::ConnectionIx;
use crate::state::topology::Topology;

/// A late reply adds this to a server's score, and a timely reply subtracts one. So the score rises while more than a
/// fifth of the replies are late. A majority would be too much to ask: fair queueing keeps light callers timely beside
/// one that overloads.
const LATE_REPLY_WEIGHT: u64 = 4;
/// The score from which a server counts as overloaded. With less, a few stray time-outs would bring the hint.
const OVERLOAD_SCORE_MIN: u64 = 10 * LATE_REPLY_WEIGHT;
/// How long the score must have been above zero. This rules out the burst of late replies after one hiccup.
const LATE_TIME_MIN: Duration = Duration::from_secs(1);
/// A shorter gap between two turns is not a sleep.
const SLEEP_MIN: Duration = Duration::from_micros(250);
/// One absence counts for no more than this, because a breakpoint says nothing about the loop.
const SLEEP_MAX: Duration = Duration::from_millis(250);
/// A loop that catches up within this time has only met a burst.
const BACKLOG_TIME_MIN: Duration = Duration::from_secs(2);

/// Notes that a publisher's first record under the beacon's topic is no beacon.
#[cold]
pub(crate) fn note_greeting(topology: &Topology) {
    topology.hints.greeting.give(anonymous!(
        "{}: a publisher sends other records under the beacon's topic, as an XPUB does that greets each subscription; only a \
         subscriber with the empty filter can read it, after a reconnect; put `wakeful bridge --from pub` in between",
        topology.name
    ));
}

/// Notes that a request has waited too long and is declined, which its handler never sees. A host that has chosen the
/// limit itself needs no hint.
#[cold]
pub(crate) fn note_shed(topology: &Topology) {
    if topology.policy.request_wait_max.is_none() {
        topology.hints.shedding.give(anonymous!(
            "{}: requests are declined, because they have waited for most of their time-out; if this is a burst and no \
             overload, give them a longer time-out, or turn off `shed_load`",
            topology.name
        ));
    }
}

/// Notes that a request has waited too long for a place in a pool. Its error looks like a server's decline.
#[cold]
pub(crate) fn note_busy_pool(topology: &Topology) {
    topology.hints.busy_pool.give(anonymous!(
        "{}: requests fail unsent, because no worker became free within half of their time-out; if this is a burst and \
         no overload, give them a longer time-out",
        topology.name
    ));
}

/// Returns false if a reply on this connection can neither raise nor lower the overload score.
#[inline]
pub(crate) fn counts_replies(core: &Core, connection: &Connection) -> bool {
    connection.calls.deadlines.has_given_up()
        || core.topologies.get(connection.topology).hints.overload_score > 0
}

/// Counts a reply as late or as timely. The work for a late one was wasted, because its caller has timed out.
#[cold]
pub(crate) fn note_reply(core: &mut Core, token: &ReplyToken) {
    let Some((owner, asked)) = core.replies.asked(token) else { return };
    let Some(connection) = core.table.get(ConnectionIx::of_number(owner)) else { return };
    let now = core.watch.moment().now;
    let is_late = connection.calls.deadlines.status(&asked, now).left == Some(0);
    let Topology { name, hints, .. } = core.topologies.get_mut(connection.topology);
    if !is_late {
        hints.overload_score = hints.overload_score.saturating_sub(1);
        return;
    }
    if hints.overload_score == 0 {
        hints.late_since = now;
    }
    hints.overload_score += LATE_REPLY_WEIGHT;
    if hints.overload_score >= OVERLOAD_SCORE_MIN && now.since(hints.late_since) >= LATE_TIME_MIN {
        hints.overload.give(anonymous!(
            "{}: replies keep leaving after their callers have timed out; if this server is overloaded, turn on \
             `shed_load`, and bound the requests that it works on at once",
            name
        ));
    }
}

/// Notes that a single turn has left records unhandled. A loop that waits for the engine turns again at once, but one
/// with a fixed step sleeps. For example, at 60 Hz and 64 records a turn, it falls behind any peer that sends more than
/// 3,840 records a second.
pub(crate) fn note_records_left(core: &mut Core) {
    let moment = core.watch.moment();
    let absence = core.schedule.calls.absence();
    let hints = &mut core.loop_hints;
    let last_left_at = hints.records_left_at.replace(moment.now);
    let previous_turn_left_records =
        last_left_at.is_some_and(|at| moment.now.nanos_since(at) == moment.gap_nanos);
    let may_have_fixed_step = !hints.is_run_by_binding && !core.io.shared.poller.is_watched();
    if !(previous_turn_left_records && absence >= SLEEP_MIN && may_have_fixed_step) {
        hints.time_away = Duration::ZERO;
        return;
    }
    hints.time_away += absence.min(SLEEP_MAX);
    if hints.time_away >= BACKLOG_TIME_MIN {
        hints.single_turns.give(anonymous!(
            "for {:?}, every turn has left records unhandled, because one `turn` takes only a few from each peer; \
             in a loop with a fixed step, call `turn_for` with enough time; any other loop is slower than its senders",
            BACKLOG_TIME_MIN
        ));
    }
}
