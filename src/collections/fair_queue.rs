//! A queue that serves its *flows* round-robin, one item each, and keeps the order within a flow. tokio and Python keep the requests
//! that wait for a worker in it, with a flow for each caller.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher;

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
}

/// Items of several flows. It allocates only to grow.
pub struct FairQueue<T> {
    nodes: Slab<Node<T>>,
    /// The flows that have items.
    flows: HashMap<Flow, Ends, RouteHashes>,
    /// The same flows, in the order of their turns.
    turns: VecDeque<Flow>,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { nodes: Slab::new(), flows: HashMap::default(), turns: VecDeque::new() }
    }
}

impl<T> FairQueue<T> {
    /// Returns the flow for a name. If two names collide, they only share their turns.
    #[inline]
    pub fn flow(&self, name: &[u8]) -> Flow {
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
            }
            Entry::Vacant(ends) => {
                ends.insert(Ends { first: key, last: key });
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
            self.turns.push_back(flow);
        } else {
            ends.remove();
        }
        Some(item)
    }

    /// Keeps the items that `is_kept` accepts. The remaining flows keep their turns.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&mut T) -> bool) {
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
