//! Connections between members: hellos, frames and messages.

#![no_main]

#[macro_use]
mod target;

target!(raft::fuzz);
