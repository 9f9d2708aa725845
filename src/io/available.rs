//! What this build offers. It may lack libzmq, and Windows lacks more.

use super::libzmq::generate_keys;
use crate::config::{Config, Transport};
use crate::keys::{KeyError, KeyPair};

const HAS_LIBZMQ: bool = cfg!(all(unix, not(wakeful_no_libzmq)));

/// Names a setting that cannot work here.
pub(crate) fn unavailable_setting(config: &Config) -> Option<&'static str> {
    if config.transport == Transport::Libzmq && !HAS_LIBZMQ {
        return Some("libzmq");
    }
    // Windows accepts the socket option, and ignores it.
    (config.network.dscp.is_some() && cfg!(windows)).then_some("dscp")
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
