//! Determines which backup in a location has the newest data, which is not always the one taken last. It
//! reads only the catalogue entries.
//!
//! A *history* is one sequence of revisions. A new history begins with a restore, a recovery, with
//! `--force-new-cluster`, or when a cluster starts again without its data. A backup is *stale* if a backup taken
//! earlier has newer data: either later changes of the same history, or a history that has replaced the stale
//! backup's history.
//!
//! Recoveries and forced starts record what they replace. Only where there is no such record is the order of
//! two histories inferred from their backups. The operator overrules both by *reinstating* a history.
//!
//! INVARIANT: the first backup is never stale, and the last non-stale backup has the newest data.

use std::collections::BTreeMap;

use super::super::entry::{Backup, have_common_store};
use super::super::{BackupError, Result};
use super::Catalogue;

/// How a backup relates to the others in its location.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Standing {
    /// An identifier that is equal for all backups of the same history.
    pub(crate) history: usize,
    /// Whether another history has replaced its history.
    pub(crate) is_abandoned: bool,
    /// Whether an earlier backup has newer data.
    pub(crate) is_stale: bool,
}

impl Catalogue {
    /// All backups with their standing, in the order in which they were made.
    #[must_use]
    pub(crate) fn standings(&self) -> Vec<(&Backup, Standing)> {
        self.histories(None).0
    }

    /// The newest backup of each history that may yet turn out to be the right one, because only a recovery or
    /// a reinstatement has ranked it below the current one. Pruning keeps these.
    #[must_use]
    pub(crate) fn protected(&self) -> Vec<&Backup> {
        let ((_, mut tips), Some(newest)) = (self.histories(None), self.newest_readable()) else {
            return Vec::new();
        };
        tips.retain(|tip| {
            !std::ptr::eq(*tip, newest) && (newest.reinstated || newest.replaces(tip) || tip.replaces(newest))
        });
        tips
    }

    /// Checks that a restore would select `next` if it were added, and that no unreadable entry may have newer
    /// data. Sets `next.stale`. Call it after `describe` and before `concealed`.
    pub(in super::super) fn check_newest(&self, next: &mut Backup) -> Result<()> {
        let (ranked, newest) = (self.ranked(next.clone().concealed()), self.newest_readable());
        let (mut earlier, _) = self.histories(Some(&ranked));
        let (_, own) = earlier.pop().expect("it is the last");
        let is_of_current_history = newest.is_some_and(|newest| ranked.is_in_history_of(newest));
        // New writes do not show that a restore was undone: the old cluster may run beside the restored one.
        let was_current = earlier.iter().any(|(_, it)| !it.is_stale && it.history == own.history);
        next.stale = ranked.stale || was_current && !is_of_current_history && !ranked.reinstated;
        let earliest = newest.map(Backup::name).unwrap_or_default().min(next.name());
        let reason = match (self.unreadable.iter().rfind(|(name, _)| *name > earliest), newest) {
            (Some((name, error)), _) => {
                format!(
                    "{}. That backup may have newer data; make it readable, or delete it",
                    self.unread(name, error)
                )
            }
            (None, Some(newest)) if next.stale => {
                let (revision, time) = (newest.revision, newest.time());
                let cause = if is_of_current_history {
                    "The member's data is older. To continue from it, run `keelson recover`, or specify another location"
                } else {
                    "Another cluster has replaced this one, so stop it and its backups. If its data is the one to keep, stop \
                     the other cluster instead, and back this one up once with --reinstate"
                };
                format!(
                    "this one would be stale, since restores use revision {revision} of the backup of {time}. {cause}"
                )
            }
            _ => return Ok(()),
        };
        Err(BackupError::Folder(format!(
            "no backup was added or deleted: {reason}. To store this backup anyway, pass --allow-stale"
        )))
    }

    /// Completes the entry `next` with its rank among the stored backups.
    pub(super) fn ranked(&self, mut next: Backup) -> Backup {
        self.pass_on_recoveries(&mut next);
        let inherits = self.newest_readable().is_some_and(|it| it.reinstated && next.is_in_history_of(it));
        next.reinstated = next.reinstated && !next.lacked_quorum() || inherits;
        next.stale = self.histories(Some(&next)).0.last().is_some_and(|(_, own)| own.is_stale);
        next.reinstated &= !next.stale;
        next
    }

    /// The standings, and the backup with the newest data of each history, as if `next` were added.
    fn histories<'a>(&'a self, next: Option<&'a Backup>) -> (Vec<(&'a Backup, Standing)>, Vec<&'a Backup>) {
        let (mut tips, mut current, mut all): (Vec<&Backup>, _, _) = (Vec::new(), 0, Vec::new());
        for backup in self.backups.iter().chain(next) {
            let is_in = |history: &usize| tips.get(*history).is_some_and(|tip| backup.is_in_history_of(tip));
            let known = std::iter::once(current).chain((0..tips.len()).rev()).find(is_in);
            let is_replaced = tips.iter().any(|tip| tip.replaces(backup));
            let is_stale = match known {
                Some(history) if backup.is_behind(tips[history]) => true,
                Some(history) => {
                    // Up to release 0.1.6, new writes made a history from before a restore the current one.
                    let is_in_use = !backup.stale
                        && !backup.lacked_quorum()
                        && (backup.confirmed.is_none() || backup.revision > tips[history].revision);
                    tips[history] = backup;
                    let is_overruled = is_replaced
                        || tips[current].reinstated
                        || tips[current].forked_from(backup).is_some();
                    history != current && !backup.reinstated && (!is_in_use || is_overruled)
                }
                None => {
                    let is_older = |tip: &&Backup| backup.stale || is_replaced || backup.predates(tip);
                    let is_stale = !backup.reinstated && tips.get(current).is_some_and(is_older);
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
        (all, tips)
    }

    /// The backup with the newest data: the last one that is not stale.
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
        let newest = newest.ok_or_else(|| BackupError::NotThere("no backup found".to_owned()))?;
        self.check_unbroken(newest).map(|()| newest)
    }

    /// The last backup and the backup with the newest data; `None` unless the last backup is stale.
    #[must_use]
    pub fn stale_last(&self) -> Option<(&Backup, &Backup)> {
        self.backups.last().zip(self.newest_readable()).filter(|(last, newest)| !std::ptr::eq(*last, *newest))
    }

    pub(in super::super) fn newest_readable(&self) -> Option<&Backup> {
        Some(self.standings().into_iter().rfind(|(_, standing)| !standing.is_stale)?.0)
    }
}

impl Backup {
    /// Whether a recovery has replaced the history of `other` by that of this backup. That holds for the
    /// cluster that was recovered, and for an earlier recovery of the same cluster.
    #[must_use]
    pub(crate) fn replaces(&self, other: &Backup) -> bool {
        let recovered_ms = |backup: &Backup| backup.predecessors.iter().map(|it| it.recovered_ms).max();
        let has_common_origin =
            || other.predecessors.iter().any(|it| self.recovered_ms(&it.stores).is_some());
        self.descends_from(other)
            || recovered_ms(self) > recovered_ms(other) && has_common_origin() && !other.descends_from(self)
    }

    /// Whether this backup records a recovery of the cluster of `other`.
    pub(super) fn descends_from(&self, other: &Backup) -> bool {
        self.recovered_ms(&other.stores).is_some()
    }

    /// The time of the last recovery that this backup records of the cluster with `stores`.
    pub(super) fn recovered_ms(&self, stores: &BTreeMap<u64, u64>) -> Option<u64> {
        let records = self.predecessors.iter().filter(|it| have_common_store(&it.stores, stores));
        records.map(|it| it.recovered_ms).max()
    }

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
    pub(in super::super) fn is_in_history_of(&self, tip: &Backup) -> bool {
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
        let follows = self.forked_from(tip).is_some() || self.replaces(tip);
        tip.forked_from(self).is_some()
            || self.lacked_quorum() && !follows && self.changed_ms < tip.changed_ms
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::super::entry::{Predecessor, empty};
    use super::*;

    /// A revision, then flags: `r` restored, `f` forced, `q` no quorum, `o` by an old release, `l` its last
    /// change is an early one, `!` with `--reinstate`.
    fn backup((number, text): (u64, &str)) -> Backup {
        let store = u64::from(text.contains('r'));
        Backup {
            revision: text[..1].parse().unwrap(),
            changed_ms: if text.contains('l') { 0 } else { number },
            stores: [(1, store), (2, store)].into(),
            forks: text.contains('f').then_some((u64::MAX, 1)).into_iter().collect(),
            reinstated: text.contains('!'),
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
            ("7 3r 8 9", 1, 2, &[2, 4], "the old cluster runs beside the restored one"),
            ("7 3r 7! 8", 1, 4, &[2, 4], "the restore was undone"),
            ("7 3r 7", 1, 2, &[2, 3], "the old directories were only started"),
            ("7 2f 9", 1, 2, &[2, 3], "the lost majority reappears"),
            ("2f 9", 1, 1, &[1, 2], "likewise"),
            ("7o 2ol", 1, 1, &[1, 2], "a lagging survivor of an old release"),
            ("7o 2o", 1, 2, &[2], "a cluster that an old release has forced"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let mut catalogue = Catalogue::open(dir.path()).unwrap();
            for mut next in (1..).zip(made.split(' ')).map(backup) {
                let is_accepted = catalogue.check_newest(&mut next).is_ok();
                catalogue.add(next).unwrap();
                assert_eq!(is_accepted, catalogue.stale_last().is_none(), "{why}");
            }
            assert_eq!(catalogue.newest().unwrap().number, newest, "{why}");
            catalogue.prune(keep, None).unwrap();
            let catalogue = Catalogue::open_read_only(dir.path()).unwrap();
            assert_eq!(catalogue.newest().unwrap().number, newest, "{why}");
            assert_eq!(Vec::from_iter(catalogue.backups().iter().map(|it| it.number)), kept, "{why}");
        }
    }

    /// Clusters and revisions. A is the original, B and later C were recovered from it, and D from B, with a
    /// clock that was behind. R was restored from A, S from B, and E recovered from R. Flags: `!` with
    /// `--reinstate`, `q` no quorum.
    pub(in super::super) fn add_of_cluster(
        catalogue: &mut Catalogue,
        number: u64,
        text: &str,
        encrypts: bool,
    ) {
        let cluster = text.as_bytes()[0];
        let predecessor = |old: u8, recovered_ms| Predecessor {
            stores: [(1, old.into())].into(),
            recovered_ms,
            is_inherited: cluster == b'S',
        };
        let backup = Backup {
            revision: text[1..2].parse().unwrap(),
            changed_ms: if text.contains('q') { 0 } else { number },
            stores: [(1, cluster.into())].into(),
            predecessors: match cluster {
                b'B' | b'S' => vec![predecessor(b'A', 10)],
                b'C' => vec![predecessor(b'A', 20)],
                b'E' => vec![predecessor(b'R', 30)],
                b'D' => vec![predecessor(b'A', 10), predecessor(b'B', 5)],
                _ => Vec::new(),
            },
            imported: cluster != b'A',
            reinstated: text.contains('!'),
            confirmed: Some(!text.contains('q')),
            ..empty(number, number, crate::config::ids::cluster_id(&[1]) ^ u64::from(cluster - b'A'))
        };
        let mut backup = backup.with_format(Vec::new(), encrypts);
        catalogue.admit(&mut backup, false).unwrap();
        catalogue.add(backup.concealed()).unwrap();
    }

    #[test]
    fn a_recovery_replaces_a_history_until_that_is_reinstated() {
        for (made, newest, kept, why) in [
            ("A1 B5 B6 B7", 4, &[1, 4][..], "the old history keeps its newest backup"),
            ("A1 B5 A2 A3 A4", 2, &[2, 5], "the old site goes on"),
            ("A1 B5 A2 B6 B7", 5, &[3, 5], "and its newest backup stays"),
            ("B5 A2 A3", 1, &[1, 3], "it had no backup before"),
            ("A1 B5q", 2, &[1, 2], "the record outranks the time of the last change"),
            ("A1 B5 A2! A3 A4", 5, &[2, 5], "the reinstatement outlasts its backup"),
            ("A1 B5 A1! B6 B7 A2", 6, &[5, 6], "the recovered cluster goes on"),
            ("A1 B5 A2! B6! A3", 4, &[4, 5], "and is reinstated in turn"),
            ("A1 B5 A2!q", 2, &[2, 3], "only a quorum reinstates"),
            ("A3 B5 A2!", 2, &[1, 2, 3], "and only the newest data of its history"),
            ("A1 B5 A2! C7 A3", 4, &[2, 4, 5], "a new recovery ends a reinstatement"),
            ("A1 B5 C7 B6", 3, &[1, 3, 4], "the first attempt boots"),
            ("A1 C7 B5", 2, &[1, 2, 3], "and had no backup before"),
            ("A1 B5 D7 B6 A2", 3, &[3, 4, 5], "descent outranks clocks"),
            ("A1 B5 S6 A2 A3", 3, &[3, 5], "the old site stays stale after a restore"),
            ("S6 A2 A3", 1, &[1, 3], "also in a new location"),
            ("A1 B5 R2 R3 A2 A3", 4, &[4, 6], "and after a restore from before the recovery"),
            ("A1 B5 R2 E7 E8 A2 A3", 5, &[3, 5, 7], "and a recovery of that"),
            ("A1 B5 C7 S6 S7", 5, &[1, 2, 5], "a restore of the first attempt outranks the second"),
            ("A1 B5 S6 B6", 4, &[1, 4], "up to release 0.1.6, new writes undid a restore"),
        ] {
            for encrypts in [false, true] {
                let dir = tempfile::tempdir().unwrap();
                let mut catalogue = Catalogue::open(dir.path()).unwrap();
                for (number, text) in (1..).zip(made.split(' ')) {
                    add_of_cluster(&mut catalogue, number, text, encrypts);
                    catalogue.prune(1, None).unwrap();
                }
                assert_eq!(catalogue.newest().unwrap().number, newest, "{why}");
                assert_eq!(Vec::from_iter(catalogue.backups().iter().map(|it| it.number)), kept, "{why}");
                assert!(
                    catalogue.protected().iter().all(|it| !catalogue.expiring(1, None).contains(it)),
                    "{why}"
                );
            }
        }
    }

    #[test]
    fn retention_by_age_keeps_stale_backups_of_the_period_and_the_newest_data() {
        let dir = tempfile::tempdir().unwrap();
        let mut catalogue = Catalogue::open(dir.path()).unwrap();
        (1..).zip("6 7 2ql 3ql 4ql 5ql".split(' ')).for_each(|it| catalogue.add(backup(it)).unwrap());
        catalogue.prune(1, Some(4)).unwrap();
        assert_eq!(Vec::from_iter(catalogue.backups().iter().map(|it| it.number)), [2, 4, 5, 6]);
    }
}
