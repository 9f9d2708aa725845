//! Plain processes: they do not announce packs, so no process may send them a pack. An engine always announces packs.
//! So the network hides this extension in the admissions of a plain process.

use crate::record::{ADMIT, HELLO, PACK, UPDATE, command};
use crate::{ENGINES_MAX, End, Process, Tap};

/// An admission that announces packs ends with these bytes and the largest size of a pack, four more bytes.
/// The 1 is the id of this extension.
const ANNOUNCED: [u8; 9] = [0, 0, 0, 9, 1, 0, 0, 0, 4];

impl Tap {
    /// The id of an extension that no engine knows.
    pub const HIDDEN: u8 = 200;

    /// Makes a process plain for the rest of the run.
    pub fn make_plain(&mut self, process: Process) {
        self.plain.insert(process);
    }

    /// Returns the place in a head that must become [`Self::HIDDEN`], if it is the admission of a plain process.
    pub fn hidden_at(&self, from: Process, head: &[u8]) -> Option<usize> {
        command(head).filter(|it| [HELLO, ADMIT, UPDATE].contains(it) && self.plain.contains(&from))?;
        let at = head.len().checked_sub(13)?;
        assert_eq!(
            head[at..][..ANNOUNCED.len()],
            ANNOUNCED,
            "an admission ends with the announcement of packs"
        );
        Some(at + 4)
    }

    /// Checks that no engine sends a pack to a plain process.
    pub(crate) fn check_plain(&self, End { own, peer, .. }: End, head: &[u8]) {
        let is_wrong = command(head) == Some(PACK) && own < ENGINES_MAX && self.plain.contains(&peer);
        assert!(!is_wrong, "process {own} sent a pack to process {peer}, which announces none");
    }
}
