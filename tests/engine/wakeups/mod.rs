//! The flow of records. Every record that can be delivered is delivered, although the host makes only the
//! turns that are due. A peer that drains its pipe always gets its probes.
//!
//! The tests use real loopback sockets. The time that deadlines count is virtual.

mod event_loop;
mod follower;
mod interleavings;
mod readiness;
mod spin;
mod waker;
