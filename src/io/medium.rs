//! What carries the bytes of an `ipc://` connection on the direct transport, and why. Only the log needs this.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Medium {
    SharedMemory,
    Socket(Fallback),
}

/// Why a connection does not use shared memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fallback {
    NotSet,
    Tls,
    NoRoom,
    Refused,
    /// The peer's handshake has not mentioned shared memory.
    PeerNotSet,
    /// The peer has the setting, but has made or accepted no offer.
    PeerUnable,
}

impl fmt::Display for Medium {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Socket(fallback) = self else { return f.write_str("it uses shared memory") };
        let reason = match fallback {
            Fallback::NotSet => "this engine has not set `shared_memory_bytes_max`",
            Fallback::Tls => "TLS rules out shared memory",
            Fallback::NoRoom => "this engine has too little of its `shared_memory_bytes_max` left",
            Fallback::Refused => "the system has refused the shared memory",
            Fallback::PeerNotSet => {
                "the peer has not set `shared_memory_bytes_max`, or cannot use that setting"
            }
            Fallback::PeerUnable => {
                "the peer has too little of its `shared_memory_bytes_max` left, or its system has refused the memory"
            }
        };
        write!(f, "it uses its socket, because {reason}")
    }
}
