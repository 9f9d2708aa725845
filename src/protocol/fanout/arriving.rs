//! Keeps a publisher alive while its large record is arriving.
//!
//! No beacon can overtake a record, and a large one takes many reads. Those are far apart if the host pauses, works between its turns or
//! serves other publishers, and bring little on a slow link. None of that is the publisher's silence. So each [`STEP_BYTES`] of a record
//! count as a sign of life, like a record of that size. A mere trickle does not, and neither do commands such as PING.

use crate::fanout::sure;
use crate::io::SocketId;
use crate::state::Core;
use crate::state::ids::ConnectionIx;

/// Any full socket holds more. With less, a record that is never finished would keep its connection at a slower trickle.
const STEP_BYTES: usize = 4 << 10;

/// A visit to a publisher's socket, with the steps of the next record that had arrived before.
#[must_use = "the visit counts only at its end"]
pub(crate) struct Visit(usize);

impl Visit {
    #[inline]
    pub(crate) fn begin(core: &Core, socket: SocketId) -> Self {
        Self(core.io.record_bytes(socket) / STEP_BYTES)
    }

    #[inline]
    pub(crate) fn end(self, core: &mut Core, index: ConnectionIx, socket: SocketId) {
        if Self::begin(core, socket).0 <= self.0 {
            return;
        }
        let moment = core.watch.moment();
        match sure(core.table.get(index)).and_then(|it| it.check) {
            Some(key) => core.liveness.heard(key, &moment),
            // The publisher's first record is on its way.
            None => core.timers.handshake(&moment, index),
        }
    }
}
