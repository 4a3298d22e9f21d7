//! `beside`: measures put latency during background work.

use clap::Args;

use super::loads::LoadArgs;
use super::print;
use crate::beside::background::Kind;
use crate::beside::report::Report;
use crate::beside::run::run;
use crate::client::Failure;

/// Options of `beside`. `--seconds` is the length of each of the two windows.
#[derive(Debug, Args)]
pub(crate) struct BesideArgs {
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Type of background work.
    #[arg(long, value_enum)]
    pub(crate) background: Kind,
    /// Number of keys or changes in the background work [default: 100,000; 500,000 changes for catch-up].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) amount: Option<u64>,
    /// Number of lease revocations, deletions or compaction steps. Other types of work repeat until the
    /// window ends.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) pieces: u32,
    /// Value size of the background work in bytes.
    #[arg(long, default_value_t = 256)]
    pub(crate) background_value_size: usize,
}

impl BesideArgs {
    /// The number of keys, or of changes for the kinds that need a history.
    pub(crate) fn amount(&self) -> u64 {
        self.amount.unwrap_or(if self.background == Kind::CatchUp { 500_000 } else { 100_000 })
    }
}

pub(super) async fn beside(args: &BesideArgs) -> Result<bool, Failure> {
    if args.load.total.is_some() {
        return Err(Failure::Usage(
            "beside runs through two windows: give --seconds of one, no --total".to_owned(),
        ));
    }
    let report = run(args).await?;
    print(&report, args.load.json, Report::text)?;
    Ok(report.errors == 0)
}
