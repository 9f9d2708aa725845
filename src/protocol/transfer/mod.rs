//! What every send needs: the queue of a connection joined to its socket, credit, and the pause of the host.
//! Nothing here changes the phase of a connection.

pub(crate) mod confirmation;
pub(crate) mod credit;
pub(crate) mod egress;
pub(crate) mod pressure;
pub(crate) mod reclaim;
pub(crate) mod writable;
