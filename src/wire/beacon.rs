//! Fanout from publishers to subscribers ("Classic fanout" in contract §4 and WIRE.md): the reserved topic, the
//! liveness beacon, and how to tell the records of a publisher apart.

/// The only topic that an application cannot use. Longer topics that begin with these bytes are allowed.
pub const RESERVED_TOPIC: [u8; 5] = [0x01, 0x5A, 0x4C, 0x46, 0x31];
/// The only payload frame of a beacon.
pub const BEACON_PAYLOAD: [u8; 4] = [0x5A, 0x46, 0x01, 0x01];

/// The kind of a record that a subscriber received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FanoutRecord {
    /// A beacon. It shows that the publisher is alive.
    Beacon,
    /// A record of the application, whether or not a filter matches it. It also shows that the publisher is
    /// alive.
    Application,
    /// A record that has the reserved topic but is not a beacon. This is a protocol error of the publisher.
    Malformed,
}

/// Classifies a record by its topic, its number of frames including the topic, and its second frame.
#[inline]
pub fn classify(topic: &[u8], frames: usize, second: Option<&[u8]>) -> FanoutRecord {
    if topic != RESERVED_TOPIC {
        FanoutRecord::Application
    } else if frames == 2 && second == Some(&BEACON_PAYLOAD) {
        FanoutRecord::Beacon
    } else {
        FanoutRecord::Malformed
    }
}
