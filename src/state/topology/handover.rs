//! Keeps the calls of each key in order while keys move between the members of a channel.
//!
//! A pending request [holds its own key](crate::requests::keys), and no other. For messages, no key is stored. For each earlier set of
//! members, this keeps how far each member's messages by key went. The old owner of any key follows from that set.

use super::selection::rid_hash;
use super::selector;
use crate::name::ChannelName;
use crate::requests::keys::{ChannelKey, HeldKeys};
use crate::rng::fnv1a;
use crate::state::connection::Connection;
use crate::state::connection::sending::MessagesSoFar;
use crate::state::ids::TopologyIx;
use crate::state::peer::ConnectionId;
use crate::state::table::Table;

/// What an earlier owner of a key must finish before the present one may get a call with it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Awaited {
    /// The requests with this key, on the connection with this number.
    Requests(ChannelKey, u32),
    Messages(MessagesSoFar),
}

impl Awaited {
    pub(crate) fn is_finished(self, table: &Table, held: &HeldKeys) -> bool {
        match self {
            Self::Requests(key, holder) => held.holder(key) != Some(holder),
            Self::Messages(messages) => are_finished(table, messages),
        }
    }
}

#[derive(Debug)]
struct Member {
    id: ConnectionId,
    rid_hash: u64,
    /// Its last message by key under this set of members.
    last: Option<MessagesSoFar>,
}

/// The calls by key on one channel.
#[derive(Debug)]
pub(crate) struct Handover {
    registration: TopologyIx,
    channel_hash: u64,
    /// The members at the last call.
    present: Vec<Member>,
    /// Each call drops the sets whose messages are finished, which bounds their number.
    earlier: Vec<Vec<Member>>,
}

impl Handover {
    pub(crate) fn new(registration: TopologyIx, channel: &ChannelName) -> Self {
        let channel_hash = fnv1a(channel.as_str().as_bytes());
        Self { registration, channel_hash, present: Vec::new(), earlier: Vec::new() }
    }

    /// Qualifies the hash of a key with this channel.
    pub(crate) fn key(&self, key: u64) -> ChannelKey {
        ChannelKey { registration: self.registration.number(), channel: self.channel_hash, key }
    }

    /// Follows the `members` that take calls now, as each call must. Then returns the same as [`Self::awaited`].
    pub(crate) fn check<'a, I: Iterator<Item = &'a Connection>>(
        &mut self,
        (table, held): (&Table, &HeldKeys),
        members: impl Fn() -> I,
        key: u64,
        owner: ConnectionId,
    ) -> Option<Awaited> {
        if !members().map(|it| it.id).eq(self.present.iter().map(|it| it.id)) {
            let present =
                members().map(|it| Member { id: it.id, rid_hash: rid_hash(it), last: None }).collect();
            self.earlier.push(std::mem::replace(&mut self.present, present));
        }
        self.earlier.retain_mut(|members| {
            for member in members.iter_mut() {
                member.last.take_if(|last| are_finished(table, *last));
            }
            members.iter().any(|member| member.last.is_some())
        });
        // The present set is left out, since it now names `owner`.
        self.awaited_under(&self.earlier, (table, held), key, owner)
    }

    /// Returns what must finish before `owner` may get a call with this hash of its key. The members may have changed since the last call.
    pub(crate) fn awaited(
        &self,
        state: (&Table, &HeldKeys),
        key: u64,
        owner: ConnectionId,
    ) -> Option<Awaited> {
        self.awaited_under(self.earlier.iter().chain([&self.present]), state, key, owner)
    }

    /// Returns what must finish under these `sets` of members. The release of a key that is found held will be counted.
    fn awaited_under<'s>(
        &self,
        sets: impl IntoIterator<Item = &'s Vec<Member>>,
        (table, held): (&Table, &HeldKeys),
        key: u64,
        owner: ConnectionId,
    ) -> Option<Awaited> {
        if let Some(holder) = held.holder(self.key(key)).filter(|holder| *holder != owner.index().number()) {
            held.await_release(self.key(key));
            return Some(Awaited::Requests(self.key(key), holder));
        }
        let owners = sets
            .into_iter()
            .filter_map(|all| all.get(selector::place_of_best(all.iter().map(|it| it.rid_hash), key)));
        let mut messages = owners.filter(|old| old.id != owner).filter_map(|old| old.last);
        messages.find(|last| !are_finished(table, *last)).map(Awaited::Messages)
    }

    /// Notes that the record which `owner` has just accepted is a message by key.
    pub(crate) fn note_message(&mut self, owner: &Connection) {
        if let Some(member) = self.present.iter_mut().find(|member| member.id == owner.id) {
            let (serial, count) = (owner.ledger.accepted, owner.ledger.messages);
            member.last = Some(MessagesSoFar { connection: owner.id, serial, count });
        }
    }
}

/// Returns whether a peer has finished these messages, or is lost.
pub(crate) fn are_finished(table: &Table, messages: MessagesSoFar) -> bool {
    let Some(connection) = table.find(messages.connection).filter(|it| !it.has_ended()) else { return true };
    if connection.confirms() {
        connection.ledger.confirmed.count() >= messages.count
    } else {
        connection.ledger.is_acknowledged_until(messages.serial)
    }
}
