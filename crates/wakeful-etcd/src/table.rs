//! The entries of one topology, and which of them make a snapshot. This module must not know the client or a
//! clock.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;
use wakeful::NodeDescriptor;

use crate::doubt::Doubt;
use crate::entry::{EntryError, read_entry};
use crate::mailbox::Notice;
use crate::messages::{Change, Record};

pub(crate) struct Table {
    /// The common beginning of all keys. It ends with a slash.
    pub(crate) folder: String,
    has_keys: bool,
    needs_endpoints: bool,
    lease_time: Duration,
    rows: BTreeMap<Vec<u8>, Row>,
    /// Entries that are held back. The row of such a key stays meanwhile.
    pub(crate) doubts: BTreeMap<Vec<u8>, Doubt>,
    /// The highest revision that the table has ever shown.
    newest: i64,
    /// How often all entries were read.
    reads: u64,
    /// An outage may have cost live peers their entries. They have until this time to write them again.
    grace_end: Option<Instant>,
}

struct Row {
    entry: Result<NodeDescriptor, EntryError>,
    /// When the value was written: the number of the read, and the revision. Revisions alone start again after a restore.
    age: (u64, i64),
    /// When the row goes, if etcd no longer has the entry.
    end: Option<Instant>,
    told: Option<EntryError>,
}

impl Table {
    pub(crate) fn new(folder: String, has_keys: bool, needs_endpoints: bool, lease_time: Duration) -> Self {
        let (rows, doubts) = (BTreeMap::new(), BTreeMap::new());
        Self {
            folder,
            has_keys,
            needs_endpoints,
            lease_time,
            rows,
            doubts,
            newest: 0,
            reads: 0,
            grace_end: None,
        }
    }

    /// Takes all entries at a revision. Tells of each that it begins to hold back.
    pub(crate) fn load(
        &mut self,
        records: Vec<Record>,
        revision: i64,
        now: Instant,
        mut tell: impl FnMut(Notice),
    ) {
        self.grace_end = (self.reads > 0).then(|| now + self.lease_time);
        self.reads += 1;
        self.rows.values_mut().for_each(|row| row.end = self.grace_end);
        let earlier = std::mem::take(&mut self.doubts);
        for record in records {
            let entry = self.read(&record);
            match self.rows.get_mut(&record.key) {
                _ if record.revision > self.newest => self.put(&record),
                Some(row) if row.entry == entry => row.end = None,
                // The table was whole at that revision, and has moved on from this entry or has never had it.
                _ => {
                    let known = earlier.get(&record.key).filter(|doubt| doubt.record.value == record.value);
                    if known.is_none() {
                        tell(skipped(&record.key, EntryError::Outdated));
                    }
                    let since = known.map_or(now, |doubt| doubt.since);
                    self.doubts.insert(record.key.clone(), Doubt::new(record, since));
                }
            }
        }
        self.newest = self.newest.max(revision);
    }

    /// Does the same after an orderly change of the connection. Unless etcd has lost data, a missing entry has really gone.
    pub(crate) fn reload(
        &mut self,
        records: Vec<Record>,
        revision: i64,
        now: Instant,
        tell: impl FnMut(Notice),
    ) {
        let (grace_end, has_lost_data) = (self.grace_end, revision < self.newest);
        self.load(records, revision, now, tell);
        if !has_lost_data {
            self.grace_end = grace_end;
            self.rows
                .values_mut()
                .filter_map(|row| row.end.as_mut())
                .for_each(|end| *end = grace_end.unwrap_or(now));
        }
    }

    /// Takes a change that the watch has seen.
    pub(crate) fn change(&mut self, Change { is_deletion, record }: &Change, now: Instant) {
        self.newest = self.newest.max(record.revision);
        let was_doubted = self.doubts.remove(&record.key).is_some();
        if !is_deletion {
            self.put(record);
        } else if let Some(row) = self.rows.get_mut(&record.key) {
            // The row's own host may have waited for this key to be free.
            row.end = Some(if was_doubted { now + self.lease_time } else { self.grace_end.unwrap_or(now) });
        }
    }

    /// Ends the doubt about an entry.
    pub(crate) fn trust(&mut self, key: &[u8]) {
        if let Some(doubt) = self.doubts.remove(key) {
            self.put(&doubt.record);
        }
    }

    fn put(&mut self, record: &Record) {
        let told = self.rows.remove(&record.key).and_then(|row| row.told);
        let row = Row { entry: self.read(record), age: (self.reads, record.revision), end: None, told };
        self.rows.insert(record.key.clone(), row);
    }

    fn read(&self, record: &Record) -> Result<NodeDescriptor, EntryError> {
        let node =
            read_entry(record.key.strip_prefix(self.folder.as_bytes()).unwrap_or_default(), &record.value)?;
        match &node.endpoint {
            None if self.needs_endpoints => Err(EntryError::Field("endpoint")),
            Some(endpoint) if endpoint.key().is_some() != self.has_keys => Err(EntryError::Curve),
            _ => Ok(node),
        }
    }

    /// Returns the usable entries, and tells of each new fault. The entry of a crashed host outlives it, so its
    /// successor may have the same endpoint. The newer entry wins.
    pub(crate) fn snapshot(&mut self, now: Instant, mut tell: impl FnMut(Notice)) -> Vec<NodeDescriptor> {
        self.rows.retain(|key, row| row.end.is_none_or(|end| now < end) || self.doubts.contains_key(key));
        let mut rows: Vec<_> = self.rows.iter_mut().collect();
        rows.sort_by_key(|(_, row)| Reverse(row.age));
        let (mut nodes, mut rids, mut endpoints) = (Vec::new(), HashSet::new(), HashSet::new());
        for (key, Row { entry, told, .. }) in rows {
            let fault = match &*entry {
                Ok(node)
                    if rids.insert(&node.rid)
                        && node.endpoint.as_ref().is_none_or(|at| endpoints.insert(at.as_str())) =>
                {
                    nodes.push(node.clone());
                    None
                }
                Ok(_) => Some(EntryError::Shadowed),
                Err(error) => Some(error.clone()),
            };
            if let Some(error) = fault.clone().filter(|_| fault != *told) {
                tell(skipped(key, error));
            }
            *told = fault;
        }
        // An entry that is only written again must not make the snapshot differ, which would wake the host.
        nodes.sort_by(|one, other| one.rid.cmp(&other.rid));
        nodes
    }
}

fn skipped(key: &[u8], error: EntryError) -> Notice {
    Notice::Skipped { key: String::from_utf8_lossy(key).into_owned(), error }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(15);

    fn record(rid: &str, generation: u64, revision: i64) -> Record {
        let value = format!(r#"{{"generation": {generation}, "endpoint": "tcp://127.0.0.1:1"}}"#).into();
        Record { key: format!("/{rid}").into(), revision, value, lease: 1 }
    }

    fn table(records: Vec<Record>, now: Instant) -> Table {
        let mut table = Table::new("/".into(), false, true, LEASE);
        table.load(records, 20, now, drop);
        table
    }

    fn generations(table: &mut Table, now: Instant) -> Vec<u64> {
        table.snapshot(now, drop).iter().map(|node| node.generation.get()).collect()
    }

    #[test]
    fn the_newer_entry_of_an_endpoint_wins_and_the_other_is_reported_once() {
        let (now, mut told) = (Instant::now(), Vec::new());
        let mut table = table(vec![record("a", 1, 1), record("b", 2, 2)], now);
        for _ in 0..2 {
            let nodes = table.snapshot(now, |notice| told.push(notice.to_string()));
            assert_eq!(nodes, [read_entry(b"b", &record("b", 2, 2).value).unwrap()]);
        }
        assert_eq!(told, ["entry /a is skipped: a newer entry has the same endpoint or RID"]);
        table.load(Vec::new(), 20, now, drop);
        assert_eq!(generations(&mut table, now), [2]);
        assert_eq!(generations(&mut table, now + LEASE), [0; 0]);
    }

    #[test]
    fn a_restored_entry_takes_no_place_of_a_later_one() {
        // It has the same key, or a key that was deleted, or it was known and shadowed. The cluster may be busy.
        for (known, restored) in [(None, "b"), (None, "a"), (Some(record("a", 1, 5)), "a")] {
            for revision in [5, 1_000] {
                let now = Instant::now();
                let mut table = table(known.iter().cloned().chain([record("b", 2, 10)]).collect(), now);
                for _ in 0..2 {
                    table.load(vec![record(restored, 1, 5)], revision, now, drop);
                    assert_eq!(generations(&mut table, now), [2]);
                }
                table.change(&Change { is_deletion: false, record: record("b", 2, 6) }, now);
                assert_eq!(generations(&mut table, now + 2 * LEASE), [2]);
            }
        }
    }

    #[test]
    fn a_row_outlasts_the_restored_entry_under_its_key_by_a_lease_time() {
        let now = Instant::now();
        let mut table = table(vec![record("a", 2, 10)], now);
        table.load(vec![record("a", 1, 5)], 5, now, drop);
        assert_eq!(generations(&mut table, now + 2 * LEASE), [2]);
        table.change(&Change { is_deletion: true, record: record("a", 1, 6) }, now + 2 * LEASE);
        assert_eq!(generations(&mut table, now + 2 * LEASE), [2]);
        assert_eq!(generations(&mut table, now + 3 * LEASE), [0; 0]);
    }

    #[test]
    fn an_entry_from_after_a_restore_wins_although_its_revision_is_lower() {
        let now = Instant::now();
        let mut table = table(vec![record("a", 2, 10)], now);
        table.load(vec![record("a", 2, 10), record("b", 3, 2)], 10, now, drop);
        assert_eq!(generations(&mut table, now), [2]);
        table.trust(b"/b");
        assert_eq!(generations(&mut table, now), [3]);
    }
}
