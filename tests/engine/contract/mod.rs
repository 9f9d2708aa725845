//! Tests of the contract, on real sockets in virtual time. The comment above each test ends with the heading and the line that it shows,
//! of this checklist for contract §10. `.ci/languages` shows the last line.
//!
//! **Bidirectional check**
//! 1. An idle connection is probed every 5 s, with at most one id outstanding.
//! 2. Only the first ACK with the connection's current id moves the deadline.
//! 3. A half-open connection is lost after 15 s, and a closed or failed one immediately.
//! 4. Probes and ACKs reach no handler, and no other record extends the deadline.
//! 5. A mesh pair has two connections and ClientServer has one. Probes travel with the calls.
//!
//! **Fanout**
//! 1. Each publisher has its own SUB socket, and is ready only after a valid record.
//! 2. The beacon has its exact form, and is not answered, delivered or counted.
//! 3. A malformed beacon disconnects only its publisher.
//! 4. Under a flood the other peers make progress, in round-robin order.
//!
//! **Failure isolation and authority**
//! 1. One peer's failure changes no other connection and no host state.
//! 2. Checks continue while a registry fails, and readiness renews no lease.
//! 3. A verdict releases no authority.
//!
//! **Reconnect and termination**
//! 1. A reconnect repeats the handshake and reuses nothing.
//! 2. A pair that needs no connection is not dialled, or ends as `NotRequired`.
//! 3. Each request ends exactly once in any race, and is never sent again.
//! 4. Nothing remains after a stop or a relocation.
//! 5. Other languages show the same times and results, because they embed this engine through C or Python.

mod authority;
mod bidirectional;
mod fairness;
mod fanout;
mod isolation;
mod mesh;
mod not_required;
mod pressure;
mod publishing;
mod reconnect;
mod subscribing;
mod termination;
