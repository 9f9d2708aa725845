//! Moves the bytes of a Unix socket to [`Rings`] in shared memory. The socket then carries only doorbells and the end of the connection.
//!
//! 1. The dialler's READY says how much memory it has room for. If that is enough, the listener attaches the memory's descriptor to its
//!    own READY, which ends the handshake. So a dialler without room takes nothing from the listener's budget.
//! 2. The dialler accepts in the memory's header, before it sends anything more.
//! 3. As soon as the listener reads or writes another byte, it withdraws the offer, unless that was accepted.
//!
//! If any of this fails, the connection stays on its socket.

use std::io::{ErrorKind, IoSlice, Read};

use mio::event::Event;
use mio::{Interest, Token};

use super::{Family, NO_SIGNAL, Socket, Stream};
use crate::config::SharedMemory;
use crate::io::medium::{Fallback, Medium};
use crate::io::memory_budget::{MemoryBudget, Reservation};
use crate::io::retries::WriteRetries;
use crate::io::rings::{Corrupt, Rings};
use crate::io::system::{Attachment, HEADER_BYTES, SealedFile};
use crate::io::{ipc, platform};

/// The most doorbells that one read takes from the socket. A correct peer has sent two at most.
const DOORBELLS_MAX: usize = 64;

#[derive(Debug)]
pub(super) enum Sharing {
    Off(Fallback),
    /// A dialler that has not got the listener's READY yet.
    Expecting(Box<MemoryBudget>),
    /// A listener that has no answer yet.
    Offered(Box<Mapped>),
    On(Box<Mapped>),
    /// The peer has broken the rules of the rings. Reads and writes fail.
    Corrupt,
}

#[derive(Debug)]
pub(super) struct Mapped {
    rings: Rings,
    /// Whether the peer has shut down its writing. The input ends when the ring is empty.
    has_input_ended: bool,
    has_hung_up: bool,
    /// Whether this system's poller can tell the end of the socket from a doorbell.
    reports_hang_ups: bool,
    _reservation: Reservation,
}

impl Mapped {
    fn new(rings: Rings, reservation: Reservation) -> Self {
        Self {
            rings,
            has_input_ended: false,
            has_hung_up: false,
            reports_hang_ups: ipc::reports_hang_ups().unwrap_or(false),
            _reservation: reservation,
        }
    }

    fn accept(file: &SealedFile, budget: &MemoryBudget) -> Result<Box<Self>, Fallback> {
        let size = (file.bytes() - HEADER_BYTES) / 2;
        if !SharedMemory::is_ring_size(size as u64) {
            return Err(Fallback::PeerUnable);
        }
        let reservation = budget.reserve(file.bytes() as u64)?;
        let memory = file.map().ok_or_else(|| budget.note_refusal())?;
        let rings = Rings::accept(memory, size).ok_or(Fallback::PeerUnable)?;
        Ok(Box::new(Self::new(rings, reservation)))
    }
}

impl Family {
    /// Returns whether the doorbell was sent. If the kernel lacks buffers, [`Stream::repeat_doorbell`] follows.
    #[cold]
    fn ring_doorbell(&self, retries: Option<&(WriteRetries, Token)>) -> bool {
        let Err(error) = self.as_ref().send_with_flags(&[0], NO_SIGNAL) else { return true };
        let is_transient = platform::lacks_buffers(&error) || error.kind() == ErrorKind::Interrupted;
        if let Some((retries, token)) = retries.filter(|_| is_transient) {
            retries.add(*token);
        }
        false
    }

    /// Discards the doorbells that have arrived. Returns whether the socket's input has ended.
    ///
    /// The end can lie behind doorbells. So unless the poller `reports_hang_ups`, finding it takes a second read.
    fn take_doorbells(&mut self, reports_hang_ups: bool) -> bool {
        let Self::Unix(socket) = self else { return false };
        let mut doorbells = [0; DOORBELLS_MAX];
        let mut read = socket.read(&mut doorbells);
        if read.is_ok() && !reports_hang_ups {
            read = socket.read(&mut doorbells);
        }
        match read {
            Ok(bytes) => bytes == 0,
            Err(error) => error.kind() == ErrorKind::ConnectionReset,
        }
    }
}

impl Stream {
    /// Returns whether this end's settings allow shared memory for this stream.
    pub(in crate::io) fn may_share(&self, budget: &MemoryBudget) -> bool {
        budget.is_on() && self.is_unix() && self.tls.is_none()
    }

    /// Writes a listener's READY, and attaches an offer. `room` is what the dialler has stated. Returns how many bytes were
    /// written, which is 0 if no offer is possible.
    ///
    /// No other write may carry the descriptor. A read stops short behind it, which a peer takes for an empty socket. That is true only
    /// here, where the dialler speaks next.
    pub(in crate::io) fn write_with_offer(
        &mut self,
        bytes: &[u8],
        room: Option<u64>,
        budget: &MemoryBudget,
    ) -> usize {
        if !self.may_share(budget) {
            return 0;
        }
        self.socket.offer(bytes, room, budget).unwrap_or_else(|fallback| {
            self.socket.sharing = Sharing::Off(fallback);
            0
        })
    }

    /// Lets a dialler accept an offer during its handshake.
    pub(in crate::io) fn expect_offer(&mut self, budget: &MemoryBudget) {
        if self.may_share(budget) {
            self.socket.sharing = Sharing::Expecting(Box::new(budget.clone()));
        }
    }

    /// Notes that a dialler has got the listener's READY, after which no offer comes. `needed` is what that READY has stated.
    pub(in crate::io) fn stop_expecting(&mut self, needed: Option<u64>) {
        let Sharing::Expecting(budget) = &self.socket.sharing else { return };
        self.socket.sharing = Sharing::Off(match needed {
            None => Fallback::PeerNotSet,
            Some(bytes) => budget.check_room(bytes).err().unwrap_or(Fallback::PeerUnable),
        });
    }

    /// Returns what carries the bytes of a Unix socket, once that is decided.
    pub(crate) fn medium(&self) -> Option<Medium> {
        match (&self.socket.family, &self.socket.sharing) {
            (_, Sharing::On(_)) => Some(Medium::SharedMemory),
            (Family::Unix(_), Sharing::Off(fallback)) => Some(Medium::Socket(*fallback)),
            _ => None,
        }
    }

    /// Sends a doorbell again that the kernel has refused. Does nothing without rings.
    pub(in crate::io) fn repeat_doorbell(&self) {
        if self.has_rings() {
            self.socket.family.ring_doorbell(self.socket.retries.as_ref());
        }
    }

    #[inline]
    pub(crate) fn has_rings(&self) -> bool {
        matches!(self.socket.sharing, Sharing::On(_))
    }

    /// Returns whether the peer may not have read all that was written to its ring.
    pub(super) fn has_untaken_ring_output(&self) -> bool {
        matches!(&self.socket.sharing, Sharing::On(mapped) if !mapped.rings.is_all_taken())
            || self.is_corrupt()
    }

    /// Returns whether the peer will write no more to its ring.
    pub(in crate::io) fn has_ring_input_ended(&self) -> bool {
        matches!(&self.socket.sharing, Sharing::On(mapped) if mapped.has_input_ended)
    }

    pub(in crate::io) fn is_corrupt(&self) -> bool {
        matches!(self.socket.sharing, Sharing::Corrupt)
    }

    /// Returns whether its ring has got input since the last call or read. With `arms`, the poller reports any later input.
    #[inline]
    pub(in crate::io) fn has_new_ring_input(&mut self, arms: bool) -> bool {
        let Sharing::On(mapped) = &mut self.socket.sharing else { return false };
        mapped.rings.has_new_input(arms)
    }

    /// Takes a wake-up of the socket. Returns whether the stream has rings, whose input may now be disarmed.
    #[inline]
    pub(in crate::io) fn answer_doorbell(&mut self, event: &Event) -> bool {
        !matches!(self.socket.sharing, Sharing::Off(_)) && self.socket.answer_doorbell(event)
    }
}

impl Socket {
    fn offer(&mut self, bytes: &[u8], room: Option<u64>, budget: &MemoryBudget) -> Result<usize, Fallback> {
        let (Family::Unix(socket), Some(room)) = (&self.family, room) else {
            return Err(Fallback::PeerNotSet);
        };
        let needed = budget.offered_bytes();
        let reservation = budget.reserve(needed)?;
        if room < needed {
            return Err(Fallback::PeerUnable);
        }
        let file = SealedFile::create(needed as usize).ok_or_else(|| budget.note_refusal())?;
        let memory = file.map().ok_or_else(|| budget.note_refusal())?;
        let rings = Rings::offer(memory, budget.settings.ring_size());
        let written = file.send(socket, bytes).map_err(|error| match error.kind() {
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset => Fallback::PeerUnable,
            _ => budget.note_refusal(),
        })?;
        self.sharing = Sharing::Offered(Box::new(Mapped::new(rings, reservation)));
        Ok(written)
    }

    #[inline(never)]
    fn answer_doorbell(&mut self, event: &Event) -> bool {
        if matches!(&self.sharing, Sharing::Offered(mapped) if mapped.rings.is_accepted()) {
            self.settle_offer();
        }
        let Sharing::On(mapped) = &mut self.sharing else { return false };
        let has_read_end = self.family.take_doorbells(mapped.reports_hang_ups);
        mapped.has_input_ended |= has_read_end || event.is_read_closed() || event.is_error();
        mapped.has_hung_up |= event.is_write_closed();
        // The socket's own error does not tell, because an unread doorbell causes that too.
        self.is_reset |= mapped.has_hung_up && !mapped.rings.is_all_taken();
        true
    }

    /// Withdraws the offer, unless the dialler has accepted it.
    #[cold]
    fn settle_offer(&mut self) {
        let declined = Sharing::Off(Fallback::PeerUnable);
        let Sharing::Offered(mut mapped) = std::mem::replace(&mut self.sharing, declined) else { return };
        if !mapped.rings.withdraw() {
            // The ring must be armed again, because no poll reports a doorbell that `read_answer` has taken.
            mapped.rings.has_new_input(true);
            self.sharing = Sharing::On(mapped);
        }
    }

    /// Returns the position behind all that has arrived, if the peer writes to a ring. Doorbells do not count.
    pub(super) fn ring_watermark(&self) -> Option<u64> {
        let rings = match &self.sharing {
            Sharing::On(mapped) => &mapped.rings,
            Sharing::Offered(mapped) if mapped.rings.is_accepted() => &mapped.rings,
            _ => return None,
        };
        Some(self.position + rings.unread_bytes().unwrap_or(0) as u64)
    }

    #[inline(never)]
    pub(super) fn read_shared(&mut self, into: &mut [u8]) -> Option<usize> {
        match &self.sharing {
            Sharing::Expecting(_) => self.read_offer(into),
            Sharing::Offered(_) => self.read_answer(into),
            _ => self.read_ring(into),
        }
    }

    #[inline]
    fn read_ring(&mut self, into: &mut [u8]) -> Option<usize> {
        let Sharing::On(mapped) = &mut self.sharing else { return None };
        match mapped.rings.read(into, || self.family.ring_doorbell(self.retries.as_ref())) {
            Ok(bytes) => (bytes > 0 || !mapped.has_input_ended).then_some(bytes),
            Err(Corrupt) => self.note_corrupt(),
        }
    }

    #[cold]
    fn read_offer(&mut self, into: &mut [u8]) -> Option<usize> {
        self.transfer(Interest::READABLE, into.len(), |socket| {
            let (Family::Unix(stream), Sharing::Expecting(budget)) = (&socket.family, &socket.sharing) else {
                return Ok(0);
            };
            let (bytes, attachment) = SealedFile::receive(stream, into)?;
            let accepted = match attachment {
                Attachment::None => return Ok(bytes),
                Attachment::Withheld => Err(budget.note_refusal()),
                // After a full read, the rest of the listener's write could still be in the socket.
                Attachment::File(_) if bytes == into.len() => Err(Fallback::PeerUnable),
                Attachment::File(file) => Mapped::accept(&file, budget),
            };
            socket.sharing = accepted.map_or_else(Sharing::Off, Sharing::On);
            Ok(bytes)
        })
    }

    /// Reads the first bytes after an offer. They are a doorbell if the dialler has accepted, and otherwise input.
    #[cold]
    fn read_answer(&mut self, into: &mut [u8]) -> Option<usize> {
        let read = self.read_plain(into);
        if read != Some(0) {
            self.settle_offer();
        }
        if let Sharing::On(_) = self.sharing { self.read_ring(into) } else { read }
    }

    #[inline(never)]
    pub(super) fn write_shared(&mut self, slices: &[IoSlice<'_>]) -> Option<usize> {
        match &mut self.sharing {
            Sharing::On(mapped) if !mapped.has_hung_up => mapped
                .rings
                .write(slices, || self.family.ring_doorbell(self.retries.as_ref()))
                .ok()
                .or_else(|| self.note_corrupt()),
            Sharing::On(_) | Sharing::Corrupt => None,
            Sharing::Offered(_) => {
                self.settle_offer();
                self.write_shared(slices)
            }
            Sharing::Off(_) | Sharing::Expecting(_) => self.write_plain(slices),
        }
    }

    #[cold]
    fn note_corrupt(&mut self) -> Option<usize> {
        self.sharing = Sharing::Corrupt;
        self.is_reset = true;
        None
    }
}
