//! A byte stream in shared memory: one single-producer, single-consumer ring for each direction. WIRE.md has the layout.
//! This module must not know a socket, so its caller supplies the *doorbell*, which wakes the peer.
//!
//! Each ring has two counters, of the bytes written and of the bytes read. An end that is about to sleep *arms* the peer's counter by
//! setting its lowest bit. The peer finds that bit when it swaps in its next count, and rings the doorbell. Count and bit share one
//! atomic word, so either the sleeper sees the new count or the peer sees the bit.
//!
//! The peer can write anything anywhere. So this end keeps its own counts in private, and checks the peer's before it uses them.

use std::io::IoSlice;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};

use super::system::{Mapping, Word};

// The indexes of the header's words. The listener's ring has the first counter of each pair.
const VERSION: usize = 0;
const ANSWER: usize = 1;
const WRITTEN: usize = 2;
const READ: usize = 4;

const VERSION_1: u64 = u64::from_le_bytes(*b"wakeful1");
// The values of the answer.
const OFFERED: u64 = 0;
const ACCEPTED: u64 = 1;
const WITHDRAWN: u64 = 2;
/// The lowest bit of a counter.
const ARMED: u64 = 1;
/// A large write is published in chunks of this size, so that both ends can copy at the same time.
const CHUNK_BYTES: usize = 32 << 10;

/// The peer has published a count that no correct peer could.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Corrupt;

/// One end of a pair of rings.
#[derive(Debug)]
pub(super) struct Rings {
    memory: Mapping,
    /// The size of each ring, which is a power of two.
    size: usize,
    is_listener: bool,
    written: u64,
    read: u64,
    /// The peer's counts when they were last loaded.
    peer_written: u64,
    peer_read: u64,
}

impl Rings {
    fn new(memory: Mapping, size: usize, is_listener: bool) -> Self {
        Self { memory, size, is_listener, written: 0, read: 0, peer_written: 0, peer_read: 0 }
    }

    /// Prepares fresh memory, and returns the listener's end. The input of both ends begins armed.
    pub(super) fn offer(memory: Mapping, size: usize) -> Self {
        for (index, value) in
            [(VERSION, VERSION_1), (ANSWER, OFFERED), (WRITTEN, ARMED), (WRITTEN + 1, ARMED)]
        {
            memory.word(index).store(value, Release);
        }
        Self::new(memory, size, true)
    }

    /// Returns the dialler's end, unless the offer was withdrawn.
    pub(super) fn accept(memory: Mapping, size: usize) -> Option<Self> {
        let is_accepted = memory.word(VERSION).load(Acquire) == VERSION_1
            && memory.word(ANSWER).compare_exchange(OFFERED, ACCEPTED, AcqRel, Acquire).is_ok();
        is_accepted.then(|| Self::new(memory, size, false))
    }

    pub(super) fn is_accepted(&self) -> bool {
        self.memory.word(ANSWER).load(Acquire) != OFFERED
    }

    /// Withdraws the offer. Returns `false` if the dialler has accepted it, and then the rings must be used.
    pub(super) fn withdraw(&self) -> bool {
        self.memory.word(ANSWER).compare_exchange(OFFERED, WITHDRAWN, AcqRel, Acquire).is_ok()
    }

    /// Returns the index of the ring that this end reads.
    #[inline]
    fn input(&self) -> usize {
        usize::from(self.is_listener)
    }

    #[inline]
    fn output(&self) -> usize {
        usize::from(!self.is_listener)
    }

    /// Returns how many bytes a ring with these counts holds.
    #[inline]
    fn filled(&self, written: u64, read: u64) -> Result<usize, Corrupt> {
        let bytes = written.wrapping_sub(read);
        if bytes <= self.size as u64 { Ok(bytes as usize) } else { Err(Corrupt) }
    }

    #[inline]
    pub(super) fn unread_bytes(&self) -> Result<usize, Corrupt> {
        self.filled(load(self.memory.word(WRITTEN + self.input())), self.read)
    }

    /// Returns whether the peer has read all that this end has written.
    pub(super) fn is_all_taken(&self) -> bool {
        load(self.memory.word(READ + self.output())) == self.written
    }

    /// Returns whether input has come since the last call or read. With `arms`, any later input rings the doorbell.
    #[inline]
    pub(super) fn has_new_input(&mut self, arms: bool) -> bool {
        let counter = self.memory.word(WRITTEN + self.input());
        let count = if arms { arm(counter) } else { load(counter) };
        std::mem::replace(&mut self.peer_written, count) != count
    }

    /// Returns how many bytes were read. A read that does not fill `into` has taken all that was known to be there, and
    /// [`has_new_input`](Self::has_new_input) reports the rest. So a fast writer cannot keep its reader copying.
    #[inline]
    pub(super) fn read(&mut self, into: &mut [u8], doorbell: impl Fn() -> bool) -> Result<usize, Corrupt> {
        if self.peer_written == self.read {
            self.peer_written = load(self.memory.word(WRITTEN + self.input()));
        }
        let total = self.filled(self.peer_written, self.read)?.min(into.len());
        let mut done = 0;
        while done < total {
            let offset = self.read as usize & (self.size - 1);
            // The writer can refill one half of the ring while the other is copied.
            let bytes = (total - done).min(self.size - offset).min(self.size / 2);
            self.memory.copy_out(self.input() * self.size + offset, &mut into[done..done + bytes]);
            done += bytes;
            self.read += bytes as u64;
            publish(self.memory.word(READ + self.input()), self.read, &doorbell);
        }
        Ok(total)
    }

    /// Returns how many bytes were written. After a short write, the peer rings the doorbell when it has made room.
    #[inline]
    pub(super) fn write(
        &mut self,
        slices: &[IoSlice<'_>],
        doorbell: impl Fn() -> bool,
    ) -> Result<usize, Corrupt> {
        let begin = self.written;
        let mut published = begin;
        'slices: for slice in slices {
            let mut rest = &slice[..];
            while !rest.is_empty() {
                if self.written - published >= CHUNK_BYTES as u64 {
                    published = self.written;
                    publish(self.memory.word(WRITTEN + self.output()), published, &doorbell);
                }
                let offset = self.written as usize & (self.size - 1);
                let bytes = rest.len().min(CHUNK_BYTES).min(self.size - offset).min(self.room()?);
                if bytes == 0 {
                    break 'slices;
                }
                self.memory.copy_in(self.output() * self.size + offset, &rest[..bytes]);
                rest = &rest[bytes..];
                self.written += bytes as u64;
            }
        }
        if self.written != published {
            publish(self.memory.word(WRITTEN + self.output()), self.written, &doorbell);
        }
        Ok((self.written - begin) as usize)
    }

    /// Returns the free space. The peer's counter is loaded only if the ring seems full, and armed only if the ring is full.
    #[inline]
    fn room(&mut self) -> Result<usize, Corrupt> {
        let counter = self.memory.word(READ + self.output());
        if self.filled(self.written, self.peer_read)? == self.size {
            self.peer_read = load(counter);
        }
        if self.filled(self.written, self.peer_read)? == self.size {
            self.peer_read = arm(counter);
        }
        Ok(self.size - self.filled(self.written, self.peer_read)?)
    }
}

#[inline]
fn load(counter: &Word) -> u64 {
    counter.load(Acquire) >> 1
}

/// Asks for the doorbell at the next change of a counter, and returns its present count.
#[inline]
fn arm(counter: &Word) -> u64 {
    counter.fetch_or(ARMED, AcqRel) >> 1
}

/// Stores a new count, and rings the doorbell if the peer has asked for that. If the doorbell fails, the next count tries again.
#[inline]
fn publish(counter: &Word, count: u64, doorbell: impl Fn() -> bool) {
    if counter.swap(count << 1, AcqRel) & ARMED != 0 && !doorbell() {
        arm(counter);
    }
}
