//! Where etcd is, and how to use it.

use std::net::{SocketAddr, ToSocketAddrs};
use std::panic::RefUnwindSafe;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use crate::messages::Login;
use crate::tls::{self, Pem, Tls, TlsError};

const PORT: u16 = 2379;

/// The members of an etcd cluster and a prefix of keys, parsed from `etcd://HOST[:PORT][,HOST[:PORT]…][/PREFIX]`.
/// The port is 2379 by default, and the prefix `/wakeful`. The scheme `etcds://` asks for TLS.
///
/// ```no_run
/// use wakeful_etcd::{Options, Pem};
/// let options = "etcds://etcd.internal/shop"
///     .parse::<Options>()?
///     .authorities(Pem::read("ca.pem")?)?
///     .certificate(Pem::read("trader.pem")?, Pem::read("trader.key")?)?
///     .password("trader", std::env::var("ETCD_PASSWORD")?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Options {
    pub(crate) members: Vec<Member>,
    pub(crate) prefix: String,
    pub(crate) lease_time: Duration,
    pub(crate) has_keys: bool,
    pub(crate) tls: Option<Tls>,
    pub(crate) login: Option<Login>,
    pub(crate) resolver: Resolver,
}

/// A host and a port, as the host program has named them. An IPv6 address has its brackets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member(String, u16);

type LookUp = dyn Fn(&str, u16) -> io::Result<Vec<SocketAddr>> + Send + Sync + RefUnwindSafe;

/// The host's own look-up of names, or else the system's.
#[derive(Clone)]
pub(crate) struct Resolver(Option<Arc<LookUp>>);

/// Why a text is no address of etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UrlError {
    /// The scheme is another one, or is missing.
    #[error("it must begin with etcd://, or with etcds:// for TLS")]
    Scheme,
    /// A member is malformed.
    #[error("each member must be a host name or an IP address; a port from 1 to 65535 may follow")]
    Member,
    /// The text has a user, a query or a fragment.
    #[error("a user, a query and a fragment are not supported")]
    Unsupported,
}

impl Options {
    /// Sets how long the entry of a dead host stays: 15 s by default, clamped to whole seconds from 2 to 3600.
    /// Use one value on all hosts. A host that cannot reach etcd for so long is dropped by peers that can.
    pub fn lease_time(mut self, time: Duration) -> Self {
        self.lease_time = Duration::from_secs(time.as_secs().clamp(2, 3600));
        self
    }

    /// Says whether the topology uses CURVE keys; by default it does not. An entry that disagrees is skipped.
    /// Otherwise one entry with a key would make the engine refuse all entries without one.
    pub fn curve(mut self, has_keys: bool) -> Self {
        self.has_keys = has_keys;
        self
    }

    /// Uses TLS, and trusts these certificate authorities in place of the system's. A member's certificate must
    /// have the host name or address from the URL among its subject alternative names. It may be self-signed, if it
    /// is one of `certificates`. A revocation list among them has no effect.
    ///
    /// # Errors
    ///
    /// [`TlsError::Certificate`] or [`TlsError::UnsupportedAuthority`].
    pub fn authorities(mut self, certificates: Pem) -> Result<Self, TlsError> {
        tls::roots(&certificates)?;
        self.tls.get_or_insert_default().authorities = Some(certificates);
        Ok(self)
    }

    /// Uses TLS, and shows the certificate in `chain` that belongs to `key`, with its intermediate authorities. Without
    /// a password, etcd takes the certificate's common name for the user.
    ///
    /// The certificate must be X.509 v3, and the key unencrypted. Older versions of `openssl x509 -req` write v1
    /// unless you pass `-extfile`.
    ///
    /// # Errors
    ///
    /// Any [`TlsError`].
    pub fn certificate(mut self, chain: Pem, key: Pem) -> Result<Self, TlsError> {
        tls::identity(&chain, &key)?;
        self.tls.get_or_insert_default().identity = Some((chain, key));
        Ok(self)
    }

    /// Logs in as a user of etcd, and again when the token expires. Without TLS, the password travels in the clear.
    pub fn password(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.login = Some(Login { user: user.into(), password: password.into() });
        self
    }

    /// Replaces the system's resolver for the names of members. The function gets a host name and a port, and may block.
    pub fn resolver(
        mut self,
        resolver: impl Fn(&str, u16) -> io::Result<Vec<SocketAddr>> + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        self.resolver = Resolver(Some(Arc::new(resolver)));
        self
    }

    /// Returns the time between two checks. An outage shows within two steps, and so before it lets the lease of any
    /// live host expire.
    pub(crate) fn step(&self) -> Duration {
        self.lease_time / 5
    }

    /// Returns how long a call may take. etcd's proxy holds a renewal for up to half a second.
    pub(crate) fn time_limit(&self) -> Duration {
        self.step().clamp(Duration::from_secs(1), Duration::from_secs(10))
    }
}

impl Member {
    pub(crate) fn host(&self) -> &str {
        self.0.trim_matches(['[', ']'])
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0, self.1)
    }
}

impl Resolver {
    pub(crate) fn look_up(&self, member: &Member) -> io::Result<Vec<SocketAddr>> {
        match &self.0 {
            Some(own) => own(member.host(), member.1),
            None => (member.host(), member.1).to_socket_addrs().map(Iterator::collect),
        }
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "own" } else { "system" })
    }
}

impl PartialEq for Resolver {
    fn eq(&self, other: &Self) -> bool {
        let place = |resolver: &Self| resolver.0.as_ref().map(|own| Arc::as_ptr(own).cast::<()>());
        place(self) == place(other)
    }
}

impl Eq for Resolver {}

impl FromStr for Options {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let (scheme, rest) = text.trim().split_once("://").ok_or(UrlError::Scheme)?;
        let tls = match scheme.to_ascii_lowercase().as_str() {
            "etcd" => None,
            "etcds" => Some(Tls::default()),
            _ => return Err(UrlError::Scheme),
        };
        if rest.contains(['@', '?', '#']) {
            return Err(UrlError::Unsupported);
        }
        let (members, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let members = members.split(',').map(|text| member(text.trim())).collect::<Option<_>>();
        let prefix = prefix.trim_matches('/');
        Ok(Self {
            members: members.ok_or(UrlError::Member)?,
            prefix: format!("/{}", if prefix.is_empty() { "wakeful" } else { prefix }),
            lease_time: wakeful::PEER_DEADLINE,
            has_keys: false,
            tls,
            login: None,
            resolver: Resolver(None),
        })
    }
}

fn member(text: &str) -> Option<Member> {
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (text, PORT),
    };
    let member = Member(host.into(), port);
    let is_name = !host.is_empty() && host.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it));
    (port != 0 && (is_name || member.to_string().parse::<SocketAddr>().is_ok())).then_some(member)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_defaults_and_may_be_untidy() {
        let options: Options = " ETCD://one, [::1],127.0.0.1:7/a/b/\r".parse().unwrap();
        let members: Vec<_> = options.members.iter().map(ToString::to_string).collect();
        assert_eq!(members, ["one:2379", "[::1]:2379", "127.0.0.1:7"]);
        assert_eq!(options.prefix, "/a/b");
        assert_eq!("etcd://one/".parse::<Options>(), "etcd://one:2379/wakeful".parse());
    }

    #[test]
    fn only_the_scheme_with_an_s_asks_for_tls_and_debug_shows_no_secret() {
        assert_eq!(
            ["etcd://a", "EtcdS://a"].map(|url| url.parse::<Options>().unwrap().tls.is_some()),
            [false, true]
        );
        let shown = format!(
            "{:?} {:?}",
            "etcd://a".parse::<Options>().unwrap().password("me", "hush"),
            Pem::new("hush")
        );
        assert!(shown.contains("me") && !shown.contains("hush") && !shown.contains("104"), "{shown}");
    }

    #[test]
    fn a_bad_address_is_refused_with_the_reason() {
        for text in
            ["etcd://", "etcd://a:0", "etcd://a:65536", "etcd://a,", "etcd://a,etcd://b", "etcd://::1"]
        {
            assert_eq!(text.parse::<Options>(), Err(UrlError::Member), "{text}");
        }
        assert_eq!("http://a".parse::<Options>(), Err(UrlError::Scheme));
        assert_eq!("etcd://me@a".parse::<Options>(), Err(UrlError::Unsupported));
    }
}
