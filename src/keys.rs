//! Keys for CURVE, ZeroMQ's encryption. A key has 32 bytes. Its text has 40 characters of Z85 (ZeroMQ RFC
//! 32). This module only reads and writes keys. It knows no socket and no cryptography.

use std::fmt::{self, Write};
use std::hint::black_box;
use std::str::FromStr;

/// The length of a key in bytes.
pub const KEY_BYTES: usize = 32;
/// The length of a key's text in characters of Z85: five for every four bytes.
pub const KEY_CHARS: usize = 40;

/// The characters of Z85, in the order of their values.
const ALPHABET: &[u8; 85] =
    b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:+=^!/*?&<>()[]{}@%$#";

/// A public key. It identifies its owner and is not secret.
///
/// ```
/// # use wakeful::PublicKey;
/// let key: PublicKey = "rq:rM>}U?@Lns47E1%kR.o@n%FcmmsL/@{H8]yf7".parse()?;
/// assert_eq!(key.to_string(), "rq:rM>}U?@Lns47E1%kR.o@n%FcmmsL/@{H8]yf7");
/// # Ok::<(), wakeful::KeyError>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PublicKey([u8; KEY_BYTES]);

/// A secret key. It proves the identity of its owner. `Debug` hides it, and the type has no `Display`.
/// Dropping it overwrites its memory, as far as safe code can.
#[derive(Clone)]
pub struct SecretKey([u8; KEY_BYTES]);

/// A public key and the secret key that belongs to it.
///
/// Each key can be read from bytes with `from_bytes`, or from Z85 text with `parse`. If the two keys do not belong
/// together, the handshake fails. An end that only dials needs no pair: the engine generates one if its endpoints
/// have keys.
///
/// A mesh node applies its allow list both to the peers that it accepts and to those that it dials. If a descriptor
/// or an endpoint names a key for a RID, that peer must use that key.
///
/// A registration with keys fails with one of these [`RegisterError`](crate::RegisterError)s where they cannot be
/// used:
///
/// * `NoCurve` if libzmq was built without CURVE;
/// * `KeysNeedLibzmq` on the direct transport;
/// * `PeerKeyMissing` if an endpoint to dial has no key;
/// * `KeysOverIpc` for an `ipc` path.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(alias = "CURVE")]
pub struct KeyPair {
    /// The key to give to peers.
    pub public: PublicKey,
    /// The key to keep secret.
    pub secret: SecretKey,
}

/// The reason why a text is no key, or why no key was generated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The text does not have 40 characters.
    #[error("the key has {chars} characters; it must have {KEY_CHARS} characters of Z85")]
    Length {
        /// The number of characters in the text.
        chars: usize,
    },
    /// The text has a character that is not part of Z85.
    #[error("character {at} of the key is not a character of Z85")]
    Alphabet {
        /// The position of the character, from 1.
        at: usize,
    },
    /// The linked ZeroMQ has no CURVE, or the build has no libzmq.
    #[error("the linked ZeroMQ has no CURVE, or this build has no ZeroMQ")]
    NoCurve,
    /// Five characters encode a value that does not fit in four bytes.
    #[error("characters {at} to {} of the key encode more than four bytes can hold", at + 4)]
    Range {
        /// The position of the first of the five characters, from 1.
        at: usize,
    },
}

impl PublicKey {
    /// Creates a key from its bytes.
    pub const fn from_bytes(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes of the key.
    pub const fn as_bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// Returns the key as Z85 characters.
    #[cfg_attr(any(windows, wakeful_no_libzmq), allow(dead_code))]
    pub(crate) fn to_z85(self) -> [u8; KEY_CHARS] {
        encode(&self.0)
    }
}

impl SecretKey {
    /// Creates a key from its bytes. Overwrite your own copy of the bytes afterwards.
    pub const fn from_bytes(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// Returns true if a public key has the bytes of this secret key. In that case, the host has confused the
    /// two keys.
    pub(crate) fn is_shown_by(&self, public: &PublicKey) -> bool {
        *self == Self(public.0)
    }

    /// Returns the bytes of the key, to store them.
    pub const fn expose(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// Returns the key as Z85 text, to store it. Dropping the text does not overwrite its memory.
    pub fn expose_z85(&self) -> String {
        encode(&self.0).map(char::from).iter().collect()
    }
}

impl FromStr for PublicKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        decode(text).map(Self)
    }
}

impl FromStr for SecretKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        decode(text).map(Self)
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        encode(&self.0).iter().try_for_each(|char| f.write_char(char::from(*char)))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PublicKey({self})")
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey(..)")
    }
}

impl Drop for SecretKey {
    fn drop(&mut self) {
        self.0.fill(0);
        // Stops the compiler from removing the overwrite.
        black_box(&self.0);
    }
}

/// Compares two secrets in constant time.
impl PartialEq for SecretKey {
    fn eq(&self, other: &Self) -> bool {
        let pairs = self.0.iter().zip(&other.0);
        black_box(pairs.fold(0, |differences, (one, other)| differences | (one ^ other))) == 0
    }
}

impl Eq for SecretKey {}

fn encode(bytes: &[u8; KEY_BYTES]) -> [u8; KEY_CHARS] {
    let mut text = [0; KEY_CHARS];
    for (four, five) in bytes.as_chunks().0.iter().zip(text.as_chunks_mut::<5>().0) {
        let mut value = u32::from_be_bytes(*four);
        for char in five.iter_mut().rev() {
            *char = ALPHABET[(value % 85) as usize];
            value /= 85;
        }
    }
    text
}

fn decode(text: &str) -> Result<[u8; KEY_BYTES], KeyError> {
    let chars = text.chars().count();
    if chars != KEY_CHARS {
        return Err(KeyError::Length { chars });
    }
    let mut bytes = [0; KEY_BYTES];
    let digits = text.chars().map(|char| ALPHABET.iter().position(|known| char == char::from(*known)));
    let mut value = 0_u64;
    for (at, digit) in digits.enumerate() {
        let digit = digit.ok_or(KeyError::Alphabet { at: at + 1 })?;
        value = value * 85 + digit as u64;
        if at % 5 == 4 {
            let four = u32::try_from(value).map_err(|_| KeyError::Range { at: at - 3 })?;
            bytes[at / 5 * 4..][..4].copy_from_slice(&four.to_be_bytes());
            value = 0;
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The example from RFC 32.
    const HELLO_WORLD: [u8; 8] = [0x86, 0x4F, 0xD2, 0x6F, 0xB5, 0x59, 0xF7, 0x5B];

    fn repeated(text: &str) -> String {
        text.repeat(4)
    }

    #[test]
    fn the_example_of_the_rfc_is_read_and_written() {
        let mut bytes = [0; KEY_BYTES];
        bytes.as_chunks_mut().0.fill(HELLO_WORLD);
        let text = repeated("HelloWorld");
        assert_eq!(PublicKey::from_bytes(bytes).to_string(), text);
        assert_eq!(text.parse::<PublicKey>().unwrap().as_bytes(), &bytes);
        assert_eq!(text.parse::<SecretKey>().unwrap().expose_z85(), text);
    }

    #[test]
    fn a_text_that_is_no_key_is_refused_with_the_reason() {
        let parse = |text: &str| text.parse::<PublicKey>().unwrap_err();
        assert_eq!(parse(""), KeyError::Length { chars: 0 });
        assert_eq!(parse(&"a".repeat(41)), KeyError::Length { chars: 41 });
        // é is one character of two bytes. Z85 has neither é nor the space.
        assert_eq!(parse(&format!("{}é", "a".repeat(39))), KeyError::Alphabet { at: 40 });
        assert_eq!(parse(&format!("{} {}", "a".repeat(3), "a".repeat(36))), KeyError::Alphabet { at: 4 });
        assert_eq!(parse(&format!("{}#####", "0".repeat(35))), KeyError::Range { at: 36 });
        assert_eq!(parse(&format!("%nSc1{}", "0".repeat(35))), KeyError::Range { at: 1 });
        assert!(format!("%nSc0{}", "0".repeat(35)).parse::<PublicKey>().is_ok(), "the largest four bytes");
        assert_eq!(
            KeyError::Range { at: 36 }.to_string(),
            "characters 36 to 40 of the key encode more than four bytes can hold"
        );
    }

    #[test]
    fn debug_hides_a_secret_key_and_only_equal_secrets_are_equal() {
        let secret: SecretKey = repeated("HelloWorld").parse().unwrap();
        assert_eq!(format!("{secret:?}"), "SecretKey(..)");
        assert_eq!(secret, secret.clone());
        assert_ne!(secret, SecretKey::from_bytes([0; KEY_BYTES]));
    }

    proptest! {
        #[test]
        fn a_written_public_key_is_read_back_unchanged(bytes: [u8; KEY_BYTES]) {
            prop_assert_eq!(PublicKey::from_bytes(bytes).to_string().parse(), Ok(PublicKey::from_bytes(bytes)));
        }

        #[test]
        fn parsing_a_secret_key_never_panics(text in ".{0,60}") {
            let _ = text.parse::<SecretKey>();
        }
    }
}
