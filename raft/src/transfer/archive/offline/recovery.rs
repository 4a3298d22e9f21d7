//! Writes the store with which one survivor continues as a new cluster.
//!
//! The survivor keeps its member ID and its URLs. The lower half of the cluster ID changes, so every release
//! rejects connections between the two histories. The upper half stays, since it ties the cluster to its
//! backup location. A REHEARSAL changes both halves and records no predecessor, so the old members and their
//! backups take it for an unrelated cluster.

use std::sync::Arc;

use engine::Options;
use engine::disk::Disk;
use sorted::VecMap;

use super::super::Archive;
use super::super::sets::merge_histories;
use super::{Recovered, Survivors};
use crate::local::{Identity, Lineage, Origin};
use crate::state::{Auth, Predecessor};
use crate::transfer::import::{Import, bumped};
use crate::types::request::{Alarm, AlarmKind, Member};
use crate::types::{Error, Result};

/// The choices of a recovery.
#[derive(Debug, Clone, Copy, Default)]
pub struct RecoverOptions {
    /// Added to the highest revision in the survivors' logs; 0 keeps the history. `None` derives the
    /// new revision from `now_ms`.
    pub bump: Option<u64>,
    /// The wall clock, in Unix milliseconds.
    pub now_ms: u64,
    /// The new IDs are derived from it.
    pub seed: u64,
    /// Makes a cluster that does not replace the old one: it neither stops the old members, nor fits their
    /// backup location.
    pub is_rehearsal: bool,
}

/// Describes the store of a recovered cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    /// The part of the old history that it has.
    pub kept: Recovered,
    /// When the last write that it has was proposed, in Unix milliseconds; `None` if the log no longer tells.
    pub last_write_ms: Option<u64>,
    /// The new cluster's first revision.
    pub revision: i64,
    /// The new cluster's only member.
    pub member: Member,
    /// Whether the default bump may not exceed that of an earlier recovery, because the clock is wrong or the
    /// revision is too high.
    pub is_bump_unreliable: bool,
}

impl Survivors {
    /// Writes a store for the member in `old`, one of the survivors, into the empty `disk`. It has the keys
    /// of all sets, at the newest revision that they have in common.
    ///
    /// # Errors
    /// [`Error::SetChange`] as for [`Survivors::write_consistent`]; [`Error::Malformed`] if the revision
    /// would be too high; [`Error::NoSpace`]; [`Error::Storage`].
    pub fn recover(
        self,
        old: &dyn Disk,
        (disk, options): (Arc<dyn Disk>, Options),
        how: RecoverOptions,
        progress: &mut dyn FnMut(),
    ) -> Result<Recovery> {
        let Identity { origin: former, store_id, .. } = Identity::load(old)?.ok_or(Error::MemberNotFound)?;
        let member = self.end.members.values().chain(&former.members).find(|it| it.id == former.member_id);
        let member = Member { is_learner: false, ..member.ok_or(Error::MemberNotFound)?.clone() };
        // Its groups are in the state, so it is not held to a founder's `--raft-groups`.
        let mut origin = Origin { founds: false, ..Origin::alone(former.cluster_id, member.clone()) };
        let checksum = crc32fast::hash(&how.seed.to_le_bytes());
        origin.begins_with(checksum);
        if how.is_rehearsal {
            origin.cluster_id ^= u64::from(checksum.max(1)) << 32;
        } else {
            let mut former_clusters = Lineage::load(old)?.former_clusters;
            former_clusters.insert(former.cluster_id);
            Lineage { former_clusters, ..Lineage::default() }.store(&*disk)?;
        }

        let default = self.end.past().target(how.now_ms);
        let bump = how.bump.unwrap_or(default.bump);
        let peers = self.end.members.values().filter(|it| it.id != member.id).cloned().collect();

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
        let mut stores = kept.stores.clone();
        stores.insert(member.id, store_id);
        home.add_predecessor(Predecessor {
            cluster_id: former.cluster_id,
            stores,
            survivor: member.id,
            peers,
            next_revision: revision,
            recovered_ms: default.time_ms,
        });
        if how.is_rehearsal {
            home.predecessors.clear();
        }

        let dictionaries = archive.engines().flat_map(|engine| engine.dictionaries()).map(|it| (it.id(), it));
        let dictionaries: VecMap<_, _> =
            dictionaries.filter(|(id, _)| *id <= home.dictionaries.highest).collect();
        let target = (disk, options, Identity::new(origin, how.seed));
        let mut import = Import::begin_successor(target, home, dictionaries.into_values())?;
        merge_histories(archive.engines(), kept.revision, &mut import, |import, _, change, frame| {
            progress();
            import.add_stored(change, frame.map(|(stored, compression)| (stored.into(), compression)))
        })?;
        import.finish_successor(is_corrupt.then_some(corrupt(member.id)).as_slice())?;
        let is_bump_unreliable = how.bump.is_none() && !default.is_ordered;
        Ok(Recovery { last_write_ms: last_write_ms(&archive), kept, revision, member, is_bump_unreliable })
    }

    /// Describes each kind of change that this recovered member has logged since it began at `revision`, with
    /// the data of `before`. Empty if it can go back to `before` without a loss.
    #[must_use]
    pub fn changes_since_recovery(&self, before: &Survivors, revision: i64) -> Vec<String> {
        let (now, then, me) = (&self.end, &before.end, self.all[0].identity.origin.member_id);
        let writes = format!("keys were written up to revision {}", now.revision);
        let changes = [
            (now.revision > revision, writes.as_str()),
            (now.leases.iter().any(|(id, _)| then.leases.get(id).is_none()), "leases were granted"),
            (now.auth.accounts() != Auth::of(then.auth.accounts()).accounts(), "users or roles were changed"),
            (now.policy != then.policy, "the policy was changed"),
            (now.members.keys().chain(now.removed.keys()).any(|id| *id != me), "members were added"),
        ];
        changes.into_iter().filter(|(has_changed, _)| *has_changed).map(|(_, text)| text.to_owned()).collect()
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
