//! Catching up with a peer: handling all the input that it had at one moment. A [look](Rotation::look) promises only some of it.
//!
//! No socket tells where that input ends, and the peer may go on sending. So the engine reads until the socket shows a gap in the
//! peer's records, or until a bound.

use super::{AccountKey, Rotation};

/// A socket that was found empty so often has given all that it had. The first time may only be the end of an earlier read.
pub(crate) const EMPTIED_MIN: u64 = 2;

/// How far the engine has caught up with a peer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CatchUp {
    /// The bound, as a count of the peer's served records and of the reads that were passed over.
    served_max: u64,
    /// How often the socket had been found empty at the start, or when records of the peer were last held.
    emptied: u64,
    /// The read count of a shared socket when the present look began.
    look: u64,
}

impl<R> Rotation<R> {
    /// Returns whether input of this peer may be left from before the first call with this `progress`. Gives up after
    /// `records_max` records of any kind. `has_input` is as for a [look](Self::look).
    pub(crate) fn is_behind(
        &mut self,
        key: AccountKey,
        progress: &mut Option<CatchUp>,
        records_max: u64,
        has_input: impl FnOnce() -> bool,
    ) -> bool {
        self.ask(key, has_input);
        let Some(peer) = self.peer(key) else { return false };
        let socket = &self.sockets[peer.socket];
        // A flood of ZMTP commands brings neither a record nor a gap.
        let served = peer.counters.served + socket.passed_over;
        let progress = progress.get_or_insert(CatchUp {
            served_max: served + records_max,
            emptied: socket.emptied,
            look: socket.reads,
        });
        if peer.hold.is_some() {
            // No gap counts while the host is slower than the peer.
            (progress.emptied, progress.look) = (socket.emptied, socket.reads);
            // Credit bounds a hold. Control records pass it, so they must not use up the bound.
            return peer.has_credit || served < progress.served_max;
        }
        // Other peers may keep a shared socket from ever being empty. There, a gap is a look that brings nothing of this one.
        if !socket.is_dedicated() && progress.look < socket.complete {
            let began = std::mem::replace(&mut progress.look, socket.reads);
            if peer.reads[1] <= began {
                return false;
            }
        }
        socket.readable && socket.emptied < progress.emptied + EMPTIED_MIN && served < progress.served_max
    }
}
