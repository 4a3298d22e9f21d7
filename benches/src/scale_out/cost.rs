//! The cost case: what each member uses per write of the cluster.

use std::path::Path;

use super::cluster::{Cluster, Usage};
use super::results::{Cost, Load, Resource, Results, Shape};
use super::updates::Updates;
use super::watchers::{WATCHERS, Watchers};
use crate::cli::ScaleOutArgs;
use crate::client::Failure;
use crate::compare::machine::Others;
use crate::load::report::Latency;

/// The quota is larger than what any load writes.
const QUOTA_MIB: u64 = 64 << 10;

/// Runs each load once on a cluster of this shape.
pub(super) async fn run(
    args: &ScaleOutArgs,
    keelson: &Path,
    shape: Shape,
    results: &mut Results,
) -> Result<(), Failure> {
    let cluster = Cluster::start(args, keelson, shape, args.keys, QUOTA_MIB).await?;
    let (mut updates, rate) = (Updates::prepare(&cluster).await?, f64::from(args.rate));
    updates.run(rate, args.seconds / 4.0).await?;
    let per_set = (shape != Shape::CONTROL).then_some((Load::PerSet, rate * shape.sets as f64 / 3.0));
    for (load, rate) in [(Load::Updates, rate), (Load::Watched, rate)].into_iter().chain(per_set) {
        let count = if load == Load::Watched { WATCHERS } else { 0 };
        let watchers =
            Watchers::start((0..count).map(|n| cluster.members.nth(n * shape.members / count))).await?;
        let [mut before, mut after] = [(); 2].map(|()| vec![Usage::default(); shape.members]);
        cluster.add_metrics(&mut before)?;
        cluster.add_cpu(&mut before)?;
        let others = Others::begin(Some(cluster.members.processes()));
        let tally = updates.run(rate, args.seconds).await?;
        let writes = tally.latency.len();
        let missing = watchers.missing(writes).await;
        cluster.add_cpu(&mut after)?;
        let others = others.cores().unwrap_or(0.0);
        cluster.add_metrics(&mut after)?;

        if tally.failed() > 0 || updates.compares_failed() > 0 || missing > 0 || writes == 0 {
            results.failures.push(format!(
                "{shape}, {load:?}: {writes} writes, errors {:?}, {} failed compares, {missing} missing events",
                tally.errors,
                updates.compares_failed()
            ));
        }
        let used = |resource: Resource| {
            let per_write = |(after, before): (&Usage, &Usage)| {
                (after.resources[&resource] - before.resources[&resource]) / writes.max(1) as f64
            };
            (resource, after.iter().zip(&before).map(per_write).collect())
        };
        let (seconds, latency) = (tally.elapsed.as_secs_f64(), Latency::of(&tally.latency));
        results.costs.push(Cost {
            shape,
            load,
            used: Resource::ALL.map(used).into(),
            writes_per_second: writes as f64 / seconds,
            home_entries_per_second: (after[0].home_entries - before[0].home_entries) / seconds,
            p50_ms: latency.p50 / 1e3,
            p99_ms: latency.p99 / 1e3,
            others,
        });
    }
    Ok(())
}
