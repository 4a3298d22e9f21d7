//! Defines the flag `--identity`, and loads the private keys that it names to decrypt backups.

use std::path::{Path, PathBuf};

use super::Failure;
use crate::backup::{Catalogue, Identities};

#[derive(Debug, clap::Args)]
pub(super) struct IdentityFlags {
    /// File with the private key of encrypted backups, as age-keygen writes it; repeatable
    #[arg(long, value_name = "FILE")]
    identity: Vec<PathBuf>,
}

impl IdentityFlags {
    /// Opens backups for reading.
    pub(super) fn open(&self, location: &Path) -> Result<Catalogue, Failure> {
        let catalogue = Catalogue::open_read_only(location)?;
        if self.identity.is_empty() {
            return Ok(catalogue);
        }
        Ok(catalogue.with_identities(Identities::load(&self.identity)?))
    }

    /// Fails with `reason` if `--identity` is set. For modes of a command that would ignore the flag.
    pub(super) fn reject(&self, reason: &str) -> Result<(), Failure> {
        if self.identity.is_empty() { Ok(()) } else { Err(Failure::usage(&format!("--identity {reason}"))) }
    }
}
