//! Plain processes: they do not announce packs (docs/WIRE.md), so no process may send them a pack. An engine
//! always announces packs. So the network hides this extension in the admissions of a plain process.

use crate::world::{LinkIx, Process, Record, World};

const HELLO: u8 = 1;
const ADMIT: u8 = 2;
const UPDATE: u8 = 4;
const PACK: u8 = 7;
/// The nodes of a run have lower numbers. A fuzzer can send anything.
pub(crate) const ENGINES_MAX: Process = 90;
/// An admission that announces packs ends with these bytes and the largest size of a pack, four more bytes.
/// The 1 is the id of this extension.
const ANNOUNCED: [u8; 9] = [0, 0, 0, 9, 1, 0, 0, 0, 4];
/// The same with an id that no engine knows.
const HIDDEN: [u8; 9] = [0, 0, 0, 9, 200, 0, 0, 0, 4];

pub(crate) fn command(frame: &[u8]) -> Option<u8> {
    frame.strip_prefix(&[0x5A, 0x4D, 1])?.first().copied()
}

impl World {
    /// Makes a process plain for the rest of the run.
    pub fn make_plain(&mut self, process: Process) {
        self.plain.insert(process);
    }

    /// Hides the announcement of packs in a record of a plain process.
    pub(crate) fn hide_packs(&self, from: Process, record: &mut Record) {
        if !self.plain.contains(&from) {
            return;
        }
        for frame in record {
            if let (Some(HELLO | ADMIT | UPDATE), Some(at)) = (command(frame), frame.len().checked_sub(13)) {
                let end = &mut frame[at..at + ANNOUNCED.len()];
                assert_eq!(end, ANNOUNCED, "an admission ends with the announcement of packs");
                end.copy_from_slice(&HIDDEN);
            }
        }
    }

    /// Checks that no engine sends a pack to a plain process.
    pub(crate) fn check_plain(&self, link: LinkIx, end: usize, record: &Record) {
        let Some(link) = self.links.get(&link) else { return };
        let [from, to] = [end, 1 - end].map(|end| link.ends[end].process);
        if from < ENGINES_MAX && self.plain.contains(&to) {
            let is_pack = record.iter().any(|frame| command(frame) == Some(PACK));
            assert!(!is_pack, "process {from} sent a pack to process {to}, which announces none");
        }
    }
}
