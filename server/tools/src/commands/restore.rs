//! `keelson restore`: parses the command's flags, and restores a data directory from backups. `restore_keys`
//! restores into a running cluster.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Parser;

use super::Failure;
use super::bump::BumpFlags;
use super::flags::{StoreFlags, parse_own};
use super::identity::IdentityFlags;
use super::moment::Moment;
use super::progress::{Progress, Unit};
use super::restore_keys::{self, WriteFlags};
use super::selection::SelectionFlags;
use crate::backup::undo::Selection;
use crate::backup::{self, At, Catalogue, Restored};
use crate::client::Client;

/// The help text after the flags.
const HOW: &str = "\
Without a selection, all other flags are server flags; start the member with the same ones afterwards.

  keelson backup --to /backups/main --list
  keelson restore --from /backups/main --at 2026-12-20T09:30:00Z --data-dir /var/lib/keelson
  keelson --data-dir /var/lib/keelson

To restore a multi-member cluster, restore every member from the same backups with the --at that the first restore prints, each
with its own --name, --initial-cluster and --initial-advertise-peer-urls. The new cluster starts above all
earlier revisions, so clients list again, and their sessions end.
With --replication-factor, each member gets only the keys of its replica set, and no history.

With a selection (--namespace, --prefix, --exact-key), keys are restored into the running cluster at --endpoints, from its own
history or --from backups. Keys that exist are reverted only with --at. Keys that are modified concurrently are skipped.

  keelson restore --namespace shop
  keelson restore --exact-key /app/colour --before-delete
  keelson restore --from /backups/main --at 2026-12-20T09:30:00Z --prefix /registry/secrets/shop/ --dry-run";

/// Restore a data directory from a backup, or a namespace or keys in a running cluster from its history or a
/// backup
#[derive(Debug, Parser)]
#[command(
    name = "keelson restore",
    bin_name = "keelson restore",
    override_usage = "keelson restore --from DIR [--at REVISION|TIME] --data-dir NEW_DIR [server flags]\n       \
                      keelson restore [--from DIR] [--at REVISION|TIME | --before-delete] --namespace NAME|--prefix KEY|--exact-key KEY --endpoints URLS",
    mut_group("selection", |group| group.conflicts_with_all(["bump_revision", "mark_compacted"])),
    after_help = HOW
)]
struct Flags {
    /// Directory or s3://BUCKET/PREFIX written by `keelson backup`. Without it, a selection comes from the
    /// cluster's history
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    /// Revision or time to restore, such as 2026-12-20T09:30:00Z, "2026-12-20 09:30:00 UTC" or "5m ago"; or
    /// REVISION@BACKUP, with a time from `keelson backup --list`. Defaults to the newest data in the backups
    #[arg(long, value_name = "REVISION|TIME", value_parser = super::moment::parse)]
    at: Option<Moment>,
    #[command(flatten)]
    bump: BumpFlags,
    #[command(flatten)]
    keys: SelectionFlags,
    #[command(flatten)]
    write: WriteFlags,
    #[command(flatten)]
    identity: IdentityFlags,
    #[command(flatten)]
    store: StoreFlags,
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let (flags, others) = parse_own::<Flags>(words)?;
    if let Some(selection) = flags.keys.selection()? {
        return match others.first() {
            Some(word) => Err(Failure::failed(&format!(
                "{} is unknown, or cannot be used with --prefix, --exact-key or --namespace; see `keelson restore --help`",
                word.display()
            ))),
            None => restore_selection(&flags, &selection),
        };
    }
    let from = flags.from.as_ref().ok_or_else(|| {
        Failure::usage("--from DIR is required, unless --namespace, --prefix or --exact-key selects keys of a running cluster")
    })?;
    if words.iter().any(|word| word.as_encoded_bytes().starts_with(b"--endpoints")) {
        super::output::warn(
            "without --namespace, --prefix or --exact-key, this writes a data directory, and nothing to --endpoints",
        );
    }
    let (_, settings) = super::target::member(super::target::load(&others)?)?;
    let bump = flags.bump.bump()?;
    let mut progress = Progress::new();
    let mut told = |changes: u64| progress.tell("writing changes", changes, Unit::Count(0));
    let catalogue = open(&flags, from)?;
    let restored = backup::restore(&catalogue, flags.at.unwrap_or_default().at, bump, &settings, &mut told);
    drop(progress);
    let Restored { revision, changes, from, point } = restored.map_err(|error| Failure::failed(&error))?;
    let directory = settings.data_dir.display();
    Ok(format!(
        "restored {changes} changes up to revision {revision} into {directory}, from the backup of {from}\n\
         {}restore any other members of this cluster with {}--at {point}\n",
        super::bump::announcement(bump),
        super::bump::flag(bump)
    ))
}

/// Opens the backups, and warns of those that are skipped when the restore point is chosen.
fn open(flags: &Flags, from: &Path) -> Result<Catalogue, Failure> {
    let catalogue = flags.identity.open(from)?;
    let wants_newest = flags.at.unwrap_or_default().at == At::Newest;
    if !wants_newest {
        catalogue.unreadable().for_each(|error| eprintln!("keelson: warning: {error}; skipping that backup"));
    } else if let Some((last, newest)) = catalogue.stale_last() {
        eprintln!(
            "keelson: warning: the last backup, of {}, is stale; using the newer data in that of {}",
            last.time(),
            newest.time()
        );
    }
    if let Some(displaced) = catalogue.displaced().filter(|_| wants_newest) {
        eprintln!(
            "keelson: warning: the newest backup is of a cluster that started empty; for the data before that, restore with --at {}",
            displaced.restore_point(displaced.revision)
        );
    }
    Ok(match flags.at.and_then(|moment| moment.backup_ms) {
        Some(made_ms) => catalogue.with_backup(made_ms),
        None => catalogue,
    })
}

fn restore_selection(flags: &Flags, selection: &Selection) -> Result<String, Failure> {
    let has_backups = flags.from.is_some();
    if !has_backups {
        flags.identity.reject("needs --from")?;
    }
    let point = flags.keys.point(flags.at, has_backups)?;
    let point = point.ok_or_else(|| {
        Failure::usage("choose a point with --at or --before-delete, or backups with --from")
    })?;
    super::block_on(async {
        let client = Client::connect(&flags.store.store()).await?;
        let backups = flags.from.as_ref().map(|from| open(flags, from)).transpose()?;
        let has_namespace = !flags.keys.namespace.is_empty();
        restore_keys::run(&flags.write, &client, backups.as_ref(), (selection, &point), has_namespace).await
    })?
}
