//! Tests of the contract, on real sockets in virtual time. The comment above each test ends with the heading and the
//! line of contract §10 that it shows. `.ci/languages` shows the line on other runtimes.

mod authority;
mod bidirectional;
mod fairness;
mod fanout;
mod isolation;
mod mesh;
mod not_required;
mod pressure;
mod publishing;
mod reconnect;
mod subscribing;
mod termination;
