//! The calls of an engine that change TLS. Each only delegates.

use super::Engine;
use crate::error::RegisterError;
use crate::name::{ChannelName, Registration};
use crate::tls::Tls;

impl Engine {
    /// Replaces the engine's settings of TLS, as [`Outbox::set_tls`](crate::Outbox::set_tls).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::set_tls`](crate::Outbox::set_tls).
    pub fn set_tls(&mut self, tls: Tls) -> Result<(), RegisterError> {
        self.outbox().set_tls(tls)
    }

    /// Replaces those of one registration, as [`Outbox::set_registration_tls`](crate::Outbox::set_registration_tls).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::set_registration_tls`](crate::Outbox::set_registration_tls).
    pub fn set_registration_tls(&mut self, end: &Registration, tls: Tls) -> Result<(), RegisterError> {
        self.outbox().set_registration_tls(end, tls)
    }

    /// Replaces those of sessions, as [`Outbox::set_session_tls`](crate::Outbox::set_session_tls).
    ///
    /// # Errors
    ///
    /// The errors of [`Outbox::set_session_tls`](crate::Outbox::set_session_tls).
    pub fn set_session_tls(&mut self, channel: &ChannelName, tls: Tls) -> Result<(), RegisterError> {
        self.outbox().set_session_tls(channel, tls)
    }

    /// Ends the peers that are no longer trusted, as [`Outbox::close_untrusted`](crate::Outbox::close_untrusted).
    pub fn close_untrusted(&mut self) -> usize {
        self.outbox().close_untrusted()
    }
}
