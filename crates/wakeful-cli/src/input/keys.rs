//! Key files, allow lists and secret files. A Z85 key may contain `#`, `=` and `:`. It has no blank or quote,
//! and cannot begin with `#`.

use std::collections::BTreeMap;
use std::str::FromStr;

use wakeful::{AllowedKey, KEY_CHARS, KeyError, KeyPair, PublicKey, Secret, SecretKey};
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

use super::{Cause, Fault, decode, first_word, legible, unquoted};

/// The keys that may connect.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct AllowList {
    /// The keys, in the order of the file.
    pub keys: Vec<AllowedKey>,
    /// What is valid, but may not mean what its author thought.
    pub warnings: Vec<Fault>,
}

/// Reads a pair of keys: the output of `wakeful keys`, or a ZeroMQ `.key_secret` certificate. Other lines are
/// ignored, and of several pairs the first counts.
///
/// # Errors
///
/// A key is missing or malformed, or the two do not belong together.
pub fn key_pair(bytes: &[u8]) -> Result<KeyPair, Fault> {
    let text = decode(bytes);
    let (line, public) = find::<PublicKey>(&text, "public")?;
    let (_, secret) = find::<SecretKey>(&text, "secret")?;
    let yields = |secret: &[u8; 32], public: &[u8; 32]| x25519(*secret, X25519_BASEPOINT_BYTES) == *public;
    if yields(secret.expose(), public.as_bytes()) {
        return Ok(KeyPair { public, secret });
    }
    let are_swapped = yields(public.as_bytes(), secret.expose());
    Err(Fault::at(line, if are_swapped { Cause::KeysSwapped } else { Cause::KeysUnrelated }))
}

/// Finds the first valid key with this label. A note such as "Public key of the gateway" may stand above it.
fn find<K: FromStr<Err = KeyError>>(text: &str, label: &'static str) -> Result<(usize, K), Fault> {
    let mut fault = Fault::at(None, legible(text).err().unwrap_or(Cause::KeyMissing(label)));
    for (number, line) in content(text) {
        match after_label(line, label).map(|rest| key(first_word(rest).0)) {
            Some(Ok(key)) => return Ok((number, key)),
            Some(Err(cause)) => fault = Fault::at(number, cause),
            None => {}
        }
    }
    Err(fault)
}

fn key<K: FromStr<Err = KeyError>>(word: &str) -> Result<K, Cause> {
    Ok(unquoted(legible(word)?).parse()?)
}

/// Returns the numbered lines, without comments and the frame of a ZeroMQ certificate.
fn content(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_metadata = false;
    (1..).zip(text.lines().map(str::trim)).filter(move |(_, line)| match first_word(line) {
        (section @ ("metadata" | "curve"), _) => {
            in_metadata = section == "metadata";
            false
        }
        (_, rest) if in_metadata && rest.starts_with('=') => false,
        (word, _) => !word.is_empty() && !word.starts_with('#'),
    })
}

/// Returns what follows `public`, `Public:`, `public-key =` and their like.
fn after_label<'a>(line: &'a str, label: &str) -> Option<&'a str> {
    let strip = |text: &'a str, word: &str| {
        text.split_at_checked(word.len()).filter(|(head, _)| head.eq_ignore_ascii_case(word)).map(|it| it.1)
    };
    // A key itself may begin with the label, with `key`, or with a separator.
    let is_key = |text: &str| first_word(text).0.len() == KEY_CHARS;
    let mut rest = strip(line, label).filter(|_| !is_key(line))?;
    for optional in [&["-key", "_key", "key"][..], &["=", ":"]] {
        if !is_key(rest) {
            rest = optional.iter().find_map(|word| strip(rest.trim_start(), word)).unwrap_or(rest);
        }
    }
    Some(rest.trim_start())
}

/// Reads an allow list. Each line has a public key; a RID and a security identity may follow. ZeroMQ `.key`
/// certificates may be joined into the list.
///
/// # Errors
///
/// The first malformed line. A list is never used in part.
pub fn allow_list(bytes: &[u8]) -> Result<AllowList, Fault> {
    let (mut list, mut seen) = (AllowList::default(), BTreeMap::new());
    for (number, line) in content(&decode(bytes)) {
        if after_label(line, "secret").is_some() {
            return Err(Fault::at(number, Cause::SecretListed));
        }
        let (first, rest) = first_word(after_label(line, "public").unwrap_or(line));
        let key: PublicKey = key(first).map_err(|cause| Fault::at(number, cause))?;
        let names: Vec<&str> =
            rest.split_whitespace().take_while(|word| !begins_comment(word)).take(3).collect();
        list.keys.push(bound(key, &names).map_err(|cause| Fault::at(number, cause))?);
        if let Some(first) = seen.insert(key, number) {
            return Err(Fault::at(number, Cause::KeyTwice(first)));
        }
        // To read the RID `#7` as a comment would let the key claim any RID.
        if names.iter().any(|name| name.starts_with('#')) {
            list.warnings.push(Fault::at(number, Cause::HashInName));
        }
    }
    if list.keys.is_empty() {
        list.warnings.push(Fault::at(None, Cause::EmptyList));
    }
    Ok(list)
}

fn begins_comment(word: &str) -> bool {
    word.bytes().all(|byte| byte == b'#')
}

fn bound(key: PublicKey, names: &[&str]) -> Result<AllowedKey, Cause> {
    let key = AllowedKey::new(key);
    match names {
        [] => Ok(key),
        [rid] => Ok(key.rid(legible(rid)?.parse()?)),
        [rid, identity] => Ok(key.rid(legible(rid)?.parse()?).security(legible(identity)?.parse()?)),
        _ => Err(Cause::TooManyWords),
    }
}

/// Reads a shared secret. A second line has another secret, which a listener accepts too.
///
/// # Errors
///
/// There is no secret, there are more than two, or a line could also be a note. A note must never become a
/// password.
pub fn secret(bytes: &[u8]) -> Result<Secret, Fault> {
    let text = decode(bytes);
    let lines = (1..).zip(text.lines()).filter(|(_, line)| !begins_comment(first_word(line).0));
    let secrets =
        lines.map(|(at, line)| Ok((at, one_secret(line.trim()).map_err(|cause| Fault::at(at, cause))?)));
    match &secrets.take(3).collect::<Result<Vec<_>, Fault>>()?[..] {
        [(_, own)] => Ok(own.clone()),
        [(_, own), (_, other)] => Ok(own.clone().also_accepting(other)),
        all => Err(Fault::at(all.last().map(|(at, _)| *at), Cause::SecretCount)),
    }
}

fn one_secret(line: &str) -> Result<Secret, Cause> {
    let quoted = ['"', '\''].iter().find_map(|&quote| line.strip_prefix(quote)?.split_once(quote));
    let (secret, rest) = quoted.unwrap_or_else(|| first_word(line));
    if line.starts_with('#') || !begins_comment(first_word(rest).0) {
        return Err(Cause::SecretUnclear);
    }
    Ok(Secret::new(legible(secret)?)?)
}

/// Reads the password of a user of etcd: the only line of the file. Blanks, quotes and `#` are part of it.
///
/// # Errors
///
/// The file has no line or several, or is no text.
pub fn password(bytes: &[u8]) -> Result<String, Fault> {
    let text = decode(bytes);
    match text.lines().filter(|line| !line.is_empty()).take(2).collect::<Vec<_>>()[..] {
        [line] => Ok(legible(line).map_err(|cause| Fault::at(None, cause))?.to_owned()),
        _ => Err(Fault::at(None, Cause::PasswordCount)),
    }
}
