//! Finds the files that the backup location already holds, so that a new backup can share them instead of
//! copying them again. It also chooses the names under which the remaining files are stored.
//!
//! INVARIANTS
//! * A stored file is shared only if it has passed the storage engine's checksums. Releases up to 26ac069 did
//!   not verify the files that they stored.
//! * A stored file that an older backup can use is replaced only by a verified copy, in which nothing is
//!   zeroed: that backup may need values that were compacted since.
//! * The name of a copy in which compacted values are zeroed has the serial of its checkpoint. It is shared only
//!   with checkpoints that continue that one.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSlice;

use engine::disk::{Disk as _, MemoryDisk};
use sorted::VecSet;

use super::catalogue::Catalogue;
use super::checkpoints::Checkpoints;
use super::encryption::content_id;
use super::entry::{Backup, Stored, prefix};
use super::keys::Recipients;
use super::names::{self, Listed, SERIAL_DIGITS};
use super::source::{Source, invalid, keep_alive, unusable};
use super::storage::Files;
use super::{BackupError, Result};
use crate::protocol::pb::keelsonpb as pb;

/// A file of a checkpoint.
pub(super) struct Named {
    pub(super) remote: pb::CheckpointFile,
    /// Its name in the backup.
    pub(super) name: String,
    /// Its name in the backup directory.
    pub(super) stored: String,
    /// Whether its compacted values are zeroed in the copy.
    pub(super) is_zeroed: bool,
}

impl Named {
    /// Chooses the name of the copy that backups share: one of those in `stored` that `source` can use, or else
    /// a new one. A copy is named `whole`, or if it is zeroed, by its serial between `head` and `tail`.
    fn choose(
        &mut self,
        source: &Source,
        stored: &BTreeSet<String>,
        whole: &str,
        (head, tail): (&str, &str),
    ) -> String {
        let is_usable = |name: &&String| {
            let serial = name[head.len()..].strip_suffix(tail).and_then(|serial| serial.parse().ok());
            serial.is_some_and(|serial| source.continues(serial))
        };
        let mut zeroed = stored.range(head.to_owned()..).take_while(|name| name.starts_with(head));
        let found = zeroed.find(is_usable).or(stored.get(whole));
        let serial = source.serial().filter(|_| found.is_none());
        self.is_zeroed = serial.is_some();
        match serial {
            Some(serial) => format!("{head}{serial:0SERIAL_DIGITS$}{tail}"),
            None => found.map_or(whole, String::as_str).to_owned(),
        }
    }
}

/// One list of files for each member that the backup copies from.
pub(super) type Lists = Vec<Vec<Named>>;

/// Validates the file list of `source`, and assigns each file the stored name that it would have in an
/// unencrypted backup.
pub(super) fn with_stored_names(source: &Source, backup: &Backup) -> Result<Vec<Named>> {
    let name = |remote: &pb::CheckpointFile| {
        let name = prefix(source.set) + &remote.name;
        let stored = if remote.content.is_empty() { backup.own_name(&name) } else { remote.content.clone() };
        Named { remote: remote.clone(), name, stored, is_zeroed: source.serial().is_some() }
    };
    let named: Vec<_> = source.files.iter().map(name).collect();
    let listed =
        named.iter().map(|file| Listed { name: &file.name, stored: &file.stored, bytes: file.remote.bytes });
    names::validate(listed).map_err(|reason| invalid(&reason))?;
    if let Some(Named { stored, .. }) = named.iter().find(|file| names::is_own(&file.remote.content)) {
        return Err(invalid(&format!("invalid file name {stored:?}: it belongs to another backup")));
    }
    Ok(named)
}

/// Adds the files that the location has already to `backup`, and returns the others.
pub(super) async fn share_plain(
    mut lists: Lists,
    sources: &mut [Source],
    backup: &mut Backup,
    catalogue: &Catalogue,
) -> Result<Lists> {
    let (copies, present) = (catalogue.copies(), BTreeSet::from_iter(catalogue.names()?));
    let mut stored = present.clone();
    stored.extend(copies.keys().map(|name| (*name).to_owned()));
    let (mut taken, mut unverified) = (BTreeSet::new(), Vec::new());
    for (number, files) in lists.iter_mut().enumerate() {
        for file in files.iter_mut().filter(|file| !file.remote.content.is_empty()) {
            keep_alive(sources).await?;
            let (head, tail) =
                names::around_serial(&file.stored).ok_or_else(|| invalid("invalid file name"))?;
            file.stored = file.choose(&sources[number], &stored, &file.stored.clone(), (&head, &tail));
            let (known, bytes) = (copies.get(&*file.stored), file.remote.bytes);
            let copy = |crc| Stored { name: file.name.clone(), stored: file.stored.clone(), bytes, crc };
            // Two sets may have a file with the same content name.
            if !taken.insert(file.stored.clone()) || known.is_some_and(|(known, _)| known.bytes != bytes) {
                file.stored = backup.own_name(&file.name);
            } else if let Some((known, is_verified)) = known {
                match catalogue.check_shared(known)? {
                    Ok(()) if *is_verified => backup.files.push(copy(known.crc)),
                    Ok(()) => unverified.push(copy(known.crc)),
                    Err(error) => warn_copying(&error),
                }
            } else if present.contains(&file.stored) {
                // An interrupted backup has left it. If it cannot be read, it is replaced.
                unverified.extend(catalogue.crc(&copy(0), &mut |_| ()).map(copy));
            }
        }
    }
    if !unverified.is_empty() {
        share_intact(unverified, sources, backup, catalogue).await?;
    }
    Ok(without_shared(lists, backup))
}

/// Adds to `backup` the files that the location already has encrypted to the same recipients, and returns the
/// others. Unlike [`share_plain`], it cannot read an unverified copy, and so does not share it.
pub(super) async fn share_encrypted(
    mut lists: Lists,
    sources: &mut [Source],
    backup: &mut Backup,
    catalogue: &Catalogue,
    recipients: &Recipients,
) -> Result<Lists> {
    let mut shareable: BTreeMap<_, _> = catalogue.shareable()?;
    let stored = BTreeSet::from_iter(shareable.keys().cloned());
    for (number, files) in lists.iter_mut().enumerate() {
        // A member records its store just after its first start. Until then there is no salt, and so no
        // sharing.
        let store = backup.stores.get(&sources[number].member_id).copied();
        for file in files {
            let pb::CheckpointFile { content, bytes, .. } = &file.remote;
            let Some(store) = store.filter(|_| !content.is_empty()) else {
                file.stored = backup.own_name(&file.name);
                continue;
            };
            let id = content_id(recipients, store, content, *bytes);
            let id = file.choose(&sources[number], &stored, &id, (&id[..id.len() - SERIAL_DIGITS], ""));
            file.stored = backup.shared_name(&id);
            if let Some(known) = shareable.remove(&id) {
                keep_alive(sources).await?;
                match catalogue.check_shared(&known)? {
                    Ok(()) => backup.files.push(Stored { name: file.name.clone(), ..known }),
                    Err(error) => warn_copying(&error),
                }
            }
        }
    }
    Ok(without_shared(lists, backup))
}

/// Verifies plain copies against the members' manifests, and adds the intact ones to `backup`.
async fn share_intact(
    copies: Vec<Stored>,
    sources: &mut [Source],
    backup: &mut Backup,
    catalogue: &Catalogue,
) -> Result<()> {
    let manifests = manifests(sources).await?;
    // In batches, since the members close an idle checkpoint.
    for copies in copies.chunks(16) {
        keep_alive(sources).await?;
        let mut files = manifests.clone();
        for copy in copies {
            files.push((copy.name.clone(), catalogue.file(copy)?));
        }
        let names = copies.iter().map(|copy| copy.name.clone()).collect();
        let mut corrupt = Checkpoints::new(&backup.sets, files).find_corrupt(&names).map_err(unusable)?;
        for copy in copies {
            match corrupt.remove(&copy.name) {
                None => backup.files.push(copy.clone()),
                Some(reason) => warn_copying(&BackupError::Damaged { file: copy.stored.clone(), reason }),
            }
        }
    }
    Ok(())
}

/// Downloads the checkpoints' manifests into memory.
async fn manifests(sources: &mut [Source]) -> Result<Files> {
    let (disk, mut files) = (MemoryDisk::new(), Files::new());
    let failed = |error: std::io::Error| invalid(&error.to_string());
    for source in sources {
        for remote in source.files.clone().iter().filter(|file| Checkpoints::is_manifest(&[], &file.name)) {
            let name = prefix(source.set) + &remote.name;
            let file = disk.create(&name).map_err(failed)?;
            let append = |data: &[u8]| {
                file.len().and_then(|end| file.write_at(end, &[IoSlice::new(data)])).map_err(failed)
            };
            source.download(&remote.name, remote.bytes, None, append).await?;
            files.push((name, file));
        }
    }
    Ok(files)
}

fn without_shared(mut lists: Lists, backup: &Backup) -> Lists {
    let shared: VecSet<_> = backup.files.iter().map(|file| &file.name).collect();
    lists.iter_mut().for_each(|files| files.retain(|file| !shared.contains(&file.name)));
    lists
}

fn warn_copying(error: &BackupError) {
    eprintln!("keelson: warning: {error}; copying it again");
}
