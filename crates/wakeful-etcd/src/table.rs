//! The entries of one topology, and which of them make a snapshot. This module must not know the client or a
//! clock.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use wakeful::NodeDescriptor;

use crate::entry::{EntryError, read_entry};
use crate::mailbox::Notice;

pub(crate) struct Table {
    /// The common beginning of all keys. It ends with a slash.
    pub(crate) folder: String,
    has_keys: bool,
    needs_endpoints: bool,
    rows: BTreeMap<Vec<u8>, Row>,
}

struct Row {
    entry: Result<NodeDescriptor, EntryError>,
    /// The revision of the last change; `None` if etcd no longer has the entry.
    revision: Option<i64>,
    told: Option<EntryError>,
}

impl Table {
    pub(crate) fn new(folder: String, has_keys: bool, needs_endpoints: bool) -> Self {
        Self { folder, has_keys, needs_endpoints, rows: BTreeMap::new() }
    }

    pub(crate) fn put(&mut self, key: &[u8], value: &[u8], revision: i64) {
        let Some(segment) = key.strip_prefix(self.folder.as_bytes()) else { return };
        let entry = read_entry(segment, value).and_then(|node| match &node.endpoint {
            None if self.needs_endpoints => Err(EntryError::Field("endpoint")),
            Some(endpoint) if endpoint.key().is_some() != self.has_keys => Err(EntryError::Curve),
            _ => Ok(node),
        });
        let told = self.rows.remove(key).and_then(|row| row.told);
        self.rows.insert(key.to_vec(), Row { entry, revision: Some(revision), told });
    }

    /// Marks an entry as gone. It stays in snapshots until the next [`Self::sweep`].
    pub(crate) fn mark(&mut self, key: &[u8]) {
        if let Some(row) = self.rows.get_mut(key) {
            row.revision = None;
        }
    }

    pub(crate) fn mark_all(&mut self) {
        self.rows.values_mut().for_each(|row| row.revision = None);
    }

    pub(crate) fn sweep(&mut self) {
        self.rows.retain(|_, row| row.revision.is_some());
    }

    /// Returns the usable entries, and tells of each new fault. The entry of a crashed host outlives it, so its
    /// successor may have the same endpoint. The newer entry wins.
    pub(crate) fn snapshot(&mut self, mut tell: impl FnMut(Notice)) -> Vec<NodeDescriptor> {
        let mut rows: Vec<_> = self.rows.iter_mut().collect();
        rows.sort_by_key(|(_, row)| Reverse(row.revision));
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
                tell(Notice::Skipped { key: String::from_utf8_lossy(key).into_owned(), error });
            }
            *told = fault;
        }
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newer_entry_of_an_endpoint_wins_and_the_other_is_reported_once() {
        let mut table = Table::new("/".into(), false, true);
        let value = br#"{"generation": 1, "endpoint": "tcp://127.0.0.1:1"}"#;
        table.put(b"/a", value, 1);
        table.put(b"/b", value, 2);
        let mut told = Vec::new();
        for _ in 0..2 {
            let nodes = table.snapshot(|notice| told.push(notice.to_string()));
            assert_eq!(nodes, [read_entry(b"b", value).unwrap()]);
        }
        assert_eq!(told, ["entry /a is skipped: a newer entry has the same endpoint or RID"]);
        table.mark_all();
        assert_eq!(table.snapshot(drop).len(), 1);
        table.sweep();
        assert_eq!(table.snapshot(drop), []);
    }
}
