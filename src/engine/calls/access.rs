//! The calls that replace keys, secrets and the settings of TLS on a running engine.

use crate::error::RegisterError;
use crate::keys::KeyPair;
use crate::name::Registration;
use crate::registration;
use crate::secret::Secret;
use crate::state::topology::allowed::AllowedKey;
#[cfg(feature = "tls")]
use crate::{name::ChannelName, tls::Tls};

calls!(
    const HEADING: &str = "Access control";

    /// Replaces the list of keys that may connect to a server, a listening mesh node or a publisher. Without
    /// a list, every client that knows the public key of that server, node or publisher may connect.
    ///
    /// A connection that the new list does not allow is lost at once, as
    /// [`LostReason::KeyRevoked`](crate::LostReason). All other connections stay, whatever else has changed
    /// in the list.
    ///
    /// Publishers are an exception. A subscriber that the new list does not allow stays until its connection
    /// ends, because ZeroMQ cannot close a publisher's connections one by one. To remove a subscriber,
    /// unregister the publisher and register it again. Its port stays in use for a moment
    /// ([`Engine::unregister`](crate::Engine::unregister)).
    ///
    /// # Errors
    ///
    /// `KeyTwice`, `SecretAsPublic`, `SubscriberKeyBound` for a publisher, `OwnKeysMissing` if the given
    /// registration has no keys, `NotListening` if it does not listen, `UnknownChannel`, `UnknownMesh` and
    /// `ShuttingDown`.
    pub fn set_allowed_keys(
        &mut self,
        end: &Registration,
        keys: Option<&[AllowedKey]>,
    ) -> Result<(), RegisterError> {
        registration::set_allowed_keys(&mut self.lend().core, end, keys)
    }

    /// Replaces the keys of a client, a subscriber or a mesh node that does not listen. Existing connections
    /// stay. Every later dial uses the new keys. A mesh node dials again if only the first lane of a pair is
    /// connected.
    ///
    /// # Errors
    ///
    /// `ListenerKeysFixed`, `PeerKeyMissing` if an endpoint to dial has no key, `NoCurve`, `SecretAsPublic`,
    /// `UnknownChannel`, `UnknownMesh` and `ShuttingDown`.
    pub fn set_keys(&mut self, end: &Registration, keys: KeyPair) -> Result<(), RegisterError> {
        registration::set_keys(&mut self.lend().core, end, keys)
    }

    /// Replaces the secret of a registration, for all later connections. Existing connections stay.
    ///
    /// To end the connections that used the old secret, or to give a secret to a listener that has none, unregister
    /// the listener and register it again. Its port stays in use for some milliseconds, so turn and retry while you
    /// get `IoError::AddressInUse`.
    ///
    /// # Errors
    ///
    /// `ListenerWithoutSecret`, `SecretWithKeys`, `UnknownChannel`, `UnknownMesh` and `ShuttingDown`.
    pub fn set_secret(&mut self, end: &Registration, secret: Secret) -> Result<(), RegisterError> {
        registration::set_secret(&mut self.lend().core, end, secret)
    }

    /// Replaces [the engine's TLS settings](crate::EngineBuilder::tls), for all later connections of the registrations
    /// that have none of their own. Existing connections stay, until [`close_untrusted`](Self::close_untrusted) ends
    /// them. **Needs the feature `tls`.**
    ///
    /// # Errors
    ///
    /// `WithoutTls` if the engine was built without, `TlsCertificateMissing` or `TlsAuthoritiesMissing` if a
    /// registration would lack them, and `ShuttingDown`.
    #[cfg(feature = "tls")]
    pub fn set_tls(&mut self, tls: Tls) -> Result<(), RegisterError> {
        registration::tls::replace_shared(&mut self.lend().core, tls)
    }

    /// Replaces the TLS settings of one registration, like [`set_tls`](Self::set_tls). That registration no longer
    /// follows the engine's settings. **Needs the feature `tls`.**
    ///
    /// # Errors
    ///
    /// The errors of [`set_tls`](Self::set_tls), `UnknownChannel` and `UnknownMesh`.
    #[cfg(feature = "tls")]
    pub fn set_registration_tls(&mut self, end: &Registration, tls: Tls) -> Result<(), RegisterError> {
        registration::set_tls(&mut self.lend().core, end, tls)
    }

    /// Replaces the TLS settings of the session listener and the session dialler of this name, like
    /// [`set_tls`](Self::set_tls). **Needs the feature `tls`.**
    ///
    /// # Errors
    ///
    /// The errors of [`set_tls`](Self::set_tls), and `UnknownChannel`.
    #[cfg(feature = "tls")]
    pub fn set_session_tls(&mut self, channel: &ChannelName, tls: Tls) -> Result<(), RegisterError> {
        registration::session::set_tls(&mut self.lend().core, channel, tls)
    }

    /// Ends each connection whose peer the present settings would not let in: its authority is gone, it has no
    /// certificate and needs one, or its certificate must name its RID and does not. Returns how many peers,
    /// publishers, subscribers and sessions it has ended. **Needs the feature `tls`.**
    ///
    /// They are lost as [`LostReason::Untrusted`](crate::LostReason) or [`SessionEnd::Untrusted`](crate::SessionEnd),
    /// and none of their records reaches the host any more.
    ///
    /// A handshake that began under other authorities begins again. A certificate that has only expired since
    /// its handshake ends nothing.
    #[cfg(feature = "tls")]
    pub fn close_untrusted(&mut self) -> usize {
        registration::tls::close_untrusted(&mut self.lend().core)
    }
);
