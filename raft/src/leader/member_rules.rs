//! Validates membership changes on the leader, by etcd's rules.
//!
//! The strict reconfiguration checks count the members that have started, and those that have been connected
//! continuously for a while, so that an operator's mistake cannot cost the quorum. They can be disabled. The
//! rule that at least one voter must remain cannot.

use std::time::Duration;

use sorted::VecMap;

use crate::consensus::Progress;
use crate::local::MemberRules;
use crate::state::Note;
use crate::types::request::{Member, MemberChange};
use crate::types::sets::SetId;
use crate::types::{Error, Result};

/// How long a member must have been connected to count as healthy.
const HEALTHY_AFTER: Duration = Duration::from_secs(5);
/// Maximum number of standbys in a replica set. The second lets an operator replace one without a gap.
const STANDBYS_MAX: usize = 2;

/// The cluster state against which a membership change is validated.
pub(crate) struct Situation<'a> {
    /// The members of the replica set that is being changed. Quorums and the limit on learners are computed
    /// within this set.
    pub(crate) members: &'a VecMap<u64, Member>,
    /// The members of all sets.
    pub(crate) all: &'a VecMap<u64, Member>,
    /// The removed members.
    pub(crate) removed: &'a VecMap<u64, Vec<String>>,
    /// The ID of the leader, which validates the change.
    pub(crate) leader: u64,
    /// How long the leader has been connected to a member.
    pub(crate) connected_for: &'a dyn Fn(u64) -> Option<Duration>,
    /// A member's replication progress.
    pub(crate) progress: &'a dyn Fn(u64) -> Option<Progress>,
    pub(crate) rules: MemberRules,
}

/// Validates a membership change, and returns the note to log.
///
/// # Errors
/// The membership variant of [`Error`] that says why the change is invalid.
pub(crate) fn judge(situation: &Situation<'_>, change: &MemberChange) -> Result<Note> {
    match change {
        MemberChange::Add(member) => situation.add(member),
        MemberChange::Remove(id) => situation.remove(*id),
        MemberChange::Promote(id) => situation.promote(*id),
        MemberChange::Move { id, peer_urls } => {
            let member = situation.member(*id)?;
            situation.check_urls(peer_urls, *id)?;
            Ok(Note::MemberUpdate(Member { peer_urls: peer_urls.clone(), ..member.clone() }))
        }
    }
}

/// The error for a membership change in a replica set without a quorum. Its groups could never commit the
/// change, and removing a member could not restore their quorum.
pub(crate) fn set_without_quorum(set: SetId) -> Error {
    Error::SetChange(format!(
        "replica set {set} has no quorum, so its members cannot change; restart them or restore their network. If most of them have lost \
         their data, stop the cluster, and run `keelson recover` with one data directory of each set"
    ))
}

/// Whether `started` members are a majority of `voters`.
fn is_majority(started: usize, voters: usize) -> bool {
    started > voters / 2
}

impl Situation<'_> {
    fn member(&self, id: u64) -> Result<&Member> {
        self.members.get(&id).ok_or(Error::MemberNotFound)
    }

    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| !member.is_learner)
    }

    /// The number of voters that have started, and so published their names.
    fn started(&self) -> usize {
        self.voters().filter(|member| !member.name.is_empty()).count()
    }

    /// The number of voters that have been connected for long enough to count as healthy, including the
    /// leader.
    fn healthy(&self) -> usize {
        let is_healthy = |id| (self.connected_for)(id).is_some_and(|time| time > HEALTHY_AFTER);
        self.voters().filter(|member| member.id == self.leader || is_healthy(member.id)).count()
    }

    fn check_urls(&self, urls: &[String], id: u64) -> Result<()> {
        let mut others = self.all.values().filter(|member| member.id != id);
        let is_taken = others.any(|member| member.peer_urls.iter().any(|url| urls.contains(url)));
        if is_taken { Err(Error::PeerUrlTaken) } else { Ok(()) }
    }

    fn add(&self, member: &Member) -> Result<Note> {
        let voters = self.voters().count();
        if self.rules.strict {
            // A single-member cluster may always add a member.
            let may_start = voters == 1 && self.started() == 1;
            if !member.is_learner && !may_start && !is_majority(self.started(), voters + 1) {
                return Err(Error::NotEnoughMembers);
            }
            if voters > 1 && !is_majority(self.healthy(), voters + 1) {
                return Err(Error::Unhealthy);
            }
        }
        if self.removed.contains_key(&member.id) {
            return Err(Error::MemberNotFound);
        }
        if self.all.contains_key(&member.id) {
            return Err(Error::MemberExists);
        }
        self.check_urls(&member.peer_urls, member.id)?;
        let standbys = self.members.values().filter(|member| member.is_standby()).count();
        if member.is_standby() && standbys >= STANDBYS_MAX {
            return Err(Error::SetChange(format!(
                "a replica set can have at most {STANDBYS_MAX} standbys; remove one with `etcdctl member remove`"
            )));
        }
        let learners = self.members.len() - voters - standbys;
        if member.is_learner && !member.is_standby() && learners >= self.rules.learners_max {
            return Err(Error::TooManyLearners);
        }
        let Member { id, peer_urls, is_learner, .. } = member.clone();
        Ok(Note::MemberUpdate(Member { id, peer_urls, is_learner, ..Member::default() }))
    }

    fn remove(&self, id: u64) -> Result<Note> {
        let others = self.voters().filter(|member| member.id != id).count();
        if others == 0 {
            return Err(Error::NotEnoughMembers);
        }
        let is_learner = self.members.get(&id).is_some_and(|member| member.is_learner);
        if self.rules.strict && !is_learner {
            let stays = |member: &&Member| member.id != id && !member.name.is_empty();
            if !is_majority(self.voters().filter(stays).count(), others) {
                return Err(Error::NotEnoughMembers);
            }
            // Removing a member that is down cannot cost the quorum.
            let is_there = id == self.leader || (self.connected_for)(id).is_some();
            if is_there && self.healthy() < 2 + (self.voters().count() - 1) / 2 {
                return Err(Error::Unhealthy);
            }
        }
        self.member(id)?;
        Ok(Note::MemberRemove { member: id })
    }

    fn promote(&self, id: u64) -> Result<Note> {
        let member = self.member(id)?;
        if member.is_standby() {
            return Err(Error::SetChange(format!(
                "member {id:x} is a standby, and cannot become a voter of this cluster; remove it and add it as a \
                 member, or run `keelson recover` on it if the voters are lost"
            )));
        }
        // Nine tenths of the log, as in etcd.
        let is_ready = (self.progress)(id).is_some_and(|progress| progress.has * 10 >= progress.last * 9);
        if !is_ready {
            return Err(Error::LearnerNotReady);
        }
        if self.rules.strict && !is_majority(self.started() + 1, self.voters().count() + 1) {
            return Err(Error::NotEnoughMembers);
        }
        if !member.is_learner {
            return Err(Error::NotLearner);
        }
        Ok(Note::MemberUpdate(Member { is_learner: false, ..member.clone() }))
    }
}
