//! A *source* brings records, and can be paused by itself: a connection to a peer or a publisher, or a session.

use crate::fanout::Feed;
use crate::host::Outbox;
use crate::name::TopologyName;
use crate::protocol::session::input;
use crate::protocol::transfer::pressure;
use crate::registration::Registration;
use crate::requests::{ReplyToken, RequestId};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::ids::ConnectionIx;
use crate::state::peer::ConnectionId;
use crate::state::session_view::SessionId;

/// Where a record comes from, or goes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Source {
    /// A peer or a publisher.
    Connection(ConnectionId),
    /// A session.
    Session(SessionId),
}

impl Source {
    /// Returns the source of the published record that is being handled.
    #[inline]
    pub fn of_published(outbox: &Outbox<'_>) -> Option<Self> {
        publisher(&outbox.core).map(|it| Self::Connection(it.id))
    }

    /// Returns the same, but only if the publisher has sent its latest record with `try_publish`, and so waits for its subscribers.
    #[inline]
    pub fn of_awaited(outbox: &Outbox<'_>) -> Option<Self> {
        let waits = |it: &&Connection| it.feed_is(Feed::is_awaited);
        publisher(&outbox.core).filter(waits).map(|it| Self::Connection(it.id))
    }

    /// Returns the one source whose pause could hold up a pending request. In a mesh, any node could, so this returns `None`.
    pub fn of_callee(outbox: &Outbox<'_>, request: RequestId) -> Option<Self> {
        let callee = outbox.peer_of_request(request)?;
        matches!(callee.topology(), TopologyName::ClientServer(_))
            .then(|| Self::Connection(callee.connection()))
    }

    /// Returns the caller of an open request.
    pub(super) fn of_caller(core: &Core, token: &ReplyToken) -> Option<Self> {
        if let Some((owner, _)) = core.replies.peek(token) {
            return core.table.get(ConnectionIx::of_number(owner)).map(|it| Self::Connection(it.id));
        }
        let key = core.sessions.links.key_at(core.sessions.replies.peek(token)?.0)?;
        Some(Self::Session(SessionId { key, engine: core.sessions.engine }))
    }

    /// Returns its server, client or mesh node.
    pub fn registration(self, outbox: &Outbox<'_>) -> Option<Registration> {
        let connection = self.connection(&outbox.core)?;
        match outbox.core.topologies.get(connection.topology).name.clone() {
            TopologyName::RouteMesh(mesh) => Some(Registration::MeshNode(mesh)),
            TopologyName::ClientServer(name) if connection.is_accepted() => Some(Registration::Server(name)),
            TopologyName::ClientServer(name) => Some(Registration::Client(name)),
            TopologyName::Fanout(_) => None,
        }
    }

    /// Returns whether its connection has ended and left a backlog. The peer's next connection waits for that.
    pub fn has_departed(self, outbox: &Outbox<'_>) -> bool {
        self.connection(&outbox.core).is_some_and(Connection::has_ended)
    }

    /// Returns whether its pause could hold up a call of this host. The program may await that call before it takes another record.
    pub fn holds_own_calls(self, outbox: &Outbox<'_>) -> bool {
        let core: &Core = &outbox.core;
        if let Self::Session(id) = self {
            return core.sessions.links.contains(id.key) && core.sessions.requests.has_any(id.key.index());
        }
        let Some(connection) = self.connection(core) else { return false };
        // The late answer to a request that was given up returns a place.
        let owes_answer = |it: &Connection| {
            core.requests.has_any(it.id.index().number())
                || it.calls.places.as_ref().is_some_and(|places| places.given_up() > 0)
        };
        match core.topologies.get(connection.topology).name {
            // The callee may need this node in turn, or a third one that does.
            TopologyName::RouteMesh(_) => {
                connection.has_ended()
                    || core.table.iter().any(|(_, it)| it.topology == connection.topology && owes_answer(it))
            }
            TopologyName::ClientServer(_) if !connection.is_accepted() => {
                connection.has_ended() || owes_answer(connection)
            }
            _ => false,
        }
    }

    /// Returns whether it may get a further request, if it is a member of a pool.
    pub(super) fn has_place(self, core: &Core) -> Option<bool> {
        self.connection(core).filter(|it| it.calls.places.is_some()).map(|it| it.has_place(&core.requests))
    }

    /// Tells the engine whether its requests wait for room for an answer. Returns whether they may, which needs a pause of its own.
    pub(super) fn set_held(self, core: &mut Core, is_held: bool) -> bool {
        let Self::Connection(id) = self else { return true };
        let (now, may_wait) = (core.clock_now(), is_held && pressure::pauses_alone(core, id));
        if let Some(connection) = core.table.find_mut(id) {
            connection.calls.deadlines.holds.get_or_insert_default().set(may_wait, now);
        }
        may_wait
    }

    pub(super) fn set_paused(self, core: &mut Core, is_paused: bool) {
        match self {
            Self::Connection(id) => pressure::set_for_connection(core, id, is_paused),
            Self::Session(id) => input::set_paused(core, id.key, is_paused),
        }
    }

    fn connection(self, core: &Core) -> Option<&Connection> {
        let Self::Connection(id) = self else { return None };
        core.table.find(id)
    }
}

#[inline]
fn publisher(core: &Core) -> Option<&Connection> {
    core.table.get(core.receiving.published?.0)
}
