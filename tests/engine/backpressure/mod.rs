//! Slow receivers, full pipes and floods.

mod credit;
mod credit_wire;
mod floods;
mod full_pipe;
mod turn_budget;
