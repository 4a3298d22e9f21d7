//! bbolt files: etcd's database and its snapshots.

#![no_main]

#[path = "../../../server/base/src/bolt/fuzz.rs"]
mod body;
#[path = "../../../server/base/src/bolt/mod.rs"]
mod bolt;
#[macro_use]
mod target;

target!(body);
