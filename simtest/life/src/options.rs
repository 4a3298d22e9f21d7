//! The command line. `scripts/tests/faults/` has `lives.sh` and `kill-rounds.sh`, which supply most of it.

use std::path::PathBuf;

use clap::{Args, Parser, value_parser};

use super::history::names::VALUE_BYTES_MIN;
use super::workload::{KEYS, LEASED_KEY};

/// Takes a local Keelson cluster through a seeded sequence of procedures and faults under load, and checks
/// what the clients saw. Exits with 1 at the first finding.
///
/// Without --rounds it needs root, to mount the members' disks.
#[derive(Debug, Parser)]
#[command(name = "keelson-life", version)]
pub(super) struct Options {
    /// Seed of the beginning, the steps and the faults.
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
    /// The keelson binary under test. With --rounds, etcd works too.
    #[arg(long, default_value = "keelson")]
    pub(super) server: PathBuf,
    /// New directory for logs, backups and the members' disks.
    #[arg(long)]
    pub(super) dir: PathBuf,
    /// The first of 24 ports on 127.0.0.1, or of 3 with --rounds.
    #[arg(long, default_value_t = 21000, value_parser = value_parser!(u16).range(1..=65_000))]
    pub(super) port: u16,
    /// Number of steps, besides an upgrade and those with a standby.
    #[arg(long, default_value_t = 15, conflicts_with = "rounds")]
    pub(super) steps: u16,
    /// Add standbys, and lose the voters' site. Without this flag, every third seed does.
    #[arg(long, conflicts_with = "rounds")]
    pub(super) standby: bool,
    /// Run `keelson backup --follow` beside all steps. Without this flag, every second seed does.
    #[arg(long, conflicts_with = "rounds")]
    pub(super) follower: bool,
    /// The keelson binary of the last release, for the seeds that begin on it.
    #[arg(long)]
    pub(super) last_release: Option<PathBuf>,
    /// The etcd binary, for the seeds that begin on it.
    #[arg(long, default_value = "etcd")]
    pub(super) etcd: PathBuf,
    /// The etcdctl binary.
    #[arg(long, default_value = "etcdctl")]
    pub(super) etcdctl: PathBuf,
    /// Instead of the procedures, run this many rounds of full load and kill -9 on a single member.
    #[arg(long, help_heading = "Rounds", value_parser = value_parser!(u16).range(1..))]
    pub(super) rounds: Option<u16>,
    #[command(flatten)]
    pub(super) round: RoundOptions,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Rounds")]
#[group(requires = "rounds")]
pub(super) struct RoundOptions {
    /// Minimum and maximum duration of a round's load, in milliseconds.
    #[arg(long, default_value = "500..2000", value_parser = milliseconds)]
    pub(super) round_ms: (u64, u64),
    /// Percentage of rounds in which the member is also killed while it starts.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(..=100))]
    pub(super) kill_starting_percent: u32,
    /// Compact every N rounds; 0 disables compaction.
    #[arg(long, default_value_t = 10)]
    pub(super) compact_every: u64,
    /// Number of writers, each with its own connection.
    #[arg(long, default_value_t = 16, value_parser = value_parser!(u16).range(1..))]
    pub(super) writers: u16,
    /// Number of keys; keep it small so that writers conflict.
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(KEYS as i64..=LEASED_KEY as i64))]
    pub(super) keys: u32,
    /// Value size in bytes.
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u32).range(VALUE_BYTES_MIN as i64..))]
    pub(super) value_size: u32,
    /// Directory in which the member creates its data directory, `data`. The default is `m1` in --dir.
    #[arg(long)]
    pub(super) disk: Option<PathBuf>,
    /// Shell command that runs after each kill, and must succeed.
    #[arg(long)]
    pub(super) after_kill: Option<String>,
    /// Further flags of the member.
    #[arg(last = true)]
    pub(super) flags: Vec<String>,
}

/// Reads `500..2000`, or `700` for always the same.
fn milliseconds(text: &str) -> Result<(u64, u64), String> {
    let (from, to) = text.split_once("..").unwrap_or((text, text));
    match (from.parse(), to.parse()) {
        (Ok(from), Ok(to)) if from <= to => Ok((from, to)),
        _ => Err("must be SHORTEST..LONGEST in milliseconds".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_lengths() {
        assert_eq!(milliseconds("500..2000"), Ok((500, 2000)));
        assert_eq!(milliseconds("700"), Ok((700, 700)));
    }

    #[test]
    fn options_fit_their_plan() {
        for (line, is_valid, why) in [
            ("--steps 9", true, "procedures"),
            ("--rounds 3 --keys 50 -- --log-level error", true, "rounds"),
            ("--rounds 3 --steps 9", false, "two plans"),
            ("--keys 50", false, "an option of the other plan"),
            ("--rounds 3 --round-ms 9..1", false, "ends before it begins"),
            ("--rounds 3 --value-size 15", false, "cannot name the write"),
        ] {
            let words = ["keelson-life", "--dir=d"].into_iter().chain(line.split(' '));
            assert_eq!(Options::try_parse_from(words).is_ok(), is_valid, "{line}: {why}");
        }
    }
}
