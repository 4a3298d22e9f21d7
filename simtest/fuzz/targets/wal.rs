//! etcd's write-ahead log.

#![no_main]

#[path = "../../../server/src/tools/wal/fuzz.rs"]
mod body;
#[path = "../../../server/src/tools/wal/mod.rs"]
mod wal;
#[macro_use]
mod target;

mod tools {
    pub(crate) use crate::wal;
}

target!(body);
