//! What a snapshot says beyond its peers: endpoints that cannot be reached, blocked senders, the registry, and
//! sessions.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::watch::field::{number, text};

#[derive(Clone, Default)]
pub struct Remarks {
    pub troubles: Vec<String>,
    pub sessions: Vec<String>,
    /// The totals of the last snapshot, by their owner and their JSON pointer.
    totals: BTreeMap<(String, &'static str), u64>,
}

impl Remarks {
    /// Takes the next snapshot, `passed_ms` milliseconds later.
    pub fn take(&mut self, line: &Value, passed_ms: u64) {
        let before = std::mem::take(self).totals;
        let Self { troubles, sessions, totals } = self;
        let mut growth = |who: &str, seen: &Value, pointer| {
            let (key, now) = ((who.to_owned(), pointer), seen.pointer(pointer).map_or(0, number));
            totals.insert(key.clone(), now);
            before.get(&key).map_or(0, |before| now.saturating_sub(*before))
        };
        let list = |name: &str| line[name].as_array().into_iter().flatten();

        if let Some(millis) = line["registry_unavailable_ms"].as_u64() {
            troubles.push(format!("cannot read its registry for {} s", millis / 1_000));
        }
        for intent in list("intents").filter(|it| it["state"] != "Ready" && it["state"] != "NotRequired") {
            let who = format!("{} of {}", text(&intent["endpoint"]), text(&intent["name"]));
            if intent["state"] != "Admitted" && intent["last_failure"].is_string() {
                troubles.push(format!("cannot reach {who}: {}", text(&intent["last_failure"])));
            } else if intent["state"] != "Configured" {
                troubles.push(format!("waits for {who}"));
            }
        }
        for seen in list("connections") {
            let who = format!("{} of {}", text(&seen["rid"]), text(&seen["name"]));
            let (waited_ms, refused) = (growth(&who, seen, "/blocked_ms"), growth(&who, seen, "/queue_full"));
            // Short waits for credit are part of normal traffic.
            if refused > 0 || waited_ms > passed_ms / 2 {
                let queued = number(&seen["flow"]["queued"]).div_ceil(1_024);
                troubles.push(format!("is blocked by {who}: {queued} KiB wait"));
            }
        }
        for group in list("session_groups") {
            let who = format!("sessions of {}", text(&group["name"]));
            let [received, sent] = ["/received/records", "/sent/records"]
                .map(|total| (growth(&who, group, total) * 1_000).checked_div(passed_ms).unwrap_or_default());
            let (open, refused) = (number(&group["open"]), number(&group["failed"]));
            sessions.push(format!("{who}: {open} open, {refused} refused, {received} in/s, {sent} out/s"));
            if growth(&who, group, "/queue_full") > 0 {
                troubles.push(format!("is blocked by {who}"));
            }
        }
    }
}
