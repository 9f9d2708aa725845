//! CURVE, ZeroMQ's encryption: whether the linked ZeroMQ has it, and new keys. This module must not know a
//! socket.

use std::sync::OnceLock;

use crate::keys::{KeyPair, PublicKey, SecretKey};

/// Returns whether the linked ZeroMQ was built with CURVE.
pub(crate) fn has_curve() -> bool {
    static HAS: OnceLock<bool> = OnceLock::new();
    *HAS.get_or_init(|| zmq::has("curve") == Some(true))
}

/// Draws a new pair of keys, or returns `None` without CURVE.
pub(crate) fn generate_keys() -> Option<KeyPair> {
    // Without CURVE, the binding returns keys of zeros.
    let mut pair = has_curve().then(zmq::CurveKeyPair::new)?.ok()?;
    let keys = KeyPair {
        public: PublicKey::from_bytes(pair.public_key),
        secret: SecretKey::from_bytes(pair.secret_key),
    };
    pair.secret_key.fill(0);
    std::hint::black_box(&pair.secret_key);
    Some(keys)
}
