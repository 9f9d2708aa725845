//! The form of an entry in etcd. Servers and publishers use that of a mesh node. This module must not know
//! the client.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};
use serde_json::{Map, Value, json};
use wakeful::{Endpoint, EndpointError, KeyError, NameError, NodeDescriptor, ObjectRole, Rid};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
const ROLES: [(&str, ObjectRole); 3] =
    [("none", ObjectRole::None), ("client", ObjectRole::Client), ("server", ObjectRole::Server)];

/// Why an entry is skipped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EntryError {
    /// The value is no JSON object.
    #[error("it is no JSON object (line {line}, column {column})")]
    #[non_exhaustive]
    Json {
        /// The line of the fault, from 1.
        line: usize,
        /// The column of the fault.
        column: usize,
    },
    /// The field of this name is missing, or has a value that it cannot have.
    #[error("the field `{0}` is missing or malformed")]
    Field(&'static str),
    /// A name or a number is out of bounds.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The endpoint cannot be dialled.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    /// The public key is malformed.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The entry disagrees with [`Options::curve`](crate::Options::curve).
    #[error("only one of this host and the entry uses CURVE keys")]
    Curve,
    /// A newer entry has the same endpoint or RID.
    #[error("a newer entry has the same endpoint or RID")]
    Shadowed,
    /// A server has the RID of this client.
    #[error("it has the RID of this host")]
    OwnRid,
    /// etcd has gone back in time, and this entry may be from the past. It counts once its host renews or writes it.
    #[error("it may be from before a restore of etcd, and waits until its host shows life")]
    Outdated,
}

/// Makes one segment of a key from a name, which may contain any byte.
pub(crate) fn segment(name: &[u8]) -> String {
    percent_encode(name, ESCAPED).to_string()
}

pub(crate) fn written(node: &NodeDescriptor) -> String {
    let serves = node.serves.iter().map(|(channel, weight)| (channel.as_str().into(), weight.get().into()));
    let endpoint = node.endpoint.as_ref();
    json!({
        // Many JSON tools round a number above 2^53.
        "generation": node.generation.get().to_string(),
        "endpoint": endpoint.map(Endpoint::as_str),
        "key": endpoint.and_then(Endpoint::key).map(ToString::to_string),
        "security": node.security.as_str(),
        "role": ROLES.iter().find(|(_, role)| *role == node.role).map(|(name, _)| name),
        "serves": serves.collect::<Map<_, _>>(),
    })
    .to_string()
}

/// Reads an entry from the last segment of its key, which is the percent-encoded RID, and from its value.
/// Unknown fields are ignored.
///
/// # Errors
///
/// The first fault of the entry.
pub fn read_entry(segment: &[u8], value: &[u8]) -> Result<NodeDescriptor, EntryError> {
    let value = value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value);
    let fields: Map<String, Value> = serde_json::from_slice(value)
        .map_err(|error| EntryError::Json { line: error.line(), column: error.column() })?;
    let field = |name: &str| fields.get(name).filter(|value| !value.is_null());
    let text = |name| field(name).map(|value| value.as_str().ok_or(EntryError::Field(name))).transpose();
    let digits = |value: &Value| value.as_str().map_or_else(|| value.to_string(), |text| text.trim().into());

    let mut endpoint = text("endpoint")?.map(str::parse::<Endpoint>).transpose()?;
    // The other schemes are those of sessions, and would make the engine refuse the whole snapshot.
    if endpoint
        .as_ref()
        .is_some_and(|at| !["tcp:", "ipc:"].iter().any(|scheme| at.as_str().starts_with(scheme)))
    {
        return Err(EntryError::Field("endpoint"));
    }
    if let Some(key) = text("key")? {
        let tcp = endpoint.filter(|endpoint| endpoint.as_str().starts_with("tcp:"));
        endpoint = Some(tcp.ok_or(EntryError::Field("endpoint"))?.with_key(key.trim().parse()?));
    }
    let role = text("role")?.unwrap_or("none");
    let role = ROLES.iter().find(|(name, _)| name.eq_ignore_ascii_case(role));
    let mut serves = Vec::new();
    if let Some(all) = field("serves") {
        for (channel, weight) in all.as_object().ok_or(EntryError::Field("serves"))? {
            serves.push((channel.parse()?, digits(weight).parse()?));
        }
    }
    Ok(NodeDescriptor {
        rid: Rid::new(percent_decode(segment).collect::<Vec<u8>>())?,
        generation: digits(field("generation").ok_or(EntryError::Field("generation"))?).parse()?,
        security: text("security")?.unwrap_or_default().parse()?,
        role: role.ok_or(EntryError::Field("role"))?.1,
        serves,
        endpoint,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use wakeful::{Generation, PublicKey, Weight};

    use super::*;

    /// A round trip would not notice a field that both the writer and the reader have renamed.
    #[test]
    fn a_stored_entry_of_version_1_is_read_whole() {
        let key = PublicKey::from_bytes([0; 32]);
        let value = br#"{"endpoint":"tcp://127.0.0.1:1","generation":"7","key":"0000000000000000000000000000000000000000",
            "role":"server","security":"team","serves":{"orders":30}}"#;
        let node = NodeDescriptor {
            rid: "a/b".parse().unwrap(),
            generation: Generation::new(7).unwrap(),
            security: "team".parse().unwrap(),
            role: ObjectRole::Server,
            serves: vec![("orders".parse().unwrap(), Weight::new(30).unwrap())],
            endpoint: Some("tcp://127.0.0.1:1".parse::<Endpoint>().unwrap().with_key(key)),
        };
        assert_eq!(read_entry(b"a%2Fb", value), Ok(node));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_written_entry_is_read_back_and_a_part_of_it_is_refused(
            rid in "\\PC{1,20}", generation in 1_u64.., key: [u8; 32], role in 0..3_usize,
            weight in 0..=10_000_u32, cut: prop::sample::Index,
        ) {
            let endpoint: Endpoint = "tcp://127.0.0.1:1".parse()?;
            let node = NodeDescriptor {
                rid: rid.parse()?,
                generation: Generation::new(generation)?,
                security: rid.parse()?,
                role: ROLES[role].1,
                serves: vec![(rid.parse()?, Weight::new(weight)?)],
                endpoint: Some(endpoint.with_key(PublicKey::from_bytes(key))),
            };
            let (segment, value) = (segment(rid.as_bytes()).into_bytes(), written(&node).into_bytes());
            prop_assert!(!segment.contains(&b'/'));
            prop_assert_eq!(read_entry(&segment, &value), Ok(node));
            prop_assert!(read_entry(&segment, &value[..cut.index(value.len())]).is_err());
        }
    }
}
