//! What limits a member that has many cores, estimated on a machine with few.
//!
//! With a core for every thread, the rate is at most one operation per **serial time**: the CPU time per
//! operation of the busiest thread of any member. Keelson's shards are forced onto their own threads, so the
//! kernel accounts for each. etcd's goroutines move between threads, so its serial time comes from a profile.
//!
//! Reading order: [`sample`] (the figures), [`threads`] and [`profile`] (their sources), [`cluster`],
//! [`watches`], [`window`] (one measurement), [`loads`], [`page`].

mod cluster;
pub(crate) mod loads;
pub(crate) mod page;
mod profile;
mod sample;
mod threads;
mod watches;
mod window;

use cluster::Cluster;
use loads::Load;
use sample::{Sample, Setup};

use super::runner::{self, Program};
use super::samples::Side;
use crate::cli::CoresArgs;
use crate::client::Failure;

/// A binary under measurement.
pub(crate) struct Contender {
    pub(crate) name: String,
    side: Side,
    program: Program,
    version: String,
}

impl Contender {
    /// # Errors
    /// [`Failure::Usage`] if the binary does not run.
    pub(crate) fn new(name: &str, side: Side, program: Program) -> Result<Contender, Failure> {
        Ok(Contender { name: name.to_owned(), side, version: runner::version(&program)?, program })
    }
}

/// Runs each setup on a new cluster of each contender. Even rounds take the contenders in reverse.
///
/// # Errors
/// [`Failure`] at the first failed request, missing event or election.
pub(crate) async fn round(
    args: &CoresArgs,
    contenders: &[Contender],
    round: u32,
) -> Result<Vec<Sample>, Failure> {
    let mut runs = Vec::new();
    if !args.only_check {
        runs.extend(args.groups.iter().map(|&groups| (Setup::Cluster { groups }, &args.loads[..])));
    }
    if !args.no_check {
        let setups = [Setup::Single, Setup::Pinned { cores: 1 }, Setup::Pinned { cores: 2 }];
        runs.extend(setups.map(|setup| (setup, &[Load::Pods][..])));
    }
    let mut contenders = Vec::from_iter(contenders);
    if round.is_multiple_of(2) {
        contenders.reverse();
    }
    let mut samples = Vec::new();
    for (position, (setup, loads)) in runs.into_iter().enumerate() {
        for contender in &contenders {
            let setup = match contender.side {
                Side::Keelson => setup,
                Side::Etcd if position == 0 => Setup::Cluster { groups: 1 },
                Side::Etcd => continue,
            };
            let cluster = Cluster::start(args, contender, setup, &loads::boundaries()).await?;
            loads::fill(args, &cluster).await?;
            for &load in loads {
                eprintln!("round {round}, {}, {setup}: {}", contender.name, load.title());
                let figures = load.measure(args, &cluster).await?;
                eprintln!("  {figures}");
                samples.push(Sample { server: contender.name.clone(), setup, load, figures });
            }
        }
    }
    Ok(samples)
}
