//! Writes the records of WIRE.md by hand, without the engine's encoder.

pub const HELLO: u8 = 1;
pub const ADMIT: u8 = 2;
pub const PROBE: u8 = 5;
pub const ACK: u8 = 6;

/// Builds a head: magic, major version, command, no flags, and the body.
pub fn head(command: u8, body: &[u8]) -> Vec<u8> {
    [&[0x5A, 0x4D, 1, command, 0], body].concat()
}

/// Returns the command of a head, or 0 if the head is too short.
pub fn command(head: &[u8]) -> u8 {
    head.get(3).copied().unwrap_or(0)
}

pub fn probe(id: u64) -> Vec<u8> {
    head(PROBE, &id.to_be_bytes())
}

/// Builds the ACK of a probe: the same bytes with another command.
pub fn ack(probe: &[u8]) -> Vec<u8> {
    head(ACK, &probe[5..])
}

pub fn hello(channel: &str, rid: &str) -> Vec<u8> {
    // Topology ClientServer, application lane, role client, state serving. Then no endpoints, no size limit,
    // no memberships, and no extensions.
    let mut bytes = admission(HELLO, 1, channel, rid, 1);
    bytes.extend([0; 2 + 2 + 4 + 2 + 4]);
    bytes
}

/// Returns the position of the generation in an admission.
fn after_names(admission: &[u8]) -> usize {
    let after_name = 5 + 4 + 1 + usize::from(admission[9]);
    after_name + 1 + usize::from(admission[after_name])
}

/// Builds the answer to a client's hello, from a server that listens at `endpoint`.
pub fn admit(channel: &str, rid: &str, endpoint: &str, hello: &[u8]) -> Vec<u8> {
    // The pair number follows two texts, the generation and the revision.
    let at = after_names(hello) + 8 + 8;
    let pair = u64::from_be_bytes(hello[at..at + 8].try_into().unwrap());
    let mut bytes = admission(ADMIT, 2, channel, rid, pair);
    bytes.extend((endpoint.len() as u16).to_be_bytes());
    bytes.extend(endpoint.as_bytes());
    bytes.extend([0; 2 + 4]);
    bytes.extend(1_u16.to_be_bytes());
    bytes.extend(text8(channel));
    bytes.extend(100_u16.to_be_bytes());
    bytes.extend([0; 4]);
    bytes
}

/// Builds an admission up to its security identity, which is empty. Its generation and revision are 1.
fn admission(command: u8, role: u8, channel: &str, rid: &str, pair: u64) -> Vec<u8> {
    let mut bytes = head(command, &[2, 1, role, 1]);
    bytes.extend(text8(channel));
    bytes.extend(text8(rid));
    for number in [1, 1, pair] {
        bytes.extend(number.to_be_bytes());
    }
    bytes.push(0);
    bytes
}

fn text8(text: &str) -> Vec<u8> {
    [&[text.len() as u8], text.as_bytes()].concat()
}
