//! An import that replays the requests which its source had logged but not applied.

use std::sync::Arc;

use engine::disk::{Disk, MemoryDisk};
use engine::{CompressionOptions, KeyRange};
use raft::auth::Accounts;
use raft::{Archive, Asker, Import, LoggedRequest};

use crate::harness::{config, put, small};

#[test]
fn replayed_values_are_readable_in_every_stored_form() {
    // In the index, compressed in the log, and plain in the log. Only the last two have a checksum to verify.
    let values = [("/a", "v".to_owned()), ("/b", "v".repeat(2000)), ("/secrets/c", "v".repeat(2000))];
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let import =
        Import::begin(disk.clone(), small(), config().identity, 0, &[], Accounts::default()).unwrap();
    let mut tail = import.compressing(CompressionOptions::enabled()).into_tail().unwrap();
    for (key, value) in &values {
        assert_eq!(tail.apply(&Asker::default(), LoggedRequest::Put(put(key, value))), Ok(true));
    }
    let revision = tail.finish(Default::default()).unwrap();
    let found = Archive::open(disk, small()).unwrap().keys(&KeyRange::all(), revision, 9).unwrap();
    assert!(found.iter().map(|pair| &pair.value).eq(values.iter().map(|(_, value)| value)));
}
