//! A shared secret that keeps unauthenticated peers from a listener. This module must not know a socket.

use std::fmt;
use std::hint::black_box;

/// The longest secret, in bytes.
pub const SECRET_BYTES_MAX: usize = 255;

/// A password that all ends of a channel or mesh share. It works in every build, by ZeroMQ's PLAIN mechanism.
///
/// **It encrypts nothing.** Whoever can read the traffic, or answer a dial, learns the secret. `Debug` hides it.
///
/// With a secret and default settings, a server or mesh node takes no frame above 2 MiB. Under flow control, larger
/// records travel in fragments. If peers without it send such records, set `message_bytes_max`.
///
/// Secrets are compared in constant time. Wrong guesses are counted, but not rate-limited.
///
/// ```
/// use wakeful::Secret;
/// // During a change: present the old secret, and accept the new one, too.
/// let secret = Secret::new("7fJq-old-Lw2x")?.also_accepting(&Secret::new("c9Rt-new-Ue5m")?);
/// assert_eq!(format!("{secret:?}"), "Secret(..)");
/// # Ok::<(), wakeful::SecretError>(())
/// ```
#[derive(Clone)]
#[doc(alias("PLAIN", "password"))]
pub struct Secret(Box<[Padded; 2]>);

/// The length, the bytes, and zeros. So a comparison takes the same time for every length.
type Padded = [u8; 1 + SECRET_BYTES_MAX];

/// A secret must have 1 to 255 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a secret must have 1 to {SECRET_BYTES_MAX} bytes")]
#[non_exhaustive]
pub struct SecretError;

impl Secret {
    /// Makes the secret that an end presents when it dials, and accepts when it listens.
    ///
    /// # Errors
    ///
    /// The text is empty, or longer than [`SECRET_BYTES_MAX`].
    pub fn new(text: &str) -> Result<Self, SecretError> {
        pad(text.as_bytes()).map(|own| Self(Box::new([own; 2]))).ok_or(SecretError)
    }

    /// Accepts a second secret, in place of an earlier second one.
    #[must_use]
    pub fn also_accepting(mut self, other: &Self) -> Self {
        self.0[1] = other.0[0];
        self
    }

    pub(crate) fn presented(&self) -> &str {
        let [length, bytes @ ..] = &self.0[0];
        std::str::from_utf8(&bytes[..usize::from(*length)]).expect("the secret was made from a text")
    }

    /// Compares in constant time.
    pub(crate) fn accepts(&self, shown: &[u8]) -> bool {
        let Some(shown) = pad(shown) else { return false };
        let [first, second] = self
            .0
            .each_ref()
            .map(|own| own.iter().zip(shown).fold(0, |sum, (own, shown)| black_box(sum | own ^ shown)));
        first.min(second) == 0
    }
}

fn pad(bytes: &[u8]) -> Option<Padded> {
    let mut padded = [0; 1 + SECRET_BYTES_MAX];
    padded[0] = u8::try_from(bytes.len()).ok().filter(|length| *length > 0)?;
    padded[1..=bytes.len()].copy_from_slice(bytes);
    Some(padded)
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl Drop for Secret {
    fn drop(&mut self) {
        self.0.as_flattened_mut().fill(0);
        // Stops the compiler from removing the overwrite.
        black_box(&self.0);
    }
}
