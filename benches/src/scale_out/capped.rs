//! The capped case: the highest rate of updates when every member has the same share of a core.

use std::path::Path;

use super::cgroup::Cgroups;
use super::cluster::Cluster;
use super::cost::QUOTA_MIB;
use super::results::{Rates, Shape};
use super::updates::Updates;
use crate::cli::ScaleOutArgs;
use crate::client::Failure;

/// The fixed rates that are tried, as parts of the closed loop's.
const STEPS: [f64; 4] = [1.0, 0.9, 0.75, 0.5];
/// A cluster keeps up if it completes this part of the updates that were due.
const KEEPS_UP: f64 = 0.98;

pub(super) async fn run(
    args: &ScaleOutArgs,
    keelson: &Path,
    shape: Shape,
    cgroups: &Cgroups,
) -> Result<Rates, Failure> {
    let cluster = Cluster::start(args, keelson, shape, args.keys, QUOTA_MIB).await?;
    let mut updates = Updates::prepare(&cluster).await?;
    cgroups.enter(&cluster.processes())?;
    let tally = updates.run(None, args.seconds).await?;
    let closed_loop = tally.latency.len() as f64 / tally.elapsed.as_secs_f64();
    for rate in STEPS.map(|part| part * closed_loop).into_iter().filter(|rate| *rate >= 1.0) {
        let tally = updates.run(Some(rate), args.seconds).await?;
        // A queue that grows shows as updates that were never sent, or as a long time until the last response.
        let is_in_time = tally.elapsed.as_secs_f64() < args.seconds * 1.1;
        if tally.failed() == 0 && is_in_time && tally.latency.len() as f64 >= KEEPS_UP * rate * args.seconds {
            return Ok(Rates { closed_loop, sustained: Some(rate) });
        }
    }
    Ok(Rates { closed_loop, sustained: None })
}
