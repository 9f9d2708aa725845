//! The calls that change TLS on a running engine.

use super::Outbox;
use crate::error::RegisterError;
use crate::name::{ChannelName, Registration};
use crate::registration;
use crate::tls::Tls;

impl Outbox<'_> {
    /// Replaces [the engine's settings](crate::EngineBuilder::tls), for all later connections of the registrations that
    /// have none of their own. Existing connections stay, until [`close_untrusted`](Self::close_untrusted) ends them.
    ///
    /// # Errors
    ///
    /// `WithoutTls` if the engine was built without, `TlsCertificateMissing` or `TlsAuthoritiesMissing` if a
    /// registration would lack them, and `ShuttingDown`.
    pub fn set_tls(&mut self, tls: Tls) -> Result<(), RegisterError> {
        registration::tls::replace_shared(self.core, tls)
    }

    /// Does the same as [`set_tls`](Self::set_tls) for one registration. It no longer follows the engine's settings.
    ///
    /// # Errors
    ///
    /// The errors of [`set_tls`](Self::set_tls), `UnknownChannel` and `UnknownMesh`.
    pub fn set_registration_tls(&mut self, end: &Registration, tls: Tls) -> Result<(), RegisterError> {
        registration::set_tls(self.core, end, tls)
    }

    /// Does the same as [`set_tls`](Self::set_tls) for the session listener and the session dialler of this name.
    ///
    /// # Errors
    ///
    /// The errors of [`set_tls`](Self::set_tls), and `UnknownChannel`.
    pub fn set_session_tls(&mut self, channel: &ChannelName, tls: Tls) -> Result<(), RegisterError> {
        registration::session::set_tls(self.core, channel, tls)
    }

    /// Ends each connection whose peer the present settings would not let in: its authority is gone, it has no
    /// certificate and needs one, or its certificate must name its RID and does not. Returns how many peers,
    /// publishers, subscribers and sessions that were.
    ///
    /// They are lost as [`LostReason::Untrusted`](crate::LostReason) or [`SessionEnd::Untrusted`](crate::SessionEnd),
    /// and none of their records reaches the host any more.
    ///
    /// A handshake that began under other authorities begins again. A certificate that has only expired since
    /// its handshake ends nothing.
    pub fn close_untrusted(&mut self) -> usize {
        registration::tls::close_untrusted(self.core)
    }
}
