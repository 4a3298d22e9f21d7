//! Merges the data directories of stopped members, one from each replica set, into a new store. It needs no
//! quorum.
//!
//! The reference for all members is the newest log of the home group among them: by term, then by index, as
//! an election would choose. Each member's store is replayed along that log until it lacks a write of its own
//! set (`survivor`), so the stores may end at different revisions. The new store holds either the history up
//! to the lowest of those revisions, or each set's newest keys without history. `recovery` writes the
//! store of a member instead of a backup.

mod recovery;
mod survivor;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use engine::disk::Disk;
use engine::{KeyRange, Options};
use sorted::{DynSort as _, VecMap, VecSet};

use super::Archive;
use super::sets::{holding_sets, merge_histories};
use crate::consensus::StoredState;
use crate::local::identity::Identity;
use crate::read::GrantedLease;
use crate::state::{HomeState, Predecessor};
use crate::transfer::import::Import;
use crate::types::sets::SetId;
use crate::types::{Error, Result};
pub use recovery::{RecoverOptions, Recovery};
use survivor::Survivor;

/// The replayed stores of stopped members, from which an offline backup or a recovery is made.
pub struct Survivors {
    /// The surviving members, the most up to date first. Never empty.
    all: Vec<Survivor>,
    /// The state at the end of the newest home log.
    end: HomeState,
}

/// Describes the contents and the losses of a store that was made from [`Survivors`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Recovered {
    /// The recovered store's newest revision.
    pub revision: i64,
    /// The oldest revision that can be read from the recovered store.
    pub oldest: i64,
    /// The highest revision in any survivor's log. Lost members may have issued higher ones.
    pub highest: i64,
    /// The latest wall-clock time of a batch; see [`Archive::wall_time_ms`].
    pub wall_time_ms: u64,
    /// The store ID of each member; see [`Archive::stores`].
    pub stores: BTreeMap<u64, u64>,
    /// Whether the cluster began with a restore or an import; see [`Archive::was_imported`].
    pub was_imported: bool,
    /// Each `--force-new-cluster` in the cluster's history; see [`Archive::forks`].
    pub forks: BTreeMap<u64, i64>,
    /// The clusters that the survivors' cluster has replaced; see [`Archive::predecessors`].
    pub predecessors: Vec<Predecessor>,
    /// For each set, the revision up to which its survivor has every write; `None` without a survivor.
    pub sets: BTreeMap<SetId, Option<i64>>,
    /// Number of transactions in the survivors' group logs beyond the revisions in `sets`. They are left out.
    pub unapplied: u64,
    /// Key ranges that are missing from the recovered store, since no survivor owned them.
    pub lost: Vec<KeyRange>,
    /// Number of keys that are left out, since their lease ended after their set's revision.
    pub revoked_keys: u64,
}

impl Survivors {
    /// Opens and replays the data directories `disks`, each paired with a name for error messages. This
    /// writes to them, so pass copies or [shadows](engine::disk::ShadowDisk).
    ///
    /// # Errors
    /// [`Error::SetChange`] unless the directories belong to one cluster and to different sets;
    /// [`Error::Storage`], naming the directory.
    pub fn open(disks: Vec<(String, Arc<dyn Disk>)>, options: &Options) -> Result<Survivors> {
        let open =
            |(name, disk): (String, _)| Survivor::open(&name, disk, options.clone()).map_err(within(&name));
        let mut all: Vec<Survivor> = disks.into_iter().map(open).collect::<Result<_>>()?;
        let newest = all.iter().max_by_key(|it| it.last()).filter(|it| it.last().1 > 0);
        let newest = newest.ok_or_else(|| Error::SetChange("no directory has any data".to_owned()))?;
        let from = all.iter().map(|it| it.state.index).fold(u64::MAX, u64::min);
        let (end, terms) = newest.read_to_end(from).map_err(within(&newest.name))?;
        check_members(&all, newest, &end).map_err(Error::SetChange)?;
        for survivor in &mut all {
            survivor.agree_with(&terms).map_err(within(&survivor.name))?;
        }
        for _ in 0..all.len() {
            let mut survivor = all.remove(0);
            survivor.replay(&all).map_err(within(&survivor.name))?;
            all.push(survivor);
        }
        all.dyn_sort_by_key(|it| Reverse((it.state.index, it.state.own_set)));
        Ok(Survivors { all, end })
    }

    /// The ID of the survivors' cluster.
    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        self.all[0].identity.origin.cluster_id
    }

    /// Writes a new store with the history up to the newest revision for which every set has all writes.
    ///
    /// # Errors
    /// [`Error::SetChange`] if a set is missing, or has compacted that revision; [`Error::Storage`].
    pub fn write_consistent(self, target: (Arc<dyn Disk>, Options, Identity)) -> Result<Recovered> {
        let (archive, report) = self.into_archive("--from-data-dir", "pass --newest-keys")?;
        archive.restore(archive.revision(), Default::default(), target, &mut || ())?;
        Ok(report)
    }

    /// The history up to the newest revision for which every set has all writes. Errors name `flag` as the
    /// way to add a directory, and `newest_keys` as the way to do without consistency.
    fn into_archive(mut self, flag: &str, newest_keys: &str) -> Result<(Archive, Recovered)> {
        let report = self.report()?;
        let Survivor { engine, state: mut home, name, .. } = self.all.pop().expect("there is a survivor");
        if let Some(set) = holding_sets(&home).find(|set| !matches!(report.sets.get(set), Some(Some(_)))) {
            return Err(Error::SetChange(format!(
                "no directory is of replica set {set}; add one with {flag}, or {newest_keys} to do without its keys"
            )));
        }
        let others: Vec<_> = self.all.into_iter().map(|it| it.engine).collect();
        let compacted =
            others.iter().chain([&engine]).map(|it| it.compacted()).fold(home.compacted, i64::max);
        if compacted > home.revision {
            return Err(Error::SetChange(format!(
                "the directories have no revision in common: {name} ends at revision {}, but the history is compacted at {compacted}; \
                 {newest_keys} to take each replica set's newest keys",
                home.revision
            )));
        }
        home.compacted = compacted;
        let stored = StoredState { home, ..StoredState::default() };
        let archive = Archive { engine, others, stored, compression: Default::default(), set_quota_bytes: 0 };
        archive.engines().for_each(|engine| engine.compact(compacted));
        let report = Recovered {
            revision: archive.revision(),
            oldest: archive.oldest(),
            wall_time_ms: archive.wall_time_ms(),
            ..report
        };
        Ok((archive, report))
    }

    /// Writes a new store without history. Each key comes from the survivor that owned it last; leases, users
    /// and roles are the newest. The cluster may never have been in that state.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn write_newest(
        self,
        (disk, options, identity): (Arc<dyn Disk>, Options, Identity),
    ) -> Result<Recovered> {
        let (mut report, end) = (Recovered { lost: self.lost(), ..self.report()? }, &self.end);
        let leases = end.leases.iter().map(|(id, lease)| GrantedLease {
            id,
            ttl_seconds: lease.ttl_seconds,
            left_seconds: lease.ttl_seconds,
        });
        let leases: Vec<_> = leases.collect();
        let mut import = Import::begin(disk, options, identity, end.revision, &leases, end.auth.accounts())?;
        import.inherit(end);
        // After a compaction past all transfers, a history has just the live keys, including adopted ones.
        let engines = || self.all.iter().map(|it| &it.engine);
        let past = engines().map(|it| it.compacted().max(it.revision())).fold(end.revision, i64::max) + 1;
        for engine in engines() {
            engine.apply(&[], past);
            engine.compact(past);
        }
        merge_histories(engines(), past, &mut import, |import, source, change, _| {
            if change.deleted || self.source_of(&change.pair.key) != Some(source) {
                return Ok(());
            }
            if change.pair.lease != 0 && end.leases.get(change.pair.lease).is_none() {
                report.revoked_keys += 1;
                return Ok(());
            }
            import.add(change)
        })?;
        import.finish(Default::default())?;
        Ok(report)
    }

    /// The index in `all` of the survivor that owned `key` last.
    fn source_of(&self, key: &[u8]) -> Option<usize> {
        self.all.iter().position(|it| it.owns(key))
    }

    fn lost(&self) -> Vec<KeyRange> {
        let starts: VecSet<_> =
            self.all.iter().flat_map(|it| it.state.ranges.all()).map(|(keys, _)| keys.start).collect();
        let mut lost: Vec<KeyRange> = Vec::new();
        for start in starts {
            match (self.source_of(&start), lost.last_mut().filter(|last| last.end.is_none())) {
                (Some(_), Some(open)) => open.end = Some(start),
                (None, None) => lost.push(KeyRange { start, end: None }),
                _ => {}
            }
        }
        lost
    }

    /// Builds the recovery report for a store without history, whose only revision is the highest in the
    /// survivors' logs.
    fn report(&self) -> Result<Recovered> {
        let end = &self.end;
        let mut sets: VecMap<_, _> = end.sets.ids().map(|set| (set, None)).collect();
        sets.extend(self.all.iter().map(|it| (it.state.own_set, Some(it.state.revision))));
        Ok(Recovered {
            revision: end.revision,
            oldest: end.revision,
            highest: end.revision,
            wall_time_ms: end.wall_time_ms,
            stores: end.member_stores().into(),
            was_imported: end.imported,
            forks: end.forks().into(),
            predecessors: end.predecessors.clone(),
            sets: sets.into(),
            unapplied: self
                .all
                .iter()
                .map(|it| it.unapplied().map_err(within(&it.name)))
                .sum::<Result<u64>>()?,
            ..Recovered::default()
        })
    }
}

/// Checks that the survivors belong to different sets of `newest`'s cluster, whose state is `end`.
fn check_members(all: &[Survivor], newest: &Survivor, end: &HomeState) -> std::result::Result<(), String> {
    for Survivor { name, identity, .. } in all.iter().filter(|it| it.identity != newest.identity) {
        let (id, wanted) = (identity.origin.cluster_id, newest.identity.origin.cluster_id);
        let how = if id != wanted {
            format!("with the IDs {id:x} and {wanted:x}")
        } else if end.stores.get(&identity.origin.member_id).is_some_and(|store| *store != identity.store_id)
        {
            "which were founded with the same flags".to_owned()
        } else {
            continue;
        };
        return Err(format!(
            "{name} and {} are of different clusters, {how}; pass directories of one cluster",
            newest.name
        ));
    }
    let mut names = VecMap::new();
    for Survivor { name, state: HomeState { own_set, .. }, .. } in all {
        if end.sets.has_removed(*own_set) {
            return Err(format!("{name} is of replica set {own_set}, which was removed; leave it out"));
        }
        if let Some(other) = names.insert(own_set, name) {
            return Err(format!(
                "{other} and {name} are both of replica set {own_set}; pass one directory of each set"
            ));
        }
    }
    Ok(())
}

/// Returns a function that adds the directory `name` to an error.
fn within(name: &str) -> impl Fn(Error) -> Error {
    move |error| match error {
        Error::Storage(reason) => Error::Storage(format!("{name}: {reason}")),
        error => Error::Storage(format!("{name}: {error}")),
    }
}
