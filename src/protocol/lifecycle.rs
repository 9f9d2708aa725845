//! The state machine of a connection. Only this file changes a phase; `state::connection::phase` lists the allowed
//! transitions.
//!
//! **Opening.** The dialler sends a hello, the acceptor answers with an admit, and the dialler's first probe
//! (heartbeat) makes the connection ready. Hello and admit are both called *greetings*, and each carries an
//! *admission*: the sender's identity, state and limits. `handshake` decides whom to admit. A subscriber has no
//! handshake, and is ready with its publisher's first record.
//!
//! **Ending.** [`half_close`] takes a connection out of use, but still delivers what has arrived. [`end`] drops that,
//! too. Both only mark the connection, and `closing::teardown` frees it later (mark and sweep).
//!
//! Two rules hold throughout:
//!
//! * Nothing here frees a connection or calls the host. Any send can show that a transport is lost, even during a walk
//!   over the table or within a handler. For the same reason, a caller must check the phase again after a send.
//! * The two lanes of a mesh pair end together. The application lane stands for the pair: it has the peer, the requests
//!   and the events. The completion lane, which carries the replies, ends without an event.

mod admission;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use self::admission::{identify, remember};
use super::transfer::egress;
use crate::fanout::PublisherInfo;
use crate::flow::{Control, TransportLost};
use crate::io::{Linger, SendRefused};
use crate::liveness::{CheckKey, PEER_DEADLINE, Silence};
use crate::logs::About;
use crate::name::TopologyName;
use crate::protocol::plain::{self, Symptom};
use crate::state::Core;
use crate::state::connection::ending::{ConfirmedClose, End, Ending, HalfClosed, LastProbe, Remains, Sweep};
use crate::state::connection::phase::Phase;
use crate::state::connection::{Connection, Side};
use crate::state::events::HostEvent;
use crate::state::host::Handlers;
use crate::state::ids::ConnectionIx;
use crate::state::peer::{Failure, LostReason};
use crate::state::table::Table;
use crate::state::topology::{Topologies, TopologyEnd};
use crate::wire::{HostState, Lane, ProbeId, Record, RejectReason};

/// The longest watched time for which the engine reads a half-closed connection whose transport is still up. With less,
/// a network delay that a ready connection survives would cut off the last records. With more, a peer that keeps
/// sending would delay its `Event::Lost` and its own successor for longer.
pub(super) const LAST_READ_TIMEOUT: Duration = PEER_DEADLINE;

/// How long a half-closed connection must deliver nothing before it ends, in real time. libzmq's I/O thread reports the
/// end before it hands over the last records, and the kernel can preempt the thread in between. With four busy loops on
/// two processors, a wait of 5 ms loses the last records in 16 of 160 runs of one test, and 25 ms in none of 80. A
/// longer wait delays `Event::Lost`.
pub(super) const HALF_CLOSED_QUIET_TIME: Duration = Duration::from_millis(25);
/// The least clock time between two rejects to the same connection. With less, a flood of invalid records would draw
/// more answers. With more, a peer whose reject was dropped would learn later that its connection has ended.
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

/// Sends a control record, now or as soon as the socket has room and the connection's phase allows it.
pub(crate) fn send_control(core: &mut Core, index: ConnectionIx, kind: Control) {
    if let Some(connection) = core.table.get_mut(index) {
        connection.queue.controls.insert(kind);
        flush(core, index);
    }
}

/// Sends a probe that is due. If the socket is full, the probe stays queued, and `liveness` learns that the peer has
/// not been asked yet.
pub(crate) fn send_probe(core: &mut Core, index: ConnectionIx, id: u64) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(key) = connection.check else { return };
    connection.control.probe = ProbeId::new(id);
    send_control(core, index, Control::Probe);
    if core.table.get(index).is_some_and(|each| each.queue.controls.contains(Control::Probe)) {
        core.liveness.refused(key);
    }
}

/// Sends a probe outside the regular interval, past the send queue. If the socket is full, the probe is dropped.
pub(super) fn send_extra_probe(core: &mut Core, index: ConnectionIx, id: u64) {
    let Some(probe) = ProbeId::new(id) else { return };
    let Some(connection) = core.table.get_mut(index) else { return };
    // The probe may overtake any record from serial 1 on, so its ACK must confirm none.
    connection.ledger.note_probe_sent(id, Some(1));
    if egress::send_now(core, index, &Record::LivenessProbe(probe)) == Err(SendRefused::NoRoute) {
        transport_lost(core, index);
    }
}

/// Returns the partner of an application lane that is admitted and has not ended.
fn completion_lane(core: &Core, index: ConnectionIx) -> Option<&Connection> {
    let application = core.table.get(index).filter(|connection| connection.stands())?;
    core.table.get(application.partner?)
}

/// Sends a grant on the completion lane in answer to a probe on the application lane. A completion lane has no probes,
/// so without this an idle one would fail unseen, and a NAT would forget it.
pub(super) fn grant_on_completion(core: &mut Core, index: ConnectionIx) {
    if let Some(lane) = completion_lane(core, index).filter(|lane| lane.has_credit()) {
        send_control(core, lane.id.index(), Control::Grant);
    }
}

/// Keeps a completion lane without credit alive by repeating our update. An update can be large, so it is sent with our
/// own probes and not in answer to the peer's, which could otherwise amplify traffic.
pub(super) fn repeat_update_on_completion(core: &mut Core, index: ConnectionIx) {
    if let Some(lane) = completion_lane(core, index).filter(|lane| !lane.has_credit()) {
        send_control(core, lane.id.index(), Control::Update);
    }
}

/// Starts the liveness deadline of a pair's completion lane, if the peer has promised to answer each probe there.
/// `probes` is the check of the application lane.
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
    let topology = connection.topology;
    let needs_identity = connection.bound_as.is_some();
    // Fanout has no handshake, so a publisher gets no hello.
    if core.topologies.get(topology).body.is_some() {
        send_control(core, index, Control::Greeting);
    }
    // A plain ROUTER lacks the identity by which a mesh node addresses its hello, so that send ends the connection.
    if needs_identity && core.table.get(index).is_some_and(Connection::has_ended) {
        plain::suspect(core, topology, Symptom::WrongType);
    }
}

/// Moves an accepted connection to its next phase after our admit was sent.
fn greeting_sent(core: &mut Core, index: ConnectionIx) {
    let moment = core.watch.moment();
    if !core.table.get(index).is_some_and(Connection::is_accepted) {
        return;
    }
    let is_transport_up = watch_transport(core, index);
    if !is_transport_up {
        return;
    }
    let Some(connection) = core.table.get_mut(index) else { return };
    match (connection.lane, core.topologies.get(connection.topology).is_mesh()) {
        (Lane::Application, false) => connection.enter(Phase::Admitted { has_opened: false }),
        (Lane::Application, true) => await_completion(connection),
        (Lane::Completion, _) => admit_completion(connection),
    }
    let phase = connection.phase();
    let peer = connection.peer.clone();
    if let Some(peer) = &peer {
        core.table.bind_rid(index, peer.rid());
    }
    match (phase, peer) {
        (Phase::Admitted { .. }, Some(peer)) => core.explain(index, HostEvent::Admitted(peer)),
        // The handshake timer of the application lane covers the whole pair.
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
    let subscriber = core.topologies.get(connection.topology);
    let TopologyName::Fanout(channel) = &subscriber.name else { return };
    let TopologyEnd::Subscriber(state) = &subscriber.end else { return };
    let wanted = core.table.intent(intent);
    let source = Arc::new(PublisherInfo {
        channel: channel.clone(),
        endpoint: wanted.endpoint.clone(),
        rid: wanted.expected.rid.clone(),
        generation: wanted.expected.generation,
        certificate: core.certificate(connection),
        keeps_latest: state.settings().keeps_latest(),
        has_backpressure: state.settings().has_backpressure,
        run: connection.run(),
    });
    core.table.intent_mut(intent).note_ready(moment.now);
    let Some(connection) = core.table.get_mut(index) else { return };
    let topology = connection.topology;
    let is_lost = connection.phase() == Phase::AwaitingRecord;
    connection.enter(Phase::Ready);
    connection.ready_at = Some(moment.now);
    connection.check = Some(core.liveness.begin_passive(index.number(), &moment));
    if let Some(feed) = &mut connection.feed {
        feed.set_source(source.clone());
    }
    core.topologies.get_mut(topology).totals.opened += 1;
    let has_filter = core.topologies.subscribing(topology).is_some_and(|state| !state.filters().is_empty());
    core.explain(index, HostEvent::PublisherReady { source, has_filter, medium: core.medium(index) });
    // `transport_lost` has put off the end until this record. Now the connection can half-close, and deliver the rest.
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
    // `probed_early` may have started a passive check.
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
    if let Some(topology) =
        core.table.get(index).filter(|it| !it.is_accepted()).map(|it| core.topologies.get_mut(it.topology))
    {
        core.sending.starts += u64::from(topology.started_at.is_none());
        topology.started_at.get_or_insert(core.watch.moment().now);
    }
    core.explain(index, HostEvent::Ready { peer, medium: core.medium(index) });
    // The host assumes that a ready peer serves, unless it is told otherwise.
    emit_state(core, index, HostState::Serving);
    watch_completion(core, index, key);
    note_judged_sockets(core, index);
    send_probe(core, index, id);
}

/// Tells `io` which lanes have a liveness deadline. Under the cap of `retransmission`, TCP could otherwise give up on
/// the peer before that deadline.
fn note_judged_sockets(core: &mut Core, index: ConnectionIx) {
    let lanes = core.table.pair(index).filter_map(|lane| core.table.get(lane));
    for lane in lanes.filter(|lane| lane.check.is_some()) {
        if let Some(socket) = core.table.socket(lane.socket) {
            core.io.note_peer_deadline(socket.id);
        }
    }
}

/// Notifies this host if the state of a ready peer is no longer `before`.
pub(super) fn emit_state(core: &mut Core, index: ConnectionIx, before: HostState) {
    let Some(connection) = core.table.get(index).filter(|connection| connection.is_live()) else { return };
    let state = connection.peer_state;
    if state == before {
        return;
    }
    if let Some(peer) = connection.peer.clone() {
        core.explain(index, HostEvent::StateChanged { peer, state });
    }
}

/// Handles the end of a connection's transport. The remaining records of an admitted connection are delivered
/// before the host is notified.
pub(crate) fn transport_lost(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index) else { return };
    let phase = connection.phase();
    let is_dialled = connection.intent().is_some();
    let application = core.table.application_lane_of(index);
    match phase {
        Phase::Dialling | Phase::HelloSent | Phase::AwaitingRecord
            if has_unread_publications(core, index) =>
        {
            if let Some(connection) = core.table.get_mut(index) {
                connection.enter(Phase::AwaitingRecord);
            }
        }
        Phase::Admitted { .. }
        | Phase::CompletionAdmitted
        | Phase::Ready
        | Phase::Ending(Ending::Confirming(_)) => {
            // A completion lane can be admitted while its application lane is not. Such a pair has nothing to deliver.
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
        // An accepted connection that was never admitted, or a fenced one, which the sweep can now free.
        _ => end(core, index, End::Unadmitted),
    }
    // Only this lane's transport is known to be gone. The sweep must still close or fence its partner.
    if let Some(remains) = core.table.get_mut(index).and_then(Connection::remains_mut) {
        remains.transport_is_lost = true;
    }
}

/// Returns whether a subscriber's socket has unread records. libzmq can report a disconnect before the first of them is
/// read. Failing the dial then would lose all that a short-lived publisher has sent.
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

/// Enters a stage in which no confirmation can reach the peer any more. Removes the connection from the topology's
/// count of those with deferred confirmations, or a drain would go on waiting for it.
fn enter_end(topologies: &mut Topologies, connection: &mut Connection, ending: Ending) {
    topologies.get_mut(connection.topology).deferring -= usize::from(connection.awaits_confirmation());
    connection.enter(Phase::Ending(ending));
}

/// Takes an admitted connection and its partner out of use, but still delivers their remaining records.
/// `closing::half_close` decides when the last one has come. A second call only replaces the reason.
pub(crate) fn half_close(core: &mut Core, index: ConnectionIx, reason: LostReason) {
    stop_liveness_checks(core, index);
    // Requests that are held until their replies have room would now wait for ever.
    egress::resume_requests(core, index);
    let now = core.clock.now();
    let until = core.watch.moment().watched.plus(LAST_READ_TIMEOUT);
    let review_at = core.watch.moment().now.plus(HALF_CLOSED_QUIET_TIME);
    for each in core.table.pair(index) {
        let Some(connection) = core.table.get_mut(each) else { continue };
        if let Some(half_closed) = connection.half_closed_mut() {
            // A later reason is better informed. For example, the peer's notice of its stop was among its last records.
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
        // A watermark left by a verdict or a handshake time-out may lie before the last records.
        connection.watermark = None;
        enter_end(&mut core.topologies, connection, Ending::HalfClosed(half_closed));
        core.ends.half_closed.push(each);
        core.ends.half_closed_at = Some(review_at.min(core.ends.half_closed_at.unwrap_or(review_at)));
        core.ends.touch(connection);
        egress::emit_writable(core, each);
        super::watching::lose_peer(core, each);
    }
}

/// Ends a connection and its pair now. Records that still arrive from it are dropped. If this host asked for
/// the end, the records that it has already sent to the peer still leave.
pub(crate) fn end(core: &mut Core, index: ConnectionIx, end: End) {
    let application = core.table.application_lane_of(index);
    let partner = core.table.get(application).and_then(|connection| connection.partner);
    // During a confirmed close, the peer's close is the expected answer. The host gets the reason for our own close.
    let end = match (end, core.table.get(application).and_then(Connection::confirmed_close)) {
        (End::Lost(LostReason::Transport | LostReason::Orderly | LostReason::Rejected(_)), Some(close)) => {
            End::Lost(close.reason)
        }
        _ => end,
    };
    let is_requested = matches!(end, End::Lost(LostReason::Closed | LostReason::Retired));
    // Under TLS, an alert follows a publisher's stop notice. If that stayed unread, the close would reset the connection,
    // and the publisher would take its last records for lost.
    let source = core.table.get(application).and_then(Connection::source);
    let awaits_alert =
        end == End::Lost(LostReason::Orderly) && source.is_some_and(|it| it.certificate.is_some());
    let linger = if is_requested || awaits_alert { Linger::Orderly } else { Linger::None };
    stop_liveness_checks(core, application);
    queue_for_sweep(core, application, end, linger);
    if let Some(completion) = partner {
        // The host gets one event for the pair.
        queue_for_sweep(core, completion, End::Unadmitted, linger);
    }
    egress::resume_requests(core, application);
}

/// Flushes one lane for the last time, and marks it for the sweep. If it is marked already, its first `end` stays.
fn queue_for_sweep(core: &mut Core, index: ConnectionIx, end: End, linger: Linger) {
    egress::flush_before_end(core, index);
    let Some(connection) = core.table.get_mut(index) else { return };
    if !connection.awaits_sweep() {
        core.ends.forget(connection);
        let sweep = Sweep { end, linger, remains: connection.remains() };
        enter_end(&mut core.topologies, connection, Ending::AwaitingSweep(sweep));
        core.ends.closing.push_back(connection.id.index());
    }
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

/// Makes sure that the engine learns when the transport of an accepted connection ends. Returns false if it has ended.
///
/// A listener of libzmq reports a disconnect only by file descriptor, so this binds the connection to its descriptor. A
/// connection with a socket of its own needs nothing.
pub(crate) fn watch_transport(core: &mut Core, index: ConnectionIx) -> bool {
    if core.table.get(index).is_none_or(|connection| connection.remains().transport_is_lost) {
        return false;
    }
    // Binding can show that this connection is gone, or an older one that had the same file descriptor.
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

/// Ends a connection or a pair after a verdict: `liveness` has declared its peer dead.
pub(crate) fn deadline_passed(core: &mut Core, index: ConnectionIx, silence: Silence) {
    let index = core.table.application_lane_of(index);
    let Some(connection) = core.table.get_mut(index) else { return };
    // A plain PUB socket has no beacons, so it must fall silent once our drain has cancelled its filters. A verdict
    // would report a loss where there is none, so restart the deadline.
    if connection.feed_is(|feed| feed.has_ended() && feed.may_be_plain())
        && let Some(key) = connection.check
    {
        core.liveness.end(key);
        connection.check = Some(core.liveness.begin_passive(index.number(), &core.watch.moment()));
        return;
    }
    let is_live = connection.is_live();
    let topology = connection.topology;
    if connection.feed_is(|feed| feed.source().is_some() && feed.may_be_plain()) {
        plain::suspect(core, topology, Symptom::Silence);
    }
    reject(core, index, RejectReason::NotAdmitted);
    let reason = if is_live { LostReason::Silence(silence) } else { LostReason::NeverReady };
    end(core, index, End::Lost(reason));
}
