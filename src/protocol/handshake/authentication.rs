//! Authentication and authorisation of peers, in two stages (contract §5).
//!
//! 1. During ZeroMQ's handshake, [`answer_request`] decides whether a key or a secret may connect at all. A client that
//!    is refused there never takes a slot in the connection table.
//! 2. The peer's hello or admit then claims an RID (node id) and a security identity. [`judge_key`] and
//!    [`judge_certificate`] check that its credential allows this claim. Otherwise any authenticated peer could
//!    impersonate another.

use crate::io::{Answered, Credential};
use crate::logs::About;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::ids::SocketIx;
use crate::state::topology::Topologies;
use crate::wire::{Admission, RejectReason};

/// Answers the next authentication request. A topology without a list of allowed keys admits every key.
pub(crate) fn answer_request(core: &mut Core) {
    let Core { io, topologies, .. } = core;
    let answered = io.answer_authentication(|owner, credential| {
        let topology = topologies.listening_on(SocketIx::of_number(owner));
        topology.is_some_and(|topology| match credential {
            Credential::Key(key) => {
                topology.keys.is_some() && topology.allowed.as_ref().is_none_or(|list| list.allows(key))
            }
            Credential::Nothing => topology.keys.is_none() && topology.secret.is_none(),
            Credential::Secret(shown) => topology.secret.as_ref().is_some_and(|secret| secret.accepts(shown)),
        })
    });
    match answered {
        None | Some(Answered::Allowed | Answered::Closed) => {}
        Some(Answered::WrongSecret) => core.stats.counters.secrets_refused += 1,
        Some(Answered::Refused(key)) => {
            core.stats.counters.keys_refused += 1;
            core.log_detail(About::Connection, format_args!("refused: key {key} is not allowed"));
        }
        Some(Answered::Malformed) => core.stats.counters.keys_refused += 1,
    }
}

/// Checks that the owner of a connection's key may claim the identity in an admission.
pub(crate) fn judge_key(
    topologies: &Topologies,
    connection: &Connection,
    admission: &Admission<'_>,
) -> Result<(), RejectReason> {
    let topology = topologies.get(connection.topology);
    if topology.keys.is_none() {
        return Ok(());
    }
    // Every connection under keys has a key. If libzmq ever fails to report it, refuse the peer.
    let key = connection.key.as_ref().ok_or(RejectReason::SecurityIdentityMismatch)?;
    topology.allowed.as_ref().map_or(Ok(()), |list| list.judge(key, admission))
}

/// Checks that the owner of a connection's certificate may have this RID.
pub(crate) fn judge_certificate(
    core: &Core,
    connection: &Connection,
    rid: &[u8],
) -> Result<(), RejectReason> {
    let tls = core.topologies.get(connection.topology).tls();
    let is_allowed = tls.is_none_or(|tls| tls.allows_rid(core.certificate(connection).as_deref(), rid));
    if is_allowed { Ok(()) } else { Err(RejectReason::IdentityMismatch) }
}

/// Checks that the certificate of a publisher allows the RID that our intent expects. A publisher sends no admission,
/// so only its descriptor can name an RID. Any other kind of connection passes.
pub(crate) fn judge_publisher(core: &Core, connection: &Connection) -> Result<(), RejectReason> {
    let has_handshake = core.topologies.get(connection.topology).body.is_some();
    if has_handshake {
        return Ok(());
    }
    let rid = connection.intent().and_then(|intent| core.table.intent(intent).expected.rid.as_ref());
    rid.map_or(Ok(()), |rid| judge_certificate(core, connection, rid.as_bytes()))
}
