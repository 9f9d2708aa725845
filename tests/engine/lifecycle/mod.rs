//! Tests the life of a host. It prepares, serves, relocates or drains, fails, and stops. It also unregisters
//! topologies, and follows its service registry. The tests run engines and raw peers on loopback, in virtual
//! time.

mod accounts;
mod confirmed_close;
mod deferred;
mod dropping;
mod front;
mod leaving;
mod panics;
mod preparing;
mod races;
mod registry;
mod successors;
mod unregistering;
