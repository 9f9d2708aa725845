//! The pieces of one streamed reply that the program has not taken. Each stream has a queue of its own, so a reader that stands still
//! holds up only its own producer.

use std::collections::VecDeque;

use crate::engine::Engine;
use crate::host::Outbox;
use crate::io::Parts;
use crate::requests::RequestId;
use crate::state::events::Pressure;
use crate::wire::credit::cost;
use crate::wire::streams::FIRST_LIMIT;

/// A stream is paused while its queue costs more than this, and resumes at half.
const COST_MAX: u64 = FIRST_LIMIT;

/// A queue of the layer's copies `P`.
pub struct Unread<P> {
    request: RequestId,
    pieces: VecDeque<(P, u64)>,
    cost: u64,
    is_paused: bool,
}

impl<P> Unread<P> {
    /// Makes the empty queue of a request.
    pub const fn new(request: RequestId) -> Self {
        Self { request, pieces: VecDeque::new(), cost: 0, is_paused: false }
    }

    /// Returns whether no piece waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Adds the copy of a piece with these parts.
    #[inline]
    pub fn push(&mut self, outbox: &mut Outbox<'_>, piece: P, parts: Parts<'_>) {
        let cost = cost(parts.iter().map(<[u8]>::len).sum(), parts.len());
        self.pieces.push_back((piece, cost));
        self.cost += cost;
        if self.cost > COST_MAX && !std::mem::replace(&mut self.is_paused, true) {
            outbox.set_stream_pressure(self.request, Pressure::Paused);
        }
    }

    /// Takes the oldest piece.
    #[inline]
    pub fn pop(&mut self, engine: &mut Engine) -> Option<P> {
        let (piece, cost) = self.pieces.pop_front()?;
        self.cost -= cost;
        if self.cost <= COST_MAX / 2 && std::mem::take(&mut self.is_paused) {
            let mut outbox = engine.outbox();
            // The program may now work for long before the next turn.
            outbox.is_urgent = true;
            outbox.set_stream_pressure(self.request, Pressure::Running);
        }
        Some(piece)
    }
}
