//! One contender on a fresh directory, and the bytes and CPU time that it spends between two moments.

#![allow(clippy::disallowed_methods, reason = "reports of real programs")]

use std::process::Command;
use std::time::Duration;

use super::{Contender, Figures, Options};
use crate::client::wire::{StatusResponse, path};
use crate::client::{Connection, Failure};
use crate::compare::members::{Members, endpoint};
use crate::compare::samples::Side;
use crate::compare::upkeep::{metric_sum, scrape};
use crate::compare::{runner, trial};
use crate::load::driver::{self, Limit, Plan, Tally};
use crate::load::process::device_written_bytes;
use crate::load::work::Work;

/// The pause after the first values of a resource, in which its dictionary is trained.
pub(super) const TRAINING_PAUSE: Duration = Duration::from_secs(1);
/// The number of connections, and of concurrent calls on each.
pub(super) const CALLERS_64: (usize, usize) = (8, 8);

/// The running members of a contender.
pub(super) struct Server {
    options: runner::Options,
    side: Side,
    pub(super) members: Members,
    /// The leader's client port.
    pub(super) port: u16,
}

/// What all members have used since their start.
#[derive(Debug, Clone, Copy)]
pub(super) struct Counters {
    pub(super) cpu_nanos: f64,
    /// Bytes written to all disks of the machine.
    device_bytes: f64,
    /// The size of Keelson's segment files, which it fills with zeros when it creates them.
    segment_bytes: f64,
    /// The bytes that Keelson has written to its log; `None` for etcd.
    logged_bytes: Option<f64>,
    peer_bytes: f64,
}

impl Server {
    /// Starts the members; servers that run at once need different `place`s.
    pub(super) async fn start(all: &Options, contender: Contender, place: u16) -> Result<Server, Failure> {
        let mut options = all.servers.clone();
        options.directory.push(format!("compression-{place}"));
        options.port += place * 4 * u16::from(options.members);
        options.keelson.flags.extend((contender == Contender::Off).then(|| all.off_flag.clone()));
        let side = if contender == Contender::Etcd { Side::Etcd } else { Side::Keelson };
        runner::remove(&options.directory)?;
        let members = Members::start(&options, side).await?;
        Ok(Server { port: members.leader().await?, options, side, members })
    }

    /// Kills the members and deletes their data.
    pub(super) fn remove(mut self) -> Result<(), Failure> {
        self.members.kill();
        runner::remove(&self.options.directory)
    }

    /// A plan for a closed-loop load against the leader.
    pub(super) fn plan(&self, (connections, calls): (usize, usize), limit: Limit) -> Plan {
        Plan { endpoint: endpoint(self.port), connections, calls, limit, rate: None }
    }

    pub(super) async fn status(&self) -> Result<StatusResponse, Failure> {
        endpoint(self.port).call(path::STATUS, &()).await
    }

    /// Bytes of the leader's index, and of the values that it references.
    pub(super) async fn stored_bytes(&self) -> Result<f64, Failure> {
        let metrics = scrape(self.port);
        match metrics.and_then(|metrics| metric_sum(&metrics, "keelson_engine_live_bytes")) {
            Some(bytes) => Ok(bytes),
            None => Ok(self.status().await?.db_size_in_use as f64),
        }
    }

    /// Bytes of a member's directory, on average.
    pub(super) fn disk_bytes(&self) -> u64 {
        trial::disk_bytes(&self.options.data(self.side), "") / u64::from(self.options.members)
    }

    /// CPU time of the threads that are alive.
    pub(super) fn cpu_nanos(&self) -> Result<f64, Failure> {
        Ok(self.members.processes().sample()?.cpu_nanos as f64)
    }

    /// Waits until the members are idle and all is on the disk, and reads the counters.
    pub(super) async fn settled(&self) -> Result<Counters, Failure> {
        trial::idle(&[self.members.processes()]).await;
        Command::new("sync").status()?;
        let missing = |what: &str| Failure::Transport(format!("cannot read {what}"));
        let metrics: Option<String> = self.members.ports().map(scrape).collect();
        let metrics = metrics.ok_or_else(|| missing("a member's metrics"))?;
        let peer_bytes = match metric_sum(&metrics, "etcd_network_peer_sent_bytes_total") {
            None if self.options.members > 1 => return Err(missing("etcd_network_peer_sent_bytes_total")),
            sum => sum.unwrap_or(0.0),
        };
        Ok(Counters {
            cpu_nanos: self.members.processes().total_cpu_nanos()? as f64,
            device_bytes: device_written_bytes().ok_or_else(|| missing("/sys/block"))? as f64,
            segment_bytes: trial::disk_bytes(&self.options.data(self.side), ".seg") as f64,
            logged_bytes: metric_sum(&metrics, "keelson_engine_logged_bytes_total"),
            peer_bytes,
        })
    }

    /// The bytes written per member and sent per follower, relative to `user_bytes`.
    pub(super) fn traffic(
        &self,
        load: &'static str,
        [before, after]: [Counters; 2],
        user_bytes: u64,
    ) -> Figures {
        let members = f64::from(self.options.members);
        let per_member = |bytes: f64| bytes / members / user_bytes as f64;
        let device = after.device_bytes - before.device_bytes;
        let zeros = (after.segment_bytes - before.segment_bytes).max(0.0);
        let mut figures = vec![
            (load, "device bytes per user byte", per_member(device - zeros)),
            (load, "the same with preallocation", per_member(device)),
        ];
        if let Some((before, after)) = before.logged_bytes.zip(after.logged_bytes) {
            figures.push((load, "log bytes per user byte", per_member(after - before)));
        }
        if members > 1.0 {
            let sent = (after.peer_bytes - before.peer_bytes) / (members - 1.0);
            figures.push((load, "peer bytes per user byte", sent / user_bytes as f64));
        }
        figures
    }
}

/// Drives a load on connections that are open.
///
/// # Errors
/// [`Failure`] if any request failed.
pub(super) async fn drive<W: Work + 'static>(
    plan: &Plan,
    connections: &[Connection],
    make: impl FnMut(usize) -> W,
) -> Result<Tally, Failure> {
    driver::drive(plan, connections, make).await?.without_failures()
}
