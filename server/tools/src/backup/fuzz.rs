//! Fuzzes the backup catalogue, in a temporary directory that has the files of a small store.
//!
//! INPUT: a byte of flags, then a line `NAME JSON` for each entry `NAME.backup`, whose checksum is computed
//! unless bit 0 of the flags is set. Bit 1 verifies the newest backup's files, bit 2 prunes.
//!
//! PROPERTIES: every entry is either listed or reported as unreadable. Pruning succeeds, and keeps the newest
//! backup and its files.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use engine::disk::{Disk as _, MemoryDisk};
use raft::auth::Accounts;
use raft::request::Member;
use raft::{Identity, Import, Origin};
use serde_json::json;

use crate::backup::Catalogue;

/// Entries of one input that are written.
const ENTRIES_MAX: usize = 8;

/// The files of a store: name on the member, name in the backup directory, content.
static FILES: LazyLock<Vec<(String, String, Vec<u8>)>> = LazyLock::new(|| {
    let (disk, mut options) = (MemoryDisk::new(), engine::Options::default());
    (options.log.segment_bytes, options.log.reserve_bytes) = (64 << 10, 0);
    let identity = Identity::new(Origin::alone(7 << 32, Member { id: 1, ..Member::default() }), 1);
    let import = Import::begin(Arc::new(disk.clone()), options, identity, 0, &[], Accounts::default());
    import.and_then(|it| it.finish(Default::default())).expect("an empty store");
    let read = |(number, name): (usize, String)| {
        let file = disk.open(&name).expect("it was listed");
        let mut bytes = vec![0; file.len().expect("in memory") as usize];
        file.read_at(0, &mut bytes).expect("in memory");
        (name, format!("0badcafe-{number:08}.tab"), bytes)
    };
    disk.list().expect("in memory").into_iter().enumerate().map(read).collect()
});

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let file = |(name, stored, bytes): &(String, String, Vec<u8>)| json!({"name": name, "stored": stored, "bytes": bytes.len(), "crc": crc32fast::hash(bytes)});
    let entry = |number: u64, files: &[_]| {
        let backup = json!({
            "format": 1, "number": number, "made_ms": number * 1000, "changed_ms": 5, "cluster_id": 7,
            "revision": 1, "oldest": 1, "stores": {"1": number}, "files": files.iter().map(file).collect::<Vec<_>>(),
        });
        format!("19700101T00000{number}.000Z {backup}\n")
    };
    let (small, complete) = (entry(1, &FILES[..1]) + &entry(2, &FILES[..2]), entry(3, &FILES));
    vec![format!("\x00{small}").into(), format!("\x02{complete}").into(), format!("\x04{small}").into()]
}

pub(crate) fn check(input: &[u8]) -> bool {
    let Some((flags, lines)) = input.split_first() else { return false };
    let dir = tempfile::tempdir().expect("a directory");
    let (verifies, prunes) = (flags & 2 != 0, flags & 4 != 0);
    let entries = write_entries(dir.path(), lines, flags & 1 == 0);
    for (_, stored, bytes) in FILES.iter().filter(|_| verifies || prunes) {
        std::fs::write(dir.path().join(stored), bytes).expect("written");
    }
    let catalogue = Catalogue::open_read_only(dir.path()).expect("a bad entry does not hide the others");
    assert_eq!(catalogue.backups().len() + catalogue.unreadable().count(), entries);
    assert!(catalogue.standings().last().is_none_or(|(_, it)| !it.is_abandoned || it.is_stale));
    for backup in catalogue.backups() {
        assert!(backup.time().ends_with('Z'), "{} bytes made at {}", backup.bytes(), backup.time());
    }
    let Ok(newest) = catalogue.newest() else { return false };
    let is_intact = verifies && catalogue.check(newest, &mut |_| ()).is_ok();
    if prunes {
        Catalogue::open(dir.path()).and_then(|mut catalogue| catalogue.prune(1, None)).expect("it is pruned");
        let pruned = Catalogue::open_read_only(dir.path()).expect("it opens again");
        let stale = catalogue.stale_last().map(|(last, _)| last);
        assert!(pruned.backups().iter().eq([newest].into_iter().chain(stale)), "{pruned:?}");
        assert!(!is_intact || pruned.check(newest, &mut |_| ()).is_ok(), "a file of it was removed");
    }
    is_intact == verifies && catalogue.backups().len() == entries
}

/// Writes the entries whose names are plain and new; returns how many there are.
fn write_entries(dir: &Path, lines: &[u8], seals: bool) -> usize {
    let mut names = std::collections::BTreeSet::new();
    for mut line in lines.split(|byte| *byte == b'\n').take(ENTRIES_MAX) {
        let len =
            line.iter().take(40).take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'.').count();
        let name = String::from_utf8_lossy(line.split_off(..len).expect("it was counted"));
        if let Some(json) = line.strip_prefix(b" ")
            && names.insert(name.clone())
        {
            let crc = if seals { format!("\n{:08x}\n", crc32fast::hash(json)) } else { "\n0\n".to_owned() };
            std::fs::write(dir.join(format!("{name}.backup")), [json, crc.as_bytes()].concat())
                .expect("written");
        }
    }
    names.len()
}

#[test]
fn mutated_catalogues_are_read_or_reported() {
    crate::mutate::run(600, &seeds(), check);
}
