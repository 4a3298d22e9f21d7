//! Checks a history of requests against a model of etcd, for `simtest` and `keelson-life`. It knows no server
//! and no simulator.
//!
//! READING ORDER
//! 1. [`op`]: requests and responses as plain data; [`encode`]: the requests as protobuf; [`history`]: what
//!    clients saw.
//! 2. [`model`]: etcd's semantics in plain maps.
//! 3. [`checkers`]: what must hold of a history, one file for each guarantee.

pub mod checkers;
pub mod encode;
pub mod history;
pub mod model;
pub mod op;
