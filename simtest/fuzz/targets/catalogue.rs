//! The catalogue of a backup directory.

#![no_main]

#[path = "../../../server/tools/src/backup/fuzz.rs"]
mod body;
#[macro_use]
mod target;

#[path = "../../../server/base/src/config"]
mod config {
    pub mod ids;
}

#[path = "../../../server/tools/src/backup"]
mod backup {
    mod catalogue;
    mod checkpoints;
    mod entry;
    mod names;
    mod spool;
    mod storage;

    pub use catalogue::Catalogue;

    /// As the server's, without URLs.
    impl Catalogue {
        pub fn open(path: &std::path::Path) -> Result<Catalogue> {
            Catalogue::open_directory(path, true)
        }

        pub fn open_read_only(path: &std::path::Path) -> Result<Catalogue> {
            Catalogue::open_directory(path, false)
        }
    }

    /// The variants of the server's error that the catalogue returns; the others would pull in the whole
    /// server.
    #[derive(Debug)]
    pub enum BackupError {
        Folder(String),
        Damaged { file: String, reason: String },
        NotThere(String),
    }

    impl std::fmt::Display for BackupError {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            write!(f, "{self:?}")
        }
    }

    type Result<T> = std::result::Result<T, BackupError>;
}

target!(body);
