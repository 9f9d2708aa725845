//! Where etcd is, and how to use it.

use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

const PORT: u16 = 2379;

/// The members of an etcd cluster and a prefix of keys, parsed from `etcd://HOST[:PORT][,HOST[:PORT]…][/PREFIX]`.
/// The port is 2379 by default, and the prefix `/wakeful`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Options {
    pub(crate) members: Vec<String>,
    pub(crate) prefix: String,
    pub(crate) lease_time: Duration,
    pub(crate) has_keys: bool,
}

/// Why a text is no address of etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UrlError {
    /// The scheme is another one, or is missing.
    #[error("it must begin with etcd://")]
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
}

impl FromStr for Options {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let parts = text.trim().split_once("://").filter(|(scheme, _)| scheme.eq_ignore_ascii_case("etcd"));
        let (_, rest) = parts.ok_or(UrlError::Scheme)?;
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
        })
    }
}

fn member(text: &str) -> Option<String> {
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (text, PORT),
    };
    let member = format!("{host}:{port}");
    let is_name = !host.is_empty() && host.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it));
    (port != 0 && (is_name || member.parse::<SocketAddr>().is_ok())).then_some(member)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_defaults_and_may_be_untidy() {
        let options: Options = " ETCD://one, [::1],127.0.0.1:7/a/b/\r".parse().unwrap();
        assert_eq!(options.members, ["one:2379", "[::1]:2379", "127.0.0.1:7"]);
        assert_eq!(options.prefix, "/a/b");
        assert_eq!("etcd://one/".parse::<Options>(), "etcd://one:2379/wakeful".parse());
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
