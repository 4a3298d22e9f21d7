//! The catalogue of a backup directory.

#![no_main]

#[path = "../../server/src/fuzz/catalogue.rs"]
mod body;
#[macro_use]
mod target;

#[path = "../../server/src/backup"]
mod backup {
    mod catalogue;
    mod names;

    pub use catalogue::Catalogue;

    /// The variants of the server's error that the catalogue returns; the others would pull in the whole server.
    #[derive(Debug)]
    pub enum BackupError {
        Folder(String),
        Damaged { file: String, reason: String },
        NotThere(String),
    }

    type Result<T> = std::result::Result<T, BackupError>;
}

target!(body);
