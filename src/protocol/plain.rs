//! The log line for a peer that looks like a plain ZeroMQ socket. It changes nothing about the connection.

use crate::logs::{About, Level, anonymous};
use crate::state::Core;
use crate::state::ids::TopologyIx;

/// What a plain socket does. No symptom is a proof, so each text names the other cause.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Symptom {
    NoGreeting,
    /// The side that first sees the mismatch closes, and may not have named its own type.
    WrongType,
    Silence,
}

/// Logs a symptom once for each registration, because a plain socket connects again ten times a second.
#[cold]
pub(crate) fn suspect(core: &mut Core, topology: TopologyIx, symptom: Symptom) {
    let topology = core.topologies.get_mut(topology);
    // With credentials, a handshake has likelier reasons to fail.
    let has_credentials = topology.secret.is_some() || topology.keys.is_some() || topology.tls.is_some();
    if matches!(symptom, Symptom::WrongType) && has_credentials
        || std::mem::replace(&mut topology.plain_symptoms[symptom as usize], true)
    {
        return;
    }
    let what: &'static str = match symptom {
        Symptom::NoGreeting => "speaks ZeroMQ, but not wakeful's protocol",
        Symptom::WrongType => "has left the handshake, as a socket of another type or a port check does",
        Symptom::Silence => "speaks ZeroMQ, but stays silent, as a hung host does",
    };
    core.logs.line(
        core.watch.moment().now,
        About::Plain,
        Level::Warn,
        anonymous!("{}: a peer {}; if it is a plain ZeroMQ socket, see docs/zeromq.md", topology.name, what),
    );
}
