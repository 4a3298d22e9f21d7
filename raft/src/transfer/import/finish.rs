//! Completes an import: raises the revision, ends the old sessions, stores the policies, and derives the
//! cluster ID.
//!
//! The upper half of a cluster ID comes from the founders' flags, and ties the cluster to its backup location.
//! A cluster that has grown, or was switched from etcd, has an ID that its present flags do not give. So a
//! restored cluster keeps that half if it has one of its source's peer URLs. A copy on other hosts does not,
//! and so cannot take the location over.

use crc32fast::hash;

use super::Import;
use crate::local::has_same_flags;
use crate::local::identity::Origin;
use crate::state::{HomeState, Note, Policies, Predecessor, Source};
use crate::types::request::Alarm;
use crate::types::{Bump, Error, FormatVersion, Past, Result};

/// Highest revision that a bump may lead to; it leaves room for any number of writes.
const BUMPED_REVISION_MAX: i64 = 1 << 62;

/// How a new store differs from its source. The default is an exact copy.
#[derive(Debug, Clone, Copy, Default)]
pub struct FinishOptions {
    /// How far the revision is raised. Keys keep their revisions.
    pub bump: Bump,
    /// The ID of the source's cluster; 0 if it is unknown.
    pub source_cluster_id: u64,
    /// Whether to leave out the range policy's pins to groups that the new cluster lacks.
    pub drops_unusable_pins: bool,
}

/// What a new store takes from its source at the end of the import.
#[derive(Default)]
pub(super) struct Inherited {
    past: Past,
    policies: Policies,
    lineage: Vec<Predecessor>,
    peer_urls: Vec<String>,
}

impl Import {
    /// Gives the new store the policies, the lineage and the ended sessions of the store whose state is
    /// `source`.
    pub(in crate::transfer) fn inherit(&mut self, source: &HomeState) {
        // A clean or offline backup is itself an import, and has no members.
        let peer_urls = if source.members.is_empty() {
            source.source.peer_urls.clone()
        } else {
            source.members.values().flat_map(|member| member.peer_urls.clone()).collect()
        };
        let (past, policies, lineage) = (source.past(), source.policies(), source.inherited_lineage());
        self.inherited = Inherited { past, policies, lineage, peer_urls };
        let has_ended = |id| source.leases.get(id).is_some_and(|lease| lease.is_session_ended);
        self.stored.home.leases.end_sessions(has_ended);
    }

    /// Gives the new store these policies.
    #[must_use]
    pub fn with_policies(mut self, policies: Policies) -> Import {
        self.inherited.policies = policies;
        self
    }

    /// Completes the store: all data is durable, and a member can start on the directory. Returns its revision.
    ///
    /// # Errors
    /// [`Error::Malformed`] if the revision would exceed 2^62; [`Error::Storage`].
    pub fn finish(mut self, options: FinishOptions) -> Result<i64> {
        let Inherited { past, policies, lineage, peer_urls } = std::mem::take(&mut self.inherited);
        self.end_changes()?;
        self.bump(options.bump, past)?;
        if self.identity.origin.members.iter().any(|member| member.is_learner) {
            // With its members in the state, the store is not `Unstarted`. Release 26b16b3 would make all
            // members of such a store voters.
            for member in &self.identity.origin.members {
                self.batch.note(&Note::MemberUpdate(member.clone()).encode());
            }
            self.end_batch()?;
        }
        self.stored.home.dictionaries.retire_in(&self.engine);
        self.store_policies(policies, options);
        self.stored.home.cluster_version = self.stored.home.cluster_version.max(FormatVersion::OLDEST);
        self.identity.require_format(FormatVersion::OLDEST);
        // The checksum covers leases, users, roles and policies. It omits the records of the store's origin.
        self.checksum.update(&self.stored.encode());
        if self.identity.bump_above.is_empty() {
            // The state does not show a pending bump, and a member that awaits one must reject a member that does not.
            self.checksum.update(b"final revision");
        }
        let home = &mut self.stored.home;
        (home.imported, home.predecessors) = (true, lineage);
        home.source = Source { cluster_id: options.source_cluster_id, peer_urls };
        self.flush()?;
        self.engine.rewrite_manifest()?;
        self.engine.log().note_end()?;
        derive_cluster_id(
            &mut self.identity.origin,
            &self.stored.home.source,
            self.checksum.clone().finalize(),
        );
        self.identity.store(&*self.disk)?;
        Ok(self.stored.home.revision)
    }

    /// Completes the store of a cluster's only member, which continues with the same data and cluster ID. The
    /// member is recorded in the state, so the store does not count as [`super::Unstarted`].
    pub(crate) fn finish_as_same_member(mut self, alarms: &[Alarm]) -> Result<()> {
        self.end_changes()?;
        let members = self.identity.origin.members.iter().cloned().map(Note::MemberUpdate);
        for note in members.chain(alarms.iter().copied().map(Note::AlarmRaise)) {
            self.batch.note(&note.encode());
        }
        self.settle()?;
        self.engine.rewrite_manifest()?;
        self.engine.log().note_end()?;
        self.identity.store(&*self.disk)
    }

    /// Raises the revision above `past`, or leaves that to the first leader.
    fn bump(&mut self, bump: Bump, past: Past) -> Result<()> {
        if bump == Bump::By(0) {
            return Ok(());
        }
        let home = &mut self.stored.home;
        home.leases.end_sessions(|_| true);
        let past = Past { highest: bumped(past.highest.max(home.revision), 0)?, ..past };
        home.compacted = match bump {
            Bump::By(amount) => bumped(home.revision, amount)?,
            Bump::AtStart(other) => {
                self.identity.bump_above = [past].into_iter().chain(other).collect();
                return Ok(());
            }
        };
        // Revisions are counted along the log, so the history starts again after the gap.
        home.history.clear();
        self.begin_history()
    }

    fn store_policies(&mut self, Policies { admission, ranges }: Policies, options: FinishOptions) {
        self.stored.home.policy = admission;
        if let Some(mut policy) = ranges {
            let groups = self.identity.origin.division.groups;
            policy.pins.retain(|pin| pin.group < groups || !options.drops_unusable_pins);
            self.stored.home.ranges.automatic.set_policy(Box::new(policy));
        }
    }
}

/// Turns the cluster ID that the flags give into that of a cluster whose data has `checksum`.
pub(super) fn derive_cluster_id(origin: &mut Origin, source: &Source, checksum: u32) {
    let mut urls = origin.members.iter().flat_map(|member| &member.peer_urls);
    let continues = source.cluster_id != 0 && urls.any(|url| source.peer_urls.contains(url));
    if continues && !has_same_flags(origin.cluster_id, source.cluster_id) {
        // Members with different flags must still reject each other.
        origin.cluster_id = source.cluster_id >> 32 << 32 | u64::from(hash(&origin.cluster_id.to_le_bytes()));
    }
    origin.begins_with(checksum);
}

/// `revision` plus `bump`.
pub(in crate::transfer) fn bumped(revision: i64, bump: u64) -> Result<i64> {
    let bumped = revision.checked_add_unsigned(bump).filter(|bumped| *bumped <= BUMPED_REVISION_MAX);
    bumped.ok_or_else(|| {
        Error::Malformed(format!("revision {revision} plus {bump} exceeds {BUMPED_REVISION_MAX}"))
    })
}
