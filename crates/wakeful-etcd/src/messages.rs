//! The messages of etcd's API v3 that discovery uses, with only the fields that it needs. Declaring them here spares
//! every build `protoc`.

use prost::Message;

#[derive(Clone, Copy, Message)]
pub(crate) struct Header {
    #[prost(int64, tag = "3")]
    pub(crate) revision: i64,
    #[prost(uint64, tag = "4")]
    pub(crate) raft_term: u64,
}

/// Any response of which only the header matters.
#[derive(Message)]
pub(crate) struct Done {
    #[prost(message, required, tag = "1")]
    pub(crate) header: Header,
}

#[derive(Clone, Message)]
pub(crate) struct Record {
    #[prost(bytes, tag = "1")]
    pub(crate) key: Vec<u8>,
    /// The revision of the last change.
    #[prost(int64, tag = "3")]
    pub(crate) revision: i64,
    #[prost(bytes, tag = "5")]
    pub(crate) value: Vec<u8>,
    /// 0 for none.
    #[prost(int64, tag = "6")]
    pub(crate) lease: i64,
}

#[derive(Message)]
pub(crate) struct RangeRequest {
    #[prost(bytes, tag = "1")]
    pub(crate) key: Vec<u8>,
    #[prost(bytes, tag = "2")]
    pub(crate) end: Vec<u8>,
    #[prost(int64, tag = "3")]
    pub(crate) limit: i64,
    /// 0 for the newest.
    #[prost(int64, tag = "4")]
    pub(crate) revision: i64,
}

#[derive(Message)]
pub(crate) struct RangeResponse {
    #[prost(message, required, tag = "1")]
    pub(crate) header: Header,
    #[prost(message, repeated, tag = "2")]
    pub(crate) records: Vec<Record>,
    #[prost(bool, tag = "3")]
    pub(crate) has_more: bool,
}

#[derive(Message)]
pub(crate) struct PutRequest {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(string, tag = "2")]
    pub(crate) value: String,
    #[prost(int64, tag = "3")]
    pub(crate) lease: i64,
}

#[derive(Message)]
pub(crate) struct WatchRequest {
    #[prost(message, required, tag = "1")]
    pub(crate) create: WatchCreation,
}

#[derive(Message)]
pub(crate) struct WatchCreation {
    #[prost(bytes, tag = "1")]
    pub(crate) key: Vec<u8>,
    #[prost(bytes, tag = "2")]
    pub(crate) end: Vec<u8>,
    #[prost(int64, tag = "3")]
    pub(crate) start_revision: i64,
}

/// A stream has only one watch, so its number is not read.
#[derive(Message)]
pub(crate) struct WatchResponse {
    #[prost(bool, tag = "4")]
    pub(crate) is_cancelled: bool,
    #[prost(int64, tag = "5")]
    pub(crate) compact_revision: i64,
    #[prost(string, tag = "6")]
    pub(crate) cancel_reason: String,
    #[prost(message, repeated, tag = "11")]
    pub(crate) changes: Vec<Change>,
}

#[derive(Message)]
pub(crate) struct Change {
    /// An enum of two values on the wire.
    #[prost(bool, tag = "1")]
    pub(crate) is_deletion: bool,
    #[prost(message, required, tag = "2")]
    pub(crate) record: Record,
}

#[derive(Message)]
pub(crate) struct GrantRequest {
    #[prost(uint64, tag = "1")]
    pub(crate) seconds: u64,
}

/// The request to renew, revoke or describe a lease.
#[derive(Message)]
pub(crate) struct LeaseRequest {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
}

/// The response to a grant or a renewal.
#[derive(Message)]
pub(crate) struct LeaseResponse {
    #[prost(int64, tag = "2")]
    pub(crate) id: i64,
    #[prost(int64, tag = "3")]
    pub(crate) seconds_left: i64,
}

#[derive(Message)]
pub(crate) struct LeaseStatus {
    #[prost(message, required, tag = "1")]
    pub(crate) header: Header,
    /// Rounded toward zero, and -1 for an unknown lease.
    #[prost(int64, tag = "3")]
    pub(crate) seconds_left: i64,
    #[prost(int64, tag = "4")]
    pub(crate) seconds_granted: i64,
}

#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub(crate) struct Login {
    #[prost(string, tag = "1")]
    pub(crate) user: String,
    #[prost(string, tag = "2")]
    pub(crate) password: String,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

#[derive(Message)]
pub(crate) struct LoginResponse {
    #[prost(string, tag = "2")]
    pub(crate) token: String,
}
