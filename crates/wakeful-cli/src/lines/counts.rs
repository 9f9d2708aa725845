//! What a bridge has done with its records.

use std::fmt::Write;

use serde::Serialize;

#[derive(Clone, Copy, Default, Serialize)]
pub struct Counts {
    /// Messages, requests and published records that the other side has taken.
    pub forwarded: u64,
    /// Requests that got a reply, and those that did not.
    pub replied: u64,
    pub failed: u64,
    /// Records and replies that had no way on.
    pub dropped: u64,
    /// Published records that never reached the bridge, as gaps report them.
    pub missed: u64,
    /// The messages that a stop has cut off.
    #[serde(skip)]
    pub cut_off: u64,
    /// Forwarded messages that a wakeful peer had not confirmed when its connection ended.
    pub unconfirmed: u64,
    /// Records and replies in the bridge's own queues now, and requests that await their replies.
    pub waiting: usize,
}

impl Counts {
    pub fn troubles(self) -> u64 {
        (self.failed + self.dropped + self.unconfirmed).saturating_add(self.missed)
    }

    pub fn metrics(self) -> String {
        let Self { forwarded, replied, failed, dropped, missed, unconfirmed, waiting, .. } = self;
        let mut text = format!(
            "# HELP wakeful_bridge_waiting Records that wait in the bridge\n# TYPE wakeful_bridge_waiting gauge\n\
             wakeful_bridge_waiting {waiting}\n\
             # HELP wakeful_bridge_records_total Records of the bridge, by outcome\n# TYPE wakeful_bridge_records_total counter\n"
        );
        let all = [
            ("forwarded", forwarded),
            ("replied", replied),
            ("failed", failed),
            ("dropped", dropped),
            ("missed", missed),
            ("unconfirmed", unconfirmed),
        ];
        for (outcome, count) in all {
            let _ = writeln!(text, "wakeful_bridge_records_total{{outcome=\"{outcome}\"}} {count}");
        }
        text
    }
}
