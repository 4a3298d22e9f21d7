//! A data directory of release 1068678, and what that release served from it.

use std::collections::BTreeMap;

use bytes::Bytes;

pub(super) struct Fixture {
    /// The files of member `m1`.
    pub(super) files: BTreeMap<String, Bytes>,
    /// `record.txt`; `scripts/upgrade/fixtures.py` defines its lines.
    pub(super) record: String,
}

impl Fixture {
    pub(super) fn load(name: &str) -> Fixture {
        let archive = format!("{}/releases/1068678/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
        let directory = tempfile::tempdir().unwrap();
        crate::archive::unpack(archive, &directory);
        let files = std::fs::read_dir(directory.path().join("m1")).unwrap().map(|entry| {
            let entry = entry.unwrap();
            (entry.file_name().into_string().unwrap(), std::fs::read(entry.path()).unwrap().into())
        });
        let record = std::fs::read_to_string(directory.path().join("record.txt")).unwrap();
        Fixture { files: files.collect(), record }
    }

    /// The file with this number and extension.
    pub(super) fn numbered(&self, number: i128, extension: &str) -> &Bytes {
        &self.files[&format!("{number:08}.{extension}")]
    }

    /// The rest of each recorded line that starts with this word.
    pub(super) fn recorded(&self, word: &str) -> Vec<&str> {
        self.record.lines().filter_map(|line| line.strip_prefix(word)?.strip_prefix(' ')).collect()
    }
}
