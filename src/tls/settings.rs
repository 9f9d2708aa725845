//! What one end shows and whom it trusts, and the configurations of rustls that follow from that.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection, SignatureScheme};

use super::authorities::{Authorities, Verifier};
use super::certificate::PeerCertificate;
use super::error::TlsError;
use super::name::Expected;
use super::own::Own;
use super::{Side, TlsFailure, Warning};

/// A dialler sends a key for the first group. With another order than that of rustls, a listener would ask for a second hello.
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange, but builds in seconds with a C compiler"
)]
static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(ring::default_provider()));
const HAS_VERSIONS: &str = "ring has ciphers for TLS 1.2 and 1.3";

/// The certificate that an end presents, and the certificate authorities that it trusts. **Needs the feature `tls`.**
///
/// An end that listens needs a [certificate](Self::certificate), and an end that dials needs
/// [authorities](Self::authorities). **A listener with authorities demands a certificate of each dialler.** Nothing
/// falls back to plain text, or to no verification. A clone is cheap, and `Debug` shows no key.
///
/// ```no_run
/// use std::fs::read;
/// use wakeful::{EngineBuilder, Tls};
/// let tls = Tls::new().certificate(read("orders.pem")?, read("orders.key")?)?.authorities(read("ca.pem")?)?;
/// let engine = EngineBuilder::new().tls(tls).build()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Connections
///
/// A peer's validity dates are checked against the system clock, during the handshake only. Afterwards,
/// `certificate()` of a `Peer`, `Session`, `PublisherInfo` or `SubscriberStatus` returns its verified names.
///
/// A peer may send up to 128 KiB in a handshake. The limits on the number and duration of opening connections apply
/// to TLS handshakes too. A listener accepts only as fast as its handshakes progress, and up to 4,096 further
/// connections wait in the kernel's backlog. A connection that closes without sending a byte, as a TCP health check
/// does, is not counted as a TLS failure.
///
/// Input that is decrypted but not yet handled counts as unread: it makes a turn due, and is examined before a
/// verdict. rustls allocates once for each TLS record, at each end.
#[derive(Clone, Default)]
#[must_use = "it does nothing until an engine or a registration has it"]
pub struct Tls(Arc<Configured>);

// Only atomic flags change after it is made.
impl UnwindSafe for Tls {}
impl RefUnwindSafe for Tls {}

#[derive(Clone, Default)]
struct Settings {
    own: Option<Arc<Own>>,
    authorities: Option<Arc<Authorities>>,
    name: Option<Expected>,
    allows_anonymous: bool,
    requires_rid: bool,
    must_authenticate: bool,
}

#[derive(Default)]
struct Configured {
    settings: Settings,
    listener: Option<Arc<ServerConfig>>,
    dialler: Option<ClientConfig>,
}

impl Tls {
    /// Returns settings without a certificate and without authorities.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets this end's certificate and its key, from the contents of PEM files. `chain` also has the intermediate
    /// certificates. The key may be PKCS#8, PKCS#1 or SEC1. If one file has both, pass it twice.
    ///
    /// The blocks may come in any order. Line endings, indentation, a byte order mark, UTF-16 and text around the
    /// blocks make no difference, and lines that begin with `#` are ignored.
    ///
    /// If the certificate has an extended key usage, it needs `serverAuth` to listen and `clientAuth` to dial. If
    /// it was signed with P-521, Ed448, or ECDSA with SHA-512, wakeful's peers refuse it. The engine only logs a
    /// warning for that, because peers with another TLS library may accept it.
    ///
    /// The engine also warns when the certificate enters the last fifth of its life, but no earlier than 14 days
    /// before it expires, and again when it has expired. An idle engine logs these warnings at its next turn.
    ///
    /// # Errors
    ///
    /// A file cannot be used, or the key does not belong to the certificate. Only the peers refuse a certificate
    /// for its dates or its signature. An engine that gets such a one logs a warning.
    pub fn certificate(self, chain: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Result<Self, TlsError> {
        let own = Arc::new(Own::read(chain.as_ref(), key.as_ref(), &PROVIDER)?);
        Ok(self.with(|settings| settings.own = Some(own)))
    }

    /// Sets the certificate authorities (CAs) that this end trusts, from the contents of a PEM file. No other is
    /// trusted, not even those of the system. You can also list a peer's self-signed certificate. Create that with
    /// `CA:FALSE`, or its owner can issue certificates for any name.
    ///
    /// Every issuer in a peer's chain, whether trusted or intermediate, must meet these conditions, or the chain is
    /// refused as `UnknownAuthority`. `wakeful-etcd` checks the members of etcd in the same way.
    ///
    /// * It has `CA:TRUE`, or is a trusted, self-signed root of X.509 version 1.
    /// * If it has a key usage, that includes `keyCertSign`.
    /// * It has no more CAs below it than its `pathlen` allows.
    ///
    /// The peer's own certificate is also refused as `UnknownAuthority` if a CA issued it with `CA:TRUE`. A peer
    /// may send up to ten certificates besides its own, at most two of them with the same subject.
    ///
    /// Unlike `openssl verify`, the engine does not check the dates or the extended key usage of a trusted CA. If
    /// some of the CAs have an unsupported key, it logs a warning.
    ///
    /// # Errors
    ///
    /// The file has no certificate, a damaged one, or a revocation list. If each of its authorities has an unsupported key,
    /// the registration fails.
    pub fn authorities(self, certificates: impl AsRef<[u8]>) -> Result<Self, TlsError> {
        let authorities = Arc::new(Authorities::read(certificates.as_ref(), PROVIDER.clone())?);
        Ok(self.with(|settings| settings.authorities = Some(authorities)))
    }

    /// Sets the name that the certificate of each dialled listener must have: a DNS name, an IP address, or a URI such as
    /// the SPIFFE ID `spiffe://example.org/orders`. A URI must match byte for byte.
    ///
    /// By default that is the [host name](crate::Endpoint::host_name) of the endpoint. Without one it is the
    /// endpoint's IP address, and `localhost` for a path.
    ///
    /// A certificate that names a URI is refused if its chain has name constraints on URIs.
    ///
    /// # Errors
    ///
    /// The text is none of the three.
    pub fn server_name(self, name: &str) -> Result<Self, TlsError> {
        let name = Expected::parse(name.trim())?;
        Ok(self.with(|settings| settings.name = Some(name)))
    }

    /// Lets a listener with authorities admit diallers without a certificate, too. One that is shown must be valid.
    pub fn allow_anonymous(self) -> Self {
        self.with(|settings| settings.allows_anonymous = true)
    }

    /// Lets the C interface refuse a listener of ZeroMQ that would authenticate nobody. There, an empty file looks like no authorities.
    #[doc(hidden)]
    pub fn must_authenticate(self) -> Self {
        self.with(|settings| settings.must_authenticate = true)
    }

    /// Requires that the RID of each peer is one of the [names](PeerCertificate::names) of its certificate, byte for
    /// byte, whichever side dials. Any other peer is refused as `IdentityMismatch`.
    ///
    /// Subscribers and sessions have no RID, and a publisher has one only in a descriptor.
    pub fn require_rid(self) -> Self {
        self.with(|settings| settings.requires_rid = true)
    }

    fn with(self, change: impl FnOnce(&mut Settings)) -> Self {
        let mut settings = self.0.settings.clone();
        change(&mut settings);
        Self(Arc::new(Configured {
            listener: settings.of_listener(),
            dialler: settings.of_dialler(),
            settings,
        }))
    }

    pub(crate) fn has_certificate(&self) -> bool {
        self.0.settings.own.is_some()
    }

    /// Returns when this end's certificate expires, in Unix time.
    pub(crate) fn expiry(&self) -> Option<u64> {
        self.0.settings.own.as_ref()?.expiry()
    }

    /// Gives each warning once, however many ends share these files. Returns the time until the next one.
    pub(crate) fn review(&self, mut warn: impl FnMut(Warning)) -> Option<Duration> {
        self.trusted().and_then(Authorities::review).map(&mut warn);
        self.0.settings.own.as_ref()?.review(UnixTime::now().as_secs(), warn)
    }

    /// Returns whether this end needs authorities and has none.
    pub(crate) fn lacks_authorities(&self, dials: bool) -> bool {
        (dials || self.0.settings.requires_rid) && self.0.settings.authorities.is_none()
    }

    /// Returns whether a listener with these settings [needs](Self::must_authenticate) a secret.
    pub(crate) fn needs_secret(&self) -> bool {
        self.0.settings.must_authenticate && self.0.settings.authorities.is_none()
    }

    /// Names the unsupported kind of key for which this end could never have a peer.
    pub(crate) fn unusable_authorities(&self, only_dials: bool) -> Option<&'static str> {
        self.trusted()?.unsupported.err().filter(|_| only_dials || self.demands_certificates())
    }

    /// Returns whether the owner of a certificate may have this RID.
    pub(crate) fn allows_rid(&self, peer: Option<&PeerCertificate>, rid: &[u8]) -> bool {
        !self.0.settings.requires_rid
            || peer.is_some_and(|peer| peer.names().any(|name| name.as_bytes() == rid))
    }

    /// Returns whether a peer that earlier settings have verified would still be let in.
    pub(crate) fn trusts(&self, peer: &PeerCertificate) -> bool {
        let has_name = self
            .0
            .settings
            .name
            .as_ref()
            .filter(|_| peer.is_of_listener)
            .is_none_or(|name| name.check(&peer.chain[0]).is_ok());
        has_name && self.0.settings.authorities.as_ref().is_none_or(|authorities| authorities.trust(peer))
    }

    pub(super) fn demands_certificates(&self) -> bool {
        self.0.settings.authorities.is_some() && !self.0.settings.allows_anonymous
    }

    /// Returns whether these settings trust every peer that `earlier` ones let in.
    pub(super) fn trusts_all_of(&self, earlier: &Self) -> bool {
        let has_authorities = match (self.trusted(), earlier.trusted()) {
            (Some(now), Some(earlier)) => now.include(earlier),
            _ => true,
        };
        has_authorities
            && self.0.settings.name == earlier.0.settings.name
            && (earlier.demands_certificates() || !self.demands_certificates())
    }

    pub(super) fn trusted(&self) -> Option<&Authorities> {
        self.0.settings.authorities.as_deref()
    }

    /// Begins a connection. A dialler also gets what tells whether it is asked for a certificate.
    pub(super) fn connection(&self, side: Side<'_>) -> Result<(Connection, Option<Arc<Offer>>), TlsFailure> {
        let mut offer = None;
        let connection = match side {
            Side::Listener => {
                ServerConnection::new(self.0.listener.clone().ok_or(TlsFailure::NoCertificate)?)
                    .map(Connection::from)
            }
            Side::Dialler { host, address } => {
                let name = match (&self.0.settings.name, host, address) {
                    (Some(Expected::Host(name)), ..) => name.clone(),
                    (_, None, Some(address)) => address.to_canonical().into(),
                    (_, host, _) => {
                        let host = ServerName::try_from(host.unwrap_or("localhost"));
                        host.map_err(|_| TlsFailure::WrongName)?.to_owned()
                    }
                };
                let mut config = self.0.dialler.clone().ok_or(TlsFailure::UnknownAuthority)?;
                let own = self.0.settings.own.as_ref().map(|own| own.pair.clone());
                let own = Offer { own, is_asked: AtomicBool::new(false) };
                config.client_auth_cert_resolver = offer.insert(Arc::new(own)).clone();
                ClientConnection::new(Arc::new(config), name).map(Connection::from)
            }
        };
        connection.map(|connection| (connection, offer)).map_err(|_| TlsFailure::Protocol)
    }
}

/// No session is resumed, because a resumed one would escape a change of the authorities.
impl Settings {
    fn verifier(&self) -> Option<Arc<Verifier>> {
        Some(Arc::new(Verifier {
            authorities: self.authorities.clone()?,
            name: self.name.clone(),
            allows_anonymous: self.allows_anonymous,
        }))
    }

    fn of_listener(&self) -> Option<Arc<ServerConfig>> {
        let own = Arc::new(SingleCertAndKey::from(self.own.as_ref()?.pair.clone()));
        let builder = ServerConfig::builder_with_provider(PROVIDER.clone());
        let builder = builder.with_safe_default_protocol_versions().expect(HAS_VERSIONS);
        let mut config = match self.verifier() {
            Some(verifier) => builder.with_client_cert_verifier(verifier).with_cert_resolver(own),
            None => builder.with_no_client_auth().with_cert_resolver(own),
        };
        (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        Some(Arc::new(config))
    }

    fn of_dialler(&self) -> Option<ClientConfig> {
        let builder = ClientConfig::builder_with_provider(PROVIDER.clone());
        let builder = builder.with_safe_default_protocol_versions().expect(HAS_VERSIONS);
        let builder = builder.dangerous().with_custom_certificate_verifier(self.verifier()?);
        let mut config = builder.with_no_client_auth();
        config.resumption = Resumption::disabled();
        Some(config)
    }
}

/// The certificate of one dialled connection, if there is one.
#[derive(Debug)]
pub(super) struct Offer {
    own: Option<Arc<CertifiedKey>>,
    pub(super) is_asked: AtomicBool,
}

impl ResolvesClientCert for Offer {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.is_asked.store(true, Ordering::Relaxed);
        self.own.clone()
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.0.settings;
        f.debug_struct("Tls")
            .field("has_certificate", &self.has_certificate())
            .field("authorities", &self.trusted().map_or(0, Authorities::len))
            .field("server_name", &settings.name.as_ref().map(Expected::text))
            .field("allows_anonymous", &settings.allows_anonymous)
            .field("requires_rid", &settings.requires_rid)
            .finish()
    }
}
