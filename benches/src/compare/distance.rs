//! The distance cases: writes of new keys at a fixed rate, with gets and watches, between members that are
//! apart or have slow disks.

use serde_json::Value;

use super::members::Members;
use super::runner::Options;
use super::trial;
use crate::client::Failure;

/// The keys that the store starts with, and that the gets read.
pub(super) const KEYS: u64 = 1000;
/// The prefixes that are written in turn. Their number has no factor in common with three members, so each
/// member writes to all.
const PREFIXES: usize = 10;
/// The warm-up opens the connections between members, and lets the groups' leaders spread.
const WARM_UP_SECONDS: f64 = 2.0;

/// The cases, by name.
pub(super) const CASES: [(&str, Distance); 4] = [
    ("distance-zones", Distance { round_trip_ms: 2, sync_delay_ms: 2, groups: 1 }),
    ("distance-groups", Distance { round_trip_ms: 2, sync_delay_ms: 2, groups: 3 }),
    ("distance-slow-disk", Distance { round_trip_ms: 2, sync_delay_ms: 10, groups: 1 }),
    ("distance-regions", Distance { round_trip_ms: 30, sync_delay_ms: 0, groups: 1 }),
];

/// The cluster of a case.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Distance {
    round_trip_ms: u16,
    sync_delay_ms: u16,
    /// Keelson's raft groups.
    groups: u8,
}

impl Distance {
    pub(super) fn title(self) -> String {
        let Distance { round_trip_ms, sync_delay_ms, groups } = self;
        let groups = if groups > 1 { format!("; Keelson has {groups} raft groups") } else { String::new() };
        format!(
            "500 new keys of 1 KiB and 250 gets per second, with watches; {round_trip_ms} ms added to a round trip, {sync_delay_ms} ms to a sync{groups}"
        )
    }

    pub(super) fn configure(self, options: &mut Options) {
        options.conditions.peer_round_trip_ms = self.round_trip_ms;
        options.conditions.sync_delay_ms = self.sync_delay_ms;
        if self.groups > 1 {
            let boundaries =
                Vec::from_iter((0..PREFIXES).map(|prefix| format!("/watch/{prefix:05}/"))).join(",");
            options.keelson.flags.extend([
                format!("--raft-groups={}", self.groups),
                format!("--raft-boundaries={boundaries}"),
            ]);
        }
    }
}

/// Returns the report of the writes and watches, with that of the gets under `gets`.
///
/// # Errors
/// [`Failure`] if a load has errors or no report.
pub(super) async fn run(options: &Options, members: &Members) -> Result<Value, Failure> {
    let (endpoint, pids, count) =
        (members.load_endpoint().await?, members.processes(), usize::from(options.members));
    let load = async |name, line: &str, seconds: f64| {
        let line = format!("{line} --connections {count} --calls 64 --seconds {seconds} --server-pid {pids}");
        let report = trial::load(&options.directory, name, &line, &endpoint).await?;
        trial::failure(&report)
            .map_or(Ok(report), |failure| Err(Failure::Transport(format!("{name}: {failure}"))))
    };
    let writes = format!(
        "watch --rate 500 --keys 1000000000000 --prefixes {PREFIXES} --watchers {}",
        PREFIXES * count
    );
    load("warm-up", &format!("{writes} --seed 2"), WARM_UP_SECONDS).await?;
    let gets = format!("get --rate 250 --keys {KEYS}");
    let (mut report, gets) =
        tokio::try_join!(load("writes", &writes, options.seconds), load("gets", &gets, options.seconds))?;
    report["gets"] = gets;
    Ok(report)
}
