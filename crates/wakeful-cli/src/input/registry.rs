//! A registry file: the servers of one channel, as JSON. The reader builds no tree of the text, so its memory
//! depends only on the size of the file.

use std::collections::HashSet;
use std::fmt;

use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Unexpected, Visitor};
use serde_json::value::RawValue;
use wakeful::{Endpoint, Generation, ServerDescriptor};

use super::{Cause, Fault, decode, legible};

/// Each server costs its client a connection, so no client could use more.
const SERVERS_MAX: usize = 100_000;

/// The content of a registry file.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Registry {
    /// The number that the author raises with each change.
    pub revision: u64,
    /// The servers, in the order of the file.
    pub servers: Vec<ServerDescriptor>,
}

/// Reads a registry file. An entry has `rid`, `generation` and `endpoint`, and may have the server's public `key` and
/// its `security` identity. Numbers may stand in quotes, names of fields may have any case, and unknown fields are
/// ignored.
///
/// # Errors
///
/// The first fault, with the line in which its entry begins. So a slip in an edit removes no server. A field that is
/// given twice is a fault, and so are more than 100,000 servers.
pub fn registry(bytes: &[u8]) -> Result<Registry, Fault> {
    let text = decode(bytes);
    // A raw value is a slice of the text.
    let line =
        |raw: &RawValue| 1 + text[..raw.get().as_ptr().addr() - text.as_ptr().addr()].matches('\n').count();
    let fields = visit(&text, Fields(["revision", "servers"])).map_err(|error| Fault::at(None, error))?;
    let [revision, list] = fields.map_err(|(name, raw)| Fault::at(line(raw), Cause::FieldTwice(name)))?;

    let revision = number("revision", revision).map_err(|cause| Fault::at(revision.map(line), cause))?;
    let entries = visit(list.map_or("", RawValue::get), Entries)
        .map_err(|_| Fault::at(list.map(line), Cause::Field("servers", "a list")))?;
    if let Some(excess) = entries.get(SERVERS_MAX) {
        return Err(Fault::at(line(excess), Cause::TooManyServers(SERVERS_MAX)));
    }
    let (mut servers, mut rids, mut endpoints) = (Vec::new(), HashSet::new(), HashSet::new());
    for entry in entries {
        let server = server(entry).map_err(|cause| Fault::at(line(entry), cause))?;
        if !rids.insert(server.rid.clone()) || !endpoints.insert(server.endpoint.as_str().to_owned()) {
            return Err(Fault::at(line(entry), Cause::EntryTwice));
        }
        servers.push(server);
    }
    Ok(Registry { revision, servers })
}

fn server(entry: &RawValue) -> Result<ServerDescriptor, Cause> {
    let fields = visit(entry.get(), Fields(["rid", "generation", "endpoint", "key", "security"]));
    let [rid, generation, endpoint, key, security] = fields
        .map_err(|_| Cause::Field("servers", "a list of objects"))?
        .map_err(|(name, _)| Cause::FieldTwice(name))?;
    let required = |name, raw| text(name, raw)?.ok_or(Cause::Field(name, "a text"));
    let generation = Generation::new(number("generation", generation)?)?;
    let mut endpoint: Endpoint = required("endpoint", endpoint)?.parse()?;
    if !["tcp:", "ipc:"].iter().any(|scheme| endpoint.as_str().starts_with(scheme)) {
        return Err(Cause::Field("endpoint", "a tcp:// or ipc:// endpoint"));
    }
    if let Some(key) = text("key", key)?.filter(|key| !key.trim().is_empty()) {
        endpoint = endpoint.with_key(key.trim().parse()?);
    }
    let security = text("security", security)?.unwrap_or_default().parse()?;
    Ok(ServerDescriptor { endpoint, rid: required("rid", rid)?.parse()?, generation, security })
}

/// Reads a text. `null` is the same as no field.
fn text(name: &'static str, raw: Option<&RawValue>) -> Result<Option<String>, Cause> {
    let text: Option<String> =
        serde_json::from_str(raw.map_or("null", RawValue::get)).map_err(|_| Cause::Field(name, "a text"))?;
    legible(text.as_deref().unwrap_or_default())?;
    Ok(text)
}

fn number(name: &'static str, raw: Option<&RawValue>) -> Result<u64, Cause> {
    // Some tools write every number with a point. `1.000` could mean a thousand.
    let whole = |text: &str| {
        let (digits, fraction) = text.split_once('.').unwrap_or((text, ""));
        digits.parse().ok().filter(|_| matches!(fraction, "" | "0"))
    };
    let quoted = || whole(text(name, raw).ok()??.trim());
    raw.and_then(|raw| whole(raw.get())).or_else(quoted).ok_or(Cause::Field(name, "a whole number"))
}

fn visit<'a, V: Visitor<'a>>(text: &'a str, visitor: V) -> serde_json::Result<V::Value> {
    // serde's own error would repeat the whole text.
    if text.trim_start().starts_with('"') {
        return Err(Error::invalid_type(Unexpected::Other("text"), &visitor));
    }
    let mut json = serde_json::Deserializer::from_str(text);
    let value = json.deserialize_any(visitor)?;
    json.end().map(|()| value)
}

/// Picks the fields with these names from an object.
struct Fields<const N: usize>([&'static str; N]);

impl<'a, const N: usize> Visitor<'a> for Fields<N> {
    /// The values, or a field that comes a second time.
    type Value = Result<[Option<&'a RawValue>; N], (&'static str, &'a RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<Self::Value, M::Error> {
        let (mut values, mut twice) = ([None; N], None);
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            let at = self.0.iter().position(|known| known.eq_ignore_ascii_case(name.trim()));
            twice = twice.or(at.and_then(|at| values[at].replace(value).map(|_| (self.0[at], value))));
        }
        Ok(twice.map_or(Ok(values), Err))
    }
}

/// Takes the entries of a list, up to one too many.
struct Entries;

impl<'a> Visitor<'a> for Entries {
    type Value = Vec<&'a RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<S: SeqAccess<'a>>(self, mut list: S) -> Result<Self::Value, S::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = list.next_element::<&RawValue>()? {
            if entries.len() <= SERVERS_MAX {
                entries.push(entry);
            }
        }
        Ok(entries)
    }
}
