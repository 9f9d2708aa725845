//! Follows the evidence on each connection: probes, their ACKs, and the records of publishers. The driver compares it
//! with the verdicts of the engine.

use crate::record::{PROBE, id_in};
use crate::{End, Gist, Process, Tap};

/// What a process has asked and learned about another one, on the last connection that brought evidence or
/// took a probe.
#[derive(Debug, Clone, Copy, Default)]
pub struct Evidence {
    /// The number of the process's own end.
    pub end: usize,
    /// The id of the unanswered probe. Zero: there is none.
    probe: u64,
    /// The id of the last ACK. An engine repeats it until it has looked at the ACK.
    answered: u64,
    /// The number of probes since the last evidence.
    pub probes: u32,
    /// Whether the full queue to the other process has refused a record since the last evidence.
    pub was_full: bool,
    /// The driver's [`Tap::watched`] when the process read the last evidence.
    pub watched: u64,
}

impl Evidence {
    /// Returns whether a record would be new evidence.
    pub fn is_renewed_by(&self, gist: Gist) -> bool {
        gist.is_published || gist.ack == Some(self.probe)
    }
}

impl Tap {
    /// Returns the evidence that a process has of another one.
    pub fn evidence(&self, of: Process, on: Process) -> Evidence {
        self.evidence.get(&(of, on)).copied().unwrap_or_default()
    }

    /// Returns that of the connection before, if it was replaced at the watched time `since` or later.
    pub fn earlier_evidence(&self, of: Process, on: Process, since: u64) -> Option<Evidence> {
        self.earlier_evidence
            .get(&(of, on))
            .filter(|(_, until)| *until >= since)
            .map(|(evidence, _)| *evidence)
    }

    /// Returns when a process last read the completion lane that was opened next after the connection of this evidence.
    pub fn completion_read(&self, of: Process, on: Process, evidence: &Evidence) -> Option<u64> {
        self.completions_read.range((of, on, evidence.end)..(of, on, usize::MAX)).next().map(|(_, at)| *at)
    }

    /// Returns the evidence of one end of a connection. It begins anew with each connection.
    fn evidence_at(&mut self, end: End) -> &mut Evidence {
        let evidence = self.evidence.entry((end.own, end.peer)).or_default();
        if evidence.end != end.number {
            let earlier = std::mem::replace(evidence, Evidence { end: end.number, ..Evidence::default() });
            self.earlier_evidence.insert((end.own, end.peer), (earlier, self.watched));
        }
        evidence
    }

    pub(crate) fn note_probe(&mut self, end: End, record: &[impl AsRef<[u8]>]) {
        let Some(id) = id_in(record, PROBE) else { return };
        let evidence = self.evidence_at(end);
        if id != evidence.answered {
            (evidence.probe, evidence.probes) = (id, evidence.probes + 1);
        }
    }

    pub(crate) fn note_full(&mut self, end: End) {
        if let Some(evidence) = self.evidence.get_mut(&(end.own, end.peer)) {
            evidence.was_full |= evidence.end == end.number;
        }
    }

    pub(crate) fn note_evidence(&mut self, end: End, gist: Gist) {
        self.numbers_read.extend(gist.number.map(|number| ((end.own, end.peer, end.number), number)));
        let key = (end.own, end.peer, end.number);
        if gist.opens_completion || self.completions_read.contains_key(&key) {
            self.completions_read.insert(key, self.watched);
        }
        if gist.ack.is_none() && !gist.is_published {
            return;
        }
        let (watched, evidence) = (self.watched, self.evidence_at(end));
        if evidence.is_renewed_by(gist) {
            *evidence =
                Evidence { end: end.number, answered: evidence.probe, watched, ..Evidence::default() };
        }
    }
}
