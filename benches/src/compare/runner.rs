//! Runs the rounds: starts both servers on empty directories, fills them, runs each case on one and the
//! other, kills them.

#![allow(clippy::disallowed_methods, reason = "reports of real programs")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::cases::{Group, REALISTIC};
use super::conditions::Conditions;
use super::machine::{Machine, load_average};
use super::members::Members;
use super::resume::Backlog;
use super::samples::{Comparison, Sample, Side};
use super::trial;
use crate::client::Failure;
use crate::values::Content;

/// How to start one of the two servers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Program {
    pub(crate) binary: PathBuf,
    /// Extra command-line flags.
    pub(crate) flags: Vec<String>,
}

/// The parameters of a comparison.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options {
    pub(crate) etcd: Program,
    pub(crate) keelson: Program,
    pub(crate) rounds: u32,
    /// The duration of each load.
    pub(crate) seconds: f64,
    /// The store sizes to test, in keys.
    pub(crate) sizes: Vec<u64>,
    /// The directory for both servers' data and logs.
    pub(crate) directory: PathBuf,
    /// The first member's client port. Its peer port and the other members' ports follow.
    pub(crate) port: u16,
    /// The cluster size, for both servers.
    pub(crate) members: u8,
    /// Whether only Keelson is measured.
    pub(crate) without_etcd: bool,
    /// The servers' quota, if the running group sets one.
    pub(crate) quota_bytes: Option<u64>,
    /// The conditions of the comparison, with the delays of the running group, if it sets them.
    pub(crate) conditions: Conditions,
}

impl Options {
    pub(super) fn program(&self, side: Side) -> &Program {
        if side == Side::Etcd { &self.etcd } else { &self.keelson }
    }

    fn sides(&self, group: &Group) -> &'static [Side] {
        if self.without_etcd || group.store.own_flags.is_some() { &[Side::Keelson] } else { &Side::ALL }
    }

    pub(super) fn data(&self, side: Side) -> PathBuf {
        self.directory.join(side.name())
    }
}

/// The `Keelson Version` line of a binary's `--version`, or else its first line.
pub(super) fn version(program: &Program) -> Result<String, Failure> {
    let output = Command::new(&program.binary)
        .arg("--version")
        .output()
        .map_err(|error| Failure::Usage(format!("cannot run `{}`: {error}", program.binary.display())))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let own = text.lines().find(|line| line.starts_with("Keelson Version"));
    Ok(own.or(text.lines().next()).unwrap_or("unknown").to_owned())
}

/// Starts a server, and preloads the group's keys.
///
/// # Errors
/// [`Failure`] if it does not start or cannot be filled.
async fn started(options: &Options, side: Side, group: &Group) -> Result<Members, Failure> {
    let members = Members::start(options, side).await?;
    if let Some(keys) = group.store.keys {
        let mut words = vec![format!("load --keys {keys} --connections 4 --calls 2")];
        words.extend(group.store.prefix.map(|prefix| format!("--prefix={prefix}")));
        words.extend(group.store.is_realistic.then(|| REALISTIC.to_owned()));
        words.extend(group.store.is_scattered.then(|| "--scattered".to_owned()));
        let leader = members.endpoint(members.leader().await?);
        let report = trial::load(&options.directory, "load", &words.join(" "), &leader).await?;
        if let Some(failure) = trial::failure(&report) {
            return Err(Failure::Transport(format!("filling {}: {failure}", side.name())));
        }
    }
    Ok(members)
}

/// Runs the cases of a group on two fresh servers, each case on one and then on the other.
///
/// # Errors
/// As [`started`].
async fn run_group(options: &Options, group: &Group, round: u32) -> Result<Vec<Sample>, Failure> {
    // Write back earlier servers' dirty pages, so that they do not disturb these loads.
    let _ = Command::new("sync").status();
    let mut servers = BTreeMap::new();
    let options = &mut options.clone();
    options.quota_bytes = group.store.quota_bytes;
    options.keelson.flags.extend(group.store.own_flags.into_iter().flatten().map(|flag| (*flag).to_owned()));
    if let Some(distance) = group.store.distance {
        distance.configure(options);
    }
    let _proxies = options.start_proxies(options.sides(group))?;
    for &side in options.sides(group) {
        remove(&options.data(side))?;
        servers.insert(side, started(options, side, group).await?);
    }
    let mut samples = Vec::new();
    for (at, case) in group.cases.iter().enumerate() {
        let mut sides = options.sides(group).to_vec();
        if (round as usize + at).is_multiple_of(2) {
            sides.reverse();
        }
        for side in sides {
            let all: Vec<_> = servers.values().map(Members::processes).collect();
            trial::idle(&all).await;
            let members = servers.get_mut(&side).expect("it was started");
            let (figures, failure, others_cores) = match trial::run(options, side, members, case).await {
                Ok((report, others)) => match trial::failure(&report) {
                    Some(failure) => (BTreeMap::new(), Some(failure), others),
                    None => {
                        let incomplete = report["incomplete"].as_str().map(str::to_owned);
                        (trial::figures(case, &report), incomplete, others)
                    }
                },
                Err(failure) => (BTreeMap::new(), Some(failure.to_string()), None),
            };
            if let Some(failure) = &failure {
                eprintln!("  {} of {}: {failure}", case.id(), side.name());
            }
            samples.push(Sample { case: case.id(), side, round, figures, failure, others_cores });
        }
    }
    for (side, mut members) in servers {
        members.kill();
        remove(&options.data(side))?;
    }
    Ok(samples)
}

/// Runs all rounds, or resumes the comparison `begun`. Calls `keep` with the results so far after each group.
///
/// # Errors
/// [`Failure`] if a binary does not run, or `begun` was measured under other conditions. A failed load is
/// recorded as a failed sample instead.
pub(crate) async fn run(
    options: &Options,
    groups: &[Group],
    values: Content,
    backlog: Backlog,
    begun: Option<Comparison>,
    mut keep: impl FnMut(&Comparison) -> Result<(), Failure>,
) -> Result<Comparison, Failure> {
    let sides = Side::ALL.into_iter().filter(|side| *side == Side::Keelson || !options.without_etcd);
    let versions = sides.map(|side| Ok((side, version(options.program(side))?)));
    let mut comparison = Comparison {
        machine: Machine::this(),
        versions: versions.collect::<Result<_, Failure>>()?,
        rounds: 0,
        seconds: options.seconds,
        sizes: options.sizes.clone(),
        members: options.members,
        values,
        conditions: options.conditions,
        backlog,
        loads: Vec::new(),
        samples: Vec::new(),
    };
    if let Some(begun) = begun {
        if !begun.is_like(&comparison) {
            let reason = "the samples are from a different machine, version, --seconds, --keys, --values, --clients, --changes, --members, --all-members, --tls or delay";
            return Err(Failure::Usage(format!("cannot resume: {reason}")));
        }
        comparison = begun;
    }
    fs::create_dir_all(&options.directory)?;
    for round in 1..=options.rounds {
        for group in groups {
            let (sides, mut group) = (options.sides(group), group.clone());
            group.cases.retain(|case| !comparison.has(&case.id(), round, sides));
            if group.cases.is_empty() {
                continue;
            }
            let names: Vec<&str> = group.cases.iter().map(|case| case.name).collect();
            eprintln!("round {round} of {}: {}", options.rounds, names.join(" "));
            comparison.samples.extend(run_group(options, &group, round).await?);
            comparison.rounds = comparison.rounds.max(round);
            keep(&comparison)?;
        }
        if comparison.loads.len() < round as usize {
            comparison.loads.push(load_average());
        }
    }
    Ok(comparison)
}

pub(super) fn remove(directory: &Path) -> Result<(), Failure> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}
