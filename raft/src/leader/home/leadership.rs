//! Runs the home evaluator for one leadership term: initializes it from the applied state, and resets it when
//! the term ends.

use std::time::Duration;

use tokio::time::Instant;

use super::HomeEvaluator;
use super::fetches::Fetches;
use super::machines::{Coordinator, Layout, Mover, Retirements};
use crate::consensus::Group;
use crate::leader::cold::ColdRequests;
use crate::leader::inbox::Inbox;
use crate::leader::quotas::QuotaGuard;
use crate::leader::terms::{Evaluator, fence_batch};
use crate::replica::LeaseClock;
use crate::state::Note;
use crate::types::sets::FIRST_SET;
use crate::types::{Counters, Error, Internal, Result};

impl Evaluator for HomeEvaluator {
    fn group_and_inbox(&mut self) -> (&mut Group, &mut Inbox) {
        (&mut self.group, &mut self.inbox)
    }

    async fn begin(&mut self, term: u64) -> Result<()> {
        let (election, began) = (Duration::from_millis(self.io.config.election_ms), Instant::now());
        // The lease clock outlasts a rejected proposal, which slow disks can cause again and again.
        if self.lease_clock_term != term {
            self.io.leadership.set_lease_clock(None);
        }
        self.batcher.fence(term, self.io.applied.order());
        let header = self.header(0, self.lease_time_ms());
        // Everything after the fence may use the formats of this version.
        let oldest = self.io.config.dialer.build().min_version();
        let raise = (self.io.applied.cluster_version() < oldest).then_some(Note::ClusterVersion(oldest));
        let mut fence = self.group.propose(term, fence_batch(&header, raise)).await?;
        tokio::select! {
            biased;
            applied = fence.applied() => applied?,
            lost = self.group.until_not_leader(term) => return Err(lost),
            () = self.inbox.keep_dropping_abandoned(election) => {}
        }
        let state = self.io.applied.snapshot();
        if state.order != self.batcher.order() {
            return Err(Error::LeaderChanged);
        }
        self.layout = Layout {
            groups: state.groups.iter().map(|(group, state)| (*group, state.numbered)).collect(),
            retirements: Retirements::of(&state),
            sets: state.sets,
            ranges: state.ranges,
            open_leases: state.open_leases,
        };
        (self.revision, self.compacted) = (state.revision, state.compacted);
        (self.alarms, self.auth) = (state.alarms, state.auth);
        self.lessor.fence(state.leases);
        self.fetches = Fetches::default();
        self.across.fence(state.order);
        self.mover.fence();
        let now = Instant::now();
        if std::mem::replace(&mut self.lease_clock_term, term) != term {
            // Only now: entries that were committed before the fence carry lease time too.
            self.io.leadership.set_lease_clock(Some(LeaseClock::new(state.lease_time_ms, election, now)));
        }
        self.lessor.note_applied(state.lease_time_ms);
        self.note_commit(now - began, now);
        self.update_standing();
        // Other groups may have committed entries meanwhile.
        self.batcher.set_cut_wanted(!self.layout.groups.is_empty());
        Ok(())
    }

    async fn lead(&mut self, term: u64) -> Error {
        let mut requests =
            Vec::from_iter(self.first_requests().into_iter().map(|request| (request.into(), None)));
        if !requests.is_empty()
            && let Err(error) = self.turn(&mut requests).await
        {
            return error;
        }
        self.run_loop(term).await
    }

    fn reset(&mut self, reason: &Error) {
        self.io.leadership.set_leads_alone(false);
        if self.group.leads_in() != Some(self.lease_clock_term) {
            self.io.leadership.set_lease_clock(None);
        }
        self.io.shards.respond(self.io.proposals.fail_all(reason));
        self.batcher.reset();
        self.quotas = QuotaGuard::default();
        self.overlay.clear();
        // These drop their replies, which tells the clients that their requests had no effect.
        self.large = None;
        Counters::add(&self.io.counters.across_lost, self.across.undecided() as u64);
        self.across = Coordinator::default();
        self.lessor.reset();
        self.fetches = Fetches::default();
        self.mover = Mover::new(self.io.remote.election);
        self.blocked.clear();
        self.withdrawn.clear();
        self.cold = ColdRequests::default();
    }
}

impl HomeEvaluator {
    /// The requests that a new leader must log before any others: those that bootstrap the cluster, or carry
    /// out `--force-new-cluster`.
    fn first_requests(&mut self) -> Vec<Internal> {
        let founds_sets =
            self.io.config.identity.replication_factor().is_some() && self.layout.sets.highest == FIRST_SET;
        let mut requests = Vec::from_iter(self.pending_bump().map(Internal::Bump));
        requests.extend(founds_sets.then_some(Internal::CreateInitialSets));
        requests.extend(self.initial_members());
        if self.layout.groups.is_empty()
            && self.layout.retirements.highest == 0
            && !self.io.other_groups.is_empty()
        {
            requests.push(Internal::CreateInitialGroups);
        }
        requests
    }

    /// The first revision of a restored cluster, unless that is logged already. The founders are in the same
    /// batch, so a log with members has it.
    fn pending_bump(&self) -> Option<i64> {
        let (config, is_pending) = (&self.io.config, self.io.applied.member_ids().is_empty());
        let pasts = Some(&config.identity.bump_above).filter(|pasts| is_pending && !pasts.is_empty())?;
        let now_ms = (config.wall_clock)();
        if pasts.iter().any(|past| !past.target(now_ms).is_ordered) {
            tracing::warn!(
                now_ms,
                "this host's clock is wrong or behind the last write, or the revision is too high, so an earlier restore or recovery \
                 may have had the same revisions; if there was one, restart all clients"
            );
        }
        pasts.iter().map(|past| past.next_revision(now_ms)).max()
    }

    /// Publishes whether this leader is a quorum by itself. Reads then depend on no other member.
    pub(super) fn update_standing(&mut self) {
        self.standing = self.group.standing();
        self.io.leadership.set_leads_alone(self.standing.decides_alone);
    }
}
