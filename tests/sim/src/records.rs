//! Follows each message and each request from the call that sent it to its arrival at a host. Finds records
//! that are lost, arrive twice, overtake others, or arrive though their call failed.

use std::cell::RefCell;
use std::collections::BTreeMap;

use wakeful::ConnectionId;

/// The way that a record took or could take: the receiving node, and the sender's connection to it. `None`
/// means that the sender is that node.
pub type Way = (usize, Option<ConnectionId>);

/// A record that a call has accepted, and that has not arrived.
struct Sent {
    at: u64,
    /// The ways that the engine could choose, without those on which a later record has arrived.
    ways: Vec<Way>,
    /// Since the call, a node that it could go to had a reason to drop it.
    may_be_dropped: bool,
    /// The connection that counts it, if it is a one-way message.
    counted_on: Option<ConnectionId>,
}

#[derive(Default)]
struct Records {
    /// The records on their way, by the number of the sender and their own number.
    sent: BTreeMap<(usize, u64), Sent>,
    /// The last record that arrived on each way of a sender.
    last: BTreeMap<(usize, Way), u64>,
}

std::thread_local! {
    static RECORDS: RefCell<Records> = RefCell::default();
}

/// Forgets all records before a run.
pub fn begin() {
    RECORDS.take();
}

/// Notes that a call has accepted a record.
pub fn sent(from: usize, number: u64, at: u64, ways: Vec<Way>, counted_on: Option<ConnectionId>) {
    RECORDS.with_borrow_mut(|records| {
        records.sent.insert((from, number), Sent { at, ways, may_be_dropped: false, counted_on })
    });
}

/// Notes that a node may drop the records that are on their way to it. Its host declines new work (contract §5),
/// or has ended its registration.
pub fn may_drop(node: usize) {
    RECORDS.with_borrow_mut(|records| {
        for record in records.sent.values_mut() {
            record.may_be_dropped |= record.ways.iter().any(|(to, _)| *to == node);
        }
    });
}

/// Counts the messages that were accepted for a connection, and that no host has got.
pub fn unhandled(connection: ConnectionId) -> u64 {
    RECORDS.with_borrow(|records| {
        records.sent.values().filter(|it| it.counted_on == Some(connection)).count() as u64
    })
}

/// Notes that a record has arrived. Returns what is wrong with it, or with the records before it.
pub fn arrived(from: usize, number: u64, to: usize) -> Result<(), String> {
    RECORDS.with_borrow_mut(|Records { sent, last }| {
        let Some(this) = sent.remove(&(from, number)) else {
            return Err(format!("record {number} of node {from} arrived twice, or its call had failed"));
        };
        let Some(way) = this.ways.into_iter().find(|(node, _)| *node == to) else {
            return Err(format!("record {number} of node {from} arrived on a way that it could not take"));
        };
        let before = last.insert((from, way), number).unwrap_or_default();
        if before > number {
            return Err(format!("record {number} of node {from} arrived after record {before}"));
        }
        // Records of one connection arrive in order. So an earlier record took another way, or is lost. The
        // upper half of a number is the number of the sender's process.
        let before = before.max(number >> 32 << 32);
        let mut lost = Vec::new();
        for (&(_, number), earlier) in sent.range_mut((from, before)..(from, number)) {
            if let Some(at) = earlier.ways.iter().position(|other| *other == way) {
                earlier.ways.remove(at);
                if earlier.ways.is_empty() && !earlier.may_be_dropped {
                    lost.push(number);
                }
            }
        }
        match lost.first() {
            Some(lost) => Err(format!("record {lost} of node {from} is lost: record {number} has arrived")),
            None => Ok(()),
        }
    })
}

/// Returns a record that was sent before `until` and has not arrived, though all its ways are `sound`. That
/// function gets the sender, the number of the sender's process, and a way.
pub fn overdue(until: u64, sound: impl Fn(usize, u64, Way) -> bool) -> Option<String> {
    RECORDS.with_borrow(|records| {
        let is_lost = |((from, number), record): &(&(usize, u64), &Sent)| {
            let may_be_lost = record.at >= until || record.ways.is_empty() || record.may_be_dropped;
            !may_be_lost && record.ways.iter().all(|way| sound(*from, number >> 32, *way))
        };
        let ((from, number), record) = records.sent.iter().find(is_lost)?;
        Some(format!("record {number} of node {from} has not arrived; its ways: {:?}", record.ways))
    })
}
