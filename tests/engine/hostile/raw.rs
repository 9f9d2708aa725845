//! Whole records for hostile peers, each as its frames.

use wakeful_testkit::raw;

pub use wakeful_testkit::raw::{
    ACK, ADMIT, Admission, CHANNEL_SEND as SEND, HELLO, NODE_REQUEST, NODE_SEND, PROBE, REJECT, REPLY, Raw,
    UPDATE, channel_request as request_head, channel_send as send_head, head, reply as reply_head,
};

/// The frames of one record.
pub type Frames = Vec<Vec<u8>>;

/// Returns the admission of a correct client. Its numbers leave room for lower ones.
pub fn hello(rid: &str) -> Admission {
    Admission { generation: 77, revision: 5, pair: 99, security: "nobody".into(), ..Admission::client(rid) }
}

/// Returns a correct server's admission, for a dialler that drew this pair.
pub fn server(channel: &str, rid: &str, pair: u64) -> Admission {
    Admission { role: 2, name: channel.into(), pair, channels: vec![(channel.into(), 100)], ..hello(rid) }
}

pub fn probe(id: u64) -> Frames {
    vec![raw::probe(id)]
}

pub fn ack(id: u64) -> Frames {
    vec![raw::ack(id)]
}

pub fn reject(reason: u32) -> Frames {
    vec![raw::reject(reason)]
}

pub fn send(channel: &str, text: &str) -> Frames {
    vec![send_head(channel), text.into()]
}
