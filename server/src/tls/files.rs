//! Reads certificate, key, CA and revocation files into memory, without parsing them.

use std::path::Path;

use super::own;
use super::settings::{Certificate, PemFiles, TlsSettings};
use crate::errors::FileError;

/// What all files said at one look. Not shown by `Debug`: there is a key in it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Files {
    /// What the member shows.
    pub(super) own: Pair,
    /// What it shows where it connects itself, if that is another one.
    pub(super) shown_to_servers: Option<Pair>,
    /// Certificates of authorities in PEM.
    pub(super) trusted_ca: Option<Vec<u8>>,
    /// Revocation lists, in PEM or DER.
    pub(super) revoked: Option<Vec<u8>>,
}

/// A certificate with its key.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Pair {
    /// Certificates in PEM, the one that is shown first.
    pub(super) certificate: Vec<u8>,
    /// A private key in PEM.
    pub(super) key: Vec<u8>,
}

impl Pair {
    pub(super) fn read(files: &PemFiles) -> Result<Pair, FileError> {
        Ok(Pair { certificate: read(&files.certificate)?, key: read(&files.key)? })
    }
}

impl Files {
    /// Reads them all, or makes the member's own certificate.
    ///
    /// # Errors
    /// [`FileError`] for the first that cannot be read.
    pub(super) fn read(settings: &TlsSettings) -> Result<Files, FileError> {
        let own = match &settings.certificate {
            Certificate::Files(files) => Pair::read(files)?,
            Certificate::Own { dir, hosts, years } => own::pair(dir, hosts, *years)?,
        };
        Ok(Files {
            own,
            shown_to_servers: settings.shown_to_servers.as_ref().map(Pair::read).transpose()?,
            trusted_ca: settings.trusted_ca.as_deref().map(read).transpose()?,
            revoked: settings.revoked.as_deref().map(read).transpose()?,
        })
    }

    /// These files, with `part` in place of what they have for it.
    pub(super) fn with(&self, part: &Part) -> Files {
        let mut files = self.clone();
        match part.clone() {
            Part::Own(pair) => files.own = pair,
            Part::ShownToServers(pair) => files.shown_to_servers = Some(pair),
            Part::TrustedCa(bytes) => files.trusted_ca = Some(bytes),
            Part::Revoked(bytes) => files.revoked = Some(bytes),
        }
        files
    }
}

/// A field of [`Files`], the unit of reloading.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Part {
    Own(Pair),
    ShownToServers(Pair),
    TrustedCa(Vec<u8>),
    Revoked(Vec<u8>),
}

impl Part {
    /// Reads each part that `settings` names a file for.
    pub(super) fn read_all(settings: &TlsSettings) -> Vec<Result<Part, FileError>> {
        let parts = [
            match &settings.certificate {
                Certificate::Files(files) => Some(Pair::read(files).map(Part::Own)),
                Certificate::Own { .. } => None,
            },
            settings.shown_to_servers.as_ref().map(|files| Pair::read(files).map(Part::ShownToServers)),
            settings.trusted_ca.as_ref().map(|path| read(path).map(Part::TrustedCa)),
            settings.revoked.as_ref().map(|path| read(path).map(Part::Revoked)),
        ];
        parts.into_iter().flatten().collect()
    }
}

/// Reads a file. What is none is not opened: a pipe would never end.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    let found = std::fs::metadata(path).map_err(|error| FileError::new(path, error))?;
    if !found.is_file() {
        return Err(FileError::new(path, "not a regular file"));
    }
    std::fs::read(path).map_err(|error| FileError::new(path, error))
}
