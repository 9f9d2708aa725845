//! What the nodes, the bridge and the calls share to set up and run an engine.

pub mod answers;
pub mod flags;
pub mod names;
pub mod numbering;
pub mod pace;
pub mod queue;
pub mod registry;
