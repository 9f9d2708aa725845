//! Keeps each waiting call by key in the right line, while owners change and old owners finish.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use super::{Ticket, WaitQueue};
use crate::clock::RealTime;
use crate::layer::goal::{Filing, KeyedClass, Route};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::sending::MessagesSoFar;
use crate::state::peer::ConnectionId;
use crate::state::topology::handover::{self, Awaited};
use crate::state::topology::selector;

/// A waiting call: the hash of its key, by which it is sorted, and its ticket.
type Call = (u64, Ticket);

/// The waiting calls of one [`KeyedClass`], and what their lines follow from.
pub(super) struct Group {
    class: KeyedClass,
    waiters: usize,
    digest: u64,
    /// The members with that digest. An owner is found far quicker here than in the engine's table.
    hashes: Vec<(u64, ConnectionId)>,
    /// The time of the latest poll that `digest` accounts for.
    polled_at: RealTime,
    /// The calls that wait for an earlier owner of their key.
    awaiting: BTreeMap<Call, Awaited>,
    /// None of them can go on until one of these is finished, or the engine's count of released keys differs.
    messages: Vec<MessagesSoFar>,
    releases: u64,
}

impl Group {
    pub(super) fn new(core: &Core, class: KeyedClass) -> Self {
        let (digest, hashes) = (class.members.digest(core), class.members.hashes(core));
        let (polled_at, releases) = (core.sending.polled_at, core.requests.held.releases());
        let (awaiting, messages) = Default::default();
        Self { class, waiters: 0, digest, hashes, polled_at, awaiting, messages, releases }
    }

    pub(super) fn add(&mut self, call: Call, awaited: Option<Awaited>) {
        self.waiters += 1;
        self.note_awaited(call, awaited);
    }

    /// Removes a call, and returns whether it was the last.
    pub(super) fn remove(&mut self, call: Call) -> bool {
        self.awaiting.remove(&call);
        self.waiters -= 1;
        self.waiters == 0
    }

    fn note_awaited(&mut self, call: Call, awaited: Option<Awaited>) {
        if let Some(Awaited::Messages(messages)) = awaited
            && !self.messages.contains(&messages)
        {
            self.messages.push(messages);
        }
        match awaited {
            Some(awaited) => self.awaiting.insert(call, awaited),
            None => self.awaiting.remove(&call),
        };
    }

    /// Returns the owner of a key, unless it can have changed. A member joins only at a poll, which a blocked call makes even between turns,
    /// or before a `follow_change`. One that leaves moves no key of the others.
    fn present_owner(&self, core: &Core, key: u64) -> Option<ConnectionId> {
        let owner = self.owner(key).filter(|_| self.polled_at == core.sending.polled_at)?;
        core.table.find(owner).is_some_and(Connection::takes_work).then_some(owner)
    }

    fn owner(&self, key: u64) -> Option<ConnectionId> {
        self.hashes.iter().max_by_key(|(hash, _)| selector::score(key, *hash)).map(|(_, id)| *id)
    }
}

impl<W: Clone> WaitQueue<W> {
    /// Returns the present route. Older calls with the same key must be in its line by then.
    pub(super) fn route(&mut self, core: &Core, filing: &Filing) -> (Route, Option<Awaited>) {
        let (class, key) = match filing {
            Filing::Fixed(route) => return (route.clone(), None),
            Filing::Keyed(class, key) => (class, *key),
        };
        let owner = self.groups.get(&class.id).and_then(|it| it.present_owner(core, key)).or_else(|| {
            self.follow_owners(core, class.id);
            class.owner(core, key)
        });
        let (route, awaited) = class.route(core, &self.hasher, key, owner);
        if awaited.is_none() {
            self.file_finished(core, class.id, (key, Ticket(0))..=(key, Ticket(u64::MAX)));
        }
        (route, awaited)
    }

    /// Files all calls of a class anew, if its members have changed.
    pub(super) fn follow_owners(&mut self, core: &Core, class: u64) {
        let Some(group) = self.groups.get_mut(&class) else { return };
        group.polled_at = core.sending.polled_at;
        if std::mem::replace(&mut group.digest, group.class.members.digest(core)) == group.digest {
            return;
        }
        group.hashes = group.class.members.hashes(core);
        let calls = self
            .waiters
            .iter()
            .filter_map(|(ticket, it)| Some((it.key.filter(|key| key.0 == class)?.1, *ticket)));
        self.file_anew(core, class, calls.collect());
    }

    /// Files the calls of a class anew whose earlier owner has finished.
    pub(super) fn follow_handovers(&mut self, core: &Core, class: u64) {
        let Some(group) = self.groups.get_mut(&class) else { return };
        let (unfinished, releases) = (group.messages.len(), core.requests.held.releases());
        group.messages.retain(|it| !handover::are_finished(&core.table, *it));
        if std::mem::replace(&mut group.releases, releases) != releases || group.messages.len() < unfinished {
            self.file_finished(core, class, ..);
        }
    }

    /// Files those of these `calls` anew whose earlier owner has finished.
    fn file_finished(&mut self, core: &Core, class: u64, calls: impl RangeBounds<Call>) {
        let Some(group) = self.groups.get(&class) else { return };
        let awaiting = group.awaiting.range(calls);
        let finished = awaiting.filter(|(_, it)| it.is_finished(&core.table, &core.requests.held));
        self.file_anew(core, class, finished.map(|(call, _)| *call).collect());
    }

    fn file_anew(&mut self, core: &Core, class: u64, calls: Vec<Call>) {
        for call @ (key, ticket) in calls {
            let Some(group) = self.groups.get_mut(&class) else { return };
            let (route, awaited) = group.class.route(core, &self.hasher, key, group.owner(key));
            group.note_awaited(call, awaited);
            if let Some(waiter) = self.take_from_line(ticket) {
                self.insert(ticket, waiter, route);
            }
        }
    }
}
