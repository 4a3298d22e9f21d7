//! `keelson restore --from DIR FLAGS`: a data directory as the store was at some moment.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Parser;
use server::backup::{self, Back, Catalogue, ExpiredKeys, PutBack, Restored};
use server::client::Client;
use server::config::{self, Invocation};
use server::diff::{Change, Counts};
use server::serve::Settings;

use super::bump::BumpFlags;
use super::flags::{StoreFlags, parse_own};
use super::identity::IdentityFlags;
use super::moment::Moment;
use super::progress::{Progress, Unit};
use super::{Failure, diff};

/// What the flags of the command do not say.
const HOW: &str = "\
Without --prefix, all other flags are server flags; start the member with the same ones afterwards.

  keelson backup --to /backups/main --list
  keelson restore --from /backups/main --at 2026-12-20T09:30:00Z --data-dir /var/lib/keelson
  keelson --data-dir /var/lib/keelson

To restore a multi-member cluster, restore every member from the same backups with the --at that the first restore prints, each
with its own --name, --initial-cluster and --initial-advertise-peer-urls. Restart clients that have seen later revisions, or use
--bump-revision and --mark-compacted to make them list again.
With --replication-factor, each member gets only the keys of its replica set, and no history.

A backup made with --from-data-dir implies --bump-revision 1000000000 --mark-compacted; --bump-revision 0 turns that off.

With --prefix, keys are restored into the running cluster at --endpoints.

  keelson restore --from /backups/main --at 2026-12-20T09:30:00Z --prefix /registry/secrets/shop/ --dry-run";

/// Restore a data directory, or a key prefix in a running cluster, from a backup at any revision or time that it covers
#[derive(Debug, Parser)]
#[command(
    name = "keelson restore",
    bin_name = "keelson restore",
    override_usage = "keelson restore --from DIR [--at REVISION|TIME] --data-dir NEW_DIR [server flags]\n       \
                      keelson restore --from DIR [--at REVISION|TIME] --prefix KEY [--dry-run] [--delete-new] --endpoints URLS",
    after_help = HOW
)]
struct Flags {
    /// Directory or s3://BUCKET/PREFIX written by `keelson backup`
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// Revision or time to restore, such as 2026-12-20T09:30:00Z, "2026-12-20 09:30:00 UTC" or "5m ago"; or REVISION@BACKUP,
    /// with a time from `keelson backup --list`. Defaults to the newest data
    #[arg(long, value_name = "REVISION|TIME", value_parser = super::moment::parse)]
    at: Option<Moment>,
    #[command(flatten)]
    bump: BumpFlags,
    /// Restore the keys with this prefix into a running cluster instead of creating a data directory. Keys that are modified
    /// concurrently are skipped
    #[arg(long, value_name = "KEY", conflicts_with = "BumpFlags")]
    prefix: Option<String>,
    /// Print the changes without applying them: + recreated, ~ reverted, - deleted
    #[arg(long, requires = "prefix")]
    dry_run: bool,
    /// Also delete keys that were created after the restore point
    #[arg(long, requires = "prefix")]
    delete_new: bool,
    /// Also restore keys whose lease has expired or been revoked, without that lease. By default they are skipped and listed
    #[arg(long, requires = "prefix")]
    include_expired: bool,
    #[command(flatten)]
    identity: IdentityFlags,
    #[command(flatten)]
    store: StoreFlags,
}

/// Runs the command with the words after it.
pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let (flags, others) = parse_own::<Flags>(words)?;
    if let Some(prefix) = &flags.prefix {
        return match others.first() {
            Some(word) => Err(Failure::failed(&format!("{} cannot be used with --prefix", word.display()))),
            None => put_back(&flags, prefix),
        };
    }
    let bump = flags.bump.given()?;
    let config = match config::load_offline(others.into_iter(), std::env::vars_os())? {
        Invocation::Serve(config) => config,
        Invocation::Version(text) | Invocation::Help(text) => return Ok(text),
    };
    let settings = Settings::from_config(&config).map_err(|error| Failure::failed(&error))?;
    let mut progress = Progress::new();
    let mut told = |changes: u64| progress.tell("writing changes", changes, Unit::Count(0));
    let restored =
        backup::restore_member(&open(&flags)?, flags.at.unwrap_or_default().at, bump, &settings, &mut told);
    drop(progress);
    let (Restored { revision, changes, from }, point) = restored.map_err(|error| Failure::failed(&error))?;
    let directory = settings.data_dir.display();
    Ok(format!(
        "restored {changes} changes up to revision {revision} into {directory}, from the backup of {from}\n\
         restore any other members of this cluster with --at {point}\n"
    ))
}

/// Opens the backups, and warns of those that the choice of a restore point passes over.
fn open(flags: &Flags) -> Result<Catalogue, Failure> {
    let catalogue = flags.identity.open(&flags.from)?;
    if flags.at.is_some() {
        catalogue.unreadable().for_each(|error| eprintln!("keelson: warning: {error}; skipping that backup"));
    } else if let Some((last, newest)) = catalogue.stale_last() {
        eprintln!(
            "keelson: warning: the last backup, of {}, is stale; using the newer data in that of {}",
            last.time(),
            newest.time()
        );
    }
    if let Some(displaced) = catalogue.displaced().filter(|_| flags.at.is_none()) {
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

/// Puts keys back into a store that serves.
fn put_back(flags: &Flags, prefix: &str) -> Result<String, Failure> {
    let how = PutBack {
        at: flags.at.unwrap_or_default().at,
        deletes: flags.delete_new,
        is_rehearsal: flags.dry_run,
    };
    let mut each = |change: &Change| {
        // The restore must not stop halfway. If stdout stays unwritable, printing the summary fails the command.
        let _ = super::output::print(&format!("{}\n", diff::for_people(change)));
    };
    let (expired_keys, action) = if flags.include_expired {
        (ExpiredKeys::Restore, "without its lease, which no longer exists")
    } else {
        (ExpiredKeys::Skip, "skipped, its lease no longer exists (see --include-expired)")
    };
    let (back, expired) = super::block_on(async {
        let client = Client::connect(&flags.store.store()).await?;
        let catalogue = open(flags)?;
        let back =
            backup::put_back_from(&client, &catalogue, prefix.as_bytes(), how, expired_keys, &mut each).await;
        back.map_err(|error| Failure::failed(&error))
    })??;
    let Back { revision, counts: Counts { created, changed, deleted }, left } = back;
    let would = if flags.dry_run { "would be " } else { "" };
    let mut text = format!(
        "as of revision {revision}: {created} {would}recreated, {changed} {would}reverted, {deleted} {would}deleted\n"
    );
    for key in expired {
        text += &format!("{action}: {}\n", key.escape_ascii());
    }
    for key in left {
        text += &format!("skipped, modified during the restore: {}\n", key.escape_ascii());
    }
    Ok(text)
}
