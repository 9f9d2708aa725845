//! Moves the bytes of a Unix socket to [`Rings`] in shared memory. The socket then carries only doorbells and the end of the connection.
//!
//! 1. The listener attaches the memory's descriptor to its READY. If the dialler just reads, the kernel discards the descriptor.
//! 2. The dialler accepts by storing in the header how many bytes it has sent. Its later bytes on the socket are doorbells.
//! 3. The listener checks for that answer after each read. Before its next write it withdraws the offer, which settles the matter.
//!
//! If any of this fails, the connection stays on its socket.

use std::io::{IoSlice, Read};

use mio::Interest;
use mio::event::Event;

use super::{Family, NO_SIGNAL, Socket, Stream, UNIX_BUFFER_BYTES};
use crate::config::SharedMemory;
use crate::io::memory_budget::{MemoryBudget, Reservation};
use crate::io::rings::{Corrupt, Rings};
use crate::io::system::{HEADER_BYTES, SealedFile};

/// The most doorbells that one wake-up takes from the socket. A correct peer has sent two at most.
const DOORBELLS_MAX: usize = 64;

#[derive(Debug)]
pub(super) enum Sharing {
    Off,
    /// A dialler that has not got the listener's READY yet.
    Expecting(Box<Expecting>),
    /// A listener that has no answer yet.
    Offered(Box<Mapped>),
    On(Box<Mapped>),
    /// The peer has broken the rules of the rings. Reads and writes fail.
    Corrupt,
}

#[derive(Debug)]
pub(super) struct Expecting {
    budget: MemoryBudget,
    sent: u64,
}

#[derive(Debug)]
pub(super) struct Mapped {
    rings: Rings,
    /// The input before this position comes through the socket.
    start: u64,
    /// Whether the peer has shut down its writing. The input ends when the ring is empty.
    has_input_ended: bool,
    has_hung_up: bool,
    _reservation: Reservation,
}

impl Mapped {
    fn new(rings: Rings, reservation: Reservation) -> Self {
        Self { rings, start: 0, has_input_ended: false, has_hung_up: false, _reservation: reservation }
    }
}

impl Expecting {
    fn accept(&self, file: &SealedFile) -> Option<Box<Mapped>> {
        let size =
            Some((file.bytes() - HEADER_BYTES) / 2).filter(|it| SharedMemory::is_ring_size(*it as u64))?;
        let reservation = self.budget.reserve(file.bytes())?;
        Some(Box::new(Mapped::new(Rings::accept(file.map()?, size, self.sent)?, reservation)))
    }
}

impl Family {
    #[cold]
    fn ring_doorbell(&self) -> bool {
        self.as_ref().send_with_flags(&[0], NO_SIGNAL).is_ok()
    }
}

impl Stream {
    /// Writes bytes that end with a listener's READY, and attaches an offer. Returns how many were written, or `None` without an offer.
    ///
    /// No other write may carry the descriptor. A read stops short behind it, which a peer takes for an empty socket. That is true only
    /// here, where the dialler speaks next.
    pub(in crate::io) fn write_with_offer(&mut self, bytes: &[u8], budget: &MemoryBudget) -> Option<usize> {
        let (Family::Unix(socket), None) = (&self.socket.family, &self.tls) else { return None };
        let size = budget.settings.ring_size();
        let reservation = budget.reserve(HEADER_BYTES + 2 * size)?;
        let file = SealedFile::create(HEADER_BYTES + 2 * size)?;
        let rings = Rings::offer(file.map()?, size);
        let written = file.send(socket, bytes)?;
        self.socket.sharing = Sharing::Offered(Box::new(Mapped::new(rings, reservation)));
        Some(written)
    }

    /// Lets a dialler that has written nothing yet accept an offer.
    pub(in crate::io) fn expect_offer(&mut self, budget: &MemoryBudget) {
        if budget.settings.bytes_max > 0 && matches!(self.socket.family, Family::Unix(_)) {
            self.socket.sharing = Sharing::Expecting(Box::new(Expecting { budget: budget.clone(), sent: 0 }));
        }
    }

    pub(in crate::io) fn expect_no_offer(&mut self) {
        if let Sharing::Expecting(_) = self.socket.sharing {
            self.socket.sharing = Sharing::Off;
        }
    }

    #[inline]
    pub(crate) fn has_rings(&self) -> bool {
        matches!(self.socket.sharing, Sharing::On(_))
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
        !matches!(self.socket.sharing, Sharing::Off) && self.socket.answer_doorbell(event)
    }
}

impl Socket {
    #[inline(never)]
    fn answer_doorbell(&mut self, event: &Event) -> bool {
        self.check_answer();
        let Sharing::On(mapped) = &mut self.sharing else { return false };
        mapped.has_input_ended |= event.is_read_closed() || event.is_error();
        mapped.has_hung_up |= event.is_write_closed();
        // The socket's own error does not tell, because an unread doorbell causes that too.
        self.is_reset |= mapped.has_hung_up && !mapped.rings.is_all_taken();
        if let (Family::Unix(socket), true) = (&mut self.family, self.position >= mapped.start) {
            let _ = socket.read(&mut [0; DOORBELLS_MAX]);
        }
        true
    }

    /// Begins to use the offered rings, if the dialler has accepted them.
    fn check_answer(&mut self) {
        if matches!(&self.sharing, Sharing::Offered(mapped) if mapped.rings.answer().is_some()) {
            self.settle_offer();
        }
    }

    /// Withdraws the offer, unless the dialler has accepted it.
    #[cold]
    fn settle_offer(&mut self) {
        let Sharing::Offered(mut mapped) = std::mem::replace(&mut self.sharing, Sharing::Off) else { return };
        let Some(start) = mapped.rings.withdraw() else { return };
        mapped.start = start;
        // A read may have taken the first doorbell for input, and then no poll reports it. That read goes on in the ring.
        mapped.rings.has_new_input(true);
        let is_possible = start.wrapping_sub(self.position) <= UNIX_BUFFER_BYTES as u64;
        self.sharing = if is_possible { Sharing::On(mapped) } else { Sharing::Corrupt };
    }

    /// Returns the position behind all that has arrived, if the peer writes to a ring. Doorbells do not count.
    pub(super) fn ring_mark(&self) -> Option<u64> {
        let (mapped, start) = match &self.sharing {
            Sharing::On(mapped) => (mapped, mapped.start),
            Sharing::Offered(mapped) => (mapped, mapped.rings.answer()?),
            _ => return None,
        };
        let in_socket = start.saturating_sub(self.position).min(UNIX_BUFFER_BYTES as u64);
        Some(self.position + in_socket + mapped.rings.unread_bytes().unwrap_or(0) as u64)
    }

    #[inline(never)]
    pub(super) fn read_shared(&mut self, into: &mut [u8]) -> Option<usize> {
        match &self.sharing {
            Sharing::On(mapped) if self.position >= mapped.start => self.read_ring(into),
            Sharing::Expecting(_) => self.read_offer(into),
            _ => self.read_up_to_ring(into),
        }
    }

    #[inline]
    fn read_ring(&mut self, into: &mut [u8]) -> Option<usize> {
        let Sharing::On(mapped) = &mut self.sharing else { return None };
        match mapped.rings.read(into, || self.family.ring_doorbell()) {
            Ok(bytes) => (bytes > 0 || !mapped.has_input_ended).then_some(bytes),
            Err(Corrupt) => self.note_corrupt(),
        }
    }

    #[cold]
    fn read_offer(&mut self, into: &mut [u8]) -> Option<usize> {
        self.transfer(Interest::READABLE, into.len(), |socket| {
            let (Family::Unix(stream), Sharing::Expecting(expecting)) = (&socket.family, &socket.sharing)
            else {
                return Ok(0);
            };
            let (bytes, file) = SealedFile::receive(stream, into)?;
            if let Some(file) = file {
                // After a full read, the rest of the listener's write could still be in the socket.
                let accepted = if bytes < into.len() { expecting.accept(&file) } else { None };
                socket.sharing = accepted.map_or(Sharing::Off, Sharing::On);
            }
            Ok(bytes)
        })
    }

    /// Reads what the dialler has sent through the socket, and goes on in the ring if it has accepted.
    #[cold]
    fn read_up_to_ring(&mut self, into: &mut [u8]) -> Option<usize> {
        let most = match &self.sharing {
            Sharing::On(mapped) => into.len().min((mapped.start - self.position) as usize),
            _ => into.len(),
        };
        let read = self.read_plain(&mut into[..most]);
        // The answer precedes the first doorbell. So only a check after the read tells which of its bytes are input.
        self.check_answer();
        let left = match &self.sharing {
            Sharing::On(mapped) => (mapped.start - self.position) as usize,
            Sharing::Corrupt => return None,
            _ => return read,
        };
        if read.unwrap_or(0) < left {
            return read;
        }
        self.read_ring(&mut into[left..]).map(|bytes| left + bytes)
    }

    #[inline(never)]
    pub(super) fn write_shared(&mut self, slices: &[IoSlice<'_>]) -> Option<usize> {
        match &mut self.sharing {
            Sharing::On(mapped) if !mapped.has_hung_up => mapped
                .rings
                .write(slices, || self.family.ring_doorbell())
                .ok()
                .or_else(|| self.note_corrupt()),
            Sharing::On(_) | Sharing::Corrupt => None,
            Sharing::Offered(_) => {
                self.settle_offer();
                self.write_shared(slices)
            }
            Sharing::Off | Sharing::Expecting(_) => {
                let written = self.write_plain(slices)?;
                if let Sharing::Expecting(expecting) = &mut self.sharing {
                    expecting.sent += written as u64;
                }
                Some(written)
            }
        }
    }

    #[cold]
    fn note_corrupt(&mut self) -> Option<usize> {
        self.sharing = Sharing::Corrupt;
        self.is_reset = true;
        None
    }
}
