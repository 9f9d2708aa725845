//! A registry file: the servers of one channel, as JSON.

use std::collections::{BTreeMap, HashSet};

use serde_json::Value;
use serde_json::value::RawValue;
use wakeful::{Generation, SecurityId, ServerDescriptor};

use super::{Cause, Fault, decode, legible};

/// The content of a registry file.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Registry {
    /// The number that the author raises with each change.
    pub revision: u64,
    /// The servers, in the order of the file.
    pub servers: Vec<ServerDescriptor>,
}

/// Reads a registry file. Numbers may stand in quotes, and unknown fields are ignored.
///
/// # Errors
///
/// The first fault, with the line in which its entry begins. So a slip in an edit removes no server.
pub fn registry(bytes: &[u8]) -> Result<Registry, Fault> {
    let text = decode(bytes);
    let fields: BTreeMap<String, &RawValue> =
        serde_json::from_str(&text).map_err(|error| Fault::at(None, error))?;
    // A raw value is a slice of the text.
    let line =
        |raw: &RawValue| 1 + text[..raw.get().as_ptr().addr() - text.as_ptr().addr()].matches('\n').count();
    let raw = |name| fields.get(name).map_or("", |raw| raw.get());
    let wrong = |name, kind| Fault::at(fields.get(name).copied().map(line), Cause::Field(name, kind));

    let revision = serde_json::from_str(raw("revision")).ok().as_ref().and_then(number);
    let revision = revision.ok_or_else(|| wrong("revision", "a whole number"))?;
    let entries: Vec<&RawValue> =
        serde_json::from_str(raw("servers")).map_err(|_| wrong("servers", "a list"))?;
    let (mut servers, mut rids, mut endpoints) = (Vec::new(), HashSet::new(), HashSet::new());
    for entry in entries {
        let server = server(entry).map_err(|cause| Fault::at(line(entry), cause))?;
        if !rids.insert(server.rid.clone()) || !endpoints.insert(server.endpoint.clone()) {
            return Err(Fault::at(line(entry), Cause::EntryTwice));
        }
        servers.push(server);
    }
    Ok(Registry { revision, servers })
}

fn server(entry: &RawValue) -> Result<ServerDescriptor, Cause> {
    let entry: Value = serde_json::from_str(entry.get())?;
    let text = |name| legible(entry[name].as_str().ok_or(Cause::Field(name, "a text"))?);
    let generation = number(&entry["generation"]).ok_or(Cause::Field("generation", "a whole number"))?;
    Ok(ServerDescriptor {
        endpoint: text("endpoint")?.parse()?,
        rid: text("rid")?.parse()?,
        generation: Generation::new(generation)?,
        security: SecurityId::default(),
    })
}

fn number(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.trim().parse().ok())
}
