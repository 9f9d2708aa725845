//! A queue of records that is bounded in number and in bytes.

use std::collections::VecDeque;

use super::socket::{Record, cost};

pub const BYTES_MAX: usize = 16 << 20;

/// It takes a record of any size. Its owner stops reading while it is full.
pub struct Queue<T> {
    entries: VecDeque<(T, Record)>,
    bytes: usize,
    records_max: usize,
}

impl<T> Queue<T> {
    pub fn new(records_max: usize) -> Self {
        Self { entries: VecDeque::new(), bytes: 0, records_max }
    }

    pub fn push(&mut self, note: T, record: Record) {
        self.bytes += cost(&record);
        self.entries.push_back((note, record));
    }

    pub fn front(&self) -> Option<&(T, Record)> {
        self.entries.front()
    }

    pub fn pop(&mut self) -> Option<(T, Record)> {
        self.entries.pop_front().inspect(|(_, record)| self.bytes -= cost(record))
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_full(&self) -> bool {
        self.len() >= self.records_max || self.bytes >= BYTES_MAX
    }
}
