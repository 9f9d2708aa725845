//! Dialling: decides when to dial each intent, and opens the sockets. Each attempt starts with fresh sockets and
//! reuses nothing. An intent needs no dial while another connection leads to the same peer.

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
use crate::state::table::Table;
use crate::state::table::{Attached, SocketEntry, Traffic};
use crate::state::topology::Topologies;
use crate::state::topology::TopologyEnd;
use crate::tls;
use crate::wire::{AdmissionBody, HostState, KeptAdmission, Lane, Pair, RejectReason, limit};

/// How an attempt ends if the peer has another connection to this node already.
const DUPLICATE: End = End::Failed(Failure::Refused(RejectReason::DuplicateConnection));

/// Plans the next step of an intent after its attempt or its connection has ended. Reports a failed attempt
/// to the host.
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
    if let (End::Failed(failure), false) = (end, is_covered) {
        failed(core, intent, failure);
    }
    if let End::Failed(Failure::Refused(reason) | Failure::Unexpected(reason)) = end {
        if !reason.may_be_retried() && may_be_needless(&core.table, &core.topologies, intent) {
            core.table.intent_mut(intent).phase = IntentPhase::NotRequired;
            return;
        }
    }
    let entry = core.table.intent_mut(intent);
    core.timers.retry(entry.back_off(&moment), intent);
}

/// Returns whether the intent may lead to a node that this node needs no connection to. Only two Object
/// Clients of a mesh that serve no channel need none. An intent from a descriptor always needs its
/// connection. If the answer there is `NotRequired`, another process has answered.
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
    let (attempt, endpoint) = (entry.outage.attempts, entry.endpoint.clone());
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

/// Makes intents due again after the connection that covered them has ended. If that connection was ready,
/// each of these intents begins afresh, as after a connection of its own. If that connection was never
/// admitted, each intent waits only for the shortest time. Why: the peer may be unable to complete its own
/// pair, so this node must dial before the peer dials again.
pub(crate) fn uncover(core: &mut Core, connection: ConnectionIx) {
    let moment = core.watch.moment();
    let ended = core.table.get(connection);
    let was_ready = ended.is_some_and(|ended| ended.ready_at.is_some());
    let was_admitted = ended.is_some_and(|ended| matches!(ended.outcome(), Some(End::Lost(_))));
    let has_closed_gracefully = ended.is_some_and(Connection::has_closed_gracefully);
    for (intent, entry) in core.table.intents_mut() {
        if entry.phase == (IntentPhase::Covered { connection }) {
            if was_ready {
                entry.note_ready(moment.now);
            } else if !was_admitted {
                entry.backoff.reset();
            }
            if has_closed_gracefully {
                entry.backoff.expect_successor(moment.now);
            }
            core.timers.retry(entry.back_off(&moment), intent);
        }
    }
}

/// Forgets that an endpoint has refused us as a duplicate, if the peer of this ended connection advertised
/// it. Several nodes can advertise the same endpoint. So the refusal may have come from this peer, although
/// another node covers the intent. Only a new dial shows who is there now.
///
/// If the ended connection was never admitted, the refusal is kept, because it cannot have meant that
/// connection. For example, a peer that dials a second address of this host is refused each time, and its
/// first connection stays.
pub(crate) fn forget_refusals(core: &mut Core, ended: ConnectionIx) {
    let moment = core.watch.moment();
    let Some(connection) = core.table.get(ended) else { return };
    let Some(End::Lost(_)) = connection.outcome() else { return };
    let (topology, Some(endpoint)) = (connection.topology, connection.advertised().cloned()) else { return };
    for (intent, entry) in core.table.intents_mut() {
        let is_doubtful = entry.topology == topology
            && entry.last_end == Some(DUPLICATE)
            && entry.expected.rid.is_none()
            && entry.endpoint.is_at(&endpoint);
        if !is_doubtful {
            continue;
        }
        entry.last_end = Some(End::Unadmitted);
        if matches!(entry.phase, IntentPhase::Covered { connection } if connection != ended) {
            core.timers.retry(entry.back_off(&moment), intent);
        }
    }
}

/// Handles the last event of a closed socket. Its connections are physically gone, so its endpoint may be
/// dialled again.
pub(super) fn socket_stopped(core: &mut Core, id: SocketId) {
    let Some(intent) = core.table.remove_socket(id) else { return };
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

/// How soon a dial checks again whether the scan is done with an earlier registration.
const SCAN_WAIT: std::time::Duration = std::time::Duration::from_millis(5);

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
    if retry > moment.now {
        return;
    }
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

/// Dials an intent.
fn dial(core: &mut Core, intent: IntentIx) {
    let entry = core.table.intent(intent);
    let (topology, endpoint) = (entry.topology, entry.endpoint.clone());
    // Draw an unpredictable number. If a peer could guess this number from an earlier number, it could claim
    // the completion lane.
    let pair = Pair::new(random()).unwrap_or(Pair::FIRST);
    let Some(connection) = dial_socket(core, intent, &endpoint, Lane::Application, pair) else {
        return ended(core, intent, End::Failed(Failure::NoSocket));
    };
    if let TopologyEnd::Subscriber(_) = core.topologies.get(topology).end {
        subscribing::open(core, connection);
    }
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
    if must_await_loss(core, index, intent) {
        return;
    }
    let dialled = endpoint.and_then(|endpoint| dial_socket(core, intent, &endpoint, Lane::Completion, pair));
    match dialled {
        Some(completion) => core.table.link_pair(index, completion),
        None => lifecycle::end(core, index, End::Failed(Failure::NoSocket)),
    }
}

/// Returns whether the dial of an intent must wait, because the host has not got the `Lost` event of the peer's
/// last connection yet. The end of that connection makes the completion lane due.
fn must_await_loss(core: &mut Core, index: ConnectionIx, intent: IntentIx) -> bool {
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
        (TopologyEnd::Subscriber(state), _) => (Dial::Sub(state.frames_max), Traffic::Published),
        (TopologyEnd::Mesh(_), Lane::Application) => (Dial::Router, Traffic::Application),
        (TopologyEnd::Mesh(_), Lane::Completion) => (Dial::Router, Traffic::Completion),
        _ => (Dial::Dealer, Traffic::Application),
    };
    let frame_bytes_max = match kind {
        Dial::Sub(_) => subscribing::frame_bytes_max(registered),
        Dial::Dealer => registered.bytes_max,
        Dial::Router => limit::frame_bytes_max(registered.bytes_max),
    };
    let bound_as = (kind == Dial::Router).then_some([lane.bound_identity()]);
    // The endpoint of the completion lane comes from the peer's admit record. The key always comes from the
    // intent.
    let key = core.table.intent(intent).endpoint.key().copied();
    let mechanism = registered.mechanism_to(key.as_ref())?;
    let socket_id =
        match core.io.dial(kind, endpoint, Options { owner: socket.number(), frame_bytes_max, mechanism }) {
            Ok(socket_id) => socket_id,
            Err(IoError::TooManySockets) => {
                core.file_descriptors.note_missed();
                return None;
            }
            Err(error) => {
                // Log this once in an outage, because the host gets one event, too.
                if core.table.intent(intent).outage.attempts == 0 {
                    let now = core.watch.moment().now;
                    core.logs.change(
                        now,
                        About::Intent,
                        Level::Warn,
                        anonymous!("no socket to connect with: {}", error),
                        endpoint,
                    );
                }
                return None;
            }
        };
    // The expected name comes from the intent, too.
    if let Some(tls) = registered.tls() {
        core.io.secure(socket_id, tls, tls::Side::dialling(&core.table.intent(intent).endpoint));
    }
    let id = core.table.next_id();
    let (socket_key, account) = core.rotation.add_dedicated(socket.number(), id.index().number());
    match core.topologies.subscribing(topology) {
        Some(_) => {
            core.rotation.expect_publisher(socket_key, core.config.read_ahead_limits(core.tuning.transport));
        }
        None => core.rotation.expect_greeting(socket_key),
    }
    let attached = Attached::Dialled { connection: id.index() };
    core.add_socket(SocketEntry { id: socket_id, key: socket_key, attached, traffic }, Some(topology));
    let side = Side::Dialled { intent };
    let mut connection = Connection::new(id, topology, socket, side, Phase::Dialling, account);
    (connection.lane, connection.bound_as, connection.pair) = (lane, bound_as, pair);
    (connection.key, connection.dialled_at) = (key, Some(core.watch.moment().now));
    connection.is_ipc = endpoint.is_ipc();
    core.add_connection(connection);
    core.timers.handshake(&core.watch.moment(), id.index());
    Some(id.index())
}
