//! One measurement: a warm-up, and a load between two readings of the members' threads and counters.
//!
//! At both readings no request is in flight, every member has applied all writes, and every watch has all
//! events. So a follower or a watch that falls behind is still charged for all of its work.

use std::time::Duration;

use super::cluster::{Cluster, Leader};
use super::profile::Recording;
use super::sample::Figures;
use super::threads::{Cost, Threads, ranked, total_us};
use super::watches::Watches;
use crate::cli::CoresArgs;
use crate::client::wire::{RangeRequest, frame, path};
use crate::client::{Connection, Failure};
use crate::clock;
use crate::compare::machine::Others;
use crate::compare::members::TIMEOUT;
use crate::compare::samples::Side;
use crate::load::driver::{self, Limit, Plan};
use crate::load::process::Processes;
use crate::load::work::Work;

const WARM_UP: Duration = Duration::from_secs(1);
/// Lets the members notice closed connections: a new one goes to the shard that has the fewest.
const CLOSE_PAUSE: Duration = Duration::from_millis(100);
/// etcd runs this many times as long, since its profile has only 100 samples per second of CPU time.
const PROFILED_FACTOR: u64 = 3;
const THREADS_SHOWN: usize = 12;

/// The connections of a load, and their watches.
pub(super) struct Clients {
    plan: Plan,
    connections: Vec<Connection>,
    watches: Watches,
}

impl Clients {
    /// Connects to the members in turn, for `calls` in flight in all.
    pub(super) async fn connect(
        cluster: &Cluster,
        connections: usize,
        calls: usize,
    ) -> Result<Clients, Failure> {
        tokio::time::sleep(CLOSE_PAUSE).await;
        let (endpoint, calls) = (cluster.endpoint(), calls / connections);
        let plan = Plan { endpoint, connections, calls, limit: Limit::Time(WARM_UP), rate: None };
        Ok(Clients { connections: driver::connect(&plan).await?, plan, watches: Watches::default() })
    }

    /// Watches `prefix` on every connection.
    pub(super) async fn watch(&mut self, prefix: &str) -> Result<(), Failure> {
        self.watches = Watches::open(&self.connections, prefix).await?;
        Ok(())
    }

    /// Runs a load, and waits until the members and the watches have caught up. Returns its operations.
    pub(super) async fn run<W: Work + 'static>(
        &mut self,
        limit: Limit,
        make: impl FnMut(usize) -> W,
    ) -> Result<u64, Failure> {
        self.plan.limit = limit;
        let timeout = if let Limit::Time(time) = limit { time + TIMEOUT } else { Duration::MAX };
        let tally = tokio::time::timeout(timeout, driver::drive(&self.plan, &self.connections, make)).await;
        let tally =
            tally.map_err(|_| Failure::Transport(format!("a request got no response in {TIMEOUT:?}")))??;
        let tally = tally.without_failures()?;
        self.watches.catch_up(tally.latency.len()).await?;
        let read = frame(&RangeRequest { key: "\0".into(), ..RangeRequest::default() });
        for connection in &mut self.connections[..self.plan.endpoint.members()] {
            connection.unary(path::RANGE, read.clone()).await?;
        }
        Ok(tally.latency.len())
    }

    /// Warms up, and measures a load.
    ///
    /// # Errors
    /// [`Failure`] if a request fails, an event is missing, or a group's term changes.
    pub(super) async fn measure<W: Work + 'static>(
        mut self,
        args: &CoresArgs,
        cluster: &Cluster,
        mut make: impl FnMut(usize) -> W,
    ) -> Result<Figures, Failure> {
        let (leaders, pids) = (cluster.leaders().await?, cluster.pids());
        let home = leaders.first().ok_or(Failure::Transport("an election is under way".to_owned()))?.member;
        self.run(Limit::Time(WARM_UP), &mut make).await?;
        let counters_before = entries_and_syncs(cluster)?;
        let members =
            pids.iter().enumerate().map(|(member, pid)| format!("{} {pid}", role(&leaders, member)));
        eprintln!("  measuring; pids: {}", Vec::from_iter(members).join(", "));

        let seconds = args.seconds * if cluster.side == Side::Etcd { PROFILED_FACTOR } else { 1 };
        let record = || Recording::start(cluster.profile_ports()[home], seconds);
        let recording = (cluster.side == Side::Etcd).then(record).transpose()?;
        let read = || {
            pids.iter().copied().chain([std::process::id()]).map(Threads::read).collect::<Result<Vec<_>, _>>()
        };
        let (others, before, start) = (Others::begin(Some(Processes(pids.clone()))), read()?, clock::now());
        let operations = self.run(Limit::Time(Duration::from_secs(seconds)), make).await? as f64;
        let (elapsed, after, other_cores) = (clock::now() - start, read()?, others.cores());
        let profile =
            recording.map(|it| it.finish(&args.directory.join("etcd-profile.pb.gz"))).transpose()?;

        let (counters, leaders_after) = (entries_and_syncs(cluster)?, cluster.leaders().await?);
        if leaders_after != leaders {
            return Err(Failure::Transport(format!(
                "election during the load: {leaders:?} -> {leaders_after:?}"
            )));
        }
        let mut costs =
            Vec::from_iter(after.iter().zip(&before).map(|(after, before)| after.since(before, operations)));
        let generator = costs.pop().expect("this process is last");
        let totals = Vec::from_iter(costs.iter().map(|threads| total_us(threads)));
        if let Some(profile) = profile {
            costs.fill(Vec::new());
            costs[home] = profile.steps(totals[home], self.connections.len() / pids.len())?;
        }
        if args.threads {
            print_threads(&costs, &totals, &leaders);
        }
        let serial = busiest(&costs, &leaders);
        let [writes_per_entry, writes_per_sync] =
            [0, 1].map(|at| Some(operations / (counters[at] - counters_before[at])));
        Ok(Figures {
            operations_per_second: operations / elapsed.as_secs_f64(),
            total_us: totals.iter().sum(),
            member_us: totals.iter().copied().fold(0.0, f64::max),
            serial_us: serial.us,
            serial_name: serial.name,
            generator_us: total_us(&generator),
            writes_per_entry,
            writes_per_sync,
            other_cores,
        })
    }
}

/// The committed entries and the syncs of an average member so far.
fn entries_and_syncs(cluster: &Cluster) -> Result<[f64; 2], Failure> {
    let entries = match cluster.side {
        Side::Etcd => "etcd_server_proposals_committed_total",
        Side::Keelson => "keelson_raft_entries_total",
    };
    let mean = |name| cluster.metric(name).map(|values| values.iter().sum::<f64>() / values.len() as f64);
    Ok([mean(entries)?, mean("etcd_disk_wal_fsync_duration_seconds_count")?])
}

/// The busiest thread of any member, named with the member's role.
fn busiest(costs: &[Vec<Cost>], leaders: &[Leader]) -> Cost {
    let firsts = costs.iter().enumerate().filter_map(|(member, threads)| {
        let Cost { name, us } = threads.first()?;
        Some(Cost { name: format!("{name}, {}", role(leaders, member)), us: *us })
    });
    ranked(firsts).swap_remove(0)
}

fn role(leaders: &[Leader], member: usize) -> String {
    match leaders.iter().position(|leader| leader.member == member) {
        None => "follower".to_owned(),
        Some(0) => "leader".to_owned(),
        Some(group) => format!("leader of group {group}"),
    }
}

fn print_threads(costs: &[Vec<Cost>], totals: &[f64], leaders: &[Leader]) {
    for (member, (threads, total)) in costs.iter().zip(totals).enumerate() {
        let shown = threads.iter().take(THREADS_SHOWN).filter(|cost| cost.us >= 0.05);
        let shown = Vec::from_iter(shown.map(|Cost { name, us }| format!(", {name} {us:.1}")));
        eprintln!("    {}: all {total:.1}{}", role(leaders, member), shown.concat());
    }
}
