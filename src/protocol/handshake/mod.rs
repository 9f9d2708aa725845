//! Opening a connection: from our dial, or the first record of an unknown peer, until the connection is ready.
//!
//! After the handshakes of the transport, the dialler sends a hello, and the acceptor answers with an admit or a
//! reject. Hello and admit each carry an *admission*: the sender's RID (node id), generation (incarnation), state and
//! limits. A function named `judge_…` validates a peer without changing anything, and returns the reason to reject it.
//!
//! | file | job |
//! |---|---|
//! | `dialling` | decides when to dial, and opens the sockets |
//! | `monitor` | turns socket events into changes of connections |
//! | `unidentified`, `routes` | give an accepted connection its table slot |
//! | `authentication` | checks keys, secrets and certificates |
//! | `client_server`, `mesh` | validate the hellos and admits of each kind of topology |
//! | `replacement` | decides between two connections of one peer |

pub(crate) mod authentication;
pub(crate) mod client_server;
pub(crate) mod dialling;
pub(crate) mod mesh;
pub(crate) mod monitor;
pub(crate) mod replacement;
pub(crate) mod routes;
pub(crate) mod unidentified;
