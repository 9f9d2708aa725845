//! What a snapshot says beyond its peers: endpoints that cannot be reached, blocked senders, the registry,
//! sessions, and shared memory.

use std::collections::BTreeMap;

use crate::lines::objects::Snapshot;

#[derive(Clone, Default)]
pub struct Remarks {
    pub troubles: Vec<String>,
    pub notes: Vec<String>,
    /// The totals of the last snapshot, by their owner and their name.
    totals: BTreeMap<(String, &'static str), u64>,
}

impl Remarks {
    /// Takes the next snapshot, `passed_ms` milliseconds later.
    pub fn take(&mut self, line: &Snapshot, passed_ms: u64) {
        let before = std::mem::take(self).totals;
        let Self { troubles, notes, totals } = self;
        let mut growth = |who: &str, name, now: u64| {
            totals.insert((who.to_owned(), name), now);
            before.get(&(who.to_owned(), name)).map_or(0, |before| now.saturating_sub(*before))
        };
        if let Some(millis) = line.registry_unavailable_ms {
            troubles.push(format!("cannot read its registry for {} s", millis / 1_000));
        }
        for intent in &line.intents {
            let who = format!("{} of {}", intent.endpoint, intent.name);
            match (intent.state.as_str(), &intent.last_failure) {
                ("Ready" | "NotRequired", _) | ("Configured", None) => {}
                ("Admitted", _) | (_, None) => troubles.push(format!("waits for {who}")),
                (_, Some(failure)) => troubles.push(format!("cannot reach {who}: {failure}")),
            }
        }
        for seen in &line.connections {
            let who = format!("{} of {}", seen.rid.rid.as_deref().unwrap_or_default(), seen.name);
            let waited_ms = growth(&who, "blocked", seen.blocked_ms);
            // Short waits for credit are part of normal traffic.
            if growth(&who, "full", seen.queue_full) > 0 || waited_ms > passed_ms / 2 {
                troubles.push(format!("is blocked by {who}: {} KiB wait", seen.flow.queued.div_ceil(1_024)));
            }
        }
        notes.extend(shared_memory(line));
        for group in &line.session_groups {
            let (who, open, refused) = (format!("sessions of {}", group.name), group.open, group.failed);
            let [received, sent] =
                [("received", &group.received), ("sent", &group.sent)].map(|(name, all)| {
                    (growth(&who, name, all.records) * 1_000).checked_div(passed_ms).unwrap_or(0)
                });
            notes.push(format!("{who}: {open} open, {refused} refused, {received} in/s, {sent} out/s"));
            if growth(&who, "full", group.queue_full) > 0 {
                troubles.push(format!("is blocked by {who}"));
            }
        }
    }
}

/// Says how many peers a node reaches through shared memory, if any, and names the first of the others.
fn shared_memory(line: &Snapshot) -> Option<String> {
    let connections =
        line.connections.iter().map(|it| (it.rid.rid.as_deref().unwrap_or_default(), it.shared_memory));
    let sources = line.sources.iter().map(|it| (it.endpoint.as_str(), it.shared_memory));
    let subscribers = line.subscribers.iter().map(|it| ("a subscriber", it.shared_memory));
    let (sharing, others): (Vec<_>, Vec<_>) =
        connections.chain(sources).chain(subscribers).partition(|it| it.1);
    let names: Vec<_> = others.iter().take(8).map(|it| it.0).collect();
    let exceptions =
        if names.is_empty() { String::new() } else { format!(", not with {}", names.join(", ")) };
    let all = sharing.len() + others.len();
    (!sharing.is_empty()).then(|| format!("shared memory with {} of {all} peers{exceptions}", sharing.len()))
}
