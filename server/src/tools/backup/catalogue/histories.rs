//! Determines which backup in a location has the newest data, which is not always the one taken last. It
//! reads only the catalogue entries.
//!
//! A *history* is one sequence of revisions. A new history begins with a restore, with `--force-new-cluster`,
//! or when a cluster starts again without its data. A backup is *stale* if a backup taken earlier has newer
//! data: either later changes of the same history, or a history that has replaced the stale backup's history.
//!
//! INVARIANT: the first backup is never stale, and the last non-stale backup has the newest data.

use super::super::entry::Backup;
use super::super::{BackupError, Result};
use super::Catalogue;

/// How a backup relates to the others in its location.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Standing {
    /// An identifier that is equal for all backups of the same history.
    pub history: usize,
    /// Whether a restore, a fresh start or a forced new cluster has replaced its history.
    pub is_abandoned: bool,
    /// Whether an earlier backup has newer data.
    pub is_stale: bool,
}

impl Catalogue {
    /// All backups with their standing, in the order in which they were made.
    #[must_use]
    pub fn standings(&self) -> Vec<(&Backup, Standing)> {
        // The backup with the newest data of each history.
        let (mut tips, mut current, mut all): (Vec<&Backup>, _, _) = (Vec::new(), 0, Vec::new());
        for backup in &self.backups {
            let is_in = |history: &usize| tips.get(*history).is_some_and(|tip| backup.is_in_history_of(tip));
            let known = std::iter::once(current).chain((0..tips.len()).rev()).find(is_in);
            let is_stale = match known {
                Some(history) if backup.is_behind(tips[history]) => true,
                Some(history) => {
                    // A restore can be undone by going back to the old directories. New writes show that.
                    let is_in_use = !backup.lacked_quorum()
                        && (backup.confirmed.is_none() || backup.revision > tips[history].revision);
                    tips[history] = backup;
                    history != current && (!is_in_use || tips[current].forked_from(backup).is_some())
                }
                None => {
                    let is_stale = tips.get(current).is_some_and(|tip| backup.stale || backup.predates(tip));
                    tips.push(backup);
                    is_stale
                }
            };
            let history = known.unwrap_or(tips.len() - 1);
            if !is_stale {
                current = history;
            }
            all.push((backup, Standing { history, is_abandoned: false, is_stale }));
        }
        all.iter_mut().for_each(|(_, standing)| standing.is_abandoned = standing.history != current);
        all
    }

    /// The backup with the newest data: the last one that is not [stale](Standing::is_stale).
    ///
    /// # Errors
    /// [`BackupError::NotThere`] if there is none; [`BackupError::Damaged`] or [`BackupError::Folder`] if one
    /// that cannot be read may be newer.
    pub fn newest(&self) -> Result<&Backup> {
        let newest = self.newest_readable();
        let name = newest.map(Backup::name).unwrap_or_default();
        if let Some((newer, error)) = self.unreadable.iter().rfind(|(other, _)| *other > name) {
            let instead = newest.map_or_else(String::new, |newest| {
                format!("; the newest readable backup was created {}: specify a revision or a time that it covers", newest.time())
            });
            return Err(self.unread(newer, &std::io::Error::new(error.kind(), format!("{error}{instead}"))));
        }
        newest.ok_or_else(|| BackupError::NotThere("no backup found".to_owned()))
    }

    /// The last backup and the backup with the newest data; `None` unless the last backup is stale.
    #[must_use]
    pub fn stale_last(&self) -> Option<(&Backup, &Backup)> {
        self.backups.last().zip(self.newest_readable()).filter(|(last, newest)| !std::ptr::eq(*last, *newest))
    }

    /// The number of backups, counted from the oldest, that precede the last restore or forced new cluster.
    #[must_use]
    pub fn abandoned(&self) -> usize {
        self.standings()
            .iter()
            .rposition(|(_, it)| it.is_abandoned && !it.is_stale)
            .map_or(0, |last| last + 1)
    }

    pub(in super::super) fn newest_readable(&self) -> Option<&Backup> {
        Some(self.standings().into_iter().rfind(|(_, standing)| !standing.is_stale)?.0)
    }
}

impl Backup {
    /// If `--force-new-cluster` forked this backup's history from that of `older`, returns the last revision
    /// that both certainly share.
    pub(in super::super) fn forked_from(&self, older: &Backup) -> Option<i64> {
        let is_related =
            self.is_of_cluster(older) && older.forks.keys().all(|id| self.forks.contains_key(id));
        self.forks
            .iter()
            .filter(|(id, _)| is_related && !older.forks.contains_key(id))
            .map(|(_, revision)| *revision)
            .min()
    }

    /// Whether both backups are of the same cluster, with no restore between them. The cluster ID is not
    /// enough: two restores of one point have the same ID, and an encrypted backup records only half of it.
    /// So store IDs are compared too: a cluster remembers those of all its members, and a restored cluster
    /// has none of them.
    fn is_of_cluster(&self, other: &Backup) -> bool {
        let is_unknown = !self.fresh_start && (self.stores.is_empty() || other.stores.is_empty());
        self.cluster_id == other.cluster_id && (self.has_store_of(other) || is_unknown)
    }

    /// Whether this backup is of the same history as the earlier backup `tip`.
    fn is_in_history_of(&self, tip: &Backup) -> bool {
        // Members up to release 26ac069 record no fork. A lagging member has no later change than `tip`, but
        // a forced one has.
        let is_of_old_release = self.confirmed.is_none() && self.offline.is_none();
        let was_forced = is_of_old_release
            && tip.stores.len() > 1
            && self.revision < tip.revision
            && self.changed_ms > tip.changed_ms;
        // A cluster never forgets a store, so this one has just been restored.
        let was_restored = self.confirmed == Some(true) && self.stores.is_empty() && !tip.stores.is_empty();
        self.is_of_cluster(tip) && self.forks.keys().eq(tip.forks.keys()) && !was_forced && !was_restored
    }

    /// Whether this backup lacks changes of `tip`, in the same history. Changes of users and leases take no
    /// revision.
    fn is_behind(&self, tip: &Backup) -> bool {
        self.revision < tip.revision
            || self.revision == tip.revision
                && self.confirmed != Some(true)
                && self.changed_ms < tip.changed_ms
    }

    /// Whether this backup's history is older than the history of `tip`. Used for the first backup of a
    /// history.
    fn predates(&self, tip: &Backup) -> bool {
        tip.forked_from(self).is_some()
            || self.lacked_quorum() && self.forked_from(tip).is_none() && self.changed_ms < tip.changed_ms
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::entry::empty;
    use super::*;

    /// A revision, then flags: `r` restored, `f` forced, `q` no quorum, `o` by an old release, `l` its last
    /// change is an early one.
    fn backup((number, text): (u64, &str)) -> Backup {
        let store = u64::from(text.contains('r'));
        Backup {
            revision: text[..1].parse().unwrap(),
            changed_ms: if text.contains('l') { 0 } else { number },
            stores: [(1, store), (2, store)].into(),
            forks: text.contains('f').then_some((u64::MAX, 1)).into_iter().collect(),
            confirmed: (!text.contains('o')).then_some(!text.contains('q')),
            ..empty(number, number, 1)
        }
    }

    #[test]
    fn the_newest_data_is_the_default_and_survives_pruning() {
        for (made, keep, newest, kept, why) in [
            ("5 7 2ql", 1, 2, &[2, 3][..], "a lagging survivor"),
            ("5 7 2ql 2ql 2ql", 2, 2, &[1, 2, 5], "stale backups displace only each other"),
            ("5 7 2ql 8", 2, 4, &[2, 4], "the cluster is back"),
            ("7 7ql", 1, 1, &[1, 2], "it may lack a change of users"),
            ("7 8q", 1, 2, &[2], "a survivor that is ahead"),
            ("7 3", 1, 1, &[1, 2], "a directory that was rolled back"),
            ("7 3r 4r", 1, 3, &[3], "a restore"),
            ("7 2ql 2f", 1, 3, &[3], "a forced cluster"),
            ("7 2f 9q", 1, 2, &[2, 3], "a lost member reappears"),
            ("2f 9q", 1, 1, &[1, 2], "also after its history was pruned"),
            ("3r 9ql", 1, 1, &[1, 2], "a member from before the restore"),
            ("7 3r 8", 1, 3, &[3], "the restore was undone"),
            ("7 3r 7", 1, 2, &[2, 3], "the old directories were only started"),
            ("7 2f 9", 1, 2, &[2, 3], "the lost majority reappears"),
            ("2f 9", 1, 1, &[1, 2], "likewise"),
            ("7o 2ol", 1, 1, &[1, 2], "a lagging survivor of an old release"),
            ("7o 2o", 1, 2, &[2], "a cluster that an old release has forced"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let mut catalogue = Catalogue::open(dir.path()).unwrap();
            (1..).zip(made.split(' ')).for_each(|it| catalogue.add(backup(it)).unwrap());
            assert_eq!(catalogue.newest().unwrap().number, newest, "{why}");
            catalogue.prune(keep).unwrap();
            let catalogue = Catalogue::open_read_only(dir.path()).unwrap();
            assert_eq!(catalogue.newest().unwrap().number, newest, "{why}");
            assert_eq!(Vec::from_iter(catalogue.backups().iter().map(|it| it.number)), kept, "{why}");
        }
    }

    #[test]
    fn retention_by_age_keeps_stale_backups_of_the_period_and_the_newest_data() {
        let dir = tempfile::tempdir().unwrap();
        let mut catalogue = Catalogue::open(dir.path()).unwrap();
        (1..).zip("6 7 2ql 3ql 4ql 5ql".split(' ')).for_each(|it| catalogue.add(backup(it)).unwrap());
        catalogue.prune_before(1, Some(4)).unwrap();
        assert_eq!(Vec::from_iter(catalogue.backups().iter().map(|it| it.number)), [2, 4, 5, 6]);
    }
}
