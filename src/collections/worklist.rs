//! Lists that are worked off in passes, and scans over a slab. Both can stop anywhere, and go on in a later turn.

/// A queue whose first entries belong to the pass that is under way. What joins it meanwhile is *new*, and waits for the
/// next pass. So a pass ends even if each entry comes back.
#[derive(Debug)]
pub(crate) struct Worklist<T> {
    /// Those before `first` are taken. A ring would need no moves, but each of its calls costs twice as much.
    entries: Vec<T>,
    first: usize,
    pass_end: usize,
}

impl<T> Default for Worklist<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), first: 0, pass_end: 0 }
    }
}

impl<T: Copy> Worklist<T> {
    pub(crate) fn reserve(&mut self, count: usize) {
        self.entries.reserve(2 * count);
    }

    pub(crate) fn push(&mut self, entry: T) {
        self.entries.push(entry);
    }

    /// Adds all new entries to the pass.
    pub(crate) fn begin_pass(&mut self) {
        self.pass_end = self.entries.len();
    }

    pub(crate) fn is_in_pass(&self) -> bool {
        self.first < self.pass_end
    }

    /// Takes the next entry of the pass.
    #[inline]
    pub(crate) fn pop(&mut self) -> Option<T> {
        self.is_in_pass().then(|| self.pop_first())
    }

    /// Takes a new entry: the first if no pass is under way, and otherwise the last.
    #[inline]
    pub(crate) fn pop_new(&mut self) -> Option<T> {
        if !self.has_new() {
            None
        } else if self.entries.len() == 1 || self.is_in_pass() {
            self.entries.pop()
        } else {
            self.pass_end += 1;
            Some(self.pop_first())
        }
    }

    fn pop_first(&mut self) -> T {
        let entry = self.entries[self.first];
        self.first += 1;
        if 2 * self.first >= self.entries.len() {
            self.entries.drain(..self.first);
            self.pass_end -= std::mem::take(&mut self.first);
        }
        entry
    }

    pub(crate) fn has_new(&self) -> bool {
        self.pass_end < self.entries.len()
    }

    pub(crate) fn new_entries(&self) -> usize {
        self.entries.len() - self.pass_end
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len() - self.first
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.entries[self.first..].iter()
    }
}

/// One step of a scan passes over at most so many indexes that need nothing.
pub(crate) const SCANNED_MAX: usize = 128;

/// A scan over the indexes of a slab. If it begins anew on its way, it goes on from where it is and wraps around. So
/// frequent changes leave no index out.
#[derive(Debug, Default)]
pub(crate) struct Scan {
    lap: u64,
    next: u32,
    left: u32,
    end: u32,
}

/// The place at which a scan has visited each index since one beginning.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct ScanEnd(u64, u32);

impl Scan {
    /// Begins to visit each index below `end`, which never falls.
    pub(crate) fn begin(&mut self, end: u32) -> ScanEnd {
        let (lap, next) = if self.left > 0 { (self.lap, self.next) } else { (self.lap + 1, 0) };
        *self = Self { lap, next, left: end, end };
        ScanEnd(lap + 1, next)
    }

    /// Returns whether one beginning has had its visits, although later ones may keep the scan under way.
    #[inline]
    pub(crate) fn has_reached(&self, ScanEnd(lap, next): ScanEnd) -> bool {
        self.left == 0 || (self.lap, self.next) >= (lap, next)
    }

    pub(crate) fn is_under_way(&self) -> bool {
        self.left > 0
    }
}

impl Iterator for Scan {
    type Item = u32;

    fn next(&mut self) -> Option<u32> {
        self.left = self.left.checked_sub(1)?;
        let index = self.next;
        self.next = (index + 1) % self.end;
        self.lap += u64::from(self.next == 0);
        Some(index)
    }
}

#[cfg(test)]
mod tests {
    use super::{Scan, Worklist};

    #[test]
    fn a_pass_ends_although_its_entries_come_back_and_new_ones_can_go_first() {
        let mut list = Worklist::default();
        (1..=3).for_each(|entry| list.push(entry));
        assert_eq!((list.pop(), list.pop_new()), (None, Some(1)));
        list.begin_pass();
        list.push(4);
        assert_eq!([list.pop_new(), list.pop_new()], [Some(4), None]);
        let mut visited = Vec::new();
        while let Some(entry) = list.pop() {
            visited.push(entry);
            list.push(entry);
        }
        assert_eq!((visited, list.new_entries()), (vec![2, 3], 2));
    }

    #[test]
    fn a_scan_that_begins_anew_goes_on_from_where_it_is() {
        let mut scan = Scan::default();
        let first = scan.begin(3);
        assert_eq!([scan.next(), scan.next()], [Some(0), Some(1)]);
        let second = scan.begin(4);
        let steps =
            std::iter::from_fn(|| Some((scan.next()?, scan.has_reached(first), scan.has_reached(second))));
        assert_eq!(
            steps.collect::<Vec<_>>(),
            [(2, false, false), (3, true, false), (0, true, false), (1, true, true)]
        );
        scan.begin(4);
        assert_eq!(scan.next(), Some(0));
    }
}
