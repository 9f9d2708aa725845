//! Finds the records in the bytes of a TCP connection.
//!
//! A record has left when its bytes are first offered to the socket, because the engine keeps what the socket refuses.
//! Only a publisher may drop those bytes, so its record has left when the socket has taken the last of them.
//!
//! A read can bring more records than the engine looks at. They count as evidence at once. They count as calls and
//! probes only when the driver knows that the engine's buffer has no whole record left.

use std::collections::{BTreeMap, VecDeque};
use std::io::IoSlice;

use crate::record::{ADMIT, command, published_in};
use crate::zmtp::{self, GREETING_BYTES, Item};
use crate::{End, Evidence, Gist, Process, Tap};

/// What one end writes. All offsets count from the start of the connection.
#[derive(Debug, Default)]
pub(crate) struct Stream {
    /// The processes that write and read it.
    between: (Process, Process),
    /// The offered bytes from the offset `parsed` on.
    unparsed: Vec<u8>,
    parsed: usize,
    /// How many bytes the socket has taken.
    taken: usize,
    is_published: bool,
    /// Whether it, or the stream back, has carried an admit.
    is_admitted: bool,
    /// Whether its reader has reported the end of the connection, and only discards its input.
    is_discarded: bool,
    /// The unread records, each with the offset of its end.
    records: VecDeque<(usize, Gist)>,
}

impl Tap {
    /// Notes a write of which the socket takes `taken` bytes.
    pub fn wrote(&mut self, end: End, slices: &[IoSlice<'_>], taken: usize, now: u64) {
        let mut stream = self.streams.remove(&end.number).unwrap_or_default();
        stream.between = (end.own, end.peer);
        let mut known = stream.parsed + stream.unparsed.len() - stream.taken;
        let mut wanted = if stream.is_published { taken.saturating_sub(known) } else { usize::MAX };
        for slice in slices {
            let new = slice.get(known..).unwrap_or_default();
            stream.unparsed.extend_from_slice(&new[..new.len().min(wanted)]);
            (known, wanted) = (known.saturating_sub(slice.len()), wanted.saturating_sub(new.len()));
        }
        stream.taken += taken;
        self.parse(end, &mut stream, now);
        if taken < slices.iter().map(|slice| slice.len()).sum() {
            self.refused(end);
        }
        self.streams.insert(end.number, stream);
    }

    fn parse(&mut self, end: End, stream: &mut Stream, now: u64) {
        let mut used = if stream.parsed == 0 { GREETING_BYTES } else { 0 };
        if stream.unparsed.len() < used {
            return;
        }
        while let Some((item, bytes)) = zmtp::next(&stream.unparsed[used..]) {
            used += bytes;
            *self.departures.subscribed.entry(end.peer).or_default() += subscribed_in(&item);
            self.follow_counts(end, &item, stream.is_published);
            let (until, record) = match item {
                Item::Message(record) => (stream.parsed + used, record),
                Item::Command(body) => {
                    stream.is_published |= body.starts_with(b"\x05READY\x0bSocket-Type\0\0\0\x03PUB");
                    continue;
                }
            };
            if stream.is_published {
                *self.departures.published.entry(end.own).or_default() += published_in(&record);
            }
            if command(record[0]) == Some(ADMIT) {
                stream.is_admitted = true;
                self.streams.entry(end.number ^ 1).or_default().is_admitted = true;
            }
            stream.records.push_back((until, Gist::of(end.own, &record, stream.is_published)));
            self.sent(end, &record, now);
        }
        stream.unparsed.drain(..used);
        stream.parsed += used;
        if stream.is_admitted && !stream.unparsed.is_empty() {
            self.departures.offer_part(end);
        }
    }

    /// Notes that an end has read all bytes before this offset.
    pub fn read_until(&mut self, end: End, offset: usize) {
        while let Some(stream) = self.streams.get_mut(&(end.number ^ 1))
            && let Some(&(_, gist)) = stream.records.front().filter(|(until, _)| *until <= offset)
        {
            stream.records.pop_front();
            if !stream.is_discarded {
                self.note_evidence(end, gist);
                self.buffered.extend((gist.is_probe || gist.calls > 0).then_some((end, gist)));
            }
        }
    }

    /// Returns whether new evidence waits in a socket at which this many bytes have arrived.
    pub fn has_unread(&self, evidence: &Evidence, arrived: usize) -> bool {
        let mut records = self.streams.get(&(evidence.end ^ 1)).into_iter().flat_map(|it| &it.records);
        records.any(|(until, gist)| *until <= arrived && evidence.is_renewed_by(*gist))
    }

    /// Returns for each end the last [`Gist::number`] that it has read of a peer, or that waits in its socket. `arrived` returns how many
    /// bytes have arrived at an end.
    pub fn numbers(
        &self,
        own: Process,
        peer: Process,
        arrived: impl Fn(usize) -> usize,
    ) -> BTreeMap<usize, u64> {
        let read =
            self.numbers_read.range((own, peer, 0)..(own, peer + 1, 0)).map(|(key, number)| (key.2, *number));
        let streams = self.streams.iter().filter(|(_, stream)| stream.between == (peer, own));
        let unread = streams.filter_map(|(end, stream)| {
            let records = stream.records.iter().take_while(|(until, _)| *until <= arrived(end ^ 1));
            Some((end ^ 1, records.filter_map(|(_, gist)| gist.number).last()?))
        });
        read.chain(unread).collect()
    }

    /// Notes that a turn has left no work. So its engine has looked at all that it has read, unless a pause has stopped
    /// it at a peer without credit.
    pub fn settle(&mut self, process: Process, is_paused: bool) {
        for (end, gist) in std::mem::take(&mut self.buffered) {
            if end.own == process && (!is_paused || self.has_credit(end.own, end.peer)) {
                self.looked_at(end, gist);
            } else {
                self.buffered.push((end, gist));
            }
        }
    }

    /// Notes that a process has ended its admitted connections to a peer.
    pub fn ended(&mut self, own: Process, peer: Process) {
        self.buffered.retain(|(end, _)| (end.own, end.peer) != (own, peer));
        for stream in self.streams.values_mut().filter(|it| it.is_admitted && it.between == (peer, own)) {
            stream.is_discarded = true;
        }
    }
}

/// Returns how many topics an item subscribes to, in either version of ZMTP.
fn subscribed_in(item: &Item<'_>) -> u64 {
    let filter = match item {
        Item::Command(body) => body.strip_prefix(b"\x09SUBSCRIBE"),
        Item::Message(frames) => frames[0].strip_prefix(&[1]),
    };
    filter.map_or(0, |filter| (0..crate::TOPICS).filter(|topic| [*topic].starts_with(filter)).count() as u64)
}
