//! `life`: one seeded life of a cluster. `scripts/tests/faults/lives.sh` runs many.

use std::path::PathBuf;

use clap::Args;

use crate::client::Failure;
use crate::life::run::run;

/// Options of `life`.
#[derive(Debug, Args)]
pub(crate) struct LifeArgs {
    /// Seed of the beginning, the steps and the faults.
    #[arg(long)]
    pub(crate) seed: u64,
    /// Number of steps, besides an upgrade and those with a standby.
    #[arg(long, default_value_t = 15)]
    pub(crate) steps: u16,
    /// Add standbys, and lose the voters' site. Without this flag, every third seed does.
    #[arg(long)]
    pub(crate) standby: bool,
    /// Run `keelson backup --follow` beside all steps. Without this flag, every second seed does.
    #[arg(long)]
    pub(crate) follower: bool,
    /// The keelson binary under test.
    #[arg(long, default_value = "keelson")]
    pub(crate) server: PathBuf,
    /// The keelson binary of the last release.
    #[arg(long)]
    pub(crate) last_release: PathBuf,
    /// The etcd binary.
    #[arg(long, default_value = "etcd")]
    pub(crate) etcd: PathBuf,
    /// The etcdctl binary.
    #[arg(long, default_value = "etcdctl")]
    pub(crate) etcdctl: PathBuf,
    /// New directory for logs, backups and the members' disks.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// The first of 24 ports on 127.0.0.1.
    #[arg(long, default_value_t = 21000, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub(crate) port: u16,
}

pub(super) async fn life(mut args: LifeArgs) -> Result<bool, Failure> {
    if args.dir.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(Failure::Usage(format!("{} is not empty", args.dir.display())));
    }
    args.dir = std::path::absolute(&args.dir)?;
    let seed = args.seed;
    let result = Box::pin(run(args)).await;
    if let Err(finding) = &result {
        println!("seed {seed} failed, {}: {}", finding.rule, finding.detail);
    }
    Ok(result.is_ok())
}
