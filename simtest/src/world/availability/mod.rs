//! The last phase of a world: ordinary load under conditions that last, timed by `checkers::availability`.
//!
//! The members restart on what the faults have left, with default limits and policies: the tiny ones of the
//! plan reject and serialize requests on purpose. Once all serve, the `faults` begin, and an `administrator`
//! may act. The `topology` says which members must still serve. When all that has settled, the `clients` are
//! timed. With replica sets, the `layout` decides which set has which of their keys. `retention`, `copy`,
//! `lease_time` and `rounds` are phases of their own, before this one.
//!
//! The seed draws the delays of the network and the disks, and a burst: small or large puts, revocations,
//! logins, or leases that expire together. It may also draw one of these faults:
//! * A member is down, is isolated from the other members, or has a full disk.
//! * The last replica set is down, or has no quorum. The timed keys are then in another set, and compete with
//!   requests that need the lost one.
//! * Links are cut or a disk is slow or stalled, while an administrator moves the leader or changes the
//!   members. Such PARTIAL faults always leave a healthy majority that can serve.
//!
//! Two checks apply. A member is EXCUSED from them if it is cut off from a leader, or if its own disk holds
//! it up.
//! * `availability`: requests succeed within their bounds, except at excused members. Expired leases vanish
//!   within theirs. A healthy home leader with a quorum keeps its term.
//! * `watch_availability`: every watch delivers each heartbeat within its bound, or ends within it and
//!   delivers after one resumption. It may lag only at an excused member that hears the home leader.
//!
//! Computation takes no simulated time, so busy threads go unnoticed. Requests that contend for one key are
//! not timed.

mod administrator;
mod clients;
mod copy;
mod faults;
mod layout;
mod lease_time;
mod plan;
mod probes;
mod retention;
mod rounds;
mod topology;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft::Store;
use raft::policy::Policy;
use raft::ranges::RangePolicy;
use server_base::settings::Settings;
use server_base::util::flag::Flag;

use super::computer::Computer;
use super::member::TELL_MS;
use super::plan::Times;
use super::process::Process;
use super::sets::SET_SIZE;
use super::{Delays, END_MS, World};
use crate::checkers::availability::{self, Bounds, Observed};
use crate::checkers::{Judged, Violation};
use crate::settings;
use clients::{Clients, Stage};
pub(super) use copy::CopyPhase;
use faults::Faults;
pub(super) use layout::Layout;
pub(super) use plan::Phase;
pub use plan::Scenario;
use plan::{Burst, LastingFault};

/// Election timeouts until a fault has settled: one to notice it, three until streams without a leader end,
/// and one for their check.
const SETTLE_ELECTIONS: u64 = 5;
/// Election timeouts until a partial fault has settled: three to notice an idle link's cut, three for an
/// election, three for the home group's transfer to a better member, and three for two transfers of another
/// group. A slow disk takes six to measure, instead of the first two.
const PARTIAL_ELECTIONS: u64 = 12;
/// Election timeouts to wait if there is no fault, so that groups can move to their preferred leaders.
const START_ELECTIONS: u64 = 1;
/// Large enough for a write window. Those of the default size would take most of a world's CPU time to fill
/// with zeros.
const SEGMENT_BYTES: u32 = 4 << 20;
/// The latencies of a fast network and of fast disks.
const FAST: (Delays, Times) =
    (Delays { min_ms: 1, max_ms: 1, lost_one_in: 0 }, Times { min_ms: 0, max_ms: 0 });

impl World {
    /// Ends the clients, and stops all members.
    pub(super) fn stop_members(&mut self) -> Result<(), String> {
        self.limit_ms = self.now_ms + END_MS;
        std::mem::replace(&mut self.clients, Process::start(self.now_ms, async {})).kill();
        self.shut_down()
    }

    /// Starts the stopped members with these latencies, and with the default limits as `adjust` changes them.
    /// Returns the default settings.
    fn restart_members(
        &mut self,
        (network, disk): (Delays, Times),
        layout: Option<&Arc<Layout>>,
        adjust: impl Fn(&mut Settings),
    ) -> Result<Settings, String> {
        let defaults = settings::of_flags(&["--bcrypt-cost=4"])?;
        self.forget_removed_set();
        self.limit_ms = self.now_ms + END_MS;
        self.network.set_delays(network);
        for member in &mut self.members {
            member.set_disk_times(disk);
            member.restart_with_defaults(self.now_ms, layout.cloned(), |settings| {
                reset_limits(settings, &defaults);
                adjust(settings);
            });
        }
        Ok(defaults)
    }

    /// Advances the world until all members serve with the default policies, and `done` returns `Some`.
    fn until_restarted<T>(&mut self, done: impl Fn(&World) -> Option<T>) -> Result<T, String> {
        let is_ready = |member: &Computer| member.has_served() && member.told().has_default_policies;
        self.until("the members restart with the default policies", |world| {
            done(world).filter(|_| world.members.iter().all(is_ready))
        })
    }

    /// Runs the phase. All members must be stopped.
    pub(super) fn check_availability(
        &mut self,
        phase: &Phase,
        judged: &mut Judged,
    ) -> Result<Vec<Violation>, String> {
        self.trace.event("world", format_args!("availability: {phase:?}"));
        self.forget_removed_set();
        let members = self.members.len();
        let has_sets = self.plan.sets > 1 && members > SET_SIZE;
        let layout = has_sets.then(|| Arc::new(Layout { loses_set: phase.loses_set(), ..Layout::default() }));
        let bounds = Bounds {
            members: members as u64,
            has_groups: self.plan.groups > 1 || self.plan.sets > 1,
            has_sets,
            round_trip_ms: 2 * phase.network.max_ms.max(1),
            sync_ms: phase.disk.max_ms,
            connect_ms: phase.connect_ms,
        };
        self.network.set_connect_delay(Duration::from_millis(phase.connect_ms));
        let defaults = self.restart_members((phase.network, phase.disk), layout.as_ref(), |_| {})?;
        let leader = self.until_restarted(|world| {
            let is_arranged = layout.iter().all(|layout| layout.is_arranged.load(Ordering::Relaxed));
            world.members.iter().position(|member| is_arranged && member.told().leads_in.is_some())
        })?;
        let set_size = if has_sets { SET_SIZE } else { members };
        let faults = Faults::new(phase, members, set_size, leader);
        let clients = Clients::new(self.access.clone(), phase.clone(), bounds);
        self.clients = Process::start(self.now_ms, Arc::clone(&clients).run());
        self.wait("the restarted members serve", |_| clients.has_reached(Stage::Settling))?;

        let first_leader = self.home_leader();
        self.begin_faults(&faults)?;
        if let Some(layout) = layout {
            layout.has_lost_set.store(layout.loses_set, Ordering::Relaxed);
        }
        // Each new leader opens connections.
        let (elections, dials) = match phase.fault {
            _ if phase.is_partial() => (PARTIAL_ELECTIONS, 4),
            Some(_) => (SETTLE_ELECTIONS, 1),
            None => (START_ELECTIONS, 1),
        };
        let settled_ms = self.now_ms + elections * defaults.election_ms + dials * bounds.dial_ms();
        let mut leaders = Vec::from_iter(first_leader.filter(|(leader, _)| faults.spares(*leader)).map(Some));
        self.wait("the timed clients end", |world| {
            if phase.fault == Some(LastingFault::FullDisk) {
                // Whatever fills the disk also takes what the member frees.
                world.members[faults.victim].disk.set_room(Some(0));
            }
            if world.now_ms == settled_ms {
                let leader = world.home_leader();
                let excused = leader.map(|(leader, _)| world.excused(&faults, leader)).unwrap_or_default();
                world.trace.event(
                    "world",
                    format_args!("requests are timed from now on; leader {leader:?}, {excused:?}"),
                );
                leaders.push(leader);
                clients.start_timing(faults.healthy_member(&excused), excused);
            }
            clients.has_reached(Stage::Over)
        })?;

        leaders.push(self.home_leader());
        let observed = Observed { leaders, ..clients.take_observed() };
        for call in &observed.calls {
            self.trace.line("client", format_args!("{call:?}"));
        }
        let (requests, of_burst) =
            (observed.due().count(), observed.due().filter(|call| call.is_of_burst).count());
        for (what, applies) in [
            ("timed_with_a_member_down", phase.fault == Some(LastingFault::Down)),
            ("timed_with_a_member_isolated", phase.fault == Some(LastingFault::Isolated)),
            ("timed_with_a_full_disk", phase.fault == Some(LastingFault::FullDisk)),
            ("timed_with_cut_links", !phase.cuts.is_empty()),
            ("timed_with_one_slow_disk", phase.fault == Some(LastingFault::SlowDisk)),
            ("timed_with_a_stalled_disk", phase.fault == Some(LastingFault::StalledDisk)),
            (
                "timed_after_a_stall",
                matches!(phase.fault, Some(LastingFault::DiskStall | LastingFault::DiskHiccup)),
            ),
            ("timed_with_a_set_down", phase.fault == Some(LastingFault::SetDown)),
            ("timed_with_a_set_without_quorum", phase.fault == Some(LastingFault::SetWithoutQuorum)),
            ("timed_across_sets", has_sets && !phase.loses_set()),
            ("timed_with_slow_connects", phase.connect_ms > 0),
            ("timed_with_long_round_trips", bounds.round_trip_ms >= 100),
            ("timed_with_slow_disks", bounds.sync_ms >= 20),
        ] {
            self.coverage.count_many(what, if applies { requests as u64 } else { 0 });
        }
        let burst = match phase.burst {
            Burst::Writes => "timed_in_write_bursts",
            Burst::LargeWrites => "timed_in_large_write_bursts",
            Burst::Revocations => "timed_in_revocation_bursts",
            Burst::Logins => "timed_in_login_bursts",
            Burst::Leases => "timed_in_lease_bursts",
        };
        self.coverage.count_many(burst, of_burst as u64);
        for watch in &observed.watches {
            self.coverage.count_if("timed_watches_resumed", !watch.ends_ms.is_empty());
        }
        Ok(availability::check(&observed, bounds, judged))
    }
}

/// Whether a member has the default admission and range policies.
pub(super) fn has_default_policies(store: &Store) -> bool {
    *store.policy() == Policy::default() && *store.range_policy() == RangePolicy::default()
}

/// Runs in a member's process until it stops: restores the default policies if the member leads.
pub(super) async fn reset_policies(store: Store, mut stop: Flag) {
    while tokio::time::timeout(Duration::from_millis(TELL_MS), stop.raised()).await.is_err() {
        if store.status().leader == store.member_id() && !has_default_policies(&store) {
            // After a failure the next check tries again.
            let _ = store.set_range_policy(&RangePolicy::default()).await;
            let _ = store.set_policy(&Policy::default()).await;
        }
    }
}

/// Restores the default limits and intervals, which the plan had shrunk.
fn reset_limits(settings: &mut Settings, defaults: &Settings) {
    let reserve_bytes = settings.engine.log.reserve_bytes;
    settings.engine = defaults.engine.clone();
    settings.engine.log.segment_bytes = SEGMENT_BYTES;
    settings.engine.log.prepare_after_bytes = u64::from(SEGMENT_BYTES) / 2;
    settings.engine.log.reserve_bytes = reserve_bytes;
    settings.auth.bcrypt_cost = defaults.auth.bcrypt_cost;
    settings.max_request_bytes = defaults.max_request_bytes;
    settings.quota_bytes = defaults.quota_bytes;
    settings.kept_log_bytes = defaults.kept_log_bytes;
    settings.compare_ms = defaults.compare_ms;
    settings.scrub_interval = defaults.scrub_interval;
    settings.part_keys = defaults.part_keys;
    settings.narrow_changes_max = defaults.narrow_changes_max;
    // The strict reconfiguration check would reject every change of members in the first seconds after the
    // restart, and most during a fault.
    settings.member_rules.strict = false;
}
