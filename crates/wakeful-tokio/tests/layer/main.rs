//! Tests the layer with real engines on loopback. Each test runs on both transports and both kinds of runtime.

mod bursts;
mod clock;
mod ends;
mod fairness;
mod fanout;
mod hints;
mod lending;
mod logger;
mod lossless;
mod manual;
mod overload;
mod pools;
mod queues;
mod requests;
mod streams;
mod support;
mod topologies;
mod waiting;
