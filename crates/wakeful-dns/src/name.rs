//! What a host wants to dial, before any look-up.

use std::fmt;
use std::str::FromStr;

use wakeful::{Endpoint, KeyError, PublicKey, ResolveError};

/// An endpoint whose host may be a name, as in `tcp://orders.internal:5555`.
///
/// Parsing also takes the public key of the peers after a `#`. It makes no look-up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Name {
    text: String,
    key: Option<PublicKey>,
}

/// Why a text is no [`Name`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseError {
    /// The part before the `#` is malformed.
    #[error(transparent)]
    Endpoint(#[from] ResolveError),
    /// The part after the `#` is no public key.
    #[error(transparent)]
    Key(#[from] KeyError),
}

impl Name {
    /// Takes a text without a key. Here a `#` may be part of a path.
    ///
    /// # Errors
    ///
    /// Those of [`wakeful::check_name`].
    pub fn new(text: &str) -> Result<Self, ResolveError> {
        wakeful::check_name(text).map(|()| Self { text: text.trim().to_owned(), key: None })
    }

    /// Adds the public key that the peer at each address must have, as [`Endpoint::with_key`] does.
    #[must_use]
    pub fn with_key(self, key: PublicKey) -> Self {
        Self { key: Some(key), ..self }
    }

    /// Returns the text, without the key.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the endpoint, if it needs no look-up.
    pub(crate) fn literal(&self) -> Option<Endpoint> {
        self.text.parse().ok().map(|endpoint| self.keyed(endpoint))
    }

    pub(crate) fn keyed(&self, endpoint: Endpoint) -> Endpoint {
        self.key.into_iter().fold(endpoint, Endpoint::with_key)
    }
}

impl FromStr for Name {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let Some((text, key)) = text.split_once('#') else { return Ok(Self::new(text)?) };
        let key = key.trim().parse()?;
        Ok(Self::new(text)?.with_key(key))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
