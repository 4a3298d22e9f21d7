//! Implements the store's side of etcd's Cluster service (listing and changing members), and leadership
//! transfers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use engine::KeyRange;
use sorted::VecMap;
use tokio::time::Instant;

use super::Store;
use crate::cluster::{until_left, until_voting};
use crate::types::request::{Member, MemberChange};
use crate::types::sets::{FIRST_SET, SetId};
use crate::types::{Boxed, Command, Error, Internal, Response, Result, boxed};

/// Polling interval for a leadership transfer, in addition to the check at each leader change.
const LEADER_CHECK_EVERY: Duration = Duration::from_millis(100);
/// Interval of the checks whether the target of a transfer has become an active voter.
const TARGET_CHECK_EVERY: Duration = Duration::from_millis(5);

impl Store {
    /// The members of the cluster, by id.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.parts.applied.members()
    }

    /// Adds, removes or changes a member, and returns all members afterwards. A removal succeeds only once
    /// the others serve without that member.
    ///
    /// # Errors
    /// Those of [`Error`] about members; [`Error::LeaderChanged`] or [`Error::Timeout`] if the outcome is
    /// unknown.
    pub fn member_change(&self, change: MemberChange) -> Boxed<'_, Result<Vec<Member>>> {
        boxed(async move {
            self.check_root()?;
            if let MemberChange::Remove(id) = change {
                return tokio::time::timeout(self.request_timeout(), self.remove_member(id))
                    .await
                    .unwrap_or(Err(Error::Timeout));
            }
            let members = self.submit_member_change(change.clone()).await?;
            if let MemberChange::Promote(id) = change {
                let voting = until_voting(&self.parts.applied, &self.parts.groups, id);
                // On a timeout, the promotion still completes in the background.
                let _ = tokio::time::timeout(self.election_timeout(), voting).await;
            }
            Ok(members)
        })
    }

    async fn remove_member(&self, id: u64) -> Result<Vec<Member>> {
        let left = || until_left(&self.parts.groups, &self.parts.lifecycle, id);
        let rest = || self.members().into_iter().filter(|member| member.id != id).collect();
        let is_self = id == self.member_id();
        let result = tokio::select! {
            biased;
            result = self.submit_member_change(MemberChange::Remove(id)) => result,
            // The leader may disconnect this member before it receives the response, or the entry that the
            // response depends on.
            () = left(), if is_self => return Ok(rest()),
        };
        match result {
            Ok(_) => left().await,
            // A client that retries takes this error for success.
            Err(Error::MemberNotFound) if self.parts.applied.is_removed(id) => left().await,
            Err(Error::LeaderChanged) if is_self => {
                left().await;
                return Ok(rest());
            }
            Err(_) => {}
        }
        result
    }

    async fn submit_member_change(&self, change: MemberChange) -> Result<Vec<Member>> {
        let Response::Members(members) = self.submit(Command::Member(change)).await?.answer else {
            unreachable!("the response lists members")
        };
        Ok(members)
    }

    /// The home group's voters, as this member knows them. A new member votes once it has the log.
    #[must_use]
    pub fn voters(&self) -> BTreeSet<u64> {
        self.home().configuration().voters
    }

    /// This member's replica set.
    #[must_use]
    pub fn own_set(&self) -> SetId {
        self.parts.applied.own_set()
    }

    /// Returns `key` and `range_end` for a health check's read that needs no other replica set. The range
    /// covers all keys if there is one set, and is empty if this member's set owns no keys.
    #[must_use]
    pub fn own_interval(&self) -> (Bytes, Bytes) {
        let (placement, lowest) = (self.parts.applied.placement(), Bytes::from_static(&[0]));
        let own = placement
            .holders(&KeyRange::all(), i64::MAX)
            .into_iter()
            .find(|(_, set)| *set == placement.own_set);
        match own {
            Some((keys, _)) => (keys.start.max(lowest.clone()), keys.end.unwrap_or(lowest)),
            None => (Bytes::from_static(&[1]), Bytes::from_static(&[1])),
        }
    }

    /// Whether this member votes in every raft group of its set. A new member becomes a voter once it has the
    /// groups' logs; until then the cluster cannot spare any of the earlier voters.
    #[must_use]
    pub fn votes(&self) -> bool {
        let groups = self.parts.groups.voted_in(self.own_set());
        groups.iter().all(|group| group.configuration().voters.contains(&self.member_id()))
    }

    /// Whether this member is a learner.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        self.parts.applied.is_learner()
    }

    /// Whether this member is a [standby](Member::is_standby).
    #[must_use]
    pub fn is_standby(&self) -> bool {
        crate::types::is_standby(self.member_id(), self.is_learner())
    }

    /// For each standby, by ID, the time since the last moment at which it is known to have had every write.
    /// A standby reports only itself. It sends no request.
    #[must_use]
    pub fn standby_lags(&self) -> BTreeMap<u64, Duration> {
        self.parts.standby_lags.get().into()
    }

    /// For each other member, by ID, how often it has needed a raft snapshot within an hour of copying one,
    /// since this member started. It sends no request.
    #[must_use]
    pub fn repeated_rebuilds(&self) -> BTreeMap<u64, u64> {
        let peers = self.parts.applied.member_ids().into_iter().filter(|id| *id != self.member_id());
        peers.map(|id| (id, self.parts.holds.rebuilds.repeated(id))).collect::<VecMap<_, _>>().into()
    }

    /// Transfers leadership to the voter `to`, if this member leads. Returns once `to` leads. No transfer
    /// starts while `to` is down, behind or still joining.
    ///
    /// # Errors
    /// [`Error::Timeout`] if `to` does not catch up, and this member then keeps its term; or if `to` does not win
    /// its election within the request timeout. [`Error::SetChange`] if `to` is outside the first replica set.
    pub fn move_leader(&self, to: u64) -> Boxed<'_, Result<()>> {
        boxed(async move {
            self.check_root()?;
            let set = self.parts.applied.placement().sets.of_member(to);
            if set != FIRST_SET {
                return Err(Error::SetChange(format!(
                    "member {to:x} is in replica set {set} and cannot lead the cluster; choose a member of replica set {FIRST_SET}"
                )));
            }
            let home = self.home();
            if home.leader() == Some(to) {
                self.parts.leaders.announce_request(to);
                return Ok(());
            }
            let moved = async {
                // The evaluator pauses writes while it waits for the target, so the target first catches up
                // without that. To raft, a new member is a learner until it has.
                let deadline = Instant::now() + self.election_timeout();
                while home.leads_in().is_some() && Instant::now() < deadline {
                    if home.until_caught_up(to).await {
                        self.parts.leaders.announce_request(to);
                        // It gets no response; the group's state shows the outcome.
                        let _ = self.parts.router.submit_internal(Internal::TransferLeader(to)).await;
                        break;
                    }
                    home.leader_changed_within(TARGET_CHECK_EVERY).await;
                }
                while home.is_handing_over() || home.leader().is_none() {
                    home.leader_changed_within(LEADER_CHECK_EVERY).await;
                }
            };
            let _ = tokio::time::timeout(self.request_timeout(), moved).await;
            if home.newest_leader() == Some(to) { Ok(()) } else { Err(Error::Timeout) }
        })
    }

    /// Transfers the leadership of each group that this member leads, if another member can take over. Call
    /// it before a clean stop, to spare clients an election. Takes at most the request timeout, and returns
    /// at once if no other member is up.
    pub async fn hand_over(&self) {
        self.parts.leaders.stop().await;
    }

    pub(super) fn request_timeout(&self) -> Duration {
        self.parts.config.request_timeout()
    }

    fn election_timeout(&self) -> Duration {
        Duration::from_millis(self.parts.config.election_ms)
    }
}
