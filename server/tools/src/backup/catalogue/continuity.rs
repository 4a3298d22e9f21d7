//! Decides whether a new backup may be added to a location. Old backups are pruned as new ones arrive, so
//! backups of a cluster that has lost its data could otherwise replace all the good ones.
//!
//! A cluster that lost all its data and started again with the same flags has the same cluster ID, and may
//! reach any revision. But its members have new store IDs, the random numbers that identify data directories.
//! A restored or imported cluster has new store IDs too, so it records its origin in its replicated state.
//!
//! INVARIANT: a backup is added, and older ones are pruned for it, only in one of these cases:
//! * It continues the data of an existing backup. That includes a cluster after `--force-new-cluster`, which
//!   keeps its store IDs.
//! * Its cluster began with a restore or an import.
//! * A backup records that a recovery has replaced its cluster. It is then stale, and displaces nothing.
//! * The operator passes `--accept-fresh-start`. A *fresh start* is a backup that fits no case above.

use raft::has_same_flags;

use super::super::entry::Backup;
use super::super::{BackupError, Result};
use super::Catalogue;
use crate::config::ids;

impl Catalogue {
    /// If the newest backup is of a cluster that started again without data, and no operator accepted that
    /// fresh start, returns the last backup from before it. Releases up to 5bcff03 add such backups without
    /// asking.
    #[must_use]
    pub(crate) fn displaced(&self) -> Option<&Backup> {
        let newest = self.newest_readable()?;
        let own = || self.backups.iter().filter(|backup| backup.has_store_of(newest));
        if own().any(|it| it.fresh_start || it.reinstated)
            || !own().any(|it| it.began_with_data() == Some(false))
        {
            return None;
        }
        let earlier = self.standings().into_iter().take_while(|(backup, _)| !backup.has_store_of(newest));
        Some(earlier.filter(|(backup, it)| !it.is_stale && !backup.stores.is_empty()).last()?.0)
    }

    /// Rejects `backup` if it is a fresh start (the location has backups, but its cluster neither continues
    /// their data nor began with imported data), unless `accepts_fresh_start`. Sets `backup.fresh_start`.
    /// Call it after `describe` and before `concealed`.
    pub(in super::super) fn admit(&self, backup: &mut Backup, accepts_fresh_start: bool) -> Result<()> {
        backup.imported |= backup.began_with_data() == Some(true);
        let reason = self.discontinuity(&backup.clone().concealed());
        backup.fresh_start = reason.is_some();
        match reason.filter(|_| !accepts_fresh_start) {
            None => Ok(()),
            Some(reason) => Err(BackupError::Folder(format!(
                "no backup was added or deleted: {reason}. To back up this cluster as it is, specify another location, or pass \
                 --accept-fresh-start once, after which --keep deletes the earlier backups in their turn"
            ))),
        }
    }

    /// If the new backup `next` neither continues the location's data nor comes from a restore or an import,
    /// returns an explanation with the remedy.
    fn discontinuity(&self, next: &Backup) -> Option<String> {
        if next.imported {
            return None;
        }
        // Entries that cannot be read are not compared, and do not stop backups.
        let newest = self.newest_readable()?;
        let lost = if next.has_store_of(newest) {
            self.displaced()?
        } else if next.may_follow(newest)
            || self.backups.iter().any(|it| next.has_store_of(it) || it.replaces(next))
        {
            return None;
        } else {
            newest
        };
        Some(format!(
            "the cluster, at revision {}, does not continue the data in {}, and has no record of a restore or an import. If it has lost \
             its data, restore it with --at {}",
            next.revision,
            self.path,
            lost.restore_point(lost.revision)
        ))
    }
}

impl Backup {
    /// Whether this backup can continue the history of `earlier`, which was taken before any member had
    /// recorded its store ID.
    fn may_follow(&self, earlier: &Backup) -> bool {
        earlier.stores.is_empty()
            && !earlier.imported
            && self.cluster_id == earlier.cluster_id
            && self.revision >= earlier.revision
    }

    /// Infers whether the cluster began with imported data, for releases that do not record that. The cluster
    /// ID is a hash of the founders, and an import changes its lower half. `None` if that half is concealed,
    /// a member was added, or the cluster was founded with several raft groups.
    fn began_with_data(&self) -> Option<bool> {
        let if_empty = ids::cluster_id(&Vec::from_iter(self.stores.keys().copied()));
        let is_concealed = self.cluster_id as u32 == 0;
        (has_same_flags(self.cluster_id, if_empty) && !is_concealed).then_some(self.cluster_id != if_empty)
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::entry::empty;
    use super::*;

    /// A store (`-` if none is recorded yet) and a revision, then flags: `i` imported, `o` imported by an old
    /// release, `f` forced, `!` with the flag, `?` added without a check.
    fn add(catalogue: &mut Catalogue, text: &str, encrypts: bool) -> Result<()> {
        let number = catalogue.backups().len() as u64 + 1;
        let backup = Backup {
            stores: text.bytes().take(1).filter(|it| *it != b'-').map(|it| (1, it.into())).collect(),
            revision: text[1..2].parse().unwrap(),
            imported: text.contains('i'),
            forks: text.contains('f').then_some((u64::MAX, 1)).into_iter().collect(),
            confirmed: Some(true),
            ..empty(number, number, ids::cluster_id(&[1]) ^ u64::from(text.contains(['i', 'o'])))
        };
        let mut backup = backup.with_format(Vec::new(), encrypts);
        if !text.contains('?') {
            catalogue.admit(&mut backup, text.contains('!'))?;
        }
        catalogue.add(backup.concealed())
    }

    #[test]
    fn only_a_successor_is_admitted() {
        for (earlier, next, is_admitted, why) in [
            ("A5", "A7", true, "it continues"),
            ("A5", "A3f", true, "a forced cluster"),
            ("A5", "B3i", true, "a restore"),
            ("A5", "B3o", true, "a restore by an old release"),
            ("A5 B3i", "A7", true, "the restore was undone"),
            ("A5", "B1", false, "an emptied cluster"),
            ("A5", "B9", false, "it has overtaken the old revision"),
            ("A5", "-1", false, "it has not recorded its store yet"),
            ("A5", "B1f", false, "it was started with --force-new-cluster"),
            ("A5i", "B9", false, "a restored cluster was emptied"),
            ("-5i", "B9", false, "likewise, after a very early backup"),
            ("-1", "A5", true, "the first backup was very early"),
            ("-1 A5", "B9", false, "that one admits no other cluster"),
            ("-5", "B1", false, "without stores the revision decides"),
            ("-5 B1!", "B2", true, "and the flag overrules it"),
            ("A5 B1!", "B2", true, "the flag is needed once"),
            ("A5 B1!", "C2", false, "for each fresh start"),
            ("A5 B1?", "B2", false, "an old release has added an emptied cluster"),
            ("A5 B1? B2!", "B3", true, "which was then accepted"),
            ("A5 B1?", "C5i", true, "or restored"),
        ] {
            for encrypts in [false, !earlier.contains('?')] {
                let dir = tempfile::tempdir().unwrap();
                let mut catalogue = Catalogue::open(dir.path()).unwrap();
                earlier.split(' ').for_each(|it| add(&mut catalogue, it, encrypts).expect(why));
                assert_eq!(add(&mut catalogue, next, encrypts).is_ok(), is_admitted, "{why}");
                assert!(catalogue.stale_last().is_none(), "{why}");
            }
        }
    }
}
