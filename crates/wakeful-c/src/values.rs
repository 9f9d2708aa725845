//! The enums that a host passes, each with its table of Rust values. Their numbers are those of the wire.

use wakeful::{CloseReason, Codec, DeclineReason, HostState, ObjectRole};

/// The state of a host. Peers call only a host that is serving.
#[repr(u32)]
pub enum wakeful_state {
    WAKEFUL_STATE_PREPARING = 0,
    WAKEFUL_STATE_SERVING = 1,
    WAKEFUL_STATE_RELOCATING = 2,
    WAKEFUL_STATE_DRAINING = 3,
    WAKEFUL_STATE_STOPPED = 4,
    WAKEFUL_STATE_ERROR = 5,
}

pub(crate) const STATES: [(u32, HostState); 6] = [
    (wakeful_state::WAKEFUL_STATE_PREPARING as u32, HostState::Preparing),
    (wakeful_state::WAKEFUL_STATE_SERVING as u32, HostState::Serving),
    (wakeful_state::WAKEFUL_STATE_RELOCATING as u32, HostState::Relocating),
    (wakeful_state::WAKEFUL_STATE_DRAINING as u32, HostState::Draining),
    (wakeful_state::WAKEFUL_STATE_STOPPED as u32, HostState::Stopped),
    (wakeful_state::WAKEFUL_STATE_ERROR as u32, HostState::Error),
];

/// Why a request is declined.
#[repr(u32)]
pub enum wakeful_decline_reason {
    WAKEFUL_DECLINE_NOT_FOUND = 0,
    WAKEFUL_DECLINE_ALREADY_EXISTS = 1,
    WAKEFUL_DECLINE_TYPE_MISMATCH = 2,
    WAKEFUL_DECLINE_NOT_CONFIGURED = 3,
    WAKEFUL_DECLINE_REJECTED = 4,
    WAKEFUL_DECLINE_UNAVAILABLE = 5,
    WAKEFUL_DECLINE_CAPACITY_EXCEEDED = 6,
    WAKEFUL_DECLINE_DEADLINE_EXCEEDED = 7,
    WAKEFUL_DECLINE_SHUTTING_DOWN = 8,
    WAKEFUL_DECLINE_PROTOCOL_ERROR = 9,
    WAKEFUL_DECLINE_INVALID_OPERATION = 10,
    WAKEFUL_DECLINE_DATA_LOST = 11,
    WAKEFUL_DECLINE_INTERNAL_FAILURE = 12,
}

pub(crate) const DECLINE_REASONS: [(u32, DeclineReason); 13] = [
    (wakeful_decline_reason::WAKEFUL_DECLINE_NOT_FOUND as u32, DeclineReason::NotFound),
    (wakeful_decline_reason::WAKEFUL_DECLINE_ALREADY_EXISTS as u32, DeclineReason::AlreadyExists),
    (wakeful_decline_reason::WAKEFUL_DECLINE_TYPE_MISMATCH as u32, DeclineReason::TypeMismatch),
    (wakeful_decline_reason::WAKEFUL_DECLINE_NOT_CONFIGURED as u32, DeclineReason::NotConfigured),
    (wakeful_decline_reason::WAKEFUL_DECLINE_REJECTED as u32, DeclineReason::Rejected),
    (wakeful_decline_reason::WAKEFUL_DECLINE_UNAVAILABLE as u32, DeclineReason::Unavailable),
    (wakeful_decline_reason::WAKEFUL_DECLINE_CAPACITY_EXCEEDED as u32, DeclineReason::CapacityExceeded),
    (wakeful_decline_reason::WAKEFUL_DECLINE_DEADLINE_EXCEEDED as u32, DeclineReason::DeadlineExceeded),
    (wakeful_decline_reason::WAKEFUL_DECLINE_SHUTTING_DOWN as u32, DeclineReason::ShuttingDown),
    (wakeful_decline_reason::WAKEFUL_DECLINE_PROTOCOL_ERROR as u32, DeclineReason::ProtocolError),
    (wakeful_decline_reason::WAKEFUL_DECLINE_INVALID_OPERATION as u32, DeclineReason::InvalidOperation),
    (wakeful_decline_reason::WAKEFUL_DECLINE_DATA_LOST as u32, DeclineReason::DataLost),
    (wakeful_decline_reason::WAKEFUL_DECLINE_INTERNAL_FAILURE as u32, DeclineReason::InternalFailure),
];

/// Why a session is closed. The first is the ordinary end, from either side.
#[repr(u32)]
pub enum wakeful_close_reason {
    WAKEFUL_CLOSE_CLIENT_CLOSE = 1,
    WAKEFUL_CLOSE_IDLE = 2,
    WAKEFUL_CLOSE_HEARTBEAT = 3,
    WAKEFUL_CLOSE_DRAIN = 4,
    WAKEFUL_CLOSE_PROTOCOL_ERROR = 5,
    WAKEFUL_CLOSE_TRANSPORT_ERROR = 6,
}

pub(crate) const CLOSE_REASONS: [(u32, CloseReason); 6] = [
    (wakeful_close_reason::WAKEFUL_CLOSE_CLIENT_CLOSE as u32, CloseReason::ClientClose),
    (wakeful_close_reason::WAKEFUL_CLOSE_IDLE as u32, CloseReason::Idle),
    (wakeful_close_reason::WAKEFUL_CLOSE_HEARTBEAT as u32, CloseReason::Heartbeat),
    (wakeful_close_reason::WAKEFUL_CLOSE_DRAIN as u32, CloseReason::Drain),
    (wakeful_close_reason::WAKEFUL_CLOSE_PROTOCOL_ERROR as u32, CloseReason::ProtocolError),
    (wakeful_close_reason::WAKEFUL_CLOSE_TRANSPORT_ERROR as u32, CloseReason::TransportError),
];

/// How the payload of a packet is encoded. The engine only passes it on.
#[repr(u32)]
pub enum wakeful_codec {
    WAKEFUL_CODEC_RAW = 0,
    WAKEFUL_CODEC_JSON = 1,
    WAKEFUL_CODEC_MESSAGE_PACK = 2,
    WAKEFUL_CODEC_PROTOBUF = 3,
}

pub(crate) const CODECS: [(u32, Codec); 4] = [
    (wakeful_codec::WAKEFUL_CODEC_RAW as u32, Codec::Raw),
    (wakeful_codec::WAKEFUL_CODEC_JSON as u32, Codec::Json),
    (wakeful_codec::WAKEFUL_CODEC_MESSAGE_PACK as u32, Codec::MessagePack),
    (wakeful_codec::WAKEFUL_CODEC_PROTOBUF as u32, Codec::Protobuf),
];

/// The object role of a mesh node. Two clients that serve no channel do not connect.
#[repr(u32)]
pub enum wakeful_object_role {
    WAKEFUL_OBJECT_NONE = 0,
    WAKEFUL_OBJECT_CLIENT = 1,
    WAKEFUL_OBJECT_SERVER = 2,
}

pub(crate) const OBJECT_ROLES: [(u32, ObjectRole); 3] = [
    (wakeful_object_role::WAKEFUL_OBJECT_NONE as u32, ObjectRole::None),
    (wakeful_object_role::WAKEFUL_OBJECT_CLIENT as u32, ObjectRole::Client),
    (wakeful_object_role::WAKEFUL_OBJECT_SERVER as u32, ObjectRole::Server),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_carries_the_same_number_that_a_call_takes() {
        assert!(STATES.iter().all(|&(number, value)| number == value as u32));
        assert!(DECLINE_REASONS.iter().all(|&(number, value)| number == value as u32));
        assert!(CLOSE_REASONS.iter().all(|&(number, value)| number == value as u32));
        assert!(CODECS.iter().all(|&(number, value)| number == value as u32));
    }
}
