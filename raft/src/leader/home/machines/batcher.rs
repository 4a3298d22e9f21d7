//! Tracks the home group's batches in flight, and decides when to propose the next batch or cut. A cut
//! assigns revisions to the writes that other groups have committed.
//!
//! A SOLE VOTER proposes no small batch behind a large one: requests that arrive a moment later would wait
//! for both syncs and need a third. In a cluster a second batch always helps, since it is replicated while
//! the first is synced. With several groups the leader also holds requests back, so that they share an entry
//! with the next cut.
//!
//! Every entry costs each member a sync and some messages, whatever it holds. So a cut is the last item of
//! the next batch of requests or cross-group commits, and gets an entry of its own only if no other cut is in
//! flight.
//!
//! AN EARLY BATCH, which `pipeline` allows when commits are slow and CPU is spare, is exempt from these
//! rules. A sole voter still holds requests back while exactly one batch is in flight. With two in flight it
//! does not: the log starts the next sync as soon as the current one ends, and a held request would miss that
//! sync.
//!
//! PACING. Once a batch with many requests is applied, the groups in its cut propose the requests that they
//! have queued. The home leader pauses until they have committed those, so that one home entry carries the
//! cut for all of them and the home group's own requests. If a pause times out, later pauses wait only for
//! the groups that have been in a cut since.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use engine::log::GroupId;
use tokio::time::Instant;

use crate::leader::inbox::{Queued, TURN_REQUESTS_MAX, expected_bytes};
use crate::leader::pipeline::{BUSY_REQUESTS, DEPTH_MIN, Pipeline};
use crate::state::{Cut, Order};

/// The request count and the byte size, either of which justifies a new batch while a busy batch is in
/// flight. Evaluating that much takes about as long as a fast sync.
const WORTH_A_BATCH: (usize, usize) = (32, 64 * 1024);
/// Maximum time, per member, that the next cut waits for the groups' commits. The wait scales with the member
/// count, since every member processes each entry. A group needs about one sync and one round trip to commit.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(1);
/// Maximum time that the next cut waits for the groups' commits when there are several replica sets. Up to
/// this limit, it may wait as long as the last commit took, which grows with the members' load.
const LOADED_PAUSE_MAX: Duration = Duration::from_millis(40);

/// Numbers and paces batches. `P` is the handle with which the owner awaits a proposal.
pub(crate) struct Batcher<P> {
    /// The current fence, and in `seq` the number of the last batch proposed after it.
    order: Order,
    in_flight: VecDeque<InFlight<P>>,
    /// Paces proposals. It tracks the same batches as `in_flight`.
    pub(in crate::leader) pipeline: Pipeline,
    last_proposal: Instant,
    /// Some group may have committed entries since the last cut.
    is_cut_wanted: bool,
    paused_until: Option<Instant>,
    /// The recently active groups, whose commits the pause before the next cut waits for.
    active: BTreeSet<GroupId>,
}

/// The reason for which a leader delays a small batch while a busy batch is in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gathering {
    Never,
    /// To share one disk sync, when this member is the only voter.
    ForSync,
    /// To share one cut, when there are several groups.
    ForCut,
}

/// A batch that is proposed and not applied yet.
#[derive(Default)]
pub(crate) struct InFlight<P> {
    pub(crate) proposed: P,
    /// Whether the batch assigns revisions to the entries of other groups.
    pub(crate) is_cut: bool,
    /// Number of requests in the batch, including the other groups' requests that its cut covers, and its
    /// share of the running cross-group transactions.
    pub(crate) requests: usize,
    pub(crate) revision: i64,
    pub(crate) lease_time_ms: u64,
    /// The leases that the batch attaches keys to, or detaches keys from.
    pub(crate) attaches: BTreeSet<i64>,
}

impl<P> InFlight<P> {
    pub(crate) fn is_busy(&self) -> bool {
        self.requests >= BUSY_REQUESTS
    }
}

impl<P> Batcher<P> {
    pub(crate) fn new(now: Instant) -> Self {
        let (order, in_flight, active) = Default::default();
        Batcher {
            order,
            in_flight,
            pipeline: Pipeline::new(now),
            last_proposal: now,
            is_cut_wanted: false,
            paused_until: None,
            active,
        }
    }

    /// Starts numbering batches under a new fence, which is higher than both the `applied` fence and this
    /// batcher's previous fence.
    pub(crate) fn fence(&mut self, term: u64, applied: Order) {
        self.order = applied.fence(term, self.order);
    }

    /// Numbers the batch that is about to be proposed.
    pub(crate) fn next_order(&mut self) -> Order {
        self.order.seq += 1;
        self.order
    }

    pub(crate) fn proposed(&mut self, batch: InFlight<P>, now: Instant) {
        self.last_proposal = now;
        self.paused_until = None;
        if self.active.is_empty() {
            self.pipeline.proposed(now);
        } else if batch.is_busy() {
            self.pipeline.proposed_shared(now);
        } else {
            // The groups have paced their own batches, and their writes should not wait a second time.
            self.pipeline.proposed_urgent(now);
        }
        self.in_flight.push_back(batch);
    }

    pub(crate) fn oldest(&mut self) -> Option<&mut P> {
        self.in_flight.front_mut().map(|batch| &mut batch.proposed)
    }

    /// Removes the oldest batch, which has been applied. Returns it, with the time since its proposal.
    pub(crate) fn applied(&mut self, now: Instant) -> (InFlight<P>, Duration) {
        (self.in_flight.pop_front().expect("it was awaited"), self.pipeline.applied(now))
    }

    /// Clears the batches in flight, after the loss of leadership or of a proposal.
    pub(crate) fn reset(&mut self) {
        self.in_flight.clear();
        self.pipeline.reset();
    }

    pub(crate) fn start_pause(&mut self, members: usize, has_sets: bool, now: Instant) {
        let mut pause = PAUSE_PER_MEMBER * u32::try_from(members).expect("a few");
        if has_sets {
            pause = pause.max((now - self.last_proposal).min(LOADED_PAUSE_MAX));
        }
        self.paused_until = Some(now + pause);
    }

    /// Ends the wait for the groups' commits if it has timed out, and clears the set of active groups. The
    /// next cut determines that set again.
    pub(crate) fn end_pause_if_over(&mut self, now: Instant) {
        if self.paused_until.take_if(|until| *until <= now).is_some() {
            self.active.clear();
        }
    }

    /// Records that some group may have committed entries, so that a cut is wanted. If all
    /// [active](Self::active) groups have (`has_all`), the cut waits no longer.
    pub(crate) fn note_commits(&mut self, has_all: bool) {
        self.is_cut_wanted = true;
        self.paused_until.take_if(|_| has_all);
    }

    pub(crate) fn set_cut_wanted(&mut self, is_wanted: bool) {
        self.is_cut_wanted = is_wanted;
    }

    /// Records `cuts`, which cover all entries known to be committed.
    pub(crate) fn note_cuts(&mut self, cuts: &[Cut]) {
        self.is_cut_wanted = false;
        self.active.extend(cuts.iter().filter(|cut| cut.revisions() > 0).map(|cut| cut.group));
    }

    /// Whether `requests` are to be evaluated now.
    pub(crate) fn is_batch_due(&self, requests: &[Queued], gathering: Gathering, now: Instant) -> bool {
        let is_busy =
            self.in_flight.front().is_some_and(|batch| batch.is_busy()) || self.paused_until.is_some();
        let ahead =
            || self.in_flight.iter().map(|batch| batch.requests).sum::<usize>().min(TURN_REQUESTS_MAX);
        let is_worth_it = || {
            (requests.len() >= WORTH_A_BATCH.0 || expected_bytes(requests) >= WORTH_A_BATCH.1)
                // With other groups active, batches grow with the load, as those groups' batches do.
                && (self.active.is_empty() || requests.len() >= ahead())
        };
        let may_be_early = gathering == Gathering::ForCut || self.in_flight.len() >= DEPTH_MIN;
        let is_early = || may_be_early && self.pipeline.allows_early(now);
        !requests.is_empty() && (gathering == Gathering::Never || !is_busy || is_early() || is_worth_it())
    }

    /// Whether a cut is to be proposed now, even if no request is waiting.
    pub(crate) fn is_cut_due(&self, now: Instant) -> bool {
        self.is_cut_wanted
            && self.paused_until.is_none()
            && (self.pipeline.allows_early(now)
                || !self.in_flight.iter().any(|batch| batch.is_cut || batch.is_busy()))
    }

    pub(crate) fn is_cut_wanted(&self) -> bool {
        self.is_cut_wanted
    }

    pub(crate) fn has_room(&self, now: Instant) -> bool {
        self.in_flight.len() < DEPTH_MIN || self.pipeline.allows_early(now)
    }

    /// Whether a batch in flight changes the attachments of a lease.
    pub(crate) fn attaches(&self, lease: i64) -> bool {
        self.in_flight.iter().any(|batch| batch.attaches.contains(&lease))
    }

    pub(crate) fn in_flight(&self) -> u64 {
        self.in_flight.len() as u64
    }

    pub(crate) fn order(&self) -> Order {
        self.order
    }

    pub(crate) fn last_proposal(&self) -> Instant {
        self.last_proposal
    }

    pub(crate) fn paused_until(&self) -> Option<Instant> {
        self.paused_until
    }

    pub(crate) fn active(&self) -> &BTreeSet<GroupId> {
        &self.active
    }
}

#[cfg(test)]
mod tests {
    use super::Gathering::{ForCut, ForSync, Never};
    use super::*;
    use crate::types::Command;

    fn behind(requests: usize, now: Instant) -> Batcher<()> {
        let mut batcher = Batcher::new(now);
        batcher.proposed(InFlight { requests, revision: 7, ..InFlight::default() }, now);
        batcher
    }

    #[test]
    fn only_a_few_requests_wait_behind_a_busy_batch() {
        for (ahead, waiting, gathering, is_due) in
            [(8, 31, ForSync, false), (8, 32, ForSync, true), (7, 1, ForSync, true), (8, 1, Never, true)]
        {
            let requests: Vec<Queued> = (0..waiting).map(|_| (Command::Mark.into(), None)).collect();
            let batcher = behind(ahead, Instant::now());
            assert_eq!(
                batcher.is_batch_due(&requests, gathering, Instant::now()),
                is_due,
                "{waiting} behind {ahead}"
            );
        }
    }

    #[test]
    fn with_slow_commits_a_request_does_not_wait_for_the_batches_ahead() {
        for (gathering, took_ms, ahead, want, why) in [
            (ForSync, 100, 2, true, "it joins the sync of the second batch"),
            (ForSync, 100, 1, false, "no sync follows that it could miss"),
            (ForSync, 1, 2, false, "a fast disk"),
            (Never, 100, 2, true, "it travels behind the others"),
            (ForCut, 100, 1, true, "also with several groups"),
        ] {
            let start = Instant::now();
            let (mut batcher, now) = (behind(1, start), start + Duration::from_millis(took_ms));
            batcher.applied(now);
            for _ in 0..ahead {
                batcher.proposed(InFlight { requests: 8, ..InFlight::default() }, now);
            }
            let is_due = batcher.is_batch_due(&[(Command::Mark.into(), None)], gathering, now);
            assert_eq!(batcher.has_room(now) && is_due, want, "{why}");
        }
    }

    #[test]
    fn a_pause_is_bounded_and_holds_the_cut_until_all_groups_have_committed() {
        let start = Instant::now();
        let (mut batcher, now) = (behind(8, start), start + Duration::from_secs(1));
        assert!(batcher.applied(now).0.is_busy());
        batcher.start_pause(3, true, now);
        assert_eq!(batcher.paused_until(), Some(now + LOADED_PAUSE_MAX));
        for has_all in [false, true] {
            batcher.note_commits(has_all);
            assert_eq!(batcher.is_cut_due(now), has_all);
        }
    }
}
