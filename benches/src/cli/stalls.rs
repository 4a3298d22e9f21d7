//! Options of `stalls`.

use std::path::PathBuf;

use clap::{Args, ValueEnum, value_parser};

/// Options of `stalls`.
#[derive(Debug, Args)]
pub(crate) struct StallsArgs {
    /// Path to the keelson binary [default: keelson in this binary's directory].
    #[arg(long)]
    pub(crate) keelson: Option<PathBuf>,
    /// Extra flag for every member; can be repeated.
    #[arg(long, allow_hyphen_values = true)]
    pub(crate) keelson_flag: Vec<String>,
    /// Number of keys that each operation covers.
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u64).range(3..=100_000_000))]
    pub(crate) keys: u64,
    /// Comma-separated clusters to measure.
    #[arg(long, value_delimiter = ',', default_value = "one-group,three-groups,two-sets")]
    pub(crate) topologies: Vec<Topology>,
    /// Comma-separated operations to measure. They always run in the default order.
    #[arg(long, value_delimiter = ',', default_value = "comparison,guard,move,deletion,revocation,expiry")]
    pub(crate) operations: Vec<Operation>,
    /// Time limit in seconds for each of a cluster's setup, an operation and its verification.
    #[arg(long, default_value_t = 300, value_parser = value_parser!(u64).range(1..=86_400))]
    pub(crate) timeout_seconds: u64,
    /// Directory for the members' data.
    #[arg(long, default_value = "target/stalls")]
    pub(crate) directory: PathBuf,
    /// The first of 12 ports on 127.0.0.1.
    #[arg(long, default_value_t = 25100, value_parser = value_parser!(u16).range(1..=65_500))]
    pub(crate) port: u16,
}

/// A cluster that `stalls` measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Topology {
    /// Three members with one raft group.
    OneGroup,
    /// Three members with three raft groups.
    ThreeGroups,
    /// Six members in two replica sets.
    TwoSets,
}

/// An operation on all keys. Those that keep the keys come first, so that the next one can reuse them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Operation {
    /// A read-only Txn that compares the mod revision of every key.
    Comparison,
    /// A Txn that puts another key if the range is unchanged, as keelson-client commits.
    Guard,
    /// A move of each group's keys to the next group; skipped with one group.
    Move,
    /// A range deletion.
    Deletion,
    /// The revocation of a lease that has all keys.
    Revocation,
    /// The expiry of such a lease.
    Expiry,
}
