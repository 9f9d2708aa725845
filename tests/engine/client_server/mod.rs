//! ClientServer on real sockets, in virtual time.

mod calls;
mod identity;
mod phases;
mod time_outs;
