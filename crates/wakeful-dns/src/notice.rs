//! What the host hears of its names.

use std::fmt;

use wakeful::internal::Deferrable;
use wakeful::{Endpoint, RegisterError, Registration, ResolveError};

use crate::name::Name;

/// News for the host's log. None needs an action of the host.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Notice {
    /// A name has resolved: for the first time, to other addresses, or after a failure.
    #[non_exhaustive]
    Resolved {
        /// The name.
        name: Name,
        /// All its endpoints.
        endpoints: Vec<Endpoint>,
    },
    /// A name does not resolve. Its last answer stays valid. This comes once in each outage.
    #[non_exhaustive]
    Unresolved {
        /// The name.
        name: Name,
        /// The resolver's failure.
        error: ResolveError,
    },
    /// The engine has refused the endpoints, for example because the topology is not registered. This comes once for
    /// each reason. The engine gets them again after each look-up.
    Refused(RegisterError),
}

impl Notice {
    /// Writes the notice to `log`, with the target `wakeful::names`. As in the engine's lines, only `Debug` names a peer.
    pub fn log(&self, end: &Registration) {
        let (level, what) = match self {
            Self::Resolved { .. } => (log::Level::Info, "a host name has resolved"),
            Self::Unresolved { .. } => (log::Level::Warn, "a host name does not resolve"),
            Self::Refused(_) => (log::Level::Warn, "the engine has refused the endpoints of a host name"),
        };
        log::log!(logger: Deferrable, target: "wakeful::names", level, "{end}: {what}");
        log::debug!(logger: Deferrable, target: "wakeful::names", "{self}");
    }
    /// Returns the name of the variant in lower case.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Resolved { .. } => "resolved",
            Self::Unresolved { .. } => "unresolved",
            Self::Refused(_) => "refused",
        }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Resolved { name, endpoints } => {
                let endpoints: Vec<_> = endpoints.iter().map(Endpoint::as_str).collect();
                write!(f, "{name} is at {}", endpoints.join(", "))
            }
            Self::Unresolved { name, error } => write!(f, "{name}: {error}"),
            Self::Refused(error) => write!(f, "the engine has refused the endpoints: {error}"),
        }
    }
}
