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

    /// Notes that the next record to `owner` is a call with this hash of its key, and whether it is a message.
    ///
    /// # Errors
    ///
    /// The calls that an earlier owner of the key must finish first. Nothing is noted then.
    pub(crate) fn admit(
        &mut self,
        (key, is_message): (u64, bool),
        owner: &Connection,
        is_finished: impl Fn(CallsSoFar) -> bool,
    ) -> Result<(), CallsSoFar> {
        self.earlier.retain_mut(|members| {
            for member in members.iter_mut() {
                member.last.take_if(|last| is_finished(*last));
            }
            members.iter().any(|member| member.last.is_some())
        });
        if !self.earlier.is_empty() {
            self.awaited(key, owner.id, is_finished).map_or(Ok(()), Err)?;
        }
        self.note(owner, 1, is_message.into());
        Ok(())
    }

    /// Notes that `owner` has refused the call that was just admitted. Otherwise its next call would take that place, and hold the key.
    pub(crate) fn note_refusal(&mut self, owner: &Connection) {
        self.note(owner, 0, 0);
    }

    /// Notes that the calls by key go as far as all calls to `owner`, and so many further records and messages.
    fn note(&mut self, owner: &Connection, records: u64, messages: u64) {
        if let Some(member) = self.present.iter_mut().find(|member| member.id == owner.id) {
            let (serial, messages) = (owner.ledger.accepted + records, owner.ledger.messages + messages);
            member.last = Some(CallsSoFar { connection: owner.id, serial, messages });
        }
    }
}

/// Returns whether a peer has finished these calls, or is lost. The last may be one that was refused.
pub(crate) fn is_finished(table: &Table, requests: &Requests, calls: CallsSoFar) -> bool {
    let Some(connection) = table.find(calls.connection).filter(|it| !it.has_ended()) else { return true };
    let ledger = &connection.ledger;
    let are_messages_handled = if connection.has_credit() || matches!(connection.side, Side::Loopback) {
        ledger.confirmed.count() >= calls.messages.min(ledger.messages)
    } else {
        ledger.is_acknowledged_until(calls.serial)
    };
    are_messages_handled && !requests.has_keyed(calls.connection.index().number(), calls.serial)
}
