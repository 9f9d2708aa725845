//! Containers that know nothing of their content.

pub(crate) mod bytes;
pub(crate) mod deadline_queue;
pub(crate) mod fair_queue;
pub(crate) mod histogram;
pub(crate) mod memory;
pub(crate) mod pool;
pub(crate) mod route_hash;
pub(crate) mod slots;
pub(crate) mod timer_heap;
pub(crate) mod timer_queue;
pub(crate) mod worklist;
