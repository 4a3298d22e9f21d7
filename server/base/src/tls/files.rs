//! Reads certificate, key, CA and revocation files into memory, without parsing them.

use std::path::Path;

use super::own;
use super::settings::{Certificate, PemFiles, TlsSettings};
use crate::errors::FileError;

/// The contents of a port's TLS files at one time. It has no `Debug`, since it contains private keys.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Files {
    /// The certificate and key that the member presents.
    pub(super) own: Pair,
    /// The certificate and key for outgoing connections, if they differ from `own`.
    pub(super) shown_to_servers: Option<Pair>,
    /// CA certificates in PEM.
    pub(super) trusted_ca: Option<Vec<u8>>,
    /// Revocation lists, in PEM or DER.
    pub(super) revoked: Option<Vec<u8>>,
}

/// A certificate with its key.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Pair {
    /// The certificate chain in PEM, leaf first.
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
    /// Reads all files, and loads or generates a self-signed certificate if one is configured.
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

    /// A copy with `part` replaced.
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

/// Reads a file. Anything but a regular file is rejected: reading a pipe could block forever.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    let found = std::fs::metadata(path).map_err(|error| FileError::new(path, error))?;
    if !found.is_file() {
        return Err(FileError::new(path, "not a regular file"));
    }
    std::fs::read(path).map_err(|error| FileError::new(path, error))
}
