//! Shows the records of all connections to the tap.

use tap::{End, Evidence, Gist};

use crate::SocketType;
use crate::world::{LinkIx, Record, World};

impl World {
    fn tapped(&self, link: LinkIx, end: usize) -> Option<End> {
        let ends = &self.links.get(&link)?.ends;
        Some(End { number: 2 * link + end, own: ends[end].process, peer: ends[1 - end].process })
    }

    pub(crate) fn note_sent(&self, link: LinkIx, end: usize, record: &Record) {
        self.tapped(link, end).into_iter().for_each(|end| tap::with(|tap| tap.sent(end, record, self.now())));
    }

    pub(crate) fn note_full(&self, link: LinkIx, end: usize) {
        self.tapped(link, end).into_iter().for_each(|end| tap::with(|tap| tap.refused(end)));
    }

    pub(crate) fn note_read(&self, link: LinkIx, end: usize, record: &Record, kind: SocketType) {
        let Some(end) = self.tapped(link, end) else { return };
        tap::with(|tap| tap.read(end, Gist::of(end.peer, record, kind == SocketType::SUB)));
    }

    /// Returns whether the socket's queue has evidence that the process has not read.
    pub fn has_unread(&self, evidence: &Evidence) -> bool {
        let Some(ends) = self.links.get(&(evidence.end / 2)).map(|link| &link.ends) else { return false };
        let (own, peer) = (&ends[evidence.end % 2], &ends[1 - evidence.end % 2]);
        let is_published = self.sockets.get(&own.socket).is_some_and(|it| it.kind == SocketType::SUB);
        own.pipe.inn.iter().any(|record| evidence.is_renewed_by(Gist::of(peer.process, record, is_published)))
    }

    /// Returns for each end the last [`Gist::number`] of a peer in its socket's queue.
    pub fn unread_numbers(&self, own: tap::Process, peer: tap::Process) -> Vec<(usize, u64)> {
        let ends = self.links.iter().flat_map(|(index, link)| {
            [0, 1].map(|end| (2 * index + end, &link.ends[end], &link.ends[1 - end]))
        });
        ends.filter(|(_, one, other)| (one.process, other.process) == (own, peer))
            .filter_map(|(number, end, _)| {
                let is_published = self.sockets.get(&end.socket).is_some_and(|it| it.kind == SocketType::SUB);
                Some((
                    number,
                    end.pipe
                        .inn
                        .iter()
                        .rev()
                        .find_map(|record| Gist::of(peer, record, is_published).number)?,
                ))
            })
            .collect()
    }
}
