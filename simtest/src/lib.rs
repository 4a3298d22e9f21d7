//! Randomized tests of etcd's API, against a live server or in a deterministic simulation.
//!
//! READING ORDER
//! 1. [`op`]: requests and responses as plain data. [`history`]: what clients saw.
//! 2. [`model`]: etcd's semantics in plain maps.
//! 3. [`client`]: the gRPC client. [`workload`]: generates requests from a seed.
//! 4. [`checkers`]: check a history, one file for each guarantee.
//! 5. [`endpoint`]: runs all this against a live server. [`settings`]: configures a server under test.
//!    [`tally`]: statistics of a history.
//! 6. [`world`]: runs all this in a simulated cluster, called a world.

pub mod checkers;
pub mod cli;
pub mod client;
pub mod endpoint;
pub mod settings;
pub mod tally;
pub mod workload;
pub mod world;

pub use oracle::{history, model, op};
