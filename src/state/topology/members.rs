//! The known nodes of one mesh, from descriptors and from the nodes' own admissions. This module knows what
//! each node serves, its connection, and which node a call goes to. It knows no record and no socket.

use std::collections::HashMap;

use slab::Slab;

use super::routing::Destination;
use super::selector::{Selector, rid_hash};
use crate::name::{ChannelName, Rid};
use crate::state::dial::descriptor::{NodeDescriptor, Serves};
use crate::state::ids::{ConnectionIx, IntentIx, MemberIx};

/// A known node.
#[derive(Debug)]
struct Member {
    rid: Rid,
    descriptor: Option<NodeDescriptor>,
    /// The ready connection to the node.
    connection: Option<ConnectionIx>,
    /// The intent that led to the node. It keeps the node known while there is no connection.
    intent: Option<IntentIx>,
    serves: Serves,
}

/// All known nodes of one mesh.
#[derive(Debug, Default)]
pub(crate) struct Members {
    nodes: Slab<Member>,
    numbers: HashMap<Rid, MemberIx>,
    /// For each channel, the nodes that serve it.
    selectors: HashMap<ChannelName, Selector<MemberIx>>,
    first_pick: u64,
}

/// The known nodes of one mesh, by their numbers.
#[derive(Clone, Copy)]
pub(super) struct Nodes<'a> {
    nodes: &'a Slab<Member>,
    numbers: &'a HashMap<Rid, MemberIx>,
}

impl<'a> Nodes<'a> {
    #[inline]
    pub(super) fn connection(self, number: MemberIx) -> Option<ConnectionIx> {
        self.nodes.get(number.place())?.connection
    }

    pub(super) fn rid(self, number: MemberIx) -> Option<&'a [u8]> {
        Some(self.nodes.get(number.place())?.rid.as_bytes())
    }

    pub(super) fn number(self, rid: &Rid) -> Option<MemberIx> {
        self.numbers.get(rid).copied()
    }
}

impl Members {
    pub(crate) fn new(first_pick: u64) -> Self {
        Self { first_pick, ..Self::default() }
    }

    /// Replaces all descriptors with those of a new snapshot.
    pub(crate) fn describe(&mut self, descriptors: &[NodeDescriptor]) {
        for (_, known) in &mut self.nodes {
            known.descriptor = None;
        }
        for descriptor in descriptors {
            let number = self.number(&descriptor.rid);
            let known = &mut self.nodes[number.place()];
            known.descriptor = Some(descriptor.clone());
            if known.connection.is_none() {
                self.set_serves(number, descriptor.serves.clone());
            }
        }
        let numbers: Vec<MemberIx> = self.nodes.iter().map(|(number, _)| MemberIx::at(number)).collect();
        for number in numbers {
            self.tidy(number);
        }
    }

    pub(crate) fn descriptor(&self, rid: &[u8]) -> Option<&NodeDescriptor> {
        self.known(rid)?.descriptor.as_ref()
    }

    pub(crate) fn descriptors(&self) -> impl Iterator<Item = &NodeDescriptor> {
        self.nodes.iter().filter_map(|(_, known)| known.descriptor.as_ref())
    }

    /// Returns every known node: its RID, the ready connection to it, and its descriptor.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Rid, Option<ConnectionIx>, Option<&NodeDescriptor>)> {
        self.nodes.iter().map(|(_, known)| (&known.rid, known.connection, known.descriptor.as_ref()))
    }

    /// Notes that a node is ready on this connection, and what the node serves.
    pub(crate) fn arrived(
        &mut self,
        rid: &Rid,
        connection: ConnectionIx,
        intent: Option<IntentIx>,
        serves: Serves,
    ) {
        if let Some(intent) = intent {
            self.release(intent);
        }
        let number = self.number(rid);
        let known = &mut self.nodes[number.place()];
        known.connection = Some(connection);
        known.intent = intent.or(known.intent);
        self.set_serves(number, serves);
    }

    /// Sets what a node serves, with new weights.
    pub(crate) fn reweighed(&mut self, rid: &Rid, serves: Serves) {
        if let Some(&number) = self.numbers.get(rid) {
            self.set_serves(number, serves);
        }
    }

    /// Notes that the connection to a node has ended. A node without a descriptor and without an intent is
    /// forgotten.
    ///
    /// `covered` is an intent that needed no connection of its own while `connection` existed. If the node
    /// has no intent, `covered` becomes the node's intent.
    pub(crate) fn departed(&mut self, rid: &Rid, connection: ConnectionIx, covered: Option<IntentIx>) {
        let Some(&number) = self.numbers.get(rid) else { return };
        let known = &mut self.nodes[number.place()];
        if known.connection != Some(connection) {
            return;
        }
        known.connection = None;
        let (has_intent, described) = (known.intent.is_some(), known.descriptor.as_ref());
        if let Some(serves) = described.map(|descriptor| descriptor.serves.clone()) {
            self.set_serves(number, serves);
        }
        if let Some(intent) = covered.filter(|_| !has_intent) {
            self.release(intent);
            self.nodes[number.place()].intent = Some(intent);
        }
        self.tidy(number);
    }

    /// Separates an intent from its node. The host no longer wants the intent, or the intent now leads to
    /// another node.
    pub(crate) fn release(&mut self, intent: IntentIx) {
        let held = self.nodes.iter_mut().find(|(_, known)| known.intent == Some(intent));
        if let Some((number, known)) = held {
            known.intent = None;
            self.tidy(MemberIx::at(number));
        }
    }

    /// Returns the connection to a node, whatever the node serves. `takes_work` says whether a connection
    /// accepts new work. The connection that `takes_work` gets may have ended already.
    pub(crate) fn route_to_node(
        &self,
        rid: &Rid,
        takes_work: impl FnOnce(ConnectionIx) -> bool,
    ) -> Destination {
        let Some(known) = self.known(rid.as_bytes()) else { return Destination::NotFound };
        match known.connection.filter(|connection| takes_work(*connection)) {
            Some(connection) => Destination::Connection(connection),
            None => Destination::Unavailable,
        }
    }

    /// Returns the selector of a channel, and the nodes that it knows by number.
    pub(super) fn of_channel(&self, channel: &ChannelName) -> Option<(&Selector<MemberIx>, Nodes<'_>)> {
        Some((self.selectors.get(channel)?, Nodes { nodes: &self.nodes, numbers: &self.numbers }))
    }

    pub(super) fn of_channel_mut(
        &mut self,
        channel: &ChannelName,
    ) -> Option<(&mut Selector<MemberIx>, Nodes<'_>)> {
        Some((self.selectors.get_mut(channel)?, Nodes { nodes: &self.nodes, numbers: &self.numbers }))
    }

    fn known(&self, rid: &[u8]) -> Option<&Member> {
        self.numbers.get(rid).and_then(|number| self.nodes.get(number.place()))
    }

    /// Returns the number of a node, and adds the node if it is unknown.
    fn number(&mut self, rid: &Rid) -> MemberIx {
        if let Some(&number) = self.numbers.get(rid) {
            return number;
        }
        let known =
            Member { rid: rid.clone(), descriptor: None, connection: None, intent: None, serves: Vec::new() };
        let number = MemberIx::at(self.nodes.insert(known));
        self.numbers.insert(rid.clone(), number);
        number
    }

    fn set_serves(&mut self, number: MemberIx, mut serves: Serves) {
        // A peer may name all its channels again in every update. Sorting them keeps the comparison with the
        // earlier list fast.
        serves.sort_unstable();
        let known = &self.nodes[number.place()];
        let hash = known.connection.map(|_| rid_hash(known.rid.as_bytes()));
        for (channel, weight) in &serves {
            let selector = self
                .selectors
                .entry(channel.clone())
                .or_insert_with(|| Selector::beginning_at(self.first_pick));
            selector.set(number, *weight);
            if let Some(hash) = hash {
                selector.identify(number, hash);
            }
        }
        let before = std::mem::replace(&mut self.nodes[number.place()].serves, serves);
        let after = &self.nodes[number.place()].serves;
        let stays = |old: &ChannelName| after.binary_search_by(|(new, _)| new.cmp(old)).is_ok();
        for (channel, _) in before.iter().filter(|(old, _)| !stays(old)) {
            if let Some(selector) = self.selectors.get_mut(channel) {
                selector.remove(number);
                if selector.is_empty() {
                    self.selectors.remove(channel);
                }
            }
        }
    }

    /// Forgets a node that has no descriptor, no connection and no intent.
    fn tidy(&mut self, number: MemberIx) {
        let Some(known) = self.nodes.get(number.place()) else { return };
        if known.descriptor.is_none() && known.connection.is_none() && known.intent.is_none() {
            self.set_serves(number, Vec::new());
            let known = self.nodes.remove(number.place());
            self.numbers.remove(&known.rid);
        }
    }
}
