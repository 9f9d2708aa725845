//! Follows the evidence on each connection: probes, their ACKs, and the records of publishers (docs/WIRE.md).
//! The driver compares it with the verdicts of the engine.

use crate::SocketType;
use crate::world::{LinkIx, Process, Record, World};

const PROBE: u8 = 5;
const ACK: u8 = 6;

/// What a process has asked and learned about another one, on the last connection that brought evidence or
/// took a probe.
#[derive(Debug, Clone, Copy, Default)]
pub struct Evidence {
    link: LinkIx,
    end: usize,
    /// The id of the unanswered probe. Zero: there is none.
    probe: u64,
    /// The number of probes since the last evidence.
    pub probes: u32,
    /// Whether the full queue to the other process has refused a record since the last evidence.
    pub was_full: bool,
    /// The driver's [`World::watched`] when the process read the last evidence.
    pub watched: u64,
}

/// Returns the id in a record, if the record has this command.
fn id_in(record: &Record, command: u8) -> Option<u64> {
    let [frame] = record.as_slice() else { return None };
    let id = frame.strip_prefix(&[0x5A, 0x4D, 1, command])?.get(1..9)?;
    Some(u64::from_be_bytes(id.try_into().ok()?))
}

impl World {
    /// Returns the evidence that a process has of another one.
    pub fn evidence(&self, of: Process, on: Process) -> Evidence {
        self.evidence.get(&(of, on)).copied().unwrap_or_default()
    }

    /// Returns whether the socket's queue has evidence that the process has not read.
    pub fn has_unread(&self, evidence: &Evidence) -> bool {
        let end = self.links.get(&evidence.link).map(|link| &link.ends[evidence.end]);
        let is_evidence = |record: &Record| evidence.probe == 0 || id_in(record, ACK) == Some(evidence.probe);
        end.is_some_and(|end| end.pipe.inn.iter().any(is_evidence))
    }

    /// Returns the evidence of one end of a connection. It begins anew with each connection.
    fn evidence_at(&mut self, link: LinkIx, end: usize) -> Option<&mut Evidence> {
        let ends = &self.links.get(&link)?.ends;
        let evidence = self.evidence.entry((ends[end].process, ends[1 - end].process)).or_default();
        if (evidence.link, evidence.end) != (link, end) {
            *evidence = Evidence { link, end, ..Evidence::default() };
        }
        Some(evidence)
    }

    pub(crate) fn note_sent(&mut self, link: LinkIx, end: usize, record: &Record) {
        let Some(id) = id_in(record, PROBE) else { return };
        if let Some(evidence) = self.evidence_at(link, end) {
            (evidence.probe, evidence.probes) = (id, evidence.probes + 1);
        }
    }

    pub(crate) fn note_full(&mut self, link: LinkIx, end: usize) {
        self.note_no_slot(link, end);
        let is_own = |each: &&mut Evidence| (each.link, each.end) == (link, end);
        self.evidence.values_mut().filter(is_own).for_each(|each| each.was_full = true);
    }

    pub(crate) fn note_read(&mut self, link: LinkIx, end: usize, record: &Record, kind: SocketType) {
        let (ack, watched) = (id_in(record, ACK), self.watched);
        if ack.is_none() && kind != SocketType::SUB {
            return;
        }
        let Some(evidence) = self.evidence_at(link, end) else { return };
        if kind == SocketType::SUB || ack == Some(evidence.probe) {
            *evidence = Evidence { link, end, watched, ..Evidence::default() };
        }
    }
}
