//! What this build offers. It may lack libzmq, and Windows lacks more.

use super::libzmq::generate_keys;
use crate::config::{Transport, Tuning};
use crate::keys::{KeyError, KeyPair};

const HAS_LIBZMQ: bool = cfg!(all(unix, not(wakeful_no_libzmq)));

impl Default for Transport {
    /// Returns `Libzmq`, or `Direct` in a build without libzmq.
    fn default() -> Self {
        if HAS_LIBZMQ { Self::Libzmq } else { Self::Direct }
    }
}

/// Names a setting that cannot work here.
pub(crate) fn unavailable_setting(tuning: &Tuning) -> Option<&'static str> {
    if tuning.transport == Transport::Libzmq && !HAS_LIBZMQ {
        return Some("libzmq");
    }
    // Windows accepts the socket option, and ignores it.
    (tuning.network.dscp.is_some() && cfg!(windows)).then_some("dscp")
}

pub(crate) fn is_unavailable_endpoint(endpoint: &str) -> bool {
    cfg!(windows) && endpoint.starts_with("ipc://")
}

impl KeyPair {
    /// Draws a new pair of keys.
    ///
    /// # Errors
    ///
    /// [`KeyError::NoCurve`] if the linked ZeroMQ has no CURVE, or the build has no libzmq.
    pub fn generate() -> Result<Self, KeyError> {
        generate_keys().ok_or(KeyError::NoCurve)
    }
}
