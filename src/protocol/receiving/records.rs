//! The effect of each service record in each phase of a connection (contract §3, WIRE.md). Service records are all
//! records that ClientServer and RouteMesh exchange. This file has the rules that ClientServer and RouteMesh
//! share. `client_server.rs` and `mesh.rs` have the others.

use super::acks;
use crate::flow::{Assembly, Control, CreditKind};
use crate::io::Received;
use crate::logs::About;
use crate::protocol::handshake::{client_server, mesh, replacement};
use crate::protocol::last_call;
use crate::protocol::transfer::{confirmation, credit, egress};
use crate::protocol::{calls, deadlines, lifecycle};
use crate::requests::deadlines::StatusNanos;
use crate::requests::incoming::ReplyToken;
use crate::requests::outgoing::RequestId;

use crate::protocol::plain::{self, Symptom};
use crate::state::Core;
use crate::state::connection::ending::{Ending, LastProbe};
use crate::state::connection::phase::Phase;
use crate::state::connection::{Connection, PeerHandlers, Side};
use crate::state::ids::ConnectionIx;
use crate::state::peer::{Failure, LostReason};
use crate::state::stats::totals::{DECLINED, REPLIED};
use crate::state::topology::Topologies;
use crate::wire::batch;
use crate::wire::credit::{cost, is_charged};
use crate::wire::{
    Admission, AdmissionChange, Allowed, Command, DeclineReason, HostState, Lane, MAGIC, Name, Outcome,
    Record, RejectReason, Sender, TopologyKind,
};

/// What the turn must pass to the host for a record.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ForHost<'a> {
    Nothing,
    /// Pass the parts to the host as a message, to this channel or to the node itself.
    Message(Option<Name<'a>>),
    /// Pass the parts to the host as a request, to this channel or to the node itself.
    Request(Option<Name<'a>>, ReplyToken, StatusNanos),
    /// Pass the parts to the host as the answer to its request.
    Answer(RequestId, Outcome),
    /// The last fragment of a large record has arrived. Take the connection's assembly, and pass it to [`dispatch`].
    Assembled,
}

/// A protocol error: the record is not allowed in this phase, from this side, or with this content.
struct Violation;

type Handled<'a> = Result<ForHost<'a>, Violation>;

/// Handles a record that is not for the host, and has cost no credit.
pub(super) fn take_control(core: &mut Core, index: ConnectionIx, received: &Received<'_>) {
    let Some(connection) = core.table.get_mut(index) else { return };
    connection.note_record(core.watch.moment().now);
    core.ends.touch(connection);
    let for_host = dispatch(core, index, received);
    debug_assert_eq!(for_host, ForHost::Nothing);
}

/// Counts a record, and handles it if it is a valid application record on a ready connection. Any other must go to [`dispatch`].
#[inline]
pub(crate) fn take_payload<'a>(
    core: &mut Core,
    index: ConnectionIx,
    received: &Received<'a>,
) -> Option<ForHost<'a>> {
    let connection = core.table.get_mut(index)?;
    if matches!(Command::of_head(received.head), Some(Command::NodeSend | Command::ChannelSend))
        && takes_fast_path(&core.topologies, connection, received)
    {
        count_fast_path(core, index, true);
        refund_fast_path(core, index, cost(received.bytes, received.parts.len()));
        return Some(ForHost::Message(Record::channel_of(received.head)));
    }
    connection.note_record(core.watch.moment().now);
    core.ends.touch(connection);
    if connection.has_credit() && is_charged(received.head) {
        credit::refund(&mut core.sending, connection, cost(received.bytes, received.parts.len()));
    }
    let record =
        Record::parse_payload(Command::of_head(received.head)?, received.head, received.parts.len())?;
    let fits = !received.exceeds(core.topologies.get(connection.topology).bytes_max as usize);
    if !(fits && connection.is_live() && is_allowed(&core.topologies, connection, &record)) {
        return None;
    }
    let for_host = handle_application(core, index, &record);
    if record.is_message() {
        note_message(core, index, &for_host, received.head);
    }
    Some(for_host)
}

/// Counts a message, and remembers its head if the host gets it.
fn note_message(core: &mut Core, index: ConnectionIx, for_host: &ForHost<'_>, head: &[u8]) {
    if let Some(connection) = core.table.get_mut(index) {
        let is_handled = matches!(for_host, ForHost::Message(_));
        confirmation::count_message(&mut core.sending, connection, is_handled, core.watch.moment().now);
        if is_handled {
            connection.keep_head(head);
        }
    }
}

/// Returns whether a record is a message with the head of the last one. While the connection is in use and the
/// host takes work, a repeated head always has the same meaning.
#[inline]
pub(crate) fn takes_fast_path(
    topologies: &Topologies,
    connection: &Connection,
    received: &Received<'_>,
) -> bool {
    let topology = topologies.get(connection.topology);
    connection.is_fast_path_head(received.head)
        && connection.is_in_use()
        && topology.body.as_ref().is_some_and(|body| body.state().takes_work())
        && !received.parts.is_empty()
        && !received.exceeds(topology.bytes_max as usize)
}

/// Counts such a message. The first of a run lists the confirmation for all.
#[inline]
pub(crate) fn count_fast_path(core: &mut Core, index: ConnectionIx, is_first: bool) {
    let (now, Some(connection)) = (core.watch.moment().now, core.table.get_mut(index)) else { return };
    connection.ledger.taken += 1;
    if is_first {
        connection.last_received = Some(now);
        confirmation::count_message(&mut core.sending, connection, true, now);
    } else {
        connection.ledger.dispositions.add(true);
        connection.ledger.owes_confirmation = connection.has_credit();
    }
}

/// Returns the credit for such messages.
#[inline]
pub(crate) fn refund_fast_path(core: &mut Core, index: ConnectionIx, cost: u64) {
    if let Some(connection) = core.table.get_mut(index).filter(|it| it.has_credit()) {
        credit::refund(&mut core.sending, connection, cost);
    }
}

/// Returns the size of the largest record that a connection may bring.
pub(crate) fn bytes_max(core: &Core, index: ConnectionIx) -> usize {
    let limit =
        core.table.get(index).map_or(0, |connection| core.topologies.get(connection.topology).bytes_max);
    if limit == 0 { usize::MAX } else { limit as usize }
}

/// Parses a record and handles it as the connection's phase demands.
#[inline(never)]
pub(crate) fn dispatch<'a>(core: &mut Core, index: ConnectionIx, received: &Received<'a>) -> ForHost<'a> {
    let Some(connection) = core.table.get(index) else { return ForHost::Nothing };
    let (phase, topology) = (connection.phase(), connection.topology);
    let bytes_max = core.topologies.get(topology).bytes_max as usize;
    let parsed = Record::parse(received.head, received.parts.len());
    if let Phase::Ending(ending @ (Ending::AwaitingSweep(_) | Ending::Fenced)) = phase {
        let has_stopped = core.state_in(connection.topology) == HostState::Stopped;
        count_unadmitted(core, received.head);
        // After a stop, a reject could overtake the update that says so on the other lane of a pair.
        if ending == Ending::Fenced && !has_stopped && !matches!(parsed, Ok(Record::Reject(_))) {
            lifecycle::reject(core, index, RejectReason::NotAdmitted);
        }
        // A mesh node may wait for our close, but libzmq's listener stays open until all other peers are done.
        if has_stopped && matches!(parsed, Ok(Record::LivenessProbe(LastProbe::ID))) {
            let _ = egress::send_now(core, index, &Record::LivenessAck(LastProbe::ID));
        }
        return ForHost::Nothing;
    }
    // libzmq can bring the last calls of a connection after its end, as those of an unknown route.
    if phase == Phase::AwaitingHello
        && (batch::is_batch(received.head) || batch::is_application(received.head))
    {
        core.stats.counters.unadmitted += u64::from(batch::records_in(received.head));
    }
    if is_of_plain_socket(phase, received.head) {
        plain::suspect(core, topology, Symptom::NoGreeting);
    }
    let record = match &parsed {
        Ok(record) => record,
        Err(error) => {
            core.log_detail(About::Record, format_args!("malformed: {error}"));
            protocol_error(core, index, RejectReason::for_malformed(received.head, error));
            return ForHost::Nothing;
        }
    };
    let taken = match phase {
        // The admission of a mesh node grows with its channels, and is sent before the limit is known.
        _ if received.exceeds(bytes_max)
            && !(received.parts.is_empty() && core.topologies.get(topology).is_mesh()) =>
        {
            Err(Violation)
        }
        _ if matches!(record, Record::Fragment) => {
            handle_fragment(core, index, received.parts.get(0).unwrap_or_default(), bytes_max)
        }
        Phase::Ready | Phase::CompletionAdmitted | Phase::Ending(_) => {
            handle_established(core, index, record)
        }
        Phase::Admitted { .. } | Phase::AwaitingCompletion => handle_opening(core, index, record),
        Phase::AwaitingHello => handle_hello(core, index, record),
        Phase::HelloSent => handle_hello_answer(core, index, record),
        // In `Dialling` the engine has sent no hello, so any record is a protocol error. While a hello is
        // held, its connection must send nothing else.
        Phase::Dialling | Phase::AwaitingRecord | Phase::AwaitingReplacement => Err(Violation),
    };
    if let (Ok(for_host), true) = (&taken, record.is_message()) {
        note_message(core, index, for_host, received.head);
    }
    taken.unwrap_or_else(|Violation| {
        // A reject is never answered (WIRE.md).
        let is_reject = matches!(record, Record::Reject(_));
        protocol_error(core, index, (!is_reject).then_some(RejectReason::NotAdmitted));
        ForHost::Nothing
    })
}

fn is_of_plain_socket(phase: Phase, head: &[u8]) -> bool {
    // An echo service returns our own hello.
    matches!(phase, Phase::AwaitingHello | Phase::Dialling | Phase::HelloSent) && !head.starts_with(&MAGIC)
        || phase == Phase::HelloSent && Command::of_head(head) == Some(Command::Hello)
}

/// Counts the records of a frame that is dropped unopened.
pub(super) fn count_unadmitted(core: &mut Core, head: &[u8]) {
    core.stats.counters.unadmitted += u64::from(batch::records_in(head));
}

/// Returns whether this record may arrive on a connection in use, or on a half-closed one.
#[inline(always)]
fn is_allowed(topologies: &Topologies, connection: &Connection, record: &Record<'_>) -> bool {
    let fits_lane = matches!(connection.side, Side::Loopback)
        || match record.allowed(topology_kind(topologies, connection), connection.lane, sender(connection)) {
            Allowed::Yes => true,
            // The peer sent the record while the pair was opening. The monitor reported the disconnect before the
            // record was read.
            Allowed::BeforeCompletion => connection.half_closed().is_some(),
            Allowed::No => {
                connection.calls.is_extended
                    && matches!(record, Record::ChannelSend { .. })
                    && connection.lane == Lane::Application
            }
        };
    // Refuse application records until the opening probe has arrived, even if the transport has already ended.
    fits_lane
        && (!record.carries_payload() || connection.has_opened() && connection.assembly.is_none())
        && (!record.needs_credit() || connection.has_credit())
        && (!matches!(record, Record::TimedRequest { .. } | Record::Cancel(_))
            || connection.calls.is_extended)
        && (!matches!(record, Record::Reclaim | Record::Release(_))
            || connection.window.credit_kind == CreditKind::Returnable)
}

/// Handles a record on a connection in use, or on a half-closed one.
fn handle_established<'a>(core: &mut Core, index: ConnectionIx, record: &Record<'a>) -> Handled<'a> {
    if core.table.get(index).is_some_and(|connection| !is_allowed(&core.topologies, connection, record)) {
        return Err(Violation);
    }
    let Some(connection) = core.table.get_mut(index) else { return Ok(ForHost::Nothing) };
    match *record {
        Record::LivenessProbe(id) => {
            connection.note_probe();
            connection.control.ack = Some(id);
            if connection.window.has_unreported_progress() {
                connection.queue.controls.insert(Control::Grant);
            }
            lifecycle::send_control(core, index, Control::Ack);
            lifecycle::grant_on_completion(core, index);
        }
        Record::LivenessAck(id) => acks::answered(core, index, id.get()),
        Record::Grant(ref grant) => {
            return credit::apply(core, index, grant).then_some(ForHost::Nothing).ok_or(Violation);
        }
        Record::Reclaim => {
            connection.queue.controls.insert(Control::Release);
            egress::flush_soon(&mut core.sending, connection);
        }
        Record::Release(cost) => {
            return credit::take_back(core, index, cost).then_some(ForHost::Nothing).ok_or(Violation);
        }
        Record::Closing if connection.window.is_closing => {}
        Record::Closing => {
            connection.window.is_closing = true;
            credit::grant_soon(&mut core.sending, connection);
            if connection.lane == Lane::Application {
                last_call::answer(core, index, last_call::CLOSING);
                egress::emit_writable(core, index);
            }
        }
        Record::Cancel(body) => deadlines::given_up(core, index, body),
        Record::LastCall { revision, records } => last_call::answered(connection, revision, records),
        Record::Update(ref admission) => return handle_update(core, index, admission),
        Record::Reject(reason) => {
            peer_ended(core, index, LostReason::Rejected(reason), Failure::Refused(reason));
        }
        // An admitted connection gets no second greeting.
        Record::Hello(_) | Record::Admit(_) | Record::Fragment => return Err(Violation),
        Record::NodeSend
        | Record::NodeRequest { .. }
        | Record::ChannelSend { .. }
        | Record::ChannelRequest { .. }
        | Record::TimedRequest { .. }
        | Record::Reply { .. } => return Ok(handle_application(core, index, record)),
    }
    Ok(ForHost::Nothing)
}

/// Handles a message, a request or a reply.
#[inline]
fn handle_application<'a>(core: &mut Core, index: ConnectionIx, record: &Record<'a>) -> ForHost<'a> {
    let Some(connection) = core.table.get_mut(index) else { return ForHost::Nothing };
    connection.ledger.taken += u64::from(connection.numbers(record));
    // A pair's requests belong to its application lane, whichever lane brought this record.
    let (number, owner) = (connection.topology, core.table.application_lane_of(index));
    let state = core.state_in(number);
    if record.carries_new_work() && !state.takes_work() && refuse_work(core, owner, state, *record) {
        return ForHost::Nothing;
    }
    let topology = core.topologies.get_mut(number);
    if let Some((correlation, channel, millis)) = record.request() {
        if channel.is_none_or(|channel| topology.serves(channel)) {
            return deadlines::open(core, owner, correlation, millis)
                .map_or(ForHost::Nothing, |(token, status)| ForHost::Request(channel, token, status));
        }
        calls::decline(core, owner, correlation, DeclineReason::NotFound);
        return ForHost::Nothing;
    }
    if let (Record::Reply { .. }, Some(connection)) = (record, core.table.get_mut(owner)) {
        connection.calls.timed_out = 0;
    }
    match *record {
        Record::NodeSend => return ForHost::Message(None),
        Record::ChannelSend { channel } if topology.serves(channel) => {
            return ForHost::Message(Some(channel));
        }
        Record::ChannelSend { .. } => core.stats.counters.misdirected += 1,
        Record::Reply { correlation, outcome } => match core
            .requests
            .complete(correlation.get(), owner.number())
        {
            Some(request) => {
                topology.totals.completed.count(if outcome == Outcome::Reply { REPLIED } else { DECLINED });
                return ForHost::Answer(request, outcome);
            }
            None => core.stats.counters.late_replies += 1,
        },
        _ => {}
    }
    ForHost::Nothing
}

/// Handles a fragment of a large record. The first fragment announces the record, which is checked at once.
fn handle_fragment<'a>(core: &mut Core, index: ConnectionIx, bytes: &[u8], bytes_max: usize) -> Handled<'a> {
    let connection =
        core.table.get(index).filter(|each| each.has_credit() && each.may_bring_work()).ok_or(Violation)?;
    let mut begun = None;
    if connection.assembly.is_none() {
        let (head, parts, size) = batch::read_preamble(bytes).ok_or(Violation)?;
        let record = Record::parse(head, parts).map_err(|_| Violation)?;
        let fits =
            size.saturating_add(head.len()) <= if bytes_max == 0 { u32::MAX as usize } else { bytes_max };
        if !fits || !record.carries_payload() || !is_allowed(&core.topologies, connection, &record) {
            return Err(Violation);
        }

        begun = Some(Assembly::begin(bytes, size, record.request().is_some(), core.io.pool()));
    }
    let connection = core.table.get_mut(index).ok_or(Violation)?;
    // No other application record may come between the fragments, so none may skip the check for that.
    connection.last_head.clear();
    let assembly = match begun {
        Some(begun) => connection.assembly.insert(begun),
        None => connection
            .assembly
            .as_mut()
            .and_then(|it| it.add(bytes, core.io.pool()).then_some(it))
            .ok_or(Violation)?,
    };
    Ok(if assembly.is_complete() { ForHost::Assembled } else { ForHost::Nothing })
}

/// Refuses new work while this host takes none: declines a request, drops a message. Returns false for a message
/// that was sent before its sender knew that this host leaves.
#[cold]
fn refuse_work(core: &mut Core, owner: ConnectionIx, state: HostState, record: Record<'_>) -> bool {
    let Some(connection) = core.table.get_mut(owner) else { return true };
    connection.ledger.too_late += u64::from(state == HostState::Stopped && record.is_message());
    if state.is_leaving() && last_call::is_earlier_call(connection) {
        let now = core.watch.moment().now;
        if let Some(leaving) = &mut core.host.leaving {
            leaving.quiet_since = now;
        }
        if let Some(drain) = &mut core.topologies.get_mut(connection.topology).drain {
            drain.quiet_since = now;
        }
        if record.is_message() {
            return false;
        }
    }
    core.stats.counters.work_refused += 1;
    if record.is_message() {
        let topology = connection.topology;
        core.note_loss(topology);
    }
    if let Some((correlation, ..)) = record.request() {
        let reason =
            if state.is_shutting_down() { DeclineReason::ShuttingDown } else { DeclineReason::Unavailable };
        calls::decline(core, owner, correlation, reason);
    }
    true
}

/// Handles a record on a connection that is admitted but not ready. If it waits only for this host's
/// handlers, `established` handles the record. Otherwise the first probe makes the connection ready. A
/// reject, or an update that says `stopped`, ends the connection. Any other record is a protocol error.
fn handle_opening<'a>(core: &mut Core, index: ConnectionIx, record: &Record<'a>) -> Handled<'a> {
    let Some(connection) = core.table.get_mut(index) else { return Ok(ForHost::Nothing) };
    match record {
        Record::LivenessProbe(_) if connection.awaits_readiness() => {
            // A dialler sends its first probe only when its handlers are prepared. Its update follows later.
            // But a dialler that has served before prepares again, or its next update follows at once.
            let is_first = connection.is_accepted() && !connection.has_opened();
            if is_first
                && connection.peer_state == HostState::Preparing
                && connection.handlers == PeerHandlers::Unprepared
            {
                connection.peer_state = HostState::Serving;
            }
            // This probe answers our last admit. Every ACK may wait behind the dialler's payload, and so seem to come from afar.
            let last_lane = connection.partner.unwrap_or(index);
            if let Some(lane) = core.table.get(last_lane).filter(|_| is_first) {
                credit::note_round_trip(core, index, core.watch.moment().now.since(lane.window.sized_at()));
            }
            if lifecycle::opened(core, index) {
                mesh::became_ready(core, index);
            } else {
                lifecycle::probed_early(core, index);
                replacement::refuse_waiting(core, index);
            }
            handle_established(core, index, record)
        }
        // The peer has done its part, but this host still prepares its handlers.
        _ if connection.waits_for_host() => handle_established(core, index, record),
        Record::Update(admission) if admission.state() == HostState::Stopped => {
            handle_update(core, index, admission)
        }
        Record::Reject(_) => handle_established(core, index, record),
        _ => Err(Violation),
    }
}

/// Handles the first record of an accepted connection. Only a hello is allowed.
fn handle_hello<'a>(core: &mut Core, index: ConnectionIx, record: &Record<'_>) -> Handled<'a> {
    let Record::Hello(hello) = record else { return Err(Violation) };
    let Some(connection) = core.table.get(index) else { return Ok(ForHost::Nothing) };
    let decision = match (topology_kind(&core.topologies, connection), connection.lane) {
        (TopologyKind::ClientServer, _) => client_server::judge_hello(core, index, hello),
        (TopologyKind::RouteMesh, Lane::Application) => mesh::judge_hello(core, index, hello),
        (TopologyKind::RouteMesh, Lane::Completion) => {
            mesh::completion_hello(core, index, hello);
            return Ok(ForHost::Nothing);
        }
    };
    match decision {
        Ok(existing) => {
            lifecycle::identify(core, index, hello);
            replacement::accept_hello(core, index, existing);
        }
        Err(reason) => lifecycle::refuse_and_watch(core, index, reason),
    }
    Ok(ForHost::Nothing)
}

/// Handles the answer to our hello.
fn handle_hello_answer<'a>(core: &mut Core, index: ConnectionIx, record: &Record<'_>) -> Handled<'a> {
    let Some(connection) = core.table.get(index) else { return Ok(ForHost::Nothing) };
    match record {
        Record::Admit(admit) => match (topology_kind(&core.topologies, connection), connection.lane) {
            (TopologyKind::ClientServer, _) => client_server::admitted(core, index, admit),
            (TopologyKind::RouteMesh, Lane::Application) => mesh::admitted(core, index, admit),
            (TopologyKind::RouteMesh, Lane::Completion) => mesh::completion_admit(core, index, admit),
        },
        Record::Reject(reason) => {
            let failure = Failure::Refused(*reason);
            lifecycle::end_as(core, index, LostReason::Rejected(*reason), failure);
        }
        _ => return Err(Violation),
    }
    Ok(ForHost::Nothing)
}

/// Handles a change of the peer's state, weights or extensions. The admission must name the lane that brought
/// it. A pair keeps the peer's state, weights and extensions on its application lane.
fn handle_update<'a>(core: &mut Core, index: ConnectionIx, admission: &Admission<'_>) -> Handled<'a> {
    if core.table.get(index).is_some_and(|connection| connection.lane != admission.lane()) {
        return Err(Violation);
    }
    let index = core.table.application_lane_of(index);
    let Some(connection) = core.table.get_mut(index) else { return Ok(ForHost::Nothing) };
    let earlier = connection.admission.as_ref().ok_or(Violation)?;
    match admission.updates(&earlier.read()) {
        Ok(AdmissionChange::Repeated) => {}
        Ok(AdmissionChange::Newer) => {
            let before = connection.peer_state;
            lifecycle::remember(connection, admission);
            // The size of the peer's batches applies to both lanes of a pair.
            let partner = connection.partner;
            if let Some(completion) = partner.and_then(|partner| core.table.get_mut(partner)) {
                lifecycle::note_batches(completion, admission);
            }
            if admission.state() == HostState::Stopped {
                peer_ended(core, index, LostReason::Orderly, Failure::Unreachable);
            } else {
                client_server::apply_weights(core, index, admission);
                mesh::apply_weights(core, index, admission);
                lifecycle::emit_state(core, index, before);
                if before.takes_work() && !admission.state().takes_work() {
                    egress::emit_writable(core, index);
                }
                if admission.state().is_leaving() {
                    last_call::answer(core, index, admission.revision().get());
                }
            }
        }
        Err(_) => return Err(Violation),
    }
    Ok(ForHost::Nothing)
}

/// Handles an orderly close or a reject of the peer. Its earlier records are still delivered: under credit this
/// record may have passed held ones, and in a pair that closes in order the other lane may bring more.
fn peer_ended(core: &mut Core, index: ConnectionIx, reason: LostReason, failure: Failure) {
    let index = core.table.application_lane_of(index);
    let Some(connection) = core.table.get(index) else { return };
    let mut lanes = core.table.pair(index).filter_map(|lane| core.table.get(lane));
    let has_more = lanes.any(|lane| lane.has_credit() && core.rotation.has_held(lane.account))
        || reason == LostReason::Orderly && connection.partner.is_some();
    // The monitor may have reported the disconnect before this record was read.
    match connection.half_closed() {
        Some(earlier) if earlier.reason != LostReason::Transport && connection.has_credit() => {}
        earlier if has_more && (earlier.is_some() || connection.stands()) => {
            lifecycle::half_close(core, index, reason);
        }
        _ => lifecycle::end_as(core, index, reason, failure),
    }
}

/// Ends a connection whose peer broke the protocol. An accepted connection gets the reason `told`, if there
/// is one, and is fenced. A dialled connection is closed.
pub(super) fn protocol_error(core: &mut Core, index: ConnectionIx, reject: Option<RejectReason>) {
    core.stats.counters.protocol_errors += 1;
    if let Some(reason) = reject {
        lifecycle::reject(core, index, reason);
    }
    lifecycle::end_as(core, index, LostReason::Protocol, Failure::Protocol);
    lifecycle::watch_transport(core, index);
}

/// Returns the topology kind of a connection with service records.
#[inline]
fn topology_kind(topologies: &Topologies, connection: &Connection) -> TopologyKind {
    if topologies.get(connection.topology).is_mesh() {
        TopologyKind::RouteMesh
    } else {
        TopologyKind::ClientServer
    }
}

/// Returns which end sends the records that arrive on a connection.
#[inline]
fn sender(connection: &Connection) -> Sender {
    match connection.side {
        Side::Dialled { .. } | Side::Loopback => Sender::Acceptor,
        Side::Accepted { .. } => Sender::Dialler,
    }
}
