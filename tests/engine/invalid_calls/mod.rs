//! Every wrong call returns a typed error and changes nothing.

mod client_server;
mod fanout;
mod keys;
mod mesh;
