//! Writes the store with which one survivor continues as a new cluster.
//!
//! The survivor keeps its member ID and its URLs. The lower half of the cluster ID changes, so every release
//! rejects connections between the two histories. The upper half stays, since it ties the cluster to its
//! backup location.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::Options;
use engine::disk::Disk;

use super::super::Archive;
use super::super::sets::merge_histories;
use super::{Recovered, Survivors};
use crate::local::{Identity, Lineage, Origin};
use crate::transfer::import::{Import, bumped};
use crate::types::request::{Alarm, AlarmKind, Member};
use crate::types::{Error, Result};

/// Describes the store of a recovered cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    /// The part of the old history that it has.
    pub kept: Recovered,
    /// When the last write that it has was proposed, in Unix milliseconds; `None` if the log no longer tells.
    pub last_write_ms: Option<u64>,
    /// The new cluster's first revision.
    pub revision: i64,
    /// The new cluster's only member.
    pub member: Member,
}

impl Survivors {
    /// Writes a store for the member in `old`, one of the survivors, into the empty `disk`. It has the keys
    /// of all sets, at the newest revision that they have in common. Unless `bump` is 0, its revision is that
    /// much above any in the survivors' logs, and is compacted. The new IDs are derived from `seed`.
    ///
    /// # Errors
    /// [`Error::SetChange`] as for [`Survivors::write_consistent`]; [`Error::Malformed`] if the revision
    /// would be too high; [`Error::NoSpace`]; [`Error::Storage`].
    pub fn recover(
        self,
        old: &dyn Disk,
        (disk, options): (Arc<dyn Disk>, Options),
        bump: u64,
        seed: u64,
        progress: &mut dyn FnMut(),
    ) -> Result<Recovery> {
        let former = Identity::load(old)?.ok_or(Error::MemberNotFound)?.origin;
        let member = self.end.members.values().chain(&former.members).find(|it| it.id == former.member_id);
        let member = Member { is_learner: false, ..member.ok_or(Error::MemberNotFound)?.clone() };
        // Its groups are in the state, so it is not held to a founder's `--raft-groups`.
        let mut origin = Origin { founds: false, ..Origin::alone(former.cluster_id, member.clone()) };
        origin.begins_with(crc32fast::hash(&seed.to_le_bytes()));
        let mut former_clusters = Lineage::load(old)?.former_clusters;
        former_clusters.insert(former.cluster_id);
        Lineage { former_clusters, ..Lineage::default() }.store(&*disk)?;

        // A copy of data that is known to differ is no better.
        let corrupt = |member| Alarm { member, kind: AlarmKind::Corrupt };
        let is_corrupt =
            self.all.iter().any(|it| self.end.alarms.contains(&corrupt(it.identity.origin.member_id)));
        let (archive, kept) =
            self.into_archive("--data-dir", "restore a `keelson backup --from-data-dir --newest-keys`")?;
        let mut home = archive.stored.home.successor(member.id);
        if bump > 0 {
            archive.engines().for_each(|engine| engine.compact(kept.revision));
            home.compacted = bumped(kept.highest, bump)?;
        } else if archive.stored.home.compacted > 0 {
            home.compacted = archive.stored.home.compacted;
        }
        let revision = kept.revision.max(home.compacted);

        let dictionaries = archive.engines().flat_map(|engine| engine.dictionaries()).map(|it| (it.id(), it));
        let dictionaries: BTreeMap<_, _> =
            dictionaries.filter(|(id, _)| *id <= home.dictionaries.highest).collect();
        let target = (disk, options, Identity::new(origin, seed));
        let mut import = Import::begin_successor(target, home, dictionaries.into_values())?;
        merge_histories(archive.engines(), kept.revision, &mut import, |import, _, change, frame| {
            progress();
            import.add_stored(change, frame.map(|(stored, compression)| (stored.into(), compression)))
        })?;
        import.finish_successor(is_corrupt.then_some(corrupt(member.id)).as_slice())?;
        Ok(Recovery { last_write_ms: last_write_ms(&archive), kept, revision, member })
    }
}

/// When the archive's newest revision was proposed. `None` if that entry is purged, corrupt or imported.
fn last_write_ms(archive: &Archive) -> Option<u64> {
    let (mut revision, mut time_ms) = (archive.stored.home.history.front()?.point.revision, 0);
    let walked = archive.walk(|step| {
        if step.revision > revision {
            (revision, time_ms) = (step.revision, step.wall_time_ms);
        }
    });
    (walked.is_ok() && time_ms > 0).then_some(time_ms)
}
