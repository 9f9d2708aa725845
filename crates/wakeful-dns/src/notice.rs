//! What the host hears of its names.

use std::fmt;

use wakeful::{Endpoint, RegisterError, ResolveError};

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
