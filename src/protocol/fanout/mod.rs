//! Connects both ends of a fanout (PUB/SUB) channel to the engine, on either transport. `crate::fanout` has their state machines.
//! docs/fanout.md has the host's view, and WIRE.md the bytes.
//!
//! | module | job |
//! |---|---|
//! | `publishing` | the publisher: its calls and beacons |
//! | `broadcast` | its envelopes on libzmq |
//! | `settling` | follows a change of its subscribers |
//! | `feeds` | finds the state machine of a subscriber's connection, and applies its effects |
//! | `subscribing` | passes each frame to it |
//! | `arriving` | keeps a publisher alive while its large record is arriving |
//! | `standby` | decides between two connections to one publisher, and when a feed has caught up |
//! | `undelivered` | accounts for the records that an ended connection leaves behind |
//! | `draining` | begins and reviews the drains of feeds |

pub(crate) mod arriving;
pub(crate) mod broadcast;
pub(crate) mod draining;
pub(crate) mod feeds;
pub(crate) mod publishing;
pub(crate) mod settling;
pub(crate) mod standby;
pub(crate) mod subscribing;
pub(crate) mod undelivered;
