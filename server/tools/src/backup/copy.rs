//! Copies the files of members' checkpoints (consistent copies of their storage files) to the backup
//! location, as one backup. The checkpoints of several replica sets are copied concurrently.
//!
//! INVARIANT: a copy succeeds only if its files open as a store, and each file either passes the storage
//! engine's checksums or is corrupt only in parts that no restore reads.
//!
//! Members verify their files before they send them. Any file that a member does not confirm as intact is
//! verified here. For an encrypted backup or one in S3, that happens before any file is written. A plain
//! backup in a directory is verified there.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;

use super::catalogue::Catalogue;
use super::checkpoints::{Checkpoints, Unusable, Verified};
use super::encryption::Output;
use super::entry::{Backup, Stored};
use super::keys::Recipients;
use super::meter::{Meter, Progress};
use super::names::is_own;
use super::sharing::{Lists, Named, share_encrypted, share_plain};
use super::source::{Source, close, invalid};
use super::staging::Staging;
use super::{BackupError, Result, SaveOptions, clean, remote};
use crate::protocol::checkpoints::ZEROED;

/// Why a copy has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    #[error(transparent)]
    Checkpoints(#[from] Unusable),
    #[error(transparent)]
    Backup(#[from] BackupError),
}

/// Copies the files of one backup.
pub(super) struct Copier<'a> {
    pub(super) sources: Vec<Source>,
    /// The new catalogue entry, to which the copy adds the files and the description of their content.
    pub(super) backup: &'a mut Backup,
    pub(super) catalogue: &'a Catalogue,
    pub(super) how: &'a SaveOptions,
    pub(super) told: &'a mut dyn FnMut(Progress),
}

impl Copier<'_> {
    /// Copies the `listed` files that the backup location lacks, and releases the members' checkpoints.
    /// Returns the number of bytes copied.
    pub(super) async fn run(self, listed: Lists) -> std::result::Result<u64, CopyError> {
        match &self.how.recipients {
            _ if self.how.is_clean => self.clean(listed).await,
            Some(recipients) => self.encrypted(listed, recipients).await,
            None => self.plain(listed).await,
        }
    }

    async fn plain(mut self, listed: Lists) -> std::result::Result<u64, CopyError> {
        let mut wanted = share_plain(listed, &mut self.sources, self.backup, self.catalogue).await?;
        let unverified = self.verify_on_members(&wanted).await?;
        for files in &mut wanted {
            self.keep_apart(files, |name| unverified.contains(name));
        }
        // To open the copy in S3 would take requests for each of its files, the shared ones too.
        let on_members = if self.catalogue.directory().is_none() {
            self.check_current()?;
            // The location may have an intact copy of a file that is corrupt on a member.
            self.verify_before_copy(unverified.clone()).await?.ok()
        } else {
            None
        };
        let copied_bytes = self.transfer(wanted).await?;
        let Verified { archive, clocks, tainted, .. } = match on_members {
            Some(verified) => verified,
            None => self.catalogue.checkpoints(self.backup, |_| true)?.verify(&unverified)?,
        };
        self.admit(&archive, clocks)?;
        self.backup.verified =
            self.backup.files.iter().all(|file| is_own(&file.stored) || !tainted.contains_key(&file.name));
        warn_tainted(&tainted);
        Ok(copied_bytes)
    }

    async fn encrypted(
        mut self,
        listed: Lists,
        recipients: &Recipients,
    ) -> std::result::Result<u64, CopyError> {
        self.check_current()?;
        let opened = self.verify_before_copy(BTreeSet::new()).await?;
        if let Err(Unusable::Corrupt { .. }) = opened {
            // So that the member finds the corruption too, and repairs it.
            self.verify_on_members(&listed).await?;
        }
        opened.map(|opened| self.admit(&opened.archive, opened.clocks))??;
        let mut wanted =
            share_encrypted(listed, &mut self.sources, self.backup, self.catalogue, recipients).await?;
        let unverified = self.verify_on_members(&wanted).await?;
        if !unverified.is_empty() {
            let tainted = self.verify_before_copy(unverified).await??.tainted;
            wanted.iter_mut().for_each(|files| self.keep_apart(files, |name| tainted.contains_key(name)));
            warn_tainted(&tainted);
        }
        self.backup.verified = true;
        Ok(self.transfer(wanted).await?)
    }

    async fn clean(mut self, listed: Lists) -> std::result::Result<u64, CopyError> {
        self.check_current()?;
        let unverified = self.verify_on_members(&listed).await?;
        let staged = self.stage().await?;
        close(std::mem::take(&mut self.sources)).await;
        let Verified { archive, clocks, .. } = remote::blocking(move || staged.verify(&unverified)).await?;
        self.admit(&archive, clocks)?;
        Ok(clean::write(archive, self.backup, self.catalogue, self.how, self.told).await?)
    }

    /// Fills in the new catalogue entry from `archive`, and checks that the backup may be added to the
    /// location.
    fn admit(&mut self, archive: &raft::Archive, clocks: raft::Clocks) -> Result<()> {
        self.backup.describe(archive, clocks);
        self.how.admit(self.backup, self.catalogue)
    }

    /// Checks that every checkpoint lists the file `CURRENT`. A directory without `CURRENT` could open as a
    /// new store.
    fn check_current(&self) -> Result<()> {
        let has_it = |source: &Source| source.files.iter().any(|file| file.name == "CURRENT");
        if self.sources.iter().all(has_it) { Ok(()) } else { Err(invalid("it lists no file CURRENT")) }
    }

    /// Has the members verify files, and returns the names of those that they do not confirm as intact.
    async fn verify_on_members(&mut self, lists: &Lists) -> Result<BTreeSet<String>> {
        let verify = async |(source, files): (&mut Source, &Vec<Named>)| -> Result<Vec<String>> {
            let mut unverified = Vec::new();
            for file in files {
                if !source.vouches_for(&file.remote.name).await? {
                    unverified.push(file.name.clone());
                }
            }
            Ok(unverified)
        };
        Ok(try_join_all(self.sources.iter_mut().zip(lists).map(verify))
            .await?
            .into_iter()
            .flatten()
            .collect())
    }

    /// Runs [`Checkpoints::verify`] on the members' files. The outer error is a connection failure.
    async fn verify_before_copy(
        &mut self,
        names: BTreeSet<String>,
    ) -> Result<std::result::Result<Verified, Unusable>> {
        remote::verify(&mut self.sources, names, self.how.rate).await
    }

    /// Downloads all files to `TMPDIR`.
    async fn stage(&mut self) -> Result<Checkpoints> {
        let sizes = self.sources.iter().flat_map(|source| &source.files).map(|file| file.bytes);
        let meter = Meter::new(sizes, self.how.rate, self.told);
        let files = Staging::new(self.catalogue.directory())?.download(&mut self.sources, &meter).await?;
        Ok(Checkpoints::new(&Vec::from_iter(self.sources.iter().filter_map(|source| source.set)), files))
    }

    /// Gives each corrupt file a stored name specific to this backup, so that no other backup shares it.
    fn keep_apart(&self, files: &mut [Named], is_corrupt: impl Fn(&str) -> bool) {
        for file in files.iter_mut().filter(|file| is_corrupt(&file.name)) {
            file.stored = self.backup.own_name(&file.name);
        }
    }

    /// Downloads the `wanted` files into the backup, and releases the members' checkpoints. Returns the
    /// number of bytes copied.
    async fn transfer(&mut self, wanted: Lists) -> Result<u64> {
        let (catalogue, how) = (self.catalogue, self.how);
        let meter = Meter::new(wanted.iter().flatten().map(|file| file.remote.bytes), how.rate, self.told);
        let copy = async |(mut source, files): (Source, Vec<Named>)| -> Result<Vec<Stored>> {
            let mut done = Vec::new();
            for Named { remote, name, stored, is_zeroed } in files {
                let request = remote.name + if is_zeroed { ZEROED } else { "" };
                let mut output = Output::create(catalogue, &stored, how.recipients.as_ref())?;
                source.download(&request, remote.bytes, Some(&meter), |data| output.write(data)).await?;
                done.push(output.finish(&name)?);
            }
            close([source]).await;
            Ok(done)
        };
        let copied = try_join_all(self.sources.drain(..).zip(wanted).map(copy)).await?;
        self.backup.files.extend(copied.into_iter().flatten());
        // An entry that fails this could not be read again.
        self.backup.validate().map_err(|reason| invalid(&reason))?;
        Ok(meter.total)
    }
}

fn warn_tainted(tainted: &BTreeMap<String, String>) {
    for reason in tainted.values() {
        eprintln!(
            "keelson: warning: the member has {reason}. No restore needs that data, so the backup is usable; check the member's disk"
        );
    }
}
