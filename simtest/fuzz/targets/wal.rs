//! etcd's write-ahead log.

#![no_main]

#[path = "../../../server/base/src/wal/fuzz.rs"]
mod body;
#[path = "../../../server/base/src/wal/mod.rs"]
mod wal;
#[macro_use]
mod target;

target!(body);
