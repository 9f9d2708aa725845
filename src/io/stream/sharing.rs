//! Moves the bytes of a Unix socket to [`Rings`] in shared memory. The socket then carries only doorbells and the end of the connection.
//!
//! 1. If the dialler has asked for rings, the listener attaches the memory's descriptor to its READY, which ends the handshake.
//! 2. The dialler accepts in the memory's header, before it sends anything more.
//! 3. As soon as the listener reads or writes another byte, it withdraws the offer, unless that was accepted.
//!
//! If any of this fails, the connection stays on its socket.

use std::io::{IoSlice, Read};

use mio::Interest;
use mio::event::Event;

use super::{Family, NO_SIGNAL, Socket, Stream};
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
    _reservation: Reservation,
}

impl Mapped {
    fn new(rings: Rings, reservation: Reservation) -> Self {
        Self { rings, has_input_ended: false, has_hung_up: false, _reservation: reservation }
    }

    fn accept(file: &SealedFile, budget: &MemoryBudget) -> Option<Box<Self>> {
        let size =
            Some((file.bytes() - HEADER_BYTES) / 2).filter(|it| SharedMemory::is_ring_size(*it as u64))?;
        let reservation = budget.reserve(file.bytes())?;
        Some(Box::new(Self::new(Rings::accept(file.map()?, size)?, reservation)))
    }
}

impl Family {
    #[cold]
    fn ring_doorbell(&self) -> bool {
        self.as_ref().send_with_flags(&[0], NO_SIGNAL).is_ok()
    }
}

impl Stream {
    /// Writes a listener's READY, and attaches an offer. Returns how many bytes were written, or `None` without an offer.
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

    /// Lets a dialler accept an offer during its handshake. Returns whether it should ask for one.
    pub(in crate::io) fn expect_offer(&mut self, budget: &MemoryBudget) -> bool {
        let can_share = budget.is_on() && matches!(self.socket.family, Family::Unix(_));
        if can_share {
            self.socket.sharing = Sharing::Expecting(Box::new(budget.clone()));
        }
        can_share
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

    /// Returns whether the peer may not have read all that was written to its ring.
    pub(super) fn has_untaken_ring_output(&self) -> bool {
        matches!(&self.socket.sharing, Sharing::On(mapped) if !mapped.rings.is_all_taken())
            || self.is_corrupt()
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
        if matches!(&self.sharing, Sharing::Offered(mapped) if mapped.rings.is_accepted()) {
            self.settle_offer();
        }
        let Sharing::On(mapped) = &mut self.sharing else { return false };
        mapped.has_input_ended |= event.is_read_closed() || event.is_error();
        mapped.has_hung_up |= event.is_write_closed();
        // The socket's own error does not tell, because an unread doorbell causes that too.
        self.is_reset |= mapped.has_hung_up && !mapped.rings.is_all_taken();
        if let Family::Unix(socket) = &mut self.family {
            let _ = socket.read(&mut [0; DOORBELLS_MAX]);
        }
        true
    }

    /// Withdraws the offer, unless the dialler has accepted it.
    #[cold]
    fn settle_offer(&mut self) {
        let Sharing::Offered(mut mapped) = std::mem::replace(&mut self.sharing, Sharing::Off) else { return };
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
        match mapped.rings.read(into, || self.family.ring_doorbell()) {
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
            let (bytes, file) = SealedFile::receive(stream, into)?;
            if let Some(file) = file {
                // After a full read, the rest of the listener's write could still be in the socket.
                let accepted = if bytes < into.len() { Mapped::accept(&file, budget) } else { None };
                socket.sharing = accepted.map_or(Sharing::Off, Sharing::On);
            }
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
                .write(slices, || self.family.ring_doorbell())
                .ok()
                .or_else(|| self.note_corrupt()),
            Sharing::On(_) | Sharing::Corrupt => None,
            Sharing::Offered(_) => {
                self.settle_offer();
                self.write_shared(slices)
            }
            Sharing::Off | Sharing::Expecting(_) => self.write_plain(slices),
        }
    }

    #[cold]
    fn note_corrupt(&mut self) -> Option<usize> {
        self.sharing = Sharing::Corrupt;
        self.is_reset = true;
        None
    }
}
