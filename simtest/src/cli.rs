//! The program's commands and flags.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser as _};

use crate::workload::{Profile, REQUEST_BYTES_MAX};

/// Runs random workloads and checks every response against a model of etcd.
#[derive(Debug, Clone, clap::Parser)]
#[command(name = "simtest", version)]
pub struct Arguments {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

impl Arguments {
    /// Parses a command line, with the program's name first. `simtest --endpoint URL FLAGS` means
    /// `simtest endpoint URL FLAGS`.
    ///
    /// # Errors
    /// clap's, which also carries the text of `--help` and `--version`.
    pub fn from_command_line(
        words: impl IntoIterator<Item = impl Into<OsString>>,
    ) -> Result<Self, clap::Error> {
        let mut words: Vec<OsString> = words.into_iter().map(Into::into).collect();
        let starts_with =
            |word: &OsString, start: &str| word.as_encoded_bytes().starts_with(start.as_bytes());
        let flag = words.iter().position(|word| word == "--endpoint" || starts_with(word, "--endpoint="));
        if let Some(at) = flag.filter(|_| words.get(1).is_some_and(|first| starts_with(first, "-"))) {
            // The URL stays where it is, and becomes the positional argument.
            if let Some(url) = words.remove(at).to_string_lossy().strip_prefix("--endpoint=") {
                words.insert(at, url.into());
            }
            words.insert(1, "endpoint".into());
        }
        let arguments = Self::try_parse_from(words)?;
        if let Command::Run(RunArguments { world, .. }) | Command::Seeds(SeedsArguments { world, .. }) =
            &arguments.command
            && let Some(reason) = world.conflict()
        {
            return Err(Self::command().error(ErrorKind::ArgumentConflict, reason));
        }
        Ok(arguments)
    }
}

/// What the program does.
#[derive(Debug, Clone, clap::Subcommand)]
pub enum Command {
    /// Runs the simulation for one seed.
    Run(RunArguments),
    /// Runs the simulation for a range of seeds, each in its own process.
    Seeds(SeedsArguments),
    /// Replays a plan from a file.
    Replay(ReplayArguments),
    /// Shrinks a failing plan while it still fails in the same way.
    Shrink(ShrinkArguments),
    /// Runs a workload against a server. `simtest --endpoint URL` does the same.
    Endpoint(EndpointArguments),
}

/// The flags that `simtest run` and `simtest seeds` share.
#[derive(Debug, Clone, clap::Args)]
pub struct WorldArguments {
    /// Number of members.
    #[arg(long, default_value_t = 1, value_parser = members)]
    pub members: usize,
    /// Number of raft groups.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub groups: u32,
    /// Number of replica sets. Several need three members each.
    #[arg(long, default_value_t = 1, conflicts_with = "noisy")]
    pub sets: u32,
    /// Add a noisy client and heartbeats, under a small admission policy.
    #[arg(long)]
    pub noisy: bool,
    /// Let members compress values, with small training periods.
    #[arg(long, conflicts_with = "noisy")]
    pub compression: bool,
    /// Corrupt files for good and check their repair, instead of the usual clients and faults.
    #[arg(long, conflicts_with_all = ["noisy", "compression"])]
    pub repair: bool,
}

impl WorldArguments {
    fn conflict(&self) -> Option<&'static str> {
        if self.sets != 1 && self.members as u64 != 3 * u64::from(self.sets) {
            Some("each replica set has three members: use --members 6 --sets 2, or --members 9 --sets 3")
        } else {
            (self.repair && self.members < 3).then_some("--repair needs --members 3 or more")
        }
    }
}

/// Flags of `simtest run`.
#[derive(Debug, Clone, clap::Args)]
pub struct RunArguments {
    /// Seed that determines the whole run.
    #[arg(long)]
    pub seed: u64,
    /// The kind of world.
    #[command(flatten)]
    pub world: WorldArguments,
    /// Disable fault injection.
    #[arg(long, conflicts_with = "repair")]
    pub calm: bool,
    /// Write a trace of all events to this file, one per line.
    #[arg(long)]
    pub trace: Option<PathBuf>,
    /// Write the plan to this file, for `replay` and `shrink`.
    #[arg(long)]
    pub plan: Option<PathBuf>,
    /// Print the members' logs to stderr with this filter, for example `info,openraft=off`.
    #[arg(long, value_name = "FILTER")]
    pub log: Option<String>,
}

/// Flags of `simtest seeds`.
#[derive(Debug, Clone, clap::Args)]
pub struct SeedsArguments {
    /// Seed range, as FIRST..END; END is exclusive.
    #[arg(value_parser = seeds)]
    pub seeds: std::ops::Range<u64>,
    /// The kind of world.
    #[command(flatten)]
    pub world: WorldArguments,
    /// Number of parallel processes; defaults to the number of cores.
    #[arg(long)]
    pub jobs: Option<usize>,
    /// Stop after the first failing seed.
    #[arg(long)]
    pub until_failure: bool,
}

/// Flags of `simtest replay`.
#[derive(Debug, Clone, clap::Args)]
pub struct ReplayArguments {
    /// Plan file written by `run --plan`.
    pub plan: PathBuf,
    /// Write a trace of all events to this file, one per line.
    #[arg(long)]
    pub trace: Option<PathBuf>,
    /// Print the members' logs to stderr with this filter, for example `info,openraft=off`.
    #[arg(long, value_name = "FILTER")]
    pub log: Option<String>,
}

/// Flags of `simtest shrink`.
#[derive(Debug, Clone, clap::Args)]
pub struct ShrinkArguments {
    /// Failing plan file. It is overwritten with the shrunk plan.
    pub plan: PathBuf,
}

/// Flags of `simtest endpoint`.
#[derive(Debug, Clone, clap::Args)]
pub struct EndpointArguments {
    /// Client URL of the server, or those of a cluster's members, separated by commas. It must have no keys,
    /// no leases and no other clients.
    pub url: String,
    /// Random seed.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Number of operations to run.
    #[arg(long, default_value_t = 100_000)]
    pub operations: u64,
    /// Stop after this many seconds, once the current window of operations completes.
    #[arg(long)]
    pub seconds: Option<u64>,
    /// Workload profile.
    #[arg(long, value_enum, default_value_t = Profile::Mixed)]
    pub profile: Profile,
    /// Number of concurrent clients; at least one for each URL.
    #[arg(long, default_value_t = 8)]
    pub clients: u32,
    /// The server's --max-request-bytes.
    #[arg(long, default_value_t = REQUEST_BYTES_MAX)]
    pub max_request_bytes: usize,
    /// PID of the server, whose memory is sampled after each window.
    #[arg(long, requires = "memory_mib_max")]
    pub pid: Option<u32>,
    /// Limit in MiB on the server's private memory, regardless of the length of the run.
    #[arg(long, requires = "pid")]
    pub memory_mib_max: Option<u64>,
}

fn members(text: &str) -> Result<usize, String> {
    let count = text.parse().ok().filter(|count| (1..=9).contains(count));
    count.ok_or_else(|| "a cluster has 1 to 9 members".to_owned())
}

fn seeds(text: &str) -> Result<std::ops::Range<u64>, String> {
    let wrong = || format!("{text:?} is not FIRST..END with FIRST below END");
    let (first, end) = text.split_once("..").ok_or_else(wrong)?;
    let seeds = first.parse().map_err(|_| wrong())?..end.parse().map_err(|_| wrong())?;
    if seeds.is_empty() { Err(wrong()) } else { Ok(seeds) }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn subcommands_and_flags_of_the_releases_exist() {
        compat::surface::assert_commands_exist("simtest", |words| {
            Arguments::from_command_line(words).expect_err("help").to_string()
        });
    }

    #[test]
    fn the_endpoint_can_be_given_as_a_flag() {
        let parse = |line: &str| {
            let parsed = Arguments::from_command_line(line.split(' '));
            parsed.map(|arguments| format!("{arguments:?}")).map_err(|error| error.kind())
        };
        let want =
            parse("simtest endpoint http://a:1 --seed 7 --operations 9 --profile kubernetes --clients 2");
        assert!(want.is_ok(), "{want:?}");
        for line in [
            "simtest --endpoint http://a:1 --seed 7 --operations 9 --profile kubernetes --clients 2",
            "simtest --seed 7 --operations=9 --endpoint=http://a:1 --profile kubernetes --clients 2",
            "simtest --seed 7 --operations 9 --profile kubernetes --clients 2 --endpoint http://a:1",
        ] {
            assert_eq!(parse(line), want, "{line}");
        }
        for line in [
            "simtest",
            "simtest --endpoint",
            "simtest --seed 7",
            "simtest run --seed 7 --members 5 --sets 2",
            "simtest seeds 1..2 --members 6 --sets 0",
            "simtest run --seed 7 --groups 0",
            "simtest seeds 1..2 --members 6 --sets 2 --noisy",
            "simtest run --seed 7 --endpoint http://a:1",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn repair_needs_a_plain_cluster() {
        let repairs = |arguments: Arguments| match arguments.command {
            Command::Run(RunArguments { world, .. }) | Command::Seeds(SeedsArguments { world, .. }) => {
                world.repair
            }
            _ => false,
        };
        for (line, want) in [
            ("simtest run --seed 1 --members 3 --repair", Some(true)),
            ("simtest seeds 1..2 --members 3", Some(false)),
            ("simtest replay plan", Some(false)),
            ("simtest seeds 1..2 --repair", None),
            ("simtest seeds 1..2 --members 3 --repair --compression", None),
        ] {
            assert_eq!(Arguments::from_command_line(line.split(' ')).ok().map(repairs), want, "{line}");
        }
    }

    #[test]
    fn seeds_are_a_range_that_is_not_empty() {
        for (text, want) in
            [("1..3", Some(1..3)), ("3..3", None), ("3", None), ("a..4", None), ("0..=4", None)]
        {
            assert_eq!(seeds(text).ok(), want, "{text}");
        }
    }
}
