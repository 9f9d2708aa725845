//! A registry file: the servers of one channel, as JSON. The reader builds no tree of the text, so its memory
//! depends only on the size of the file.

use std::collections::HashSet;
use std::fmt;

use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Unexpected, Visitor};
use serde_json::value::RawValue;
use wakeful::{Endpoint, Generation, KEY_CHARS, PublicKey, ServerDescriptor};

use super::{Cause, Fault, decode, legible};

/// The content of a registry file.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Registry {
    /// The number that the author raises with each change.
    pub revision: u64,
    /// The servers, in the order of the file.
    pub servers: Vec<ServerDescriptor>,
    /// The first field that was passed over although it may matter, with its line.
    pub warning: Option<String>,
}

/// Reads a registry file. An entry has `rid`, `generation` and `endpoint`, and may have the server's public `key` and
/// its `security` identity. Numbers may stand in quotes, names of fields may have any case, and unknown fields are
/// ignored. Stored files may have a field twice, or other things under `key` and `security`. So that is
/// only a [warning](Registry::warning): the last field counts, and a bad `key` or `security` is ignored, unless
/// the `key` has about the length of one.
///
/// # Errors
///
/// The first fault, with the line in which its entry begins. So a slip in an edit removes no server.
pub fn registry(bytes: &[u8]) -> Result<Registry, Fault> {
    let text = decode(bytes);
    // A raw value is a slice of the text.
    let line =
        |raw: &RawValue| 1 + text[..raw.get().as_ptr().addr() - text.as_ptr().addr()].matches('\n').count();
    let ([revision, list], mut doubt) =
        visit(&text, Fields(["revision", "servers"])).map_err(|error| Fault::at(None, error))?;
    let revision = number("revision", revision).map_err(|cause| Fault::at(revision.map(line), cause))?;
    let (mut servers, mut rids, mut endpoints) = (Vec::new(), HashSet::new(), HashSet::new());
    let take = |entry| {
        let (mut server, key) = server(entry, &mut doubt).map_err(|cause| Fault::at(line(entry), cause))?;
        if !rids.insert(server.rid.clone()) || !endpoints.insert(server.endpoint.clone()) {
            return Err(Fault::at(line(entry), Cause::EntryTwice));
        }
        server.endpoint = key.into_iter().fold(server.endpoint, Endpoint::with_key);
        servers.push(server);
        Ok(())
    };
    visit(list.map_or("", RawValue::get), Entries(take))
        .map_err(|_| Fault::at(list.map(line), Cause::Field("servers", "a list")))??;
    Ok(Registry {
        revision,
        servers,
        warning: doubt.map(|(raw, cause)| Fault::at(line(raw), cause).to_string()),
    })
}

/// The first thing that was passed over.
type Doubt<'a> = Option<(&'a RawValue, Cause)>;

fn server<'a>(
    entry: &'a RawValue,
    doubt: &mut Doubt<'a>,
) -> Result<(ServerDescriptor, Option<PublicKey>), Cause> {
    let fields = visit(entry.get(), Fields(["rid", "generation", "endpoint", "key", "security"]));
    let ([rid, generation, endpoint, key, security], twice) =
        fields.map_err(|_| Cause::Field("servers", "a list of objects"))?;
    let required = |name, raw| text(name, raw)?.ok_or(Cause::Field(name, "a text"));
    let generation = Generation::new(number("generation", generation)?)?;
    let endpoint: Endpoint = required("endpoint", endpoint)?.parse()?;
    if !["tcp:", "ipc:"].iter().any(|scheme| endpoint.as_str().starts_with(scheme)) {
        return Err(Cause::Field("endpoint", "a tcp:// or ipc:// endpoint"));
    }
    *doubt = doubt.take().or(twice);
    let mut pass_over = |cause| _ = doubt.get_or_insert((entry, cause));
    let key = text("key", key).map(|key| key.filter(|key| !key.trim().is_empty()));
    let is_meant = key.as_ref().is_ok_and(|key| key.as_ref().is_some_and(|key| is_like_a_key(key.trim())));
    let key = match key.and_then(|key| Ok(key.map(|key| key.trim().parse()).transpose()?)) {
        Err(cause) if is_meant => return Err(cause),
        key => key.map_err(&mut pass_over),
    };
    let security = text("security", security).and_then(|text| Ok(text.unwrap_or_default().parse()?));
    let (rid, security) = (required("rid", rid)?.parse()?, security.map_err(pass_over).unwrap_or_default());
    Ok((ServerDescriptor { endpoint, rid, generation, security }, key.unwrap_or_default()))
}

/// Returns whether a text is a key but for a slip. Passing over it would send in the clear what was to be encrypted.
fn is_like_a_key(text: &str) -> bool {
    text.chars().count().abs_diff(KEY_CHARS) <= 2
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
    type Value = ([Option<&'a RawValue>; N], Doubt<'a>);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<Self::Value, M::Error> {
        let (mut values, mut exact, mut twice) = ([None; N], [None; N], None);
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            let Some(at) = self.0.iter().position(|known| known.eq_ignore_ascii_case(name.trim())) else {
                continue;
            };
            twice = twice.or(values[at].map(|_| (value, Cause::FieldTwice(self.0[at]))));
            // A name in another case never replaces the exact one.
            exact[at] = (name == self.0[at]).then_some(value).or(exact[at]);
            values[at] = exact[at].or(Some(value));
        }
        Ok((values, twice))
    }
}

/// Passes on the entries of a list, up to the first fault.
struct Entries<F>(F);

impl<'a, F: FnMut(&'a RawValue) -> Result<(), Fault>> Visitor<'a> for Entries<F> {
    type Value = Result<(), Fault>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<S: SeqAccess<'a>>(mut self, mut list: S) -> Result<Self::Value, S::Error> {
        let mut taken = Ok(());
        while let Some(entry) = list.next_element()? {
            taken = taken.and_then(|()| self.0(entry));
        }
        Ok(taken)
    }
}
