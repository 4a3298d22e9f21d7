//! One term of the home evaluator: taking over the applied state, the event loop, and the reset at the end.

use std::time::Duration;

use tokio::time::Instant;

use super::HomeEvaluator;
use super::fetches::Fetches;
use super::machines::{Coordinator, Layout, LeaseWork, Mover, Retirements};
use crate::consensus::Group;
use crate::leader::inbox::{Inbox, TURN_REQUESTS_MAX};
use crate::leader::quotas::QuotaGuard;
use crate::leader::terms::{Evaluator, check_timer, fence_batch, oldest_applied};
use crate::replica::LeaseClock;
use crate::types::sets::FIRST_SET;
use crate::types::{Command, Counters, Error, Internal, Result};

impl Evaluator for HomeEvaluator {
    fn group_and_inbox(&mut self) -> (&mut Group, &mut Inbox) {
        (&mut self.group, &mut self.inbox)
    }

    async fn begin(&mut self, term: u64) -> Result<()> {
        self.batcher.fence(term, self.io.applied.order());
        let header = self.header(0, self.lease_time_ms());
        let mut fence = self.group.propose(term, fence_batch(&header)).await?;
        tokio::select! {
            biased;
            applied = fence.applied() => applied?,
            lost = self.group.until_not_leader(term) => return Err(lost),
            () = self.inbox.keep_dropping_abandoned(Duration::from_millis(self.io.config.election_ms)) => {}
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
        // Only now: entries that were committed before the fence carry lease time too.
        let now = Instant::now();
        self.io.leadership.set_lease_clock(Some(LeaseClock::new(state.lease_time_ms, now, Some(now))));
        self.update_standing();
        // Other groups may have committed entries meanwhile.
        self.batcher.set_cut_wanted(!self.layout.groups.is_empty());
        Ok(())
    }

    async fn lead(&mut self, term: u64) -> Error {
        let mut requests = Vec::with_capacity(TURN_REQUESTS_MAX);
        requests.extend(self.first_requests().into_iter().map(|request| (request.into(), None)));
        if !requests.is_empty()
            && let Err(error) = self.turn(&mut requests).await
        {
            return error;
        }
        // Often enough that lease time never stands still while a quorum follows.
        let mut checks = check_timer(&self.io.config);
        let mut silent = self.io.remote.outages.silent.subscribe();
        silent.mark_changed();
        loop {
            if self.across.has_arrivals() {
                self.across.start_waiting(&self.layout, Instant::now());
            }
            let has_room = self.batcher.has_room();
            let LeaseWork { batch_at: lease_work, is_urgent, scan_at } = self.next_lease_work();
            let standing = self.standing;
            let decidable = if has_room { self.decidable() } else { Vec::new() };
            let lock_retry = self.across.retry_at();
            let pause = self.batcher.paused_until();
            let past = self.batcher.last_proposal();
            let next_slice = self.mover.next_slice_at(&self.layout.sets, past);
            let awaits_commits =
                !self.layout.groups.is_empty() && (!self.batcher.is_cut_wanted() || pause.is_some());
            let is_cut_due = self.batcher.is_cut_due();
            let step = tokio::select! {
                biased;
                changed = self.group.until_standing_changes(term, standing) => match changed {
                    Some(lost) => return lost,
                    None => {
                        self.update_standing();
                        Ok(())
                    }
                },
                applied = oldest_applied(self.batcher.oldest()) => applied.map(|()| self.settle_oldest()),
                Ok(()) = silent.changed(), if !self.layout.groups.is_empty() => {
                    let silent = silent.borrow_and_update().clone();
                    self.lessor.set_silent(silent.clone());
                    self.across.set_silent(silent);
                    Ok(())
                }
                () = std::future::ready(()), if has_room && self.across.has_stalls() && self.large.is_none() => {
                    self.withdraw_stalled().await
                }
                () = self.io.other_groups.commits.notified(), if awaits_commits => {
                    self.batcher.note_commits(pause.is_some() && self.has_all_commits());
                    Ok(())
                }
                () = std::future::ready(()), if has_room && is_urgent => self.lease_work().await,
                () = std::future::ready(()), if has_room && (self.is_batch_due(&requests) || is_cut_due) => {
                    self.inbox.take_ready(&mut requests);
                    self.turn(&mut requests).await
                }
                () = std::future::ready(()), if !decidable.is_empty() => {
                    self.decide(decidable).await
                }
                () = tokio::time::sleep_until(pause.unwrap_or(past)), if pause.is_some() => {
                    self.batcher.end_pause();
                    Ok(())
                }
                () = tokio::time::sleep_until(lock_retry.unwrap_or(past)), if lock_retry.is_some() => {
                    self.request_locks();
                    Ok(())
                }
                Some(arrival) = self.fetches.running.join_next(), if !self.fetches.running.is_empty() => {
                    self.take_arrival(arrival.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())));
                    Ok(())
                }
                () = tokio::time::sleep_until(next_slice.unwrap_or(past)), if has_room && next_slice.is_some() => {
                    self.start_slice().await
                }
                // Before new requests: they have their turn while the part is in flight.
                () = std::future::ready(()), if has_room && self.is_part_due() => self.next_part().await,
                taken = self.inbox.take(&mut requests), if has_room => {
                    if taken == 0 {
                        return Error::Stopped;
                    }
                    if self.is_batch_due(&requests) { self.turn(&mut requests).await } else { Ok(()) }
                }
                now = checks.tick(), if !standing.is_alone || !has_room => self.check_periodically(now, has_room).await,
                () = tokio::time::sleep_until(lease_work.unwrap_or(past)), if has_room && lease_work.is_some() => {
                    self.lease_work().await
                }
                () = tokio::time::sleep_until(scan_at.unwrap_or(past)), if scan_at.is_some() => Ok(()),
            };
            if let Err(error) = step {
                return error;
            }
        }
    }

    fn reset(&mut self, reason: &Error) {
        self.io.leadership.set_leads_alone(false);
        self.io.leadership.set_lease_clock(None);
        self.io.shards.respond(self.io.proposals.fail_all(reason));
        self.batcher.reset();
        self.quotas = QuotaGuard::default();
        self.overlay.clear();
        // These drop their replies, which tells the clients that their requests had no effect.
        self.large = None;
        Counters::add(&self.io.counters.across_lost, self.across.running());
        self.across = Coordinator::default();
        self.lessor.reset();
        self.fetches = Fetches::default();
        self.mover = Mover::new(self.io.remote.election);
        self.blocked.clear();
    }
}

impl HomeEvaluator {
    /// What a new leader must record before it takes requests: the founding of the cluster, or a forced new one.
    fn first_requests(&mut self) -> Vec<Internal> {
        let founds_sets =
            self.io.config.identity.replication_factor().is_some() && self.layout.sets.highest == FIRST_SET;
        let mut requests = Vec::from_iter(founds_sets.then_some(Internal::CreateInitialSets));
        requests.extend(self.initial_members());
        if self.layout.groups.is_empty()
            && self.layout.retirements.highest == 0
            && !self.io.other_groups.is_empty()
        {
            requests.push(Internal::CreateInitialGroups);
        }
        requests
    }

    /// Publishes whether this leader is a quorum by itself. Reads and lease time then depend on no other member.
    fn update_standing(&mut self) {
        self.standing = self.group.standing();
        let (alone, now) = (self.standing.decides_alone, Instant::now());
        let until = (!alone).then(|| self.followed_until(now));
        self.io.leadership.update_lease_clock(|clock| clock.bound(now, until));
        self.io.leadership.set_leads_alone(alone);
    }

    /// Until when a quorum is known, at `now`, to follow this leader. No other member is elected before.
    fn followed_until(&self, now: Instant) -> Instant {
        let election = Duration::from_millis(self.io.config.election_ms);
        self.group.quorum_age().map_or(now, |age| now + election.saturating_sub(age))
    }

    /// Extends the lease clock, looks for stalled transactions, creates a new set's first group, and raises the log floor.
    async fn check_periodically(&mut self, now: Instant, has_room: bool) -> Result<()> {
        if !has_room {
            self.inbox.drop_abandoned();
        }
        if !self.standing.decides_alone {
            let until = self.followed_until(now);
            self.io.leadership.update_lease_clock(|clock| clock.extend(now, until));
        }
        if self.layout.sets.is_divided() {
            self.suspect_slow_groups(now);
            self.across.tick();
        }
        if has_room && let Some(command) = self.first_group_due() {
            return self.turn(&mut vec![(command.into(), None)]).await;
        }
        let useful = self.floor_wanted.max(*self.io.flushed.borrow());
        match self.io.retention.next_floor(&self.group, useful) {
            Some(floor) if has_room => self.turn(&mut vec![(Command::LogFloor(floor).into(), None)]).await,
            _ => Ok(()),
        }
    }
}
