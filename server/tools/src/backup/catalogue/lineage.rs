//! Decides which backups belong to the current history and its ancestors: the *lineage*. Every selection of a
//! revision or a time, the search for a deletion, and pruning use [`Catalogue::lineage`]. Only
//! `--at REVISION@BACKUP` reaches another backup.
//!
//! An ancestor is a history that was the current one before a restore, a recovery or a forced start. It ends
//! with the recovery that replaced it, although its cluster may have run on. A recovery that was repeated or
//! taken back is no ancestor.
//!
//! INVARIANT: once a location has the record of a recovery, each later history in it has that record too, unless
//! the operator reinstates the replaced cluster. So pruning never makes a replaced cluster current again.

use super::super::entry::Backup;
use super::{Catalogue, Standing};

/// Maximum number of recoveries that an entry records. The oldest inherited ones are dropped.
const RECOVERIES_MAX: usize = 64;

/// A backup of the current history, or of an ancestor.
#[derive(Debug, Clone, Copy)]
pub(in super::super) struct Relative<'a> {
    pub(in super::super) backup: &'a Backup,
    /// Only a backup of the current history can be stale.
    pub(in super::super) standing: Standing,
    /// Up to this revision, a number certainly means the same data as in the current history; 0 if none does.
    pub(in super::super) shared_revision: i64,
    /// When a recovery replaced its history, in Unix milliseconds; `u64::MAX` if none did.
    pub(in super::super) until_ms: u64,
}

impl Catalogue {
    /// The backups of the current history and of its ancestors, oldest first.
    pub(in super::super) fn lineage(&self) -> Vec<Relative<'_>> {
        let standings = self.standings();
        // The last backup of each history that is not stale, newest first; `None` outside the lineage.
        let mut tips: Vec<(usize, Option<Relative<'_>>)> = Vec::new();
        for &(backup, standing) in standings.iter().rev().filter(|(_, it)| !it.is_stale) {
            if tips.iter().all(|(history, _)| *history != standing.history) {
                let later = Vec::from_iter(tips.iter().filter_map(|(_, tip)| Some(tip.as_ref()?.backup)));
                tips.push((standing.history, relation(backup, standing, &later)));
            }
        }
        let relative = |(backup, standing): (_, Standing)| {
            let tip = tips.iter().find(|(history, _)| *history == standing.history)?.1?;
            (!standing.is_stale || !standing.is_abandoned).then_some(Relative { backup, standing, ..tip })
        };
        standings.into_iter().filter_map(relative).collect()
    }

    /// Adds the recoveries that precede `next` in this location to those that its store records. A store lacks
    /// them if it was restored from an earlier backup, from a snapshot, or by release 0.1.5.
    pub(super) fn pass_on_recoveries(&self, next: &mut Backup) {
        let is_restored = next.imported && next.predecessors.last().is_none_or(|it| it.is_inherited);
        let is_known = |it: &Backup| it.has_store_of(next) || it.descends_from(next);
        let follows_all = is_restored && !self.backups.iter().any(is_known);
        let mut inherited = Vec::new();
        for earlier in self.backups.iter().rev() {
            if follows_all || earlier.has_store_of(next) || next.descends_from(earlier) {
                for record in earlier.predecessors.iter().rev() {
                    if !inherited.iter().chain(&next.predecessors).any(|it| record.is_same_recovery(it)) {
                        inherited.push(record.clone());
                    }
                }
            }
        }
        inherited.truncate(RECOVERIES_MAX.saturating_sub(next.predecessors.len()));
        next.predecessors.splice(..0, inherited.into_iter().rev());
    }
}

/// How the history that ends with `tip` relates to the `later` ones of the lineage, of which the first is the
/// current one. `None` if it is no ancestor.
fn relation<'a>(tip: &'a Backup, standing: Standing, later: &[&Backup]) -> Option<Relative<'a>> {
    let is_overruled = |heir: &&Backup| {
        let was_repeated = heir.replaces(tip) && !heir.descends_from(tip);
        was_repeated || heir.reinstated && (tip.replaces(heir) || tip.forked_from(heir).is_some())
    };
    let recovered_ms = later.iter().filter_map(|heir| heir.recovered_ms(&tip.stores)).max();
    (!later.iter().any(is_overruled)).then(|| Relative {
        backup: tip,
        standing,
        shared_revision: later.first().map_or(i64::MAX, |newest| newest.forked_from(tip).unwrap_or(0)),
        until_ms: recovered_ms.filter(|ms| !tip.reinstated || *ms > tip.made_ms).unwrap_or(u64::MAX),
    })
}

#[cfg(test)]
mod tests {
    use super::super::histories::tests::add_of_cluster;
    use super::*;

    #[test]
    fn the_lineage_has_the_ancestors_up_to_their_recovery() {
        for (made, want, why) in [
            ("A1 A2", "1 2", "one history"),
            ("A2 A1q", "1 2", "a member of it that lags"),
            ("A1 B5 A2", "1<10 2", "the old site goes on"),
            ("A1 A2 B5 D7", "1<10 2<10 3<5 4", "two generations"),
            ("A1 B5 C7", "1<20 3", "a recovery was repeated"),
            ("A1 B5 A2!", "1 3", "or taken back"),
            ("A1 R1", "1 2", "a restore"),
            ("A1 B5 S6 A2", "1<10 2 3", "a restore after a recovery"),
        ] {
            for encrypts in [false, true] {
                let dir = tempfile::tempdir().unwrap();
                let mut catalogue = Catalogue::open(dir.path()).unwrap();
                (1..)
                    .zip(made.split(' '))
                    .for_each(|(n, it)| add_of_cluster(&mut catalogue, n, it, encrypts));
                let text = |it: &Relative<'_>| match it.until_ms {
                    u64::MAX => it.backup.number.to_string(),
                    ms => format!("{}<{ms}", it.backup.number),
                };
                assert_eq!(Vec::from_iter(catalogue.lineage().iter().map(text)).join(" "), want, "{why}");
            }
        }
    }
}
