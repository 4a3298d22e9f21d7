//! Workload, model and checkers of etcd's API.
//!
//! READING ORDER
//! 1. [`op`]: requests and answers as plain data. [`history`]: what clients saw.
//! 2. [`model`]: etcd's semantics in plain maps.
//! 3. [`client`]: the wire. [`workload`]: what is asked, from a seed.
//! 4. [`checkers`]: what must hold of a history, one file a guarantee.
//! 5. [`endpoint`]: all of it against a running server. [`settings`]: what a server of ours is started with.
//!    [`tally`]: a history in numbers.
//! 6. [`world`]: all of it in a simulated world, from a seed.

pub mod checkers;
pub mod cli;
pub mod client;
pub mod endpoint;
pub mod settings;
pub mod tally;
pub mod workload;
pub mod world;

pub use oracle::{history, model, op};
