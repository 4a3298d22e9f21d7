//! `keelson import --from SOURCE FLAGS`: creates a data directory from an etcd snapshot or data directory.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{ArgAction, Parser};

use super::Failure;
use super::bump::BumpFlags;
use super::flags::parse_own;
use super::progress::{Progress, Unit};
use crate::import::{ImportError, ImportOptions, Imported};

/// The help text after the flags.
const HOW: &str = "\
All other flags are server flags; start the member with the same ones afterwards. The source is not modified.

  keelson import --from /var/lib/etcd --data-dir /var/lib/keelson
  keelson --data-dir /var/lib/keelson

For a multi-member cluster, import the same FILE, or a copy of the same DIR, on every member, each with its own --name,
--initial-cluster and --initial-advertise-peer-urls.

From a DIR, the cluster continues etcd's revisions. From a FILE, it starts above all earlier revisions, so clients list again, and
their sessions end. --bump-revision 0 prevents that, as the target of a mirror requires.";

/// Create a data directory from an etcd snapshot or data directory, including revisions, history, leases,
/// users and roles
#[derive(Debug, Parser)]
#[command(
    name = "keelson import",
    bin_name = "keelson import",
    override_usage = "keelson import --from FILE|DIR --data-dir NEW_DIR [server flags]",
    after_help = HOW
)]
struct Flags {
    /// Snapshot from `etcdctl snapshot save` (of etcd or Keelson; may be zip or gzip), or the data directory
    /// of a stopped or crashed etcd
    #[arg(long, value_name = "FILE|DIR")]
    from: PathBuf,
    /// Do not verify the checksum of FILE. Required for a copy of member/snap/db, which has none
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    skip_hash_check: Option<bool>,
    #[command(flatten)]
    bump: BumpFlags,
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let (Flags { from, skip_hash_check, bump }, others) = parse_own(words)?;
    let (config, settings) = super::target::member(super::target::load(&others)?)?;
    // A stopped member's directory has all that its clients saw.
    let bump = if from.is_dir() && !bump.is_given() { raft::Bump::By(0) } else { bump.bump()? };
    if from.is_dir() && crate::backup::holds_backups(&from) {
        let reason = "it holds Keelson backups: use `keelson restore --from`".to_owned();
        return Err(Failure::failed(&ImportError::Source { file: from.display().to_string(), reason }));
    }
    let (skips_hash_check, wal_dir) = (skip_hash_check.unwrap_or(false), config.etcd_wal_dir.clone());
    let options = ImportOptions { skips_hash_check, bump, wal_dir };
    let mut progress = Progress::new();
    let mut told = |changes: u64| progress.tell("writing changes", changes, Unit::Count(0));
    let imported = crate::import::run(&from, &settings, options, &mut told);
    drop(progress);
    let Imported { changes, entries, leases, revision } =
        imported.map_err(|error| Failure::failed(&error))?;
    let log = if entries > 0 { format!(", {entries} WAL entries") } else { String::new() };
    let directory = settings.data_dir.display();
    Ok(format!(
        "imported {changes} changes{log} and {leases} leases up to revision {revision} into {directory}\n{}",
        super::bump::announcement(bump)
    ))
}
