//! Excuses a publisher for the time in which this engine has left its input unread.
//!
//! Only a whole record is a sign of life, and a large one takes many reads. If the host pauses its subscriber, or other
//! publishers keep a slow handler busy, those reads are far apart. A healthy publisher would then be declared dead for its
//! neighbours' traffic (contract §4).
//!
//! So the time from a turn that leaves a socket's input unread until the next read postpones the deadline, if that read
//! brings more of a record. A socket can fill again while a slow handler overruns that turn, so the overrun counts too.
//!
//! An empty socket earns nothing, and neither do commands such as PING. So a dead publisher is still lost in time, and so is
//! one whose record takes 15 s to arrive while the engine reads.

use std::time::Duration;

use crate::fanout::sure;
use crate::io::SocketId;
use crate::rotation::AccountKey;
use crate::state::Core;
use crate::state::ids::ConnectionIx;

/// A visit to a publisher's socket whose input has waited.
#[must_use = "the visit excuses the wait only at its end"]
pub(crate) struct LateRead {
    waited: Duration,
    /// How much of the next record had been read before.
    record_bytes: usize,
}

impl LateRead {
    #[inline]
    pub(crate) fn begin(core: &mut Core, account: AccountKey, socket: SocketId) -> Option<Self> {
        // A pause can forbid the read, and the wait then goes on.
        if !core.rotation.may_read() {
            return None;
        }
        let waited = core.rotation.take_wait(account, core.watch.moment().now);
        (!waited.is_zero()).then(|| Self { waited, record_bytes: core.io.record_bytes(socket) })
    }

    #[inline]
    pub(crate) fn end(self, core: &mut Core, index: ConnectionIx, socket: SocketId) {
        if core.io.record_bytes(socket) <= self.record_bytes {
            return;
        }
        let moment = core.watch.moment();
        match sure(core.table.get(index)).and_then(|it| it.check) {
            Some(key) => core.liveness.excuse(key, self.waited, &moment),
            // The publisher's first record is on its way.
            None => core.timers.excuse_handshake(&moment, index, self.waited),
        }
    }
}
