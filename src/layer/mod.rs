//! The policy of a *layer*: an interface that queues the engine's events for its program, and lets calls wait, as tokio and Python do.
//!
//! The engine is fair and bounded, and a queue in front of it must not undo that. These state machines make all such decisions. A layer
//! keeps only its queues, its wakers and its conversions.
//!
//! | module | decides |
//! |---|---|
//! | `spares` | which buffers of large records are kept for the next ones |
//! | `source` | what can be paused by itself, and when a pause would hold up the program's own calls |
//! | `shares` | which sources a queue pauses, and when they resume |
//! | `answers` | what becomes of an answer that meets a full send queue |
//! | `unread` | when a streamed reply is paused, because its pieces wait |
//! | `goal` | which line a call waits in |
//! | `start` | how long the first calls of a registration wait for its other dials |
//! | `waiting` | which of the waiting calls may try again |

mod answers;
mod goal;
mod shares;
mod source;
pub mod spares;
mod start;
mod unread;
mod waiting;

pub use self::answers::{Answer, Answers};
pub use self::goal::{Goal, count_unsent, note_wait, place_wait_max};
pub use self::shares::{Load, Patience, Share, Shares};
pub use self::source::Source;
pub use self::start::Start;
pub use self::unread::Unread;
pub use self::waiting::{Caller, Ticket, WaitQueue};
