//! Connecting and reconnecting: decides when to dial each intent (a dial target of the host), and opens the sockets.
//!
//! An intent alternates between `Waiting` and `Connected`. [`retry`] dials when its timer is due, and [`ended`] sets
//! the next timer, by exponential back-off. Timers are not cancelled when plans change, so [`retry`] checks whether one
//! still applies. Each attempt has fresh sockets, so no record or event of an old connection can reach a new one.
//!
//! Two rules avoid a second connection to the same peer (contract §5):
//!
//! * **Close before dialling.** Sockets close in the background. A dial waits until those of an earlier connection to
//!   the same endpoint or RID are physically closed, but at most for `CLOSE_TIMEOUT`.
//! * **Covering.** In a mesh, one connection serves both directions. An intent is `Covered`, and not dialled, while
//!   another connection [leads to its peer](covering). The end of that connection must [`uncover`] the intent, or the
//!   peer would never be dialled again.

use std::time::Duration;

use super::replacement;
use crate::endpoint::Endpoint;
use crate::io::{Dial, IoError, Options, SocketId};
use crate::logs::{About, Level, anonymous};
use crate::protocol::fanout::subscribing;
use crate::protocol::lifecycle;
use crate::rng::random;
use crate::state::Core;
use crate::state::connection::ending::End;
use crate::state::connection::phase::Phase;
use crate::state::connection::{Connection, Side};
use crate::state::dial::intents::IntentPhase;
use crate::state::events::HostEvent;
use crate::state::ids::{ConnectionIx, IntentIx};
use crate::state::peer::Failure;
use crate::state::table::{Attached, SocketEntry, Table, Traffic};
use crate::state::topology::{Topologies, TopologyEnd};
use crate::tls;
use crate::wire::{AdmissionBody, HostState, KeptAdmission, Lane, Pair, RejectReason, limit};

/// How an attempt ends if the peer has another connection to this node already.
const DUPLICATE: End = End::Failed(Failure::Refused(RejectReason::DuplicateConnection));
/// How soon a dial checks again whether the scan has begun to close the connections of an earlier registration of the
/// same name. The value is not critical: less causes more checks, and more delays the first dial.
const SCAN_WAIT: Duration = Duration::from_millis(5);

/// Schedules the next attempt of an intent after its attempt or connection has ended. Reports a failure to the host.
pub(crate) fn ended(core: &mut Core, intent: IntentIx, end: End) {
    let moment = core.watch.moment();
    let entry = core.table.intent_mut(intent);
    entry.note_end(end, moment.now);
    let is_covered = covering(&core.table, &core.topologies, intent).is_some();
    let entry = core.table.intent_mut(intent);
    if let IntentPhase::Retired | IntentPhase::Covered { .. } = entry.phase {
        return;
    }
    if core.host.state == HostState::Stopped {
        entry.phase = IntentPhase::Off;
        return;
    }
    // A failed dial is no outage if another connection reaches the peer.
    if !is_covered && let End::Failed(failure) = end {
        failed(core, intent, failure);
    }
    if let End::Failed(Failure::Refused(reason) | Failure::Unexpected(reason)) = end
        && !reason.may_be_retried()
        && may_be_needless(&core.table, &core.topologies, intent)
    {
        core.table.intent_mut(intent).phase = IntentPhase::NotRequired;
        return;
    }
    let entry = core.table.intent_mut(intent);
    core.timers.retry(entry.back_off(&moment), intent);
}

/// Returns whether to believe the answer `NotRequired`, which stops all dialling of an intent. Only two mesh nodes that
/// both have the role `ObjectRole::Client` and serve no channel need no connection. An intent from a descriptor always
/// needs its connection, so there the answer must have come from another process.
fn may_be_needless(table: &Table, topologies: &Topologies, intent: IntentIx) -> bool {
    let entry = table.intent(intent);
    let topology = topologies.get(entry.topology);
    let is_bare_client = topology.body.as_ref().is_some_and(AdmissionBody::is_bare_client);
    topology.is_mesh() && is_bare_client && !entry.is_described
}

/// Counts a failed attempt. In one outage, the host gets one event for each kind of failure.
fn failed(core: &mut Core, intent: IntentIx, failure: Failure) {
    let now = core.watch.moment().now;
    let entry = core.table.intent_mut(intent);
    let is_new = entry.outage.failed(failure, now);
    let attempt = entry.outage.attempts;
    let endpoint = entry.endpoint.clone();
    let topology = core.topologies.get_mut(entry.topology);
    match failure {
        Failure::Tls(failure) => topology.totals.tls_failed.count(failure),
        _ => topology.totals.failed.count(failure.name()),
    }
    if is_new {
        let topology = topology.name.clone();
        core.emit(HostEvent::Failed { topology, endpoint, failure, attempt });
    }
}

/// Ends a dial because another connection to the same peer stays. The intent needs no dial while that
/// connection lives.
pub(crate) fn cover(core: &mut Core, dialled: ConnectionIx, by: ConnectionIx) {
    if let Some(intent) = core.table.get(dialled).and_then(Connection::intent) {
        core.table.intent_mut(intent).phase = IntentPhase::Covered { connection: by };
    }
    lifecycle::end(core, dialled, End::Unadmitted);
}

/// Schedules a dial for each intent that this ended connection has covered.
pub(crate) fn uncover(core: &mut Core, connection: ConnectionIx) {
    let moment = core.watch.moment();
    let ended = core.table.get(connection);
    let was_ready = ended.is_some_and(|ended| ended.ready_at.is_some());
    let was_admitted = ended.is_some_and(|ended| matches!(ended.outcome(), Some(End::Lost(_))));
    let has_closed_gracefully = ended.is_some_and(Connection::has_closed_gracefully);
    for (intent, entry) in core.table.intents_mut() {
        if entry.phase == (IntentPhase::Covered { connection }) {
            if was_ready {
                // A new outage begins, as after the loss of the intent's own connection.
                entry.note_ready(moment.now);
            } else if !was_admitted {
                // The peer may be unable to complete its own pair. Dial soon, before its next attempt covers the intent
                // again.
                entry.backoff.reset();
            }
            if has_closed_gracefully {
                entry.backoff.expect_successor(moment.now);
            }
            core.timers.retry(entry.back_off(&moment), intent);
        }
    }
}

/// Withdraws the evidence by which [`covering`] believes an advertised endpoint, when a peer that advertised that
/// endpoint is lost.
///
/// Suppose that nodes A and B both advertise endpoint E, and A really listens there. A refuses our dial as a duplicate,
/// but the intent may be covered by B. After the loss of A, only a new dial shows who is at E.
pub(crate) fn forget_refusals(core: &mut Core, ended: ConnectionIx) {
    let moment = core.watch.moment();
    let Some(connection) = core.table.get(ended) else { return };
    // A refusal cannot have meant a connection that was never admitted. For example, a peer that dials a second address
    // of this host is refused each time, and its first connection stays.
    let Some(End::Lost(_)) = connection.outcome() else { return };
    let Some(endpoint) = connection.advertised().cloned() else { return };
    let topology = connection.topology;
    for (intent, entry) in core.table.intents_mut() {
        let is_doubtful = entry.topology == topology
            && entry.last_end == Some(DUPLICATE)
            && entry.expected.rid.is_none()
            && entry.endpoint.is_at(&endpoint);
        if !is_doubtful {
            continue;
        }
        entry.last_end = Some(End::Unadmitted);
        // `uncover` schedules the intents that `ended` itself has covered.
        if matches!(entry.phase, IntentPhase::Covered { connection } if connection != ended) {
            core.timers.retry(entry.back_off(&moment), intent);
        }
    }
}

/// Handles the last event of a closed socket. Its connections are physically gone, so its endpoint may be
/// dialled again.
pub(super) fn socket_stopped(core: &mut Core, id: SocketId) {
    let Some(intent) = core.table.remove_socket(id) else { return };
    // A mesh pair has two sockets, and both must be gone.
    if core.table.intent(intent).closed_sockets > 0 {
        return;
    }
    let waiting_hello = core.table.intent_mut(intent).waiting_hello.take();
    // Other intents may have waited for the same endpoint or RID.
    let mut awaiting = std::mem::take(&mut core.ends.awaiting_close);
    awaiting.retain(|&other| {
        let IntentPhase::Waiting { retry, .. } = core.table.intent(other).phase else { return false };
        let is_due = core.waits_for(other, intent);
        if is_due {
            core.timers.retry(retry, other);
        }
        !is_due
    });
    core.ends.awaiting_close = awaiting;
    replacement::accept_waiting_hello(core, waiting_hello);
}

/// Dials an endpoint again after the host has changed the configuration. An earlier handshake had shown that
/// the endpoint needed no connection.
pub(crate) fn try_again(core: &mut Core, intent: IntentIx) {
    let moment = core.watch.moment();
    if let IntentPhase::Connected { connection } = core.table.intent(intent).phase {
        // The answer `NotRequired` may still wait for the sweep. It was given for the old configuration.
        return lifecycle::suppress_failure(&mut core.table, connection);
    }
    core.table.intent_mut(intent).phase = IntentPhase::waiting(moment.now, &moment);
    core.timers.retry(moment.now, intent);
}

/// Returns another connection to the peer of an intent, if one is admitted or about to be.
pub(crate) fn covering(table: &Table, topologies: &Topologies, intent: IntentIx) -> Option<ConnectionIx> {
    let entry = table.intent(intent);
    if !topologies.get(entry.topology).is_mesh() {
        return None;
    }
    let is_other = |connection: &Connection| match connection.side {
        Side::Dialled { intent: of } => of != intent && connection.stands(),
        Side::Accepted { .. } => connection.stands() || connection.phase() == Phase::AwaitingCompletion,
        Side::Loopback => false,
    };
    if let Some(rid) = &entry.expected.rid {
        let named = table.by_rid(entry.topology, rid);
        return named.filter(|named| table.get(*named).is_some_and(is_other));
    }
    // A node may advertise any endpoint. Believe it only if that endpoint has refused us as a duplicate.
    let is_duplicate = entry.last_end == Some(DUPLICATE);
    let leads_there = |connection: &Connection| {
        let was_dialled = connection.peer.as_ref().and_then(|peer| peer.endpoint());
        let is_there = |endpoint: &Endpoint| endpoint.is_at(&entry.endpoint);
        was_dialled.is_some_and(is_there)
            || is_duplicate
                && connection.advertised().is_some_and(|at| is_there(&at.on_link_of(&entry.endpoint)))
    };
    let of_this_mesh = table.iter().filter(|(_, connection)| connection.topology == entry.topology);
    let mut others = of_this_mesh.filter(|(_, connection)| is_other(connection));
    others.find(|(_, connection)| leads_there(connection)).map(|(index, _)| index)
}

/// Handles an intent whose retry is due. Dials it, unless sockets of an earlier attempt are still closing. If
/// the current attempt lacks its completion lane, dials that lane.
pub(crate) fn retry(core: &mut Core, intent: IntentIx) {
    let moment = core.watch.moment();
    // A held hello has its own time limit. It waits neither for the next attempt nor for a close that libzmq
    // never reports.
    if !core.table.intent(intent).may_hold_hello(moment.now) {
        let waiting_hello = core.table.intent_mut(intent).waiting_hello.take();
        replacement::accept_waiting_hello(core, waiting_hello);
    }
    let (retry, give_up) = match core.table.intent(intent).phase {
        IntentPhase::Waiting { retry, give_up } => (retry, give_up),
        IntentPhase::Connected { connection } => return dial_completion(core, connection),
        _ => return,
    };
    // This timer is outdated, or was set only for a held hello.
    if retry > moment.now {
        return;
    }
    // Until the scan has begun their close, the check below would miss the connections of an earlier registration.
    if core.is_scanning_before(intent) {
        return core.timers.retry(moment.now.plus(SCAN_WAIT), intent);
    }
    if core.is_closing_where(intent) && moment.watched < give_up {
        // The last event of the closing socket makes the retry due at once. Until that event, check again soon.
        core.timers.retry(moment.watches(give_up), intent);
        core.ends.awaiting_close.insert(intent);
        return;
    }
    match covering(&core.table, &core.topologies, intent) {
        Some(connection) => core.table.intent_mut(intent).phase = IntentPhase::Covered { connection },
        None => dial(core, intent),
    }
}

/// Begins an attempt of an intent by dialling its application lane.
fn dial(core: &mut Core, intent: IntentIx) {
    let entry = core.table.intent(intent);
    let endpoint = entry.endpoint.clone();
    // Draw an unpredictable number. If a peer could guess this number from an earlier number, it could claim
    // the completion lane.
    let pair = Pair::new(random()).unwrap_or(Pair::FIRST);
    let Some(connection) = dial_socket(core, intent, &endpoint, Lane::Application, pair) else {
        return ended(core, intent, End::Failed(Failure::NoSocket));
    };
    subscribing::open(core, connection, core.table.intent(intent).greets);
    let entry = core.table.intent_mut(intent);
    entry.dialled = Some((endpoint, entry.expected.clone()));
    entry.phase = IntentPhase::Connected { connection };
}

/// Dials the completion lane of a pair whose application lane is admitted.
fn dial_completion(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index) else { return };
    let Side::Dialled { intent } = connection.side else { return };
    if connection.phase() != Phase::AwaitingCompletion || connection.partner.is_some() {
        return;
    }
    let pair = connection.pair;
    let endpoint = connection.admission.as_ref().and_then(KeptAdmission::completion);
    let endpoint = endpoint.map(|endpoint| endpoint.on_link_of(&core.table.intent(intent).endpoint));
    if defer_until_loss(core, index, intent) {
        return;
    }
    let dialled = endpoint.and_then(|endpoint| dial_socket(core, intent, &endpoint, Lane::Completion, pair));
    match dialled {
        Some(completion) => core.table.link_pair(index, completion),
        None => lifecycle::end(core, index, End::Failed(Failure::NoSocket)),
    }
}

/// Defers the dial of a completion lane if the host has not got `Event::Lost` for the peer's previous connection,
/// because that must precede the next `Admitted`. Returns whether it did. `mesh::departed` then makes the dial due.
fn defer_until_loss(core: &mut Core, index: ConnectionIx, intent: IntentIx) -> bool {
    let Some((topology, rid)) = replacement::mesh_identity(&core.table, &core.topologies, index) else {
        return false;
    };
    let earlier = core.table.by_rid(topology, &rid).and_then(|earlier| core.table.get_mut(earlier));
    let unreported = earlier.filter(|earlier| earlier.is_loss_unreported());
    let Some(remains) = unreported.and_then(Connection::remains_mut) else { return false };
    remains.awaited_by = Some(intent);
    true
}

/// Opens a fresh socket for an intent. Returns `None` if the system refuses it, or if the endpoint's key
/// does not fit the keys of the topology.
fn dial_socket(
    core: &mut Core,
    intent: IntentIx,
    endpoint: &Endpoint,
    lane: Lane,
    pair: Pair,
) -> Option<ConnectionIx> {
    let topology = core.table.intent(intent).topology;
    let socket = core.table.next_socket();
    let registered = core.topologies.get(topology);
    let (kind, traffic) = match (&registered.end, lane) {
        (TopologyEnd::Subscriber(state), _) => {
            let settings = state.settings();
            (Dial::Sub { frames: settings.frames_max, numbering: settings.numbering }, Traffic::Published)
        }
        (TopologyEnd::Mesh(_), Lane::Application) => (Dial::Router, Traffic::Application),
        (TopologyEnd::Mesh(_), Lane::Completion) => (Dial::Router, Traffic::Completion),
        _ => (Dial::Dealer, Traffic::Application),
    };
    let frame_bytes_max = match &registered.end {
        TopologyEnd::Subscriber(subscriber) => subscribing::frame_bytes_max(subscriber.settings()),
        TopologyEnd::Mesh(_) => limit::frame_bytes_max(registered.bytes_max),
        _ => registered.bytes_max,
    };
    let bound_as = (kind == Dial::Router).then_some([lane.bound_identity()]);
    // The endpoint of the completion lane comes from the peer's admit. The key always comes from the intent, so that a
    // peer cannot choose whom we trust.
    let key = core.table.intent(intent).endpoint.key().copied();
    let mechanism = registered.mechanism_to(key.as_ref())?;
    let options = Options { owner: socket.number(), frame_bytes_max, mechanism };
    let socket_id = match core.io.dial(kind, endpoint, options) {
        Ok(socket_id) => socket_id,
        Err(error) => {
            note_no_socket(core, intent, endpoint, error);
            return None;
        }
    };
    // The name that the certificate must show comes from the intent, too.
    if let Some(tls) = registered.tls() {
        core.io.secure(socket_id, tls, tls::Side::dialling(&core.table.intent(intent).endpoint));
    }
    let id = core.table.next_id();
    let (socket_key, account) = core.rotation.add_dedicated(socket.number(), id.index().number());
    match core.topologies.subscribing(topology) {
        Some(_) => {
            core.rotation.expect_publisher(socket_key, core.config.read_ahead_limits());
        }
        None => core.rotation.expect_handshake(socket_key),
    }
    let attached = Attached::Dialled { connection: id.index() };
    core.add_socket(SocketEntry { id: socket_id, key: socket_key, attached, traffic }, Some(topology));
    let side = Side::Dialled { intent };
    let mut connection = Connection::new(id, topology, socket, side, Phase::Dialling, account);
    connection.lane = lane;
    connection.bound_as = bound_as;
    connection.pair = pair;
    connection.key = key;
    connection.dialled_at = Some(core.watch.moment().now);
    connection.is_ipc = endpoint.is_ipc();
    core.add_connection(connection);
    core.timers.handshake(&core.watch.moment(), id.index());
    Some(id.index())
}

/// Records why the system has refused a socket for a dial.
fn note_no_socket(core: &mut Core, intent: IntentIx, endpoint: &Endpoint, error: IoError) {
    if let IoError::TooManySockets = error {
        core.file_descriptors.note_missed();
    } else if core.table.intent(intent).outage.attempts == 0 {
        // Log this once in an outage, because the host gets one event, too.
        let now = core.watch.moment().now;
        core.logs.change(
            now,
            About::Intent,
            Level::Warn,
            anonymous!("no socket to connect with: {}", error),
            endpoint,
        );
    }
}
