//! `keelson migrate --from ENDPOINTS FLAGS`: creates a data directory from a running etcd.

use std::ffi::OsString;

use clap::{ArgAction, Parser};
use tokio::signal::unix::{SignalKind, signal};

use super::Failure;
use super::flags::{AccessFlags, parse_own};
use super::progress::{Progress, Unit, log_to_stderr};
use super::waiting::{asked, interrupted};
use crate::config;
use crate::logging::Level;
use crate::migrate::{self, Cutover, Migrated};
use crate::settings::Settings;

/// Number of cutover attempts that find the source still changing before the user is notified. The first few
/// may be due to expiring leases.
const WAITS_BEFORE_NOTICE: u64 = 5;

/// The help text after the flags.
const HOW: &str = "\
All other flags are server flags, for a cluster of one member. The command copies the source while it serves, then replicates its
changes. Once it has caught up:

  1. Press Enter or send SIGUSR1 to cut over: the source's writes are stopped, the last changes are copied, and the full history of
     both stores is compared. A request that comes earlier takes effect once the command has caught up.
  2. Start the member with the same server flags, point the clients to it, and stop the source.

Revisions are preserved, so watches and client caches stay valid. Until the cutover, only the new directory is modified.
If the migration fails or is interrupted, the source accepts writes again; run it again with the same directory.

  keelson migrate --from http://10.0.0.1:2379 --data-dir /var/lib/keelson
  keelson --data-dir /var/lib/keelson";

/// Create a data directory from a running etcd, including revisions, history, leases, users and roles
#[derive(Debug, Parser)]
#[command(
    name = "keelson migrate",
    bin_name = "keelson migrate",
    override_usage = "keelson migrate --from URLS --data-dir NEW_DIR [server flags]",
    after_help = HOW
)]
struct Flags {
    /// Comma-separated client URLs of the source; the first voter that responds is copied
    #[arg(long, value_name = "URLS", value_delimiter = ',', required = true)]
    from: Vec<String>,
    /// Cut over as soon as the copy has caught up, without waiting for confirmation
    #[arg(long)]
    at_once: bool,
    /// Make the source reject writes from the cutover on, with a CORRUPT alarm that `etcdctl alarm disarm`
    /// clears. With false, stop its clients yourself: their later writes are lost
    #[arg(long, value_name = "BOOL", default_value_t = true)]
    #[arg(action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    stop_writes: bool,
    #[command(flatten)]
    access: AccessFlags,
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let (flags, others) = parse_own::<Flags>(words)?;
    let (_, settings) = super::target::member(config::load(others.into_iter(), std::env::vars_os())?)?;
    let source = flags.access.store(&flags.from);
    let mut progress = Progress::new();
    let _log = log_to_stderr(Level::Warn)?;
    let mut waits = 0;
    let mut told = |step| {
        if let migrate::Progress::Waiting(_) = step {
            waits += 1;
            if waits == WAITS_BEFORE_NOTICE {
                progress.say("the source is still changing; waiting for its writers to stop");
            }
        }
        tell(&mut progress, step, &flags);
    };
    let cutover = Cutover { at_once: flags.at_once, stop_writes: flags.stop_writes };
    let run = async { migrate::run(&source, &settings, cutover, asked(), interrupted(), &mut told).await };
    let migrated = super::block_on(run)?.map_err(|error| Failure::failed(&error))?;
    drop(progress);
    Ok(report(&settings, &migrated, &flags))
}

fn tell(progress: &mut Progress, step: migrate::Progress, flags: &Flags) {
    match step {
        migrate::Progress::Copying(done, all) => progress.tell("copying", done, Unit::Bytes(all)),
        migrate::Progress::Importing(changes) => progress.tell("writing changes", changes, Unit::Count(0)),
        migrate::Progress::Following(here, there) => {
            progress.tell("replicating", here.cast_unsigned(), Unit::Count(there.cast_unsigned()));
        }
        migrate::Progress::InStep(revision) => {
            let what_now = match (flags.at_once, flags.stop_writes) {
                (true, _) => "",
                (false, true) => ": press Enter to stop the source's writes and cut over",
                (false, false) => ": stop all writes to the source, then press Enter",
            };
            progress.say(&format!("caught up at revision {revision}{what_now}"));
        }
        migrate::Progress::StoppingWrites => {
            // Catching SIGHUP lets the cutover finish if the terminal is lost.
            _ = signal(SignalKind::hangup());
            progress.say(&format!(
                "stopping the source's writes; if this command is killed, run {}",
                undo(flags)
            ));
        }
        migrate::Progress::Waiting(revision) => {
            progress.tell(
                "waiting for writes to stop, source at revision",
                revision.cast_unsigned(),
                Unit::Count(0),
            );
        }
        migrate::Progress::Verifying(revision) => {
            progress.say(&format!("comparing the history up to revision {revision}"));
        }
        migrate::Progress::LeftStopped(reason) => {
            progress.say(&format!("the source may still reject writes ({reason}); run {}", undo(flags)));
        }
    }
}

fn report(settings: &Settings, migrated: &Migrated, flags: &Flags) -> String {
    let Migrated { revision, hash, pause } = migrated;
    let mut text = format!(
        "migrated to {} up to revision {revision}; hash {hash:08x} matches the source; cutover took {} ms\n",
        settings.data_dir.display(),
        pause.as_millis()
    );
    if flags.stop_writes {
        text += &format!(
            "the source now rejects writes; to use it instead of the new member, run {}\n",
            undo(flags)
        );
    }
    text
}

/// The command that lets the source accept writes again.
fn undo(flags: &Flags) -> String {
    format!("`etcdctl --endpoints {} alarm disarm`", crate::util::redact::credentials(&flags.from.join(",")))
}
