//! Finds the bytes on a member's disk that it must repair from a peer if they rot.
//!
//! Random rot seldom hits them. Most of a small store is unused space, compacted history or the segment that
//! is still being written, and a corrupt table or header makes the member replace its whole store.

use engine::disk::Disk;
use engine::{Direction, Engine, KeyRange, Place, Space, Value};

use super::disk::Extent;

/// Maximum number of keys to scan for values.
const KEYS_MAX: usize = 256;

/// The current values in sealed segments and runs on `disk`. None if another fault keeps `engine` from
/// reading its index.
pub(super) fn values(engine: &Engine, disk: &dyn Disk) -> Vec<Extent> {
    let mut keys = Vec::new();
    if engine
        .scan(Space::Kv, &KeyRange::all(), engine.revision(), Direction::Forward, KEYS_MAX, &mut keys)
        .is_err()
    {
        return Vec::new();
    }
    let mut extents = Vec::new();
    for name in disk.list().expect("a disk in memory lists its files") {
        let Place::Values(file) = engine.place_of(&name) else { continue };
        for key in &keys {
            if let Some(Value::Pointer(pointer)) = &key.value
                && pointer.file == file
            {
                let start = u64::from(pointer.offset);
                extents.push((name.clone(), start, start + u64::from(pointer.len)));
            }
        }
    }
    extents
}
