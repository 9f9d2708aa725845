//! Warns of a common mistake: the peer seems to be a plain ZeroMQ socket, which does not speak wakeful's protocol. This
//! only writes a log line, and changes nothing about the connection.

use crate::logs::{About, Level, anonymous};
use crate::state::Core;
use crate::state::ids::TopologyIx;

/// A sign of a plain socket. None is a proof, so the log text also names other causes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Symptom {
    /// The peer's first record is not one of wakeful's, or is the echo of our own hello.
    NoGreeting,
    /// The peer has left ZeroMQ's handshake. The side that first sees a mismatch of socket types closes, and may not
    /// have named its own type.
    WrongType,
    /// The peer has completed ZeroMQ's handshake, but sends no admit or no beacons.
    Silence,
}

/// Logs a symptom once for each registration, because a plain socket connects again ten times a second.
#[cold]
pub(crate) fn suspect(core: &mut Core, topology: TopologyIx, symptom: Symptom) {
    let topology = core.topologies.get_mut(topology);
    // With credentials, a handshake has likelier reasons to fail.
    let has_credentials = topology.secret.is_some() || topology.keys.is_some() || topology.tls.is_some();
    if matches!(symptom, Symptom::WrongType) && has_credentials {
        return;
    }
    let was_logged = std::mem::replace(&mut topology.plain_symptoms[symptom as usize], true);
    if was_logged {
        return;
    }
    let what: &'static str = match symptom {
        Symptom::NoGreeting => "speaks ZeroMQ, but not wakeful's protocol",
        Symptom::WrongType => {
            "has left the handshake, as a socket of another type, another protocol or a port check does: check that no client dials a publisher, and no subscriber a server"
        }
        Symptom::Silence => "speaks ZeroMQ, but stays silent, as a hung host does",
    };
    core.logs.line(
        core.watch.moment().now,
        About::Plain,
        Level::Warn,
        anonymous!("{}: a peer {}; if it is a plain ZeroMQ socket, see docs/zeromq.md", topology.name, what),
    );
}
