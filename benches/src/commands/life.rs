//! `life`: one seeded life of a cluster. `scripts/tests/faults/lives.sh` runs many.

use crate::cli::LifeArgs;
use crate::client::Failure;
use crate::life::run::{Options, run};

pub(super) async fn life(args: LifeArgs) -> Result<bool, Failure> {
    let LifeArgs { seed, steps, standby, server, last_release, etcd, etcdctl, dir, port } = args;
    if dir.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(Failure::Usage(format!("{} is not empty", dir.display())));
    }
    let (steps, directory) = (steps.into(), std::path::absolute(dir)?);
    let has_standby = standby || seed.is_multiple_of(3);
    let options = Options {
        seed,
        steps,
        has_standby,
        server,
        last_release,
        etcd,
        etcdctl,
        directory,
        first_port: port,
    };
    let result = Box::pin(run(options)).await;
    if let Err(finding) = &result {
        println!("seed {seed} failed, {}: {}", finding.rule, finding.detail);
    }
    Ok(result.is_ok())
}
