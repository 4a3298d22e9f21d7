//! The home evaluator's loop. It takes in events, lists the work that is due, and does the work that the
//! scheduler chooses.
//!
//! Events have priority over work, but cannot starve it. Handling an event proposes nothing. Each event
//! source is either polled only until it has made some work due, or yields a number of events that earlier
//! work bounds.

use std::pin::pin;

use tokio::task::JoinError;
use tokio::time::Instant;

use super::HomeEvaluator;
use super::machines::{Agenda, Scheduler, Work};
use crate::leader::inbox::{Queued, is_abandoned};
use crate::leader::terms::{check_interval, oldest_applied, until};
use crate::types::{Command, Error, Result};

/// Pending work that the loop itself holds, outside the state machines.
struct Waiting {
    requests: Vec<Queued>,
    /// The cross-group transactions that the last call of `agenda` found ready to end: each transaction's
    /// number, and whether it holds all its locks.
    decidable: Vec<(u64, bool)>,
    check_at: Instant,
    is_maintenance_due: bool,
}

impl HomeEvaluator {
    /// Runs until leadership or a proposal is lost, and returns the reason.
    pub(super) async fn run_loop(&mut self, term: u64) -> Error {
        let check_at = Instant::now();
        let mut waiting =
            Waiting { requests: Vec::new(), decidable: Vec::new(), check_at, is_maintenance_due: false };
        let (mut scheduler, mut timer) = (Scheduler::new(), pin!(tokio::time::sleep_until(check_at)));
        let mut silent = self.io.remote.outages.silent.subscribe();
        silent.mark_changed();
        loop {
            let (agenda, now) = self.agenda(&mut waiting);
            let (work, standing) = (scheduler.choose(&agenda), self.standing);
            let (has_groups, is_paused) =
                (!self.layout.groups.is_empty(), self.batcher.paused_until().is_some());
            let awaits_commits = has_groups && (!self.batcher.is_cut_wanted() || is_paused);
            let awaits_requests = agenda.has_room && !self.is_batch_due(&waiting.requests, now);
            let step = tokio::select! {
                biased;
                lost = self.group.until_standing_changes(term, standing) => match lost {
                    Some(lost) => Err(lost),
                    None => {
                        self.update_standing();
                        Ok(())
                    }
                },
                applied = oldest_applied(self.batcher.oldest()) => applied.map(|()| self.settle_oldest()),
                Ok(()) = silent.changed(), if has_groups => {
                    let silent = silent.borrow_and_update().clone();
                    self.lessor.set_silent(silent.clone());
                    self.across.set_silent(silent);
                    Ok(())
                }
                () = self.io.other_groups.commits.notified(), if awaits_commits => {
                    self.batcher.note_commits(is_paused && self.has_all_commits());
                    Ok(())
                }
                Some(arrival) = self.fetches.running.join_next(), if !self.fetches.running.is_empty() => {
                    joined(arrival).and_then(|arrival| self.take_arrival(arrival))
                }
                () = self.cold.until_loaded(), if self.cold.is_loading() => Ok(()),
                taken = self.inbox.take(&mut waiting.requests), if awaits_requests => {
                    if taken == 0 { Err(Error::Stopped) } else { Ok(()) }
                }
                () = tokio::task::coop::consume_budget(), if work.is_some() => {
                    let work = work.expect("the branch is enabled");
                    scheduler.note_run(work);
                    self.perform(work, &mut waiting, now).await
                }
                () = until(timer.as_mut(), agenda.changes_at) => Ok(()),
            };
            if let Err(error) = step {
                return error;
            }
        }
    }

    /// Advances the state machines to the current time. Returns the work that is due, and the current time.
    fn agenda(&mut self, waiting: &mut Waiting) -> (Agenda, Instant) {
        if self.across.has_arrivals() {
            self.across.start_waiting(&self.layout, Instant::now());
        }
        let (leases, now) = (self.next_lease_work(), Instant::now());
        self.batcher.end_pause_if_over(now);
        let has_room = self.batcher.has_room(now);
        waiting.decidable = if has_room { self.decidable() } else { Vec::new() };

        let mut agenda = Agenda::new(has_room);
        // An idle member without peers sets no timer.
        let needs_checks = !self.standing.is_alone || !has_room || self.cold.is_loading();
        agenda.add_at(Work::Check, needs_checks.then_some(waiting.check_at), now);
        agenda.add_at(Work::Locks, self.across.retry_at(), now);
        agenda.add_if(Work::Withdrawals, self.across.has_stalls() && self.large.is_none());
        agenda.add_if(
            Work::Requests,
            self.is_batch_due(&waiting.requests, now)
                || self.batcher.is_cut_due(now)
                || self.cold.has_loaded(),
        );
        agenda.add_if(Work::Decisions, !waiting.decidable.is_empty());
        agenda.add_at(Work::Slice, self.mover.next_slice_at(&self.layout.sets, now), now);
        agenda.add_if(Work::Part, self.is_part_due());
        agenda.add_at(Work::Leases, leases.batch_at, now);
        agenda.add_if(Work::Maintenance, waiting.is_maintenance_due);
        agenda.change_at(leases.wake_at);
        agenda.change_at(self.across.release_at(now));
        agenda.change_at(self.batcher.paused_until());
        if !has_room || !waiting.requests.is_empty() || self.batcher.is_cut_wanted() {
            agenda.change_at(self.batcher.pipeline.early_at(now).filter(|at| *at > now));
        }
        (agenda, now)
    }

    async fn perform(&mut self, work: Work, waiting: &mut Waiting, now: Instant) -> Result<()> {
        match work {
            Work::Check => self.check(waiting),
            Work::Locks => self.request_locks(),
            Work::Withdrawals => self.withdraw_stalled().await?,
            Work::Requests => {
                self.inbox.take_ready(&mut waiting.requests);
                self.turn(&mut waiting.requests).await?;
                self.batcher.pipeline.end_turn(now).await;
            }
            Work::Decisions => self.decide(std::mem::take(&mut waiting.decidable)).await?,
            Work::Slice => self.start_slice().await?,
            Work::Part => self.next_part().await?,
            Work::Leases => self.lease_work().await?,
            Work::Maintenance => {
                waiting.is_maintenance_due = false;
                if let Some(command) = self.first_group_due().or_else(|| self.log_floor_due()) {
                    self.turn(&mut vec![(command.into(), None)]).await?;
                }
            }
        }
        Ok(())
    }

    /// Drops abandoned requests and looks for stalled transactions.
    fn check(&mut self, waiting: &mut Waiting) {
        let now = Instant::now();
        waiting.check_at = now + check_interval(&self.io.config);
        waiting.is_maintenance_due = !self.standing.is_alone;
        waiting.requests.retain(|queued| !is_abandoned(queued));
        self.inbox.drop_abandoned();
        self.cold.drop_abandoned();
        self.withdrawn.retain(|queued| !is_abandoned(queued));
        self.shed_waiting(now);
        self.forget_written();
        if self.layout.sets.is_divided() {
            self.suspect_slow_groups(now);
            self.across.tick();
        }
    }

    fn log_floor_due(&mut self) -> Option<Command> {
        let useful = self.floor_wanted.max(*self.io.flushed.borrow());
        self.io.retention.next_floor(&self.group, useful).map(Command::LogFloor)
    }
}

/// Unwraps the result of a task that the evaluator spawned, and propagates its panic. A task is cancelled
/// only when the runtime shuts down.
fn joined<T>(result: std::result::Result<T, JoinError>) -> Result<T> {
    result.map_err(|error| {
        error.try_into_panic().map_or(Error::Stopped, |panic| std::panic::resume_unwind(panic))
    })
}
