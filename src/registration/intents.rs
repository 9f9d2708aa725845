//! Replaces lists of intents. Decides which intents stay, which are redirected or retired, and which are new.

use std::collections::HashSet;
use std::hash::Hash;

use crate::endpoint::Endpoint;
use crate::error::RegisterError;
use crate::name::{Rid, TopologyName};
use crate::protocol::closing::confirmed_close;
use crate::protocol::closing::scan;
use crate::protocol::handshake::{client_server, mesh};
use crate::protocol::lifecycle;
use crate::rng::fnv1a;
use crate::state::Core;
use crate::state::dial::descriptor::{Expected, Wanted};
use crate::state::dial::intents::{Intent, IntentPhase};
use crate::state::ids::ConnectionIx;
use crate::state::ids::{IntentIx, TopologyIx};
use crate::state::peer::LostReason;
use crate::state::table::Table;

/// Retires an intent that the host no longer wants. It gets no more calls and no dial. The scan ends its connection.
fn retire(core: &mut Core, intent: IntentIx) {
    let entry = core.table.intent_mut(intent);
    entry.phase = IntentPhase::Retired;
    if let Some(mesh) = core.topologies.node_mut(entry.topology) {
        mesh.members.release(intent);
    }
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
    // Its connection may not have followed an earlier list yet.
    core.table.intent(intent).connection.into_iter().for_each(|connection| scan::update(core, connection));
    forget_peer(core, intent);
    let moment = core.watch.moment();
    let phase = match core.table.intent(intent).connection {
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
            scan::retire_connection(core, connection);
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
pub(super) fn replace(core: &mut Core, topology: TopologyIx, mut wanted: Vec<Wanted>, is_described: bool) {
    let is_its = |intent: &Intent| intent.topology == topology && intent.is_described == is_described;
    let mut going = Going::of(core.table.intents().filter(|(_, intent)| is_its(intent)));
    wanted.retain(|(endpoint, expected)| {
        let stays = |intent: &Intent| {
            intent.phase != IntentPhase::Retired
                && intent.endpoint == *endpoint
                && intent.expected == *expected
        };
        let staying = going.take_at(&core.table, endpoint, stays);
        // An equal endpoint may have another host name, which the next attempt expects under TLS.
        staying.inspect(|intent| core.table.intent_mut(*intent).endpoint = endpoint.clone()).is_none()
    });
    // Entries that match an old intent by its endpoint choose first. Entries that match only by RID choose
    // after them.
    let matches: Vec<_> =
        wanted.iter().map(|(endpoint, _)| going.take_at(&core.table, endpoint, |_| true)).collect();
    let mut matches = matches.into_iter();
    wanted.retain(|(endpoint, expected)| {
        let old = matches.next().flatten().or_else(|| going.take_named(expected.rid.as_ref()?));
        old.inspect(|intent| redirect(core, *intent, endpoint.clone(), expected.clone())).is_none()
    });
    going.left().for_each(|intent| retire(core, intent));
    if let Some(selector) = core.topologies.selector_mut(topology) {
        selector.retain(|intent| core.table.intent(intent).phase != IntentPhase::Retired);
    }
    if going.left().next().is_some() {
        core.ends.scan.begin(core.table.end());
    }
    scan::after_call(core);
    // New intents come last, because they may reuse the slots of retired ones.
    core.add_intents(topology, wanted, is_described);
}

/// The old intents of a list that no new entry has taken yet, sorted by the hashes of their addresses, and by their RIDs.
struct Going {
    by_address: Vec<(u64, IntentIx)>,
    by_rid: Vec<(Rid, IntentIx)>,
    is_left: Vec<bool>,
}

impl Going {
    fn of<'a>(intents: impl Iterator<Item = (IntentIx, &'a Intent)>) -> Self {
        let mut going = Self { by_address: Vec::new(), by_rid: Vec::new(), is_left: Vec::new() };
        for (index, Intent { endpoint, expected, .. }) in intents {
            going.by_address.push((fnv1a(endpoint.as_str().as_bytes()), index));
            going.by_rid.extend(expected.rid.clone().map(|rid| (rid, index)));
            going.is_left.resize(index.number() as usize + 1, false);
            going.is_left[index.number() as usize] = true;
        }
        going.by_address.sort_unstable();
        going.by_rid.sort_unstable();
        going
    }

    /// Takes the first intent with the address of this endpoint that `fits`.
    fn take_at(
        &mut self,
        table: &Table,
        endpoint: &Endpoint,
        fits: impl Fn(&Intent) -> bool,
    ) -> Option<IntentIx> {
        let hash = fnv1a(endpoint.as_str().as_bytes());
        let alike = self.by_address[self.by_address.partition_point(|it| it.0 < hash)..]
            .iter()
            .take_while(|it| it.0 == hash);
        let mut there = alike
            .map(|it| it.1)
            .filter(|it| table.intent(*it).endpoint.is_at(endpoint) && fits(table.intent(*it)));
        there.find(|index| std::mem::take(&mut self.is_left[index.number() as usize]))
    }

    /// Takes the first intent that expects this RID.
    fn take_named(&mut self, rid: &Rid) -> Option<IntentIx> {
        let named =
            self.by_rid[self.by_rid.partition_point(|it| it.0 < *rid)..].iter().take_while(|it| it.0 == *rid);
        named.map(|it| it.1).find(|index| std::mem::take(&mut self.is_left[index.number() as usize]))
    }

    fn left(&self) -> impl Iterator<Item = IntentIx> {
        (0..self.is_left.len())
            .filter(|place| self.is_left[*place])
            .map(|place| IntentIx::of_number(place as u32))
    }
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
    let mut known = HashSet::with_capacity(wanted.len());
    for (endpoint, _) in wanted {
        if !known.insert(endpoint.as_str()) {
            let (topology, endpoint) = (topology.clone(), endpoint.clone());
            return Err(RegisterError::EndpointTwice { topology, endpoint });
        }
    }
    Ok(())
}
