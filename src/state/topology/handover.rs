//! Keeps the calls of each key in order while keys move between the members of a channel.
//!
//! No key is stored. For each earlier set of members, this keeps how far each member's calls by key went. The old
//! owner of any key follows from that set.

use super::selection::rid_hash;
use super::selector;
use crate::requests::outgoing::Requests;
use crate::state::connection::sending::CallsSoFar;
use crate::state::connection::{Connection, Side};
use crate::state::peer::ConnectionId;
use crate::state::table::Table;

#[derive(Debug)]
struct Member {
    id: ConnectionId,
    rid_hash: u64,
    /// Its last call by key under this set of members.
    last: Option<CallsSoFar>,
}

/// The calls by key on one channel.
#[derive(Debug, Default)]
pub(crate) struct Handover {
    present: Vec<Member>,
    /// Each has a member with an unfinished call, which bounds their number.
    earlier: Vec<Vec<Member>>,
}

impl Handover {
    /// Follows the members that take calls now.
    pub(crate) fn follow<'a, I: Iterator<Item = &'a Connection>>(&mut self, members: impl Fn() -> I) {
        if !members().map(|it| it.id).eq(self.present.iter().map(|it| it.id)) {
            let present =
                members().map(|it| Member { id: it.id, rid_hash: rid_hash(it), last: None }).collect();
            self.earlier.push(std::mem::replace(&mut self.present, present));
        }
    }

    /// Returns the calls that an earlier owner of a key, given as its hash, must finish before `owner` may get one.
    ///
    /// `present` names `owner` too, unless the members have changed since the last call.
    pub(crate) fn awaited(
        &self,
        key: u64,
        owner: ConnectionId,
        is_finished: impl Fn(CallsSoFar) -> bool,
    ) -> Option<CallsSoFar> {
        let sets = self.earlier.iter().chain([&self.present]);
        let owners =
            sets.filter_map(|all| all.get(selector::place_of_best(all.iter().map(|it| it.rid_hash), key)));
        owners.filter(|old| old.id != owner).filter_map(|old| old.last).find(|last| !is_finished(*last))
    }

    /// Forgets the earlier sets whose calls are finished. Then returns the same as [`Self::awaited`], if `follow` has just been called.
    pub(crate) fn check(
        &mut self,
        key: u64,
        owner: ConnectionId,
        is_finished: impl Fn(CallsSoFar) -> bool,
    ) -> Option<CallsSoFar> {
        self.earlier.retain_mut(|members| {
            for member in members.iter_mut() {
                member.last.take_if(|last| is_finished(*last));
            }
            members.iter().any(|member| member.last.is_some())
        });
        if self.earlier.is_empty() { None } else { self.awaited(key, owner, is_finished) }
    }

    /// Notes that the record which `owner` has just accepted is a call by key.
    pub(crate) fn note(&mut self, owner: &Connection) {
        if let Some(member) = self.present.iter_mut().find(|member| member.id == owner.id) {
            let (serial, messages) = (owner.ledger.accepted, owner.ledger.messages);
            member.last = Some(CallsSoFar { connection: owner.id, serial, messages });
        }
    }
}

/// Returns whether a peer has finished these calls, or is lost.
pub(crate) fn is_finished(table: &Table, requests: &Requests, calls: CallsSoFar) -> bool {
    let Some(connection) = table.find(calls.connection).filter(|it| !it.has_ended()) else { return true };
    let ledger = &connection.ledger;
    let are_messages_handled = if connection.has_credit() || matches!(connection.side, Side::Loopback) {
        ledger.confirmed.count() >= calls.messages
    } else {
        ledger.is_acknowledged_until(calls.serial)
    };
    are_messages_handled && !requests.has_keyed(calls.connection.index().number(), calls.serial)
}
