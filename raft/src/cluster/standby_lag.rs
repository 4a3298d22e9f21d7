//! Measures how many seconds of writes each standby may lack.
//!
//! A member samples how far it has applied the home log, and polls the standbys for the same index. A
//! standby's LAG is the age of the newest sample that it has reached. That needs no synchronized clocks, and
//! covers all raft groups, since applying the home log applies their entries too. The lag of a standby that
//! does not respond grows even in an idle cluster. A standby measures its own lag, by polling the leader.
//!
//! Samples are not stored: after a restart, a member counts from its start.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use sorted::VecMap;
use tokio::time::{Instant, sleep};

use super::leaders::ReachabilityProbe;
use crate::consensus::Group;

/// Number of samples per election timeout. Each starts a poll, since `ReachabilityProbe::recent` allows eight.
const SAMPLES_PER_TIMEOUT: u32 = 7;
/// Maximum number of samples per standby. Beyond it every second one is dropped, which only overstates the lag.
const SAMPLES_MAX: usize = 8192;

/// The lag of each standby, as this member measures it.
#[derive(Default)]
pub(crate) struct StandbyLags(Mutex<VecMap<u64, Samples>>);

/// The measurement of one standby.
struct Samples {
    /// When the newest sample that the standby has reached was taken.
    reached_at: Instant,
    /// The later samples, oldest first: an applied raft index, and the last time that it was current.
    pending: VecDeque<(u64, Instant)>,
}

impl StandbyLags {
    pub(crate) fn get(&self) -> VecMap<u64, Duration> {
        self.0.lock().iter().map(|(id, samples)| (*id, samples.reached_at.elapsed())).collect()
    }

    /// Measures whenever the cluster has a standby.
    pub(crate) async fn run(&self, home: &Group, probe: &ReachabilityProbe) {
        let mut changes = probe.applied.subscribe_members();
        loop {
            if self.measure(home, probe) {
                sleep(probe.links.silence / SAMPLES_PER_TIMEOUT).await;
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Takes one sample for each standby. Returns whether there is one.
    fn measure(&self, home: &Group, probe: &ReachabilityProbe) -> bool {
        let (me, mut standbys) = (home.member(), probe.applied.standbys());
        let is_standby = standbys.contains(&me);
        standbys.retain(|id| !is_standby || *id == me);
        let index_of = |member: u64| {
            if member == me {
                Some(probe.applied.index())
            } else {
                Some(probe.recent(member)?.theirs.applied)
            }
        };
        let current = if is_standby { home.leader() } else { Some(me) }.and_then(index_of);
        let (mut all, now) = (self.0.lock(), Instant::now());
        all.retain(|id, _| standbys.contains(id));
        for id in standbys {
            let samples = all.entry(id).or_insert(Samples { reached_at: now, pending: VecDeque::new() });
            if let Some(index) = current {
                samples.add(index, now);
            }
            if let Some(index) = index_of(id) {
                samples.reach(index);
            }
        }
        !all.is_empty()
    }
}

impl Samples {
    fn add(&mut self, index: u64, now: Instant) {
        if self.pending.back().is_some_and(|(last, _)| *last == index) {
            self.pending.pop_back();
        } else if self.pending.len() == SAMPLES_MAX {
            self.pending = self.pending.iter().copied().step_by(2).collect();
        }
        self.pending.push_back((index, now));
    }

    fn reach(&mut self, applied: u64) {
        while let Some(&(_, at)) = self.pending.front().filter(|(index, _)| *index <= applied) {
            self.reached_at = at;
            self.pending.pop_front();
        }
    }
}
