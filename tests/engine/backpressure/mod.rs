//! Slow receivers, full pipes and floods.

mod credit;
mod credit_wire;
mod floods;
mod full_pipe;
mod gateway;
mod queues;
mod replies;
mod turn_budget;
mod windows;
