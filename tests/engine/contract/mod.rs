//! Tests of the contract, on real sockets in virtual time. Each heading of contract §10 has its modules, and each
//! clause has one test. [`clauses`] lists the clauses and checks that the list and the tests agree.

mod authority;
mod bidirectional;
mod clauses;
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
