//! The endpoints that a command dials, given as addresses or host names.

use std::error::Error;

use wakeful::{Endpoint, PublicKey};
use wakeful_dns::{Name, Names, Notice, ParseError};

/// Checks the text of an endpoint. It has an address or a host name, and may end with a `#` and the public
/// key of the other side.
pub fn name(text: &str) -> Result<String, ParseError> {
    text.parse::<Name>().map(|_| text.to_owned())
}

pub fn with_key(endpoint: Endpoint, key: Option<PublicKey>) -> Endpoint {
    key.into_iter().fold(endpoint, Endpoint::with_key)
}

/// A node must not leave peers that answer, only because a name server rotates its answers.
pub fn known(texts: Vec<String>, listens: bool) -> Result<Names, Box<dyn Error>> {
    resolved(texts, listens).map(Names::sticky)
}

/// Resolves the names at the start. A name that does not resolve is an error only if there is nothing else to dial,
/// and nobody can come by itself to a node that `listens`. In Kubernetes, a name has no address until its first node is ready.
pub fn resolved(texts: Vec<String>, listens: bool) -> Result<Names, Box<dyn Error>> {
    let mut names = Names::new(texts.into_iter().map(|text| text.parse()).collect::<Result<Vec<_>, _>>()?);
    let failures = names.look_up().into_iter().filter(|notice| matches!(notice, Notice::Unresolved { .. }));
    let failures = failures.map(|notice| notice.to_string()).collect::<Vec<_>>().join("; ");
    if !failures.is_empty() {
        if names.endpoints().is_empty() && !listens {
            return Err(failures.into());
        }
        crate::output::say!("{failures}");
    }
    Ok(names)
}
