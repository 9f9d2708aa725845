//! Records, written and read by hand from WIRE.md. They share no code with the engine's encoder.

use crate::CHANNEL;

pub const HELLO: u8 = 1;
pub const ADMIT: u8 = 2;
pub const REJECT: u8 = 3;
pub const UPDATE: u8 = 4;
pub const PROBE: u8 = 5;
pub const ACK: u8 = 6;
pub const PACK: u8 = 7;
pub const NODE_SEND: u8 = 16;
pub const NODE_REQUEST: u8 = 17;
pub const CHANNEL_SEND: u8 = 18;
pub const CHANNEL_REQUEST: u8 = 19;
pub const REPLY: u8 = 20;

pub const SERVING: u8 = 1;
pub const DRAINING: u8 = 3;
pub const STOPPED: u8 = 4;

/// Builds the head of a record: magic, major version, command, flags, body.
pub fn head(command: u8, body: &[u8]) -> Vec<u8> {
    [&[0x5A, 0x4D, 0x01, command, 0x00], body].concat()
}

pub fn probe(id: u64) -> Vec<u8> {
    head(PROBE, &id.to_be_bytes())
}

pub fn ack(id: u64) -> Vec<u8> {
    head(ACK, &id.to_be_bytes())
}

pub fn reject(reason: u32) -> Vec<u8> {
    head(REJECT, &reason.to_be_bytes())
}

pub fn channel_send(channel: &str) -> Vec<u8> {
    head(CHANNEL_SEND, &text8(channel))
}

pub fn channel_request(correlation: u64, channel: &str) -> Vec<u8> {
    head(CHANNEL_REQUEST, &[&correlation.to_be_bytes()[..], &text8(channel)].concat())
}

pub fn node_send() -> Vec<u8> {
    head(NODE_SEND, &[])
}

pub fn node_request(correlation: u64) -> Vec<u8> {
    head(NODE_REQUEST, &correlation.to_be_bytes())
}

pub fn reply(correlation: u64, outcome: u8) -> Vec<u8> {
    head(REPLY, &[&correlation.to_be_bytes()[..], &[outcome]].concat())
}

/// Builds the extension for credit, with a first limit of 4 GiB, so that a test need send no grant.
pub fn credit(pack_bytes_max: u32) -> Vec<u8> {
    [&[2, 0, 0, 0, 8][..], &u32::MAX.to_be_bytes(), &pack_bytes_max.to_be_bytes()].concat()
}

fn text8(text: &str) -> Vec<u8> {
    [&[text.len() as u8], text.as_bytes()].concat()
}

fn text16(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

/// The body of an admission. A test may set any field to a wrong value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admission {
    pub topology: u8,
    pub lane: u8,
    pub role: u8,
    pub state: u8,
    pub name: String,
    pub rid: String,
    pub generation: u64,
    pub revision: u64,
    pub pair: u64,
    pub security: String,
    pub endpoint: String,
    pub completion: String,
    pub max_message: u32,
    pub channels: Vec<(String, u16)>,
    /// The extensions as on the wire, without their total length.
    pub extensions: Vec<u8>,
}

impl Admission {
    /// Builds the admission of a client of the usual channel.
    pub fn client(rid: &str) -> Self {
        Self {
            topology: 2,
            lane: 1,
            role: 1,
            state: SERVING,
            name: CHANNEL.to_owned(),
            rid: rid.to_owned(),
            generation: 1,
            revision: 1,
            pair: 1,
            security: String::new(),
            endpoint: String::new(),
            completion: String::new(),
            max_message: 0,
            channels: Vec::new(),
            extensions: Vec::new(),
        }
    }

    /// Builds the answer of a server of the usual channel to a hello with this pair number.
    pub fn server(rid: &str, endpoint: &str, pair: u64) -> Self {
        let channels = vec![(CHANNEL.to_owned(), 100)];
        Self { role: 2, endpoint: endpoint.to_owned(), pair, channels, ..Self::client(rid) }
    }

    /// Returns a copy with one change.
    pub fn but(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut changed = self.clone();
        change(&mut changed);
        changed
    }

    pub fn head(&self, command: u8) -> Vec<u8> {
        head(command, &self.bytes())
    }

    /// Returns the frames of a hello.
    pub fn hello(&self) -> Vec<Vec<u8>> {
        vec![self.head(HELLO)]
    }

    pub fn bytes(&self) -> Vec<u8> {
        let mut bytes = vec![self.topology, self.lane, self.role, self.state];
        bytes.extend(text8(&self.name));
        bytes.extend(text8(&self.rid));
        for number in [self.generation, self.revision, self.pair] {
            bytes.extend(number.to_be_bytes());
        }
        bytes.extend(text8(&self.security));
        bytes.extend(text16(&self.endpoint));
        bytes.extend(text16(&self.completion));
        bytes.extend(self.max_message.to_be_bytes());
        bytes.extend((self.channels.len() as u16).to_be_bytes());
        for (channel, weight) in &self.channels {
            bytes.extend(text8(channel));
            bytes.extend(weight.to_be_bytes());
        }
        bytes.extend((self.extensions.len() as u32).to_be_bytes());
        bytes.extend(&self.extensions);
        bytes
    }

    /// Decodes a body. The engine sent it, so a malformed body panics.
    pub fn read(body: &[u8]) -> Self {
        let mut left = body;
        let topology = take(&mut left, 1)[0];
        let lane = take(&mut left, 1)[0];
        let role = take(&mut left, 1)[0];
        let state = take(&mut left, 1)[0];
        let name = text(&mut left, 1);
        let rid = text(&mut left, 1);
        let [generation, revision, pair] = [(); 3].map(|()| number(&mut left, 8));
        let security = text(&mut left, 1);
        let endpoint = text(&mut left, 2);
        let completion = text(&mut left, 2);
        let max_message = number(&mut left, 4) as u32;
        let channels =
            (0..number(&mut left, 2)).map(|_| (text(&mut left, 1), number(&mut left, 2) as u16)).collect();
        let extensions = number(&mut left, 4) as usize;
        let extensions = take(&mut left, extensions).to_vec();
        assert!(left.is_empty(), "no byte follows an admission");
        Self {
            topology,
            lane,
            role,
            state,
            name,
            rid,
            generation,
            revision,
            pair,
            security,
            endpoint,
            completion,
            max_message,
            channels,
            extensions,
        }
    }
}

fn take<'a>(left: &mut &'a [u8], count: usize) -> &'a [u8] {
    let (taken, rest) = left.split_at(count);
    *left = rest;
    taken
}

fn number(left: &mut &[u8], width: usize) -> u64 {
    take(left, width).iter().fold(0, |number, &byte| number << 8 | u64::from(byte))
}

fn text(left: &mut &[u8], width: usize) -> String {
    let length = number(left, width) as usize;
    String::from_utf8(take(left, length).to_vec()).unwrap()
}

/// A record that a raw peer received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seen {
    /// The routing id of the connection that delivered this record. Empty at a client, which has one
    /// connection.
    pub route: Vec<u8>,
    /// The head, then the payload parts.
    pub frames: Vec<Vec<u8>>,
}

impl Seen {
    pub fn command(&self) -> u8 {
        self.frames[0][3]
    }

    /// Returns the u64 at the start of a probe, an ACK, a request or a reply.
    pub fn number(&self) -> u64 {
        number(&mut &self.frames[0][5..], 8)
    }

    /// Returns the reason in a reject.
    pub fn reason(&self) -> u32 {
        number(&mut &self.frames[0][5..], 4) as u32
    }

    /// Returns the admission in a hello, admit or update.
    pub fn admission(&self) -> Admission {
        Admission::read(&self.frames[0][5..])
    }
}

/// A record that can be packed: its head and its parts.
pub type Record<'a> = (Vec<u8>, &'a [&'a [u8]]);

/// Builds a pack by hand.
pub fn pack(records: &[Record<'_>]) -> Vec<u8> {
    let mut pack = head(PACK, &[]);
    for (head, parts) in records {
        pack.extend((head.len() as u16).to_be_bytes());
        pack.push(parts.len() as u8);
        for part in *parts {
            pack.extend((part.len() as u32).to_be_bytes());
        }
        pack.extend(head);
        pack.extend(parts.concat());
    }
    pack
}
