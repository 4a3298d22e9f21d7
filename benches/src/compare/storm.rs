//! The storm: node heartbeats at a fixed rate, while other clients overload the server with lists and large
//! puts.
//!
//! A run has four phases: small puts for a baseline, the storm, a cleanup if the storm was meant to reach the
//! quota, and the small puts again. The storm's three loads are separate processes, so generating lists and
//! large puts never delays a heartbeat.
//!
//! Failed requests are a result here, not a reason to discard the run.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::members::Members;
use super::runner::Options;
use super::samples::Side;
use super::trial;
use crate::beside::background::space_is_back;
use crate::client::wire::{self, path};
use crate::client::{Connection, Endpoint, Failure, head_revision};
use crate::clock;
use crate::load::process::{Meter, Processes};

/// Prefix of the keys that the store holds at the start, and that the storm lists.
pub(super) const PODS: &str = "/registry/pods/";
/// Prefix of the storm's large puts.
const CONFIG_MAPS: &str = "/registry/configmaps/shop/";
/// Heartbeats per second.
const HEARTBEAT_RATE: f64 = 500.0;
/// Large puts per second at most, where no quota stops them: 4 GB in 20 s.
const PUT_RATE_MAX: u32 = 2_000;
/// Bytes of quota for each pod: 1.5 GB for 200,000.
const QUOTA_BYTES_PER_POD: u64 = 7_500;
/// The smallest quota. It leaves room for the baseline's puts.
const QUOTA_BYTES_MIN: u64 = 150_000_000;
/// How long a load may overrun its duration, and how long the cleanup may take.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Pause before a request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// gRPC's code for a revision that is already compacted.
const OUT_OF_RANGE: i32 = 11;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Storm {
    /// How long the small puts run before the storm, and again after it. The storm takes four times as long.
    pub(super) seconds: f64,
    /// If set, the large puts have no rate limit, and their keys are deleted after the storm. Otherwise they
    /// are limited to `PUT_RATE_MAX`, and their keys stay.
    pub(super) fills_quota: bool,
}

/// The quota of a store with this many pods.
pub(super) fn quota_bytes(pods: u64) -> u64 {
    pods.saturating_mul(QUOTA_BYTES_PER_POD).max(QUOTA_BYTES_MIN)
}

impl Storm {
    /// Runs all phases. If the recovery fails, the report has the storm's figures, and the reason under
    /// `incomplete`.
    ///
    /// # Errors
    /// [`Failure`] if the baseline has errors, or a load of the storm produces no report.
    pub(super) async fn run(
        self,
        options: &Options,
        side: Side,
        members: &Members,
    ) -> Result<Value, Failure> {
        let endpoint = &members.load_endpoint().await?;
        let before = self.load(options, endpoint, "before", &self.small_puts(1)).await?;
        if let Some(failure) = trial::failure(&before) {
            return Err(Failure::Transport(format!("puts before the storm: {failure}")));
        }
        // Lets the baseline's background work end. Several members may never count as idle, so a timeout is
        // no failure.
        let _ =
            tokio::time::timeout(Duration::from_secs_f64(self.seconds), trial::idle(&[members.processes()]))
                .await;

        let meter = |pid| Meter::start(Some(&Processes(vec![pid])));
        let meters = members.processes().0.into_iter().map(meter).collect::<Result<Vec<_>, _>>()?;
        let [lists, puts, heartbeats] = self.loads();
        let start = clock::now();
        let (lists, puts, heartbeats) = tokio::try_join!(
            self.load(options, endpoint, "lists", &lists),
            self.load(options, endpoint, "puts", &puts),
            self.load(options, endpoint, "heartbeats", &heartbeats),
        )?;
        let overrun_seconds = (seconds_since(start) - self.storm_seconds()).max(0.0);
        let mut peak_bytes = 0;
        for meter in meters {
            peak_bytes = meter.stop()?.server.map_or(0, |(_, after)| after.peak_bytes).max(peak_bytes);
        }
        let mut report = json!({
            "before": before, "lists": lists, "puts": puts, "heartbeats": heartbeats,
            "heartbeats_scheduled": (self.storm_seconds() * HEARTBEAT_RATE).ceil(),
            "overrun_seconds": overrun_seconds, "member_peak_bytes": peak_bytes,
        });
        if let Err(failure) = self.recover(options, side, members, &mut report).await {
            report["incomplete"] = json!(format!("recovery: {failure}"));
        }
        for load in ["heartbeats", "puts", "lists", "after"] {
            if let Some(errors) = trial::failure(&report[load]) {
                eprintln!("  {}, {load}: {errors}", side.name());
            }
        }
        Ok(report)
    }

    /// Cleans up if needed, then runs the small puts again. Adds each result to `report` as soon as it is
    /// known.
    async fn recover(
        self,
        options: &Options,
        side: Side,
        members: &Members,
        report: &mut Value,
    ) -> Result<(), Failure> {
        let endpoint = &retry("finding the leader", async || members.load_endpoint().await).await?;
        if self.fills_quota {
            let raised = retry("listing alarms", async || alarms(endpoint).await).await?;
            report["alarm_raised"] = json!(u8::from(!raised.is_empty()));
            let start = clock::now();
            clean_up(side, members, endpoint).await?;
            report["cleanup_seconds"] = json!(seconds_since(start));
        }
        report["after"] = self.load(options, endpoint, "after", &self.small_puts(4)).await?;
        Ok(())
    }

    pub(super) fn storm_seconds(self) -> f64 {
        4.0 * self.seconds
    }

    /// Command lines of the lists, the large puts and the heartbeats.
    fn loads(self) -> [String; 3] {
        let cap =
            if self.fills_quota { String::new() } else { format!(" --rate {PUT_RATE_MAX} --hard-stop") };
        [
            format!("list --prefix {PODS} --connections 16"),
            format!("put --prefix {CONFIG_MAPS} --value-size 100000 --connections 8 --calls 64{cap}"),
            format!(
                "put --prefix /registry/leases/kube-node-lease/ --value-size 500 --keys 5000 --calls 64 --rate {HEARTBEAT_RATE}"
            ),
        ]
        .map(|line| format!("{line} --seconds {}", self.storm_seconds()))
    }

    /// Command line of the small puts. The first `skipped_fifths` of their duration are not measured.
    fn small_puts(self, skipped_fifths: u8) -> String {
        let warm_up = self.seconds * f64::from(skipped_fifths) / 5.0;
        format!(
            "put --prefix /registry/secrets/ --value-size 100 --keys 10000 --connections 8 --calls 8 --warm-up {warm_up} --seconds {}",
            self.seconds - warm_up
        )
    }

    /// Runs a command line against `endpoint`, and returns its report.
    async fn load(
        self,
        options: &Options,
        endpoint: &Endpoint,
        name: &str,
        line: &str,
    ) -> Result<Value, Failure> {
        let timeout = Duration::from_secs_f64(self.storm_seconds()) + TIMEOUT;
        let load = trial::load(&options.directory, name, line, endpoint);
        let late = format!("`{line} --json --endpoint {endpoint}` did not end in {} s", timeout.as_secs());
        tokio::time::timeout(timeout, load).await.map_err(|_| Failure::Transport(late))?
    }
}

/// Deletes the storm's keys, compacts, and waits until no alarm is active.
async fn clean_up(side: Side, members: &Members, endpoint: &Endpoint) -> Result<(), Failure> {
    let delete = wire::delete_prefix(CONFIG_MAPS);
    retry("deleting the storm's keys", async || endpoint.call::<()>(path::DELETE_RANGE, &delete).await)
        .await?;
    let compact = async || {
        let revision = head_revision(endpoint).await?;
        let request = wire::CompactionRequest { revision, physical: true };
        match endpoint.call(path::COMPACT, &request).await {
            // An earlier attempt timed out, but took effect.
            Ok(()) | Err(Failure::Status { code: OUT_OF_RANGE, .. }) => Ok(()),
            Err(failure) => Err(failure),
        }
    };
    retry("compacting", compact).await?;
    // etcd neither shrinks its file nor clears the alarm by itself.
    if side == Side::Etcd {
        for port in members.ports() {
            let endpoint = &members.endpoint(port);
            let defragment = async || {
                space_is_back(&mut Connection::open(endpoint).await?).await?;
                endpoint.call::<()>(path::DEFRAGMENT, &()).await
            };
            retry("defragmenting", defragment).await?;
        }
        let disarm = async || {
            for wire::AlarmMember { member_id, alarm } in alarms(endpoint).await? {
                let request =
                    wire::AlarmRequest { action: wire::AlarmAction::Deactivate as i32, member_id, alarm };
                endpoint.call::<()>(path::ALARM, &request).await?;
            }
            Ok(())
        };
        retry("disarming the alarm", disarm).await?;
    }
    let cleared = async || match alarms(endpoint).await?.len() {
        0 => Ok(()),
        active => Err(Failure::Transport(format!("active alarms: {active}"))),
    };
    retry("waiting for the alarm to clear", cleared).await
}

/// The cluster's active alarms.
async fn alarms(endpoint: &Endpoint) -> Result<Vec<wire::AlarmMember>, Failure> {
    Ok(endpoint.call::<wire::AlarmResponse>(path::ALARM, &wire::AlarmRequest::default()).await?.alarms)
}

/// Repeats a step until it succeeds, for at most [`TIMEOUT`]: a server may still time out or elect a leader
/// after the storm.
async fn retry<T>(step: &str, attempt: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    let mut last = "no response".to_owned();
    let attempts = async {
        loop {
            match attempt().await {
                Ok(value) => return value,
                Err(failure) => last = failure.to_string(),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    let outcome = tokio::time::timeout(TIMEOUT, attempts).await;
    outcome
        .map_err(|_| Failure::Transport(format!("{step} timed out after {} s ({last})", TIMEOUT.as_secs())))
}

fn seconds_since(start: Instant) -> f64 {
    clock::now().saturating_duration_since(start).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::CommandLine;

    #[test]
    fn the_defaults_give_the_documented_run() {
        let storm = Storm { seconds: 5.0, fills_quota: true };
        assert_eq!(quota_bytes(200_000), 1_500_000_000);
        assert_eq!(
            storm.loads(),
            [
                "list --prefix /registry/pods/ --connections 16 --seconds 20",
                "put --prefix /registry/configmaps/shop/ --value-size 100000 --connections 8 --calls 64 --seconds 20",
                "put --prefix /registry/leases/kube-node-lease/ --value-size 500 --keys 5000 --calls 64 --rate 500 --seconds 20",
            ]
        );
        assert!(storm.small_puts(4).ends_with("--warm-up 4 --seconds 1"), "the fifth second");
    }

    #[test]
    fn every_load_is_a_command_line_that_parses() {
        for fills_quota in [true, false] {
            let storm = Storm { seconds: 0.3, fills_quota };
            for line in storm.loads().into_iter().chain([storm.small_puts(1), storm.small_puts(4)]) {
                let words = std::iter::once("keelson-load").chain(line.split_whitespace());
                CommandLine::try_parse_from(words).expect(&line);
            }
        }
    }
}
