//! Keys that move between two engines, against one plain model that knows no moves.

use std::sync::Arc;

use bytes::Bytes;

use super::world::options;
use crate::disk::{Disk, MemoryDisk};
use crate::engine::{Engine, Work};
use crate::table::Applied;
use crate::types::{Revision, Space, Value};
use crate::{KeyRange, Write};

fn flush(engine: &Engine) {
    assert!(engine.freeze(Applied { revision: engine.revision(), ..Applied::default() }, Bytes::new()));
    while !matches!(engine.maintain_step(1 << 20).unwrap(), Work::Idle) {}
}

/// The crate `compat` reads the same file by the tables of the format's description.
#[test]
fn a_table_with_transfers_has_the_golden_bytes() {
    let disk = MemoryDisk::new();
    let engine = Engine::open(Arc::new(disk.clone()), options()).unwrap().engine;
    let put = |space, key: &'static [u8], lease| Write {
        space,
        key: Bytes::from_static(key),
        revision: Revision { main: 4, sub: 2 },
        create: 3,
        version: 2,
        lease,
        weight: 1,
        value: Some(Value::Inline(Bytes::from_static(if space == Space::Kv { b"value" } else { b"" }))),
    };
    engine.apply(&[put(Space::Kv, b"a", 7), put(Space::Lease, b"\0\0\0\0\0\0\0\x07a", 0)], 9);
    engine.compact(9);
    assert_eq!(engine.release(&KeyRange::all(), Revision::first_transfer(9)).unwrap(), 1);
    engine.adopt(&[put(Space::Kv, b"b", 0)], Revision { main: 9, sub: Revision::FIRST_TRANSFER_SUB + 1 });
    flush(&engine);
    assert_eq!(engine.get(Space::Kv, b"a", 9).unwrap(), None);
    assert_eq!(engine.get(Space::Kv, b"b", 9).unwrap().unwrap().modified, Revision { main: 4, sub: 2 });

    let name = disk.list().unwrap().into_iter().find(|name| name.ends_with(".tab")).unwrap();
    let file = disk.open(&name).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(0, &mut bytes).unwrap();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/transfers.tab");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(path, &bytes).unwrap();
    }
    assert_eq!(bytes, std::fs::read(path).unwrap());
}
