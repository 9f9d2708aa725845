//! Reads keys from files, and from endpoints that end with a `#` and a public key.

use std::fmt::Display;
use std::fs;

use wakeful::{AllowedKey, Endpoint, KeyError, KeyPair, PublicKey, Rid, SecurityId};

/// Returns the text that `node keys` prints and `--keys` reads.
pub fn written(pair: &KeyPair) -> String {
    format!("public {}\nsecret {}", pair.public, pair.secret.expose_z85())
}

/// Reads the pair of keys in a file that `node keys` has written.
pub fn read(file: &str) -> Result<KeyPair, String> {
    let text = text(file)?;
    let key = |name: &str| {
        let mut lines = text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        lines.next().ok_or_else(|| format!("{file}: no line begins with {name}"))
    };
    let fault = |what: KeyError| format!("{file}: {what}");
    Ok(KeyPair {
        public: key("public")?.trim_end().parse().map_err(fault)?,
        secret: key("secret")?.trim_end().parse().map_err(fault)?,
    })
}

/// The keys that may connect.
#[derive(Clone)]
pub struct AllowList(pub Vec<AllowedKey>);

/// Reads the keys that may connect. Each line has a public key. A RID and a security identity may follow, and
/// the key is then bound to them.
pub fn read_allowed(file: &str) -> Result<AllowList, String> {
    let lines = text(file)?;
    let entries = lines.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let entry = |(at, line)| entry(line).map_err(|what| format!("{file}, line {}: {what}", at + 1));
    entries.map(entry).collect::<Result<_, _>>().map(AllowList)
}

fn entry(line: &str) -> Result<AllowedKey, String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let key = |word: &str| word.parse().map(AllowedKey::new).map_err(in_words);
    let rid = |word: &str| Rid::new(word).map_err(in_words);
    let security = |word: &str| SecurityId::new(word).map_err(in_words);
    match words[..] {
        [first] => key(first),
        [first, name] => Ok(key(first)?.rid(rid(name)?)),
        [first, name, identity] => Ok(key(first)?.rid(rid(name)?).security(security(identity)?)),
        _ => Err("a line has a key, a RID and a security identity, and no more".to_owned()),
    }
}

fn text(file: &str) -> Result<String, String> {
    fs::read_to_string(file).map_err(|error| format!("{file}: {error}"))
}

fn in_words(error: impl Display) -> String {
    error.to_string()
}

/// Splits an endpoint from the public key after its `#`, if there is one.
pub fn split(text: &str) -> Result<(&str, Option<PublicKey>), KeyError> {
    match text.split_once('#') {
        Some((endpoint, key)) => Ok((endpoint, Some(key.parse()?))),
        None => Ok((text, None)),
    }
}

/// Adds the key to the endpoint, if there is one.
pub fn with(endpoint: Endpoint, key: Option<PublicKey>) -> Endpoint {
    match key {
        Some(key) => endpoint.with_key(key),
        None => endpoint,
    }
}
