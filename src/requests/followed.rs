//! The open requests of peers about which the host may get further events: those that it watches, and those whose reply is streamed.
//! They have a table of their own, so that other requests pay nothing for them.

use std::collections::BTreeMap;

use super::incoming::ReplyId;
use super::streams::Producer;
use crate::collections::slots::Key;

/// Whose request it is. The key has a generation, so an entry may outlast its connection or session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Caller {
    Peer(Key),
    Session(Key),
}

/// A request, by its caller and its number there. For a peer, that is the number by which its control records name the request.
pub(crate) type Name = (Caller, u64);

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) reply: ReplyId,
    pub(crate) is_watched: bool,
    pub(crate) producer: Option<Producer>,
}

/// An entry goes when its request is answered or given up.
#[derive(Debug, Default)]
pub(crate) struct Followed(BTreeMap<Name, Entry>);

impl Followed {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn entry(&mut self, name: Name, reply: ReplyId) -> &mut Entry {
        self.0.entry(name).or_insert(Entry { reply, is_watched: false, producer: None })
    }

    #[inline]
    pub(crate) fn get(&mut self, name: Name) -> Option<&mut Entry> {
        self.0.get_mut(&name)
    }

    #[inline]
    pub(crate) fn producer(&mut self, name: Name) -> Option<&mut Producer> {
        self.get(name)?.producer.as_mut()
    }

    pub(crate) fn remove(&mut self, name: Name) -> Option<Entry> {
        self.0.remove(&name)
    }

    /// Returns the oldest entry of a caller.
    pub(crate) fn first_of(&self, caller: Caller) -> Option<Name> {
        self.0.range((caller, 0)..=(caller, u64::MAX)).next().map(|(name, _)| *name)
    }
}
