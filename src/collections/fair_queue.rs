//! A queue that serves its *flows* round-robin, one item each, and keeps the order within a flow. tokio and Python keep the requests
//! that wait for a worker in it, with a flow for each caller. A *parked* flow gets no turn.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, Hash};

use slab::Slab;

use super::route_hash::RouteHashes;

/// Names a flow within one [`FairQueue`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Flow(u64);

struct Node<T> {
    item: T,
    /// The key of the next node of its flow.
    next: Option<usize>,
}

/// The keys of a flow's first and last node.
struct Ends {
    first: usize,
    last: usize,
    len: usize,
    is_parked: bool,
}

/// Items of several flows. It allocates only to grow.
pub struct FairQueue<T> {
    nodes: Slab<Node<T>>,
    /// The flows that have items.
    flows: HashMap<Flow, Ends, RouteHashes>,
    /// The same flows, in the order of their turns, or parked.
    turns: VecDeque<Flow>,
    parked: Vec<Flow>,
    parked_len: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self {
            nodes: Slab::new(),
            flows: HashMap::default(),
            turns: VecDeque::new(),
            parked: Vec::new(),
            parked_len: 0,
        }
    }
}

impl<T> FairQueue<T> {
    /// Returns the flow for a name. If two names collide, they only share their turns.
    #[inline]
    pub fn flow(&self, name: &(impl Hash + ?Sized)) -> Flow {
        Flow(self.flows.hasher().hash_one(name))
    }

    /// Returns the number of items.
    #[inline]
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns whether there is no item.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Appends an item to its flow. A flow that had none gets the last turn.
    #[inline]
    pub fn push(&mut self, flow: Flow, item: T) {
        let key = self.nodes.insert(Node { item, next: None });
        match self.flows.entry(flow) {
            Entry::Occupied(mut ends) => {
                let last = std::mem::replace(&mut ends.get_mut().last, key);
                self.nodes[last].next = Some(key);
                ends.get_mut().len += 1;
                self.parked_len += usize::from(ends.get().is_parked);
            }
            Entry::Vacant(ends) => {
                ends.insert(Ends { first: key, last: key, len: 1, is_parked: false });
                self.turns.push_back(flow);
            }
        }
    }

    /// Returns the oldest item of a flow.
    #[inline]
    pub fn first_of(&self, flow: Flow) -> Option<&T> {
        self.flows.get(&flow).map(|ends| &self.nodes[ends.first].item)
    }

    /// Returns the item whose turn it is.
    #[inline]
    pub fn peek(&self) -> Option<&T> {
        self.first_of(*self.turns.front()?)
    }

    /// Returns the item whose turn it is, for a change.
    #[inline]
    pub fn peek_mut(&mut self) -> Option<&mut T> {
        let first = self.flows.get(self.turns.front()?)?.first;
        Some(&mut self.nodes[first].item)
    }

    /// Returns the number of items that are not parked.
    #[inline]
    pub fn available(&self) -> usize {
        self.nodes.len() - self.parked_len
    }

    /// Returns the number of flows that are not parked.
    pub fn turns(&self) -> usize {
        self.turns.len()
    }

    /// Parks the flows whose turn it is, until the first item of one need not wait.
    #[inline]
    pub fn park_while(&mut self, must_wait: impl Fn(&T) -> bool) {
        while self.peek().is_some_and(&must_wait) {
            let Some(flow) = self.turns.pop_front() else { return };
            let Some(ends) = self.flows.get_mut(&flow) else { return };
            ends.is_parked = true;
            self.parked_len += ends.len;
            self.parked.push(flow);
        }
    }

    /// Gives all parked flows their turns again.
    pub fn unpark(&mut self) {
        self.parked_len = 0;
        for flow in self.parked.drain(..) {
            self.flows.entry(flow).and_modify(|ends| ends.is_parked = false);
            self.turns.push_back(flow);
        }
    }

    /// Passes the turn to the next flow.
    pub fn skip_turn(&mut self) {
        self.turns.rotate_left(usize::from(!self.turns.is_empty()));
    }

    /// Removes the item whose turn it is.
    #[inline]
    pub fn pop(&mut self) -> Option<T> {
        let flow = self.turns.pop_front()?;
        let Entry::Occupied(mut ends) = self.flows.entry(flow) else { return None };
        let Node { item, next } = self.nodes.remove(ends.get().first);
        if let Some(next) = next {
            ends.get_mut().first = next;
            ends.get_mut().len -= 1;
            self.turns.push_back(flow);
        } else {
            ends.remove();
        }
        Some(item)
    }

    /// Keeps the items that `is_kept` accepts. The remaining flows keep their turns, and none stays parked.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&mut T) -> bool) {
        self.unpark();
        for _ in 0..self.turns.len() {
            let Some(flow) = self.turns.pop_front() else { return };
            let mut next = self.flows.remove(&flow).map(|ends| ends.first);
            while let Some(key) = next {
                let mut node = self.nodes.remove(key);
                next = node.next;
                if is_kept(&mut node.item) {
                    self.push(flow, node.item);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::with_seeds;

    #[test]
    fn a_parked_flow_gets_no_turn_and_keeps_its_order() {
        let mut queue = FairQueue::default();
        for item in [1, 11, 2] {
            queue.push(Flow(item / 10), item);
        }
        queue.park_while(|item| *item < 10);
        queue.push(Flow(0), 3);
        assert_eq!((queue.len(), queue.available(), queue.pop(), queue.pop()), (4, 1, Some(11), None));
        queue.unpark();
        assert_eq!((queue.available(), [(); 3].map(|()| queue.pop())), (3, [1, 2, 3].map(Some)));
    }

    #[test]
    fn it_agrees_with_a_list_of_lists() {
        with_seeds(100, |dice, _| {
            let (mut queue, mut model) = (FairQueue::default(), VecDeque::<(u8, VecDeque<usize>)>::new());
            let (names, pushes) = (1 + dice.below(6), 3 + dice.below(6));
            for item in 0..200 {
                let name = dice.below(names) as u8;
                let (flow, at) = (queue.flow(&[name]), model.iter().position(|it| it.0 == name));
                assert_eq!(queue.first_of(flow), at.map(|at| &model[at].1[0]));
                match (dice.below(12), at) {
                    (draw, Some(at)) if draw < pushes => {
                        queue.push(flow, item);
                        model[at].1.push_back(item);
                    }
                    (draw, None) if draw < pushes => {
                        queue.push(flow, item);
                        model.push_back((name, [item].into()));
                    }
                    (10, _) => {
                        let is_kept = |other: &usize| !(other + item).is_multiple_of(3);
                        queue.retain(|other| is_kept(other));
                        for (_, items) in &mut model {
                            items.retain(is_kept);
                        }
                    }
                    (draw, _) => {
                        let mut first = model.pop_front();
                        if draw == 11 {
                            queue.skip_turn();
                        } else {
                            assert_eq!(queue.pop(), first.as_mut().and_then(|it| it.1.pop_front()));
                        }
                        model.extend(first);
                    }
                }
                model.retain(|it| !it.1.is_empty());
                assert_eq!(queue.peek(), model.front().map(|it| &it.1[0]));
                assert_eq!(queue.len(), model.iter().map(|it| it.1.len()).sum::<usize>());
            }
        });
    }
}
