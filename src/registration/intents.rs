//! Replaces lists of intents. Decides which intents stay, which are redirected or retired, and which are new.

use std::collections::HashSet;
use std::hash::Hash;

use crate::endpoint::Endpoint;
use crate::error::RegisterError;
use crate::liveness::PEER_DEADLINE;
use crate::name::{Rid, TopologyName};
use crate::protocol::closing::confirmed_close;
use crate::protocol::handshake::{client_server, mesh};
use crate::protocol::lifecycle;
use crate::state::Core;
use crate::state::dial::descriptor::{Expected, Wanted};
use crate::state::dial::intents::{Intent, IntentPhase};
use crate::state::ids::ConnectionIx;
use crate::state::ids::{IntentIx, TopologyIx};
use crate::state::peer::LostReason;
use crate::state::table::Table;

/// Retires an intent that the host no longer wants. Its connection ends, and the engine does not dial again.
fn retire(core: &mut Core, intent: IntentIx) {
    forget_peer(core, intent);
    let entry = core.table.intent_mut(intent);
    let before = std::mem::replace(&mut entry.phase, IntentPhase::Retired);
    if let IntentPhase::Connected { connection } = before {
        let_finish(core, connection);
    }
}

/// Ends new calls on a connection. Its pending requests and queued records get time to finish.
fn let_finish(core: &mut Core, connection: ConnectionIx) {
    confirmed_close::begin(core, connection, LostReason::Retired, core.clock_now().plus(PEER_DEADLINE));
}

/// Makes a connection the target of calls again, because the list names its peer again.
fn resume(core: &mut Core, intent: IntentIx, connection: ConnectionIx) {
    core.table.intent_mut(intent).was_ready = true;
    mesh::became_ready(core, connection);
    if let Some(kept) = core.table.get(connection).and_then(|each| each.admission.clone()) {
        client_server::apply_weights(core, connection, &kept.read());
    }
}

/// Gives an intent another endpoint or peer. Its connection ends. The engine dials the new endpoint only
/// after that connection is physically closed (contract §5).
fn redirect(core: &mut Core, intent: IntentIx, endpoint: Endpoint, expected: Expected) {
    forget_peer(core, intent);
    let moment = core.watch.moment();
    let phase = match core.table.dialled_for(intent) {
        Some(connection) => IntentPhase::Connected { connection },
        None => IntentPhase::waiting(moment.now, &moment),
    };
    let entry = core.table.intent_mut(intent);
    (entry.endpoint, entry.expected, entry.phase) = (endpoint, expected, phase);
    (entry.last_end, entry.was_ready) = (None, false);
    entry.begin_afresh();
    if let IntentPhase::Connected { connection } = phase {
        let entry = core.table.intent(intent);
        let still_fits = core.table.get(connection).is_some_and(|old| {
            old.key.as_ref() == entry.endpoint.key()
                && old
                    .admission
                    .as_ref()
                    .is_some_and(|admission| entry.expected.judge(&admission.read()).is_ok())
        });
        let is_there = entry.dialled.as_ref().is_some_and(|(dialled, _)| *dialled == entry.endpoint);
        if still_fits && is_there && confirmed_close::take_back(core, connection) {
            resume(core, intent, connection);
        } else if still_fits {
            let_finish(core, connection);
        } else {
            lifecycle::end_locally(core, connection, LostReason::Retired);
        }
        lifecycle::suppress_failure(&mut core.table, connection);
    } else {
        core.timers.retry(moment.now, intent);
    }
}

/// Separates an intent from the mesh node that it led to, or forgets the weight of its server.
fn forget_peer(core: &mut Core, intent: IntentIx) {
    let topology = core.table.intent(intent).topology;
    if let Some(selector) = core.topologies.selector_mut(topology) {
        selector.remove(intent);
    }
    if let Some(mesh) = core.topologies.node_mut(topology) {
        mesh.members.release(intent);
    }
}

/// Replaces the intents of one source with those of a new list. An intent that is on both lists does not
/// change. A new entry takes over an old intent with the same endpoint or RID, and waits until the old
/// connection is physically closed. The other old intents are retired.
pub(crate) fn replace(core: &mut Core, topology: TopologyIx, wanted: Vec<Wanted>, is_described: bool) {
    let intents = || {
        let is_its = |intent: &Intent| intent.topology == topology && intent.is_described == is_described;
        core.table.intents().filter(move |(_, intent)| is_its(intent))
    };
    let stays = |intent: &Intent, (endpoint, expected): &Wanted| {
        intent.phase != IntentPhase::Retired && intent.endpoint == *endpoint && intent.expected == *expected
    };
    let mut going: Vec<IntentIx> = intents()
        .filter(|(_, intent)| !wanted.iter().any(|new| stays(intent, new)))
        .map(|(number, _)| number)
        .collect();
    let (mut coming, mut staying) = (Vec::new(), Vec::new());
    for new in wanted {
        match intents().find(|(_, intent)| stays(intent, &new)) {
            Some((intent, _)) => staying.push((intent, new.0)),
            None => coming.push(new),
        }
    }
    // An equal endpoint may have another host name, which the next attempt expects under TLS.
    for (intent, endpoint) in staying {
        core.table.intent_mut(intent).endpoint = endpoint;
    }
    // Entries that match an old intent by its endpoint choose first. Entries that match only by RID choose
    // after them.
    coming.sort_by_cached_key(|new| predecessor(&core.table, &going, new, has_endpoint).is_none());
    let mut fresh = Vec::new();
    for new in coming {
        let place = predecessor(&core.table, &going, &new, has_endpoint)
            .or_else(|| predecessor(&core.table, &going, &new, has_rid));
        if let Some(place) = place {
            redirect(core, going.swap_remove(place), new.0, new.1);
        } else {
            fresh.push(new);
        }
    }
    for intent in going {
        retire(core, intent);
    }
    // New intents come last, because they may reuse the slots of retired ones.
    core.add_intents(topology, fresh, is_described);
}

fn has_endpoint(intent: &Intent, (endpoint, _): &Wanted) -> bool {
    intent.endpoint.is_at(endpoint)
}

fn has_rid(intent: &Intent, (_, expected): &Wanted) -> bool {
    expected.rid.is_some() && intent.expected.rid == expected.rid
}

/// Returns the first old intent that a new entry can take over.
fn predecessor(
    table: &Table,
    going: &[IntentIx],
    new: &Wanted,
    fits: fn(&Intent, &Wanted) -> bool,
) -> Option<usize> {
    going.iter().position(|intent| fits(table.intent(*intent), new))
}

/// Checks that no node is described twice. A node is identified by its RID, or by RID and generation if two
/// of its runs may exist side by side.
pub(crate) fn check_described_once<'a, Run: Hash + Eq>(
    nodes: impl Iterator<Item = (&'a Rid, Run)>,
) -> Result<(), RegisterError> {
    let mut known = HashSet::new();
    for (rid, run) in nodes {
        if !known.insert((rid, run)) {
            return Err(RegisterError::NodeTwice { rid: rid.clone() });
        }
    }
    Ok(())
}

/// Checks that no wanted peer has this host's own RID.
pub(crate) fn check_foreign(
    topology: &TopologyName,
    own: &Rid,
    wanted: &[Wanted],
) -> Result<(), RegisterError> {
    if wanted.iter().any(|(_, expected)| expected.rid.as_ref() == Some(own)) {
        return Err(RegisterError::OwnRid { rid: own.clone(), topology: topology.clone() });
    }
    Ok(())
}

/// Checks that no endpoint is named twice.
pub(crate) fn check_once(topology: &TopologyName, wanted: &[Wanted]) -> Result<(), RegisterError> {
    let mut known = HashSet::new();
    for (endpoint, _) in wanted {
        if !known.insert(endpoint.as_str()) {
            let (topology, endpoint) = (topology.clone(), endpoint.clone());
            return Err(RegisterError::EndpointTwice { topology, endpoint });
        }
    }
    Ok(())
}
