//! The life of a connection. Only this module changes a connection's phase.
//!
//! Nothing here frees a connection or calls the host, because any send can show that a transport is lost, also in the middle
//! of a walk over the table or within a handler. [`end`] only marks the connection and stops its liveness check.
//! `closing::teardown` does the rest at the end of the turn. The two lanes of a pair end together.

use std::sync::Arc;
use std::time::Duration;

use super::transfer::{credit, egress};
use crate::flow::{Control, TransportLost};
use crate::io::{Linger, SendRefused};
use crate::liveness::{CheckKey, PEER_DEADLINE, Silence};
use crate::logs::About;
use crate::name::{Rid, TopologyName};
use crate::protocol::plain::{self, Symptom};
use crate::state::Core;
use crate::state::connection::ending::{ConfirmedClose, End, Ending, HalfClosed, LastProbe, Remains, Sweep};
use crate::state::connection::phase::Phase;
use crate::state::connection::{Connection, PeerHandlers, Side};
use crate::state::events::HostEvent;
use crate::state::host::Handlers;
use crate::state::ids::ConnectionIx;
use crate::state::peer::{Failure, LostReason, PeerFacts, PublisherInfo};
use crate::state::table::Table;
use crate::state::topology::{Topologies, TopologyEnd};
use crate::wire::batch;
use crate::wire::{Admission, HostState, KeptAdmission, Lane, ProbeId, Record, RejectReason};

/// The longest watched time for which the engine reads a half-closed connection whose transport is still up.
/// It equals the peer deadline.
pub(super) const LAST_READ_TIMEOUT: Duration = PEER_DEADLINE;

/// How long a half-closed connection must deliver nothing before it ends, in real time. libzmq's I/O thread
/// reports the end before it hands over the last records. The kernel can preempt the thread between these two
/// steps. With four busy loops on two processors, a pause of 5 ms lost the last records in 16 of 160 runs of
/// one test. A pause of 25 ms lost none in 80 runs.
pub(super) const HALF_CLOSED_PAUSE: Duration = Duration::from_millis(25);
/// The least clock time between two rejects to the same connection.
pub(crate) const REJECT_INTERVAL: Duration = Duration::from_secs(1);

/// Flushes the queue of a connection, and changes its phase if the greeting has left or the transport is gone.
#[inline]
pub(crate) fn flush(core: &mut Core, index: ConnectionIx) {
    match egress::flush(core, index) {
        Ok(left) if left.contains(Control::Greeting) => greeting_sent(core, index),
        Ok(_) => {}
        Err(TransportLost) => transport_lost(core, index),
    }
}

/// Sends a control record, now or as soon as a slot and the connection's phase allow.
pub(crate) fn send_control(core: &mut Core, index: ConnectionIx, kind: Control) {
    if let Some(connection) = core.table.get_mut(index) {
        connection.queue.controls.insert(kind);
        flush(core, index);
    }
}

/// Sends a probe that is due, now or in the next free slot.
pub(crate) fn send_probe(core: &mut Core, index: ConnectionIx, id: u64) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(key) = connection.check else { return };
    connection.control.probe = ProbeId::new(id);
    send_control(core, index, Control::Probe);
    if core.table.get(index).is_some_and(|each| each.queue.controls.contains(Control::Probe)) {
        core.liveness.refused(key);
    }
}

/// Sends a probe outside the regular interval. Without a free slot the probe is dropped.
pub(super) fn send_extra_probe(core: &mut Core, index: ConnectionIx, id: u64) {
    let (Some(probe), Some(connection)) = (ProbeId::new(id), core.table.get_mut(index)) else { return };
    connection.ledger.probe_left(id, Some(1));
    if egress::send_now(core, index, &Record::LivenessProbe(probe)) == Err(SendRefused::NoRoute) {
        transport_lost(core, index);
    }
}

fn completion_lane(core: &Core, index: ConnectionIx) -> Option<&Connection> {
    core.table.get(core.table.get(index).filter(|it| it.stands())?.partner?)
}

/// Answers a probe on the completion lane of a pair, too. An idle lane would fail unseen, and a NAT would forget it.
pub(super) fn grant_on_completion(core: &mut Core, index: ConnectionIx) {
    if let Some(lane) = completion_lane(core, index).filter(|lane| lane.has_credit()) {
        send_control(core, lane.id.index(), Control::Grant);
    }
}

/// Keeps a completion lane without credit alive. An update can be large, so it goes with our own probes, and no peer can cause it.
pub(super) fn repeat_update_on_completion(core: &mut Core, index: ConnectionIx) {
    if let Some(lane) = completion_lane(core, index).filter(|lane| !lane.has_credit()) {
        send_control(core, lane.id.index(), Control::Update);
    }
}

/// Starts the deadline of a pair's completion lane, if the peer has promised such records.
fn watch_completion(core: &mut Core, index: ConnectionIx, probes: CheckKey) {
    let completion = core.table.get(index).and_then(|connection| connection.partner);
    if let Some(lane) = completion.and_then(|it| core.table.get_mut(it)).filter(|it| it.is_watched_lane) {
        lane.check = Some(core.liveness.begin_lane(lane.id.index().number(), probes, &core.watch.moment()));
    }
}

/// Sends our hello after the transport of a dialled connection is up.
pub(crate) fn connected(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get_mut(index) else { return };
    if connection.phase() != Phase::Dialling {
        return;
    }
    connection.enter(Phase::HelloSent);
    // Fanout has no handshake, so a publisher gets no hello.
    let (topology, needs_identity) = (connection.topology, connection.bound_as.is_some());
    if core.topologies.get(topology).body.is_some() {
        send_control(core, index, Control::Greeting);
    }
    // A plain ROUTER lacks the identity by which a mesh node addresses its hello.
    if needs_identity && core.table.get(index).is_some_and(Connection::has_ended) {
        plain::suspect(core, topology, Symptom::WrongType);
    }
}

/// Stores the peer's identity from its admission.
pub(crate) fn identify(core: &mut Core, index: ConnectionIx, admission: &Admission<'_>) {
    let Some(connection) = core.table.get(index) else { return };
    let Ok(rid) = Rid::new(admission.rid()) else { return };
    let endpoint = match connection.side {
        Side::Dialled { intent } => Some(core.table.intent(intent).endpoint.clone()),
        Side::Accepted { .. } | Side::Loopback => None,
    };
    let topology = core.topologies.get(connection.topology).name.clone();
    let (generation, key) = (admission.generation(), connection.key);
    let peer = PeerFacts {
        connection: connection.id,
        topology,
        rid,
        generation,
        endpoint,
        key,
        certificate: core.certificate(connection),
        remote: connection.remote,
        account: None,
    }
    .into_peer();
    let Some(connection) = core.table.get_mut(index) else { return };
    connection.peer = Some(peer);
    // The dialler chooses the number that links the two lanes of a pair, and sends it in its hello. So only
    // an accepted connection takes the number from its peer.
    if connection.is_accepted() {
        connection.pair = admission.pair();
    }
    remember(connection, admission);
    credit::agree(core, index, admission);
}

/// Stores the largest record and batch that the peer accepts on a lane. A batch is one frame with several
/// records.
pub(crate) fn note_batches(connection: &mut Connection, admission: &Admission<'_>) {
    connection.set_peer_limit(admission.max_message());
    connection.queue.allow_batches(batch::announced(admission.extensions()).unwrap_or_default());
}

/// Stores the peer's newest admission.
pub(crate) fn remember(connection: &mut Connection, admission: &Admission<'_>) {
    note_batches(connection, admission);
    let has_waited = connection.waits_for_peer();
    connection.admission = Some(KeptAdmission::new(admission));
    connection.peer_state = admission.state();
    if admission.state().takes_work() {
        connection.handlers = match connection.handlers {
            _ if has_waited => PeerHandlers::JustPrepared,
            PeerHandlers::Unprepared => PeerHandlers::Prepared,
            before => before,
        };
    }
}

/// Moves an accepted connection to its next phase after our admit was sent.
fn greeting_sent(core: &mut Core, index: ConnectionIx) {
    let moment = core.watch.moment();
    if !core.table.get(index).is_some_and(Connection::is_accepted) || !watch_transport(core, index) {
        return;
    }
    let Some(connection) = core.table.get_mut(index) else { return };
    match (connection.lane, core.topologies.get(connection.topology).is_mesh()) {
        (Lane::Application, false) => connection.enter(Phase::Admitted { has_opened: false }),
        (Lane::Application, true) => await_completion(connection),
        (Lane::Completion, _) => admit_completion(connection),
    }
    let (phase, peer) = (connection.phase(), connection.peer.clone());
    if let Some(peer) = &peer {
        core.table.bind_rid(index, peer.rid());
    }
    match (phase, peer) {
        (Phase::Admitted { .. }, Some(peer)) => core.explain(index, HostEvent::Admitted(peer)),
        (Phase::CompletionAdmitted, _) => return pair_admitted(core, index),
        _ => {}
    }
    core.timers.handshake(&moment, index);
}

/// Notes that a pair is admitted. The engine calls this after it has sent the admit on the pair's completion lane.
fn pair_admitted(core: &mut Core, completion: ConnectionIx) {
    let application = core.table.application_lane_of(completion);
    let Some(connection) = core.table.get_mut(application) else { return };
    if connection.phase() != Phase::AwaitingCompletion {
        return;
    }
    connection.enter(Phase::Admitted { has_opened: false });
    if let Some(peer) = connection.peer.clone() {
        core.explain(application, HostEvent::Admitted(peer));
    }
}

/// Notes that a hello is held until the older connection of its peer has ended.
pub(super) fn await_replacement(connection: &mut Connection) {
    connection.enter(Phase::AwaitingReplacement);
}

/// Notes that the application lane of a mesh pair is admitted. The completion lane comes next.
pub(super) fn await_completion(connection: &mut Connection) {
    connection.enter(Phase::AwaitingCompletion);
}

/// Notes that the completion lane of a mesh pair is admitted.
pub(super) fn admit_completion(connection: &mut Connection) {
    connection.enter(Phase::CompletionAdmitted);
}

/// Notes that an accepted connection is ended while its transport is still up.
pub(super) fn fence(connection: &mut Connection) {
    connection.enter(Phase::Ending(Ending::Fenced));
}

/// Makes a publisher ready at its first valid record, and starts its deadline.
pub(super) fn publisher_ready(core: &mut Core, index: ConnectionIx) {
    let moment = core.watch.moment();
    let Some(connection) = core.table.get(index) else { return };
    let Side::Dialled { intent } = connection.side else { return };
    let TopologyName::Fanout(channel) = &core.topologies.get(connection.topology).name else { return };
    let wanted = core.table.intent(intent);
    let source = Arc::new(PublisherInfo {
        channel: channel.clone(),
        endpoint: wanted.endpoint.clone(),
        rid: wanted.expected.rid.clone(),
        generation: wanted.expected.generation,
        certificate: core.certificate(connection),
        keeps_latest: matches!(&core.topologies.get(connection.topology).end, TopologyEnd::Subscriber(it) if it.latest_frames.is_some()),
    });
    core.table.intent_mut(intent).note_ready(moment.now);
    let Some(connection) = core.table.get_mut(index) else { return };
    let (topology, is_lost) = (connection.topology, connection.phase() == Phase::AwaitingRecord);
    connection.enter(Phase::Ready);
    connection.ready_at = Some(moment.now);
    connection.check = Some(core.liveness.begin_passive(index.number(), &moment));
    connection.source = Some(source.clone());
    core.topologies.get_mut(topology).totals.opened += 1;
    let has_filter = core.topologies.subscribing(topology).is_some_and(|state| !state.filters.is_empty());
    core.explain(index, HostEvent::PublisherReady { source, has_filter });
    if is_lost {
        transport_lost(core, index);
    }
}

/// Makes a connection ready after both sides have admitted each other on every lane. Before this host has
/// prepared its handlers, the connection only becomes admitted. Returns whether the connection is ready.
pub(super) fn opened(core: &mut Core, index: ConnectionIx) -> bool {
    if core.host.handlers != Handlers::Unprepared {
        make_ready(core, index);
        return true;
    }
    let Some(connection) = core.table.get_mut(index) else { return false };
    let Some(peer) = connection.peer.clone() else { return false };
    if !connection.awaits_readiness() {
        connection.enter(Phase::Admitted { has_opened: false });
        core.table.bind_rid(index, peer.rid());
        core.explain(index, HostEvent::Admitted(peer));
    }
    false
}

/// Handles a probe from a peer while this host still prepares its handlers. Meanwhile this host sends no
/// probes, so each probe of the peer starts the peer's deadline again.
pub(super) fn probed_early(core: &mut Core, index: ConnectionIx) {
    let moment = core.watch.moment();
    let Some(connection) = core.table.get_mut(index).filter(|each| each.is_accepted()) else { return };
    match connection.check {
        Some(key) => core.liveness.heard(key, &moment),
        None => connection.check = Some(core.liveness.begin_passive(index.number(), &moment)),
    }
}

/// Makes a connection ready: starts its deadline and sends the first probe at once.
fn make_ready(core: &mut Core, index: ConnectionIx) {
    stop_liveness_checks(core, index);
    let moment = core.watch.moment();
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(peer) = connection.peer.clone() else { return };
    let is_new = !connection.awaits_readiness();
    connection.enter(Phase::Ready);
    connection.ready_at = Some(moment.now);
    let (key, id) = core.liveness.begin(index.number(), &moment);
    connection.check = Some(key);
    core.topologies.get_mut(connection.topology).totals.opened += 1;
    if let Side::Dialled { intent } = connection.side {
        core.table.intent_mut(intent).note_ready(moment.now);
        core.table.bind_rid(index, peer.rid());
    }
    if is_new {
        core.explain(index, HostEvent::Admitted(peer.clone()));
    }
    core.explain(index, HostEvent::Ready(peer));
    emit_state(core, index, HostState::Serving);
    watch_completion(core, index, key);
    // Where `liveness` judges, TCP must not.
    for lane in core.table.pair(index).filter_map(|it| core.table.get(it)).filter(|it| it.check.is_some()) {
        core.table.socket(lane.socket).inspect(|socket| core.io.note_judged(socket.id));
    }
    send_probe(core, index, id);
}

/// Notifies this host if the state of a ready peer is no longer `before`.
pub(super) fn emit_state(core: &mut Core, index: ConnectionIx, before: HostState) {
    let Some(connection) = core.table.get(index).filter(|connection| connection.is_live()) else { return };
    let (peer, state) = (connection.peer.clone(), connection.peer_state);
    if let Some(peer) = peer.filter(|_| state != before) {
        core.explain(index, HostEvent::StateChanged { peer, state });
    }
}

/// Handles the end of a connection's transport. The remaining records of an admitted connection are delivered
/// before the host is notified.
pub(crate) fn transport_lost(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index) else { return };
    let (phase, is_dialled) = (connection.phase(), connection.intent().is_some());
    let application = core.table.application_lane_of(index);
    let is_dial = matches!(phase, Phase::Dialling | Phase::HelloSent | Phase::AwaitingRecord);
    match phase {
        _ if is_dial && has_unread_publications(core, index) => {
            core.table.get_mut(index).into_iter().for_each(|it| it.enter(Phase::AwaitingRecord));
        }
        Phase::Admitted { .. }
        | Phase::CompletionAdmitted
        | Phase::Ready
        | Phase::Ending(Ending::Confirming(_)) => {
            if core.table.get(application).is_some_and(Connection::stands) {
                half_close(core, application, LostReason::Transport);
            } else {
                end_as(core, application, LostReason::Transport, Failure::Unreachable);
            }
        }
        Phase::Ending(Ending::HalfClosed(_) | Ending::AwaitingSweep(_)) => {}
        Phase::Dialling | Phase::HelloSent | Phase::AwaitingRecord | Phase::AwaitingCompletion
            if is_dialled =>
        {
            end(core, index, End::Failed(Failure::Unreachable));
        }
        _ => end(core, index, End::Unadmitted),
    }
    if let Some(remains) = core.table.get_mut(index).and_then(Connection::remains_mut) {
        remains.transport_is_lost = true;
    }
}

/// Returns whether libzmq holds records of a publisher. If its connection ends before the first of them was read, that
/// record still decides whether the publisher was ready.
fn has_unread_publications(core: &mut Core, index: ConnectionIx) -> bool {
    let Some(connection) = core.table.get(index) else { return false };
    let is_fanout = matches!(core.topologies.get(connection.topology).name, TopologyName::Fanout(_));
    let socket = core.table.socket(connection.socket).map(|entry| entry.id);
    is_fanout && socket.is_some_and(|socket| core.io.refresh(socket))
}

/// Begins or changes the confirmed close of a connection, or with `None` takes it back.
pub(super) fn set_close(connection: &mut Connection, close: Option<ConfirmedClose>) {
    if let Some(half_closed) = connection.half_closed_mut() {
        half_closed.close = close;
    } else if !connection.has_ended() {
        connection.enter(match (close, connection.lane) {
            (Some(close), _) => Phase::Ending(Ending::Confirming(close)),
            (None, Lane::Application) => Phase::Ready,
            (None, Lane::Completion) => Phase::CompletionAdmitted,
        });
    }
}

/// Enters a stage in which no confirmation can reach the peer any more. So no drain may go on waiting for one.
fn enter_end(topologies: &mut Topologies, connection: &mut Connection, ending: Ending) {
    topologies.get_mut(connection.topology).deferring -= usize::from(connection.awaits_confirmation());
    connection.enter(Phase::Ending(ending));
}

/// Takes an admitted connection out of use, but still delivers its remaining records.
pub(crate) fn half_close(core: &mut Core, index: ConnectionIx, reason: LostReason) {
    stop_liveness_checks(core, index);
    egress::let_requests_pass(core, index);
    let now = core.clock.now();
    let until = core.watch.moment().watched.plus(LAST_READ_TIMEOUT);
    let soon = core.watch.moment().now.plus(HALF_CLOSED_PAUSE);
    for each in core.table.pair(index) {
        let Some(connection) = core.table.get_mut(each) else { continue };
        if let Some(half_closed) = connection.half_closed_mut() {
            // The peer's own word was among its last records, and says more than the end of the transport.
            half_closed.reason = reason;
            continue;
        }
        let half_closed = HalfClosed {
            reason,
            close: connection.confirmed_close().copied(),
            remains: Remains::default(),
            has_opened: connection.has_opened(),
            since: now,
            until,
            held_back_until: None,
            quiet_since: None,
            last_probe: LastProbe::Unsent,
            is_over: false,
            is_reported: false,
        };
        connection.watermark = None;
        enter_end(&mut core.topologies, connection, Ending::HalfClosed(half_closed));
        core.ends.half_closed.push(each);
        core.ends.half_closed_at = Some(soon.min(core.ends.half_closed_at.unwrap_or(soon)));
        core.ends.touch(connection);
        egress::emit_writable(core, each);
    }
}

/// Ends a connection and its pair now. Records that still arrive from it are dropped. If this host asked for
/// the end, the records that it has already sent to the peer still leave.
pub(crate) fn end(core: &mut Core, index: ConnectionIx, end: End) {
    let application = core.table.application_lane_of(index);
    let partner = core.table.get(application).and_then(|connection| connection.partner);
    // The close of a peer is the end that a confirmed close waits for.
    let end = match (end, core.table.get(application).and_then(Connection::confirmed_close)) {
        (End::Lost(LostReason::Transport | LostReason::Orderly | LostReason::Rejected(_)), Some(close)) => {
            End::Lost(close.reason)
        }
        _ => end,
    };
    let is_requested = matches!(end, End::Lost(LostReason::Closed | LostReason::Retired));
    let linger = if is_requested { Linger::Orderly } else { Linger::None };
    stop_liveness_checks(core, application);
    for (each, end) in [(Some(application), end), (partner, End::Unadmitted)] {
        let Some(each) = each else { continue };
        egress::flush_before_end(core, each);
        let Some(connection) = core.table.get_mut(each) else { continue };
        if !connection.awaits_sweep() {
            core.ends.forget(connection);
            let sweep = Sweep { end, linger, remains: connection.remains() };
            enter_end(&mut core.topologies, connection, Ending::AwaitingSweep(sweep));
            core.ends.closing.push_back(connection.id.index());
        }
    }
    egress::let_requests_pass(core, application);
}

/// Ends a connection. The reason is `lost` if the connection was admitted, and `failed` if the engine dialled
/// it and it was never admitted.
pub(crate) fn end_as(core: &mut Core, index: ConnectionIx, lost: LostReason, failed: Failure) {
    let application = core.table.application_lane_of(index);
    let Some(connection) = core.table.get(application) else { return };
    end(core, application, connection.ended_as(lost, failed));
}

/// Ends a connection that this host no longer needs.
pub(crate) fn end_locally(core: &mut Core, index: ConnectionIx, reason: LostReason) {
    let application = core.table.application_lane_of(index);
    if let Some(connection) = core.table.get(application) {
        end(core, application, local_end(connection, reason));
    }
}

/// Drops the failure of a connection attempt that has just ended. Call this if the host has changed the
/// intent, or if the engine must dial it again. The old failure must not reach the host or stop the next
/// attempt.
pub(crate) fn suppress_failure(table: &mut Table, index: ConnectionIx) {
    let Some(connection) = table.get_mut(index) else { return };
    if let Some(&sweep @ Sweep { end: End::Failed(_), .. }) = connection.sweep() {
        connection.enter(Phase::Ending(Ending::AwaitingSweep(Sweep { end: End::Unadmitted, ..sweep })));
    }
}

/// Returns the end of a connection that this host no longer needs. A half-closed connection keeps its reason.
/// The host gets no event for a loopback connection, or for a connection that was never admitted.
fn local_end(connection: &Connection, reason: LostReason) -> End {
    match connection.half_closed() {
        _ if matches!(connection.side, Side::Loopback) => End::Unadmitted,
        Some(half_closed) => End::Lost(half_closed.reason),
        None if connection.stands() => End::Lost(reason),
        None => End::Unadmitted,
    }
}

/// Refuses an accepted connection: sends the reason if the queue to the peer has a free slot, then ends it.
pub(crate) fn refuse(core: &mut Core, index: ConnectionIx, reason: RejectReason) {
    // `NotRequired` is no failure (contract §3).
    core.stats.counters.refused += u64::from(reason != RejectReason::NotRequired);
    if let Some(connection) = core.table.get(index) {
        let now = core.watch.moment().now;
        let topology = core.topologies.get_mut(connection.topology);
        topology.totals.refused.count(reason.name());
        core.logs.detail(
            now,
            About::Connection,
            format_args!("{}: a connection is refused: {reason}", topology.name),
        );
    }
    reject(core, index, reason);
    end_as(core, index, LostReason::Protocol, Failure::Refused(reason));
}

/// Refuses a hello. The connection may be fenced then, so the engine must learn of the end of its transport.
pub(crate) fn refuse_and_watch(core: &mut Core, index: ConnectionIx, reason: RejectReason) {
    refuse(core, index, reason);
    watch_transport(core, index);
}

/// Makes sure that the engine learns when the transport of an accepted connection ends. Returns false if it has ended. Only
/// a connection with a route needs this: a socket of its own reports its end.
pub(crate) fn watch_transport(core: &mut Core, index: ConnectionIx) -> bool {
    if core.table.get(index).is_none_or(|connection| connection.remains().transport_is_lost) {
        return false;
    }
    let gone = core.table.routes_of(index).and_then(|routes| routes.bind(index));
    if let Some(gone) = gone {
        transport_lost(core, gone);
    }
    gone != Some(index)
}

/// Sends a reject to an accepted connection, at most once a second. A dialled connection gets none: the
/// engine closes its socket.
pub(crate) fn reject(core: &mut Core, index: ConnectionIx, reason: RejectReason) {
    let now = core.watch.moment().now;
    let Some(connection) = core.table.get_mut(index) else { return };
    let is_told = connection.rejected.is_some_and(|at| now.since(at) < REJECT_INTERVAL);
    if is_told || !connection.is_accepted() {
        return;
    }
    connection.rejected = Some(now);
    // If the queue has no free slot, the reject is dropped. If libzmq has no route, the transport is gone.
    if egress::send_now(core, index, &Record::Reject(reason)) == Err(SendRefused::NoRoute) {
        transport_lost(core, index);
    }
}

/// Stops the probes and the deadlines of a connection and its pair.
fn stop_liveness_checks(core: &mut Core, index: ConnectionIx) {
    for lane in core.table.pair(index) {
        if let Some(key) = core.table.get_mut(lane).and_then(|connection| connection.check.take()) {
            core.liveness.end(key);
        }
    }
}

/// Closes a connection at the host's request.
pub(crate) fn close(core: &mut Core, index: ConnectionIx) {
    // Send the waiting records before the reject, because the peer drops every record that comes after it.
    for each in core.table.pair(index) {
        egress::flush_before_end(core, each);
    }
    reject(core, index, RejectReason::NotAdmitted);
    end(core, index, End::Lost(LostReason::Closed));
}

/// Ends a connection or a pair after a verdict.
pub(crate) fn deadline_passed(core: &mut Core, index: ConnectionIx, silence: Silence) {
    let index = core.table.application_lane_of(index);
    let Some(connection) = core.table.get_mut(index) else { return };
    if let Some(key) = connection.check.filter(|_| connection.is_silenced()) {
        core.liveness.end(key);
        connection.check = Some(core.liveness.begin_passive(index.number(), &core.watch.moment()));
        return;
    }
    let (is_live, topology) = (connection.is_live(), connection.topology);
    if connection.source.is_some() && !connection.has_beacon && connection.run.is_none() {
        plain::suspect(core, topology, Symptom::Silence);
    }
    reject(core, index, RejectReason::NotAdmitted);
    let reason = if is_live { LostReason::Silence(silence) } else { LostReason::NeverReady };
    end(core, index, End::Lost(reason));
}
