//! Endpoints, keys, names and secrets. What parses must have a text that parses to the same value.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use wakeful::internal::parsers::{Scheme, accepts_secret, check_endpoint, exact_endpoint, presented_secret};
use wakeful::{
    BindEndpoint, ChannelName, Endpoint, Generation, MeshName, PublicKey, Rid, Secret, SecretKey, SecurityId,
    Weight, check_name,
};

use crate::accepted;

pub fn seeds() -> Vec<Vec<u8>> {
    let key = PublicKey::from_bytes([7; 32]).to_string();
    [
        "tcp://127.0.0.1:5",
        "TCP://localhost:*/\r",
        "tcp://[fe80::1%2]:7",
        "tcp://[::ffff:0.0.0.0%lo]:7",
        "ipc://@a",
        "100",
        &key,
    ]
    .map(Vec::from)
    .into()
}

pub fn check(bytes: &[u8]) {
    if let Some(rid) = accepted(Rid::new(bytes)) {
        assert!(rid.as_bytes() == bytes && !rid.to_string().contains(char::is_control));
    }
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    assert_eq!(check_endpoint(text), exact_endpoint(text).map(drop));
    // `resolve` itself is left out, because it would ask a name server.
    let (bind, named) = (stable::<BindEndpoint>(text), accepted(check_name(text)));
    if let Some(endpoint) = stable::<Endpoint>(text) {
        assert!(named.is_some());
        // No peer may advertise the endpoint of sessions.
        let is_of_sessions = Scheme::is_for_sessions(endpoint.as_str());
        let expected = if is_of_sessions { Err(wakeful::EndpointError::Scheme) } else { Ok(endpoint) };
        assert_eq!(exact_endpoint(bind.unwrap().as_str()), expected);
    }
    let secret_key = accepted(text.parse::<SecretKey>());
    assert_eq!(stable::<PublicKey>(text).map(|key| key.to_string()), secret_key.map(|key| key.expose_z85()));
    stable::<Weight>(text);
    stable::<Generation>(text);
    assert!(accepted(text.parse::<ChannelName>()).is_none_or(|name| name.as_str() == text));
    assert!(accepted(text.parse::<MeshName>()).is_none_or(|name| name.as_str() == text));
    assert!(accepted(text.parse::<SecurityId>()).is_none_or(|name| name.as_str() == text));
    let (own, shown) = text.split_once(' ').unwrap_or((text, text));
    if let Some(secret) = accepted(Secret::new(own)) {
        assert_eq!(
            (presented_secret(&secret), accepts_secret(&secret, shown.as_bytes())),
            (own, own == shown)
        );
    }
}

fn stable<T: FromStr<Err: Display> + Display + Debug + PartialEq>(text: &str) -> Option<T> {
    accepted(text.parse::<T>())
        .inspect(|value| assert_eq!(value.to_string().parse().ok().as_ref(), Some(value)))
}
