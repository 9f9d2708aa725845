//! Tests of hostile and faulty peers over real sockets. Whatever such a peer sends, only its own
//! connection may end. Each test has a healthy neighbour that must not notice.
//!
//! The bytes are written by hand from WIRE.md. So a mistake in the engine's encoder cannot hide here.

mod admission;
mod dialled;
mod floods;
mod limits;
mod python;
mod raw;
mod records;
mod server;
mod tcp;
