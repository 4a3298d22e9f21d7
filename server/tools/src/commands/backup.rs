//! `keelson backup --to DIR`: takes an incremental backup, follows the cluster, or lists or verifies existing
//! backups.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use serde_json::json;

use super::backup_list::{self, line};
use super::flags::{StoreFlags, parse};
use super::identity::IdentityFlags;
use super::progress::{Progress, Unit};
use super::{Failure, bytes, output, retention};
use crate::backup::{
    self, BackupError, Catalogue, DataDirs, FollowOptions, Identities, NotSaved, OfflineMode, Recipients,
    SaveOptions, Saved,
};
use crate::client::{Client, ClientOptions};

/// The help text after the flags.
const HOW: &str = "\
Every backup is complete, but only files that earlier backups in the destination lack are copied. `keelson restore` can restore any
revision between the last compaction and the backup. An interrupted backup needs no cleanup; the next one reuses its files.
The command fails, and deletes no backup, unless a restore would then have every write that was acknowledged before it began.

  keelson backup --endpoints http://10.0.0.1:2379,http://10.0.0.2:2379 --to /backups/main --keep-for 7d --follow
  keelson backup --to /backups/main --list --max-age 5m
  keelson backup --endpoints http://10.0.0.1:2379 --to /backups/main --keep 48
  keelson backup --endpoints http://10.0.0.1:2379 --to s3://backups/main --keep 48
  keelson backup --endpoints http://10.0.0.1:2379 --to s3://backups/encrypted --recipients-file public-keys.txt

Of a cluster with several replica sets, one member of each set is copied: from --endpoints, or else by its advertised client URL.

After the loss of a majority, stop the members and back up one data directory of each replica set:

  keelson backup --from-data-dir /mnt/m1 --from-data-dir /mnt/m4 --to /backups/rescue

For S3, set AWS_REGION, credentials in AWS_* variables or ~/.aws, and AWS_ENDPOINT_URL for an S3-compatible server.";

/// Back up a running member incrementally, to a directory or to S3
#[derive(Debug, Parser)]
#[command(name = "keelson backup", bin_name = "keelson backup", after_help = HOW)]
#[command(group = clap::ArgGroup::new("retention").args(["keep", "keep_for"]).multiple(true))]
struct Flags {
    /// Directory or s3://BUCKET/PREFIX that holds all backups of this cluster
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Keep running after the backup, and add each write to the destination within 5 s. Waits while another
    /// process writes there
    #[arg(long, conflicts_with_all = ["list", "check", "dry_run", "from_data_dir", "clean"])]
    #[arg(conflicts_with_all = ["allow_stale", "accept_fresh_start", "reinstate"])]
    follow: bool,
    /// With --follow, the longest time between two backups while the cluster changes. A restore replays the writes since
    /// the last one in memory
    #[arg(long, value_name = "DURATION", default_value = "4m", value_parser = positive, requires = "follow")]
    backup_interval: Duration,
    /// With --follow, serve Prometheus metrics at http://ADDRESS/metrics, for example 127.0.0.1:2383
    #[arg(long, value_name = "ADDRESS", requires = "follow")]
    listen_metrics: Option<SocketAddr>,
    /// Maximum transfer rate per second: a size like 50MiB, or a bare number of MB
    #[arg(long, value_name = "SIZE", value_parser = super::flags::rate)]
    rate: Option<u64>,
    /// Keep only the N backups with the newest data, and this one
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Keep only the backups of this period, like 36h, 7d, 4w or "3 months", and the two with the newest
    /// data. With --keep, keep both sets
    #[arg(long, value_name = "DURATION", value_parser = retention::parse)]
    #[arg(conflicts_with_all = ["list", "check", "from_data_dir", "newest_keys"])]
    keep_for: Option<Duration>,
    /// List the backups that --keep or --keep-for would delete; create and delete nothing
    #[arg(long, requires = "retention", conflicts_with_all = ["list", "check", "from_data_dir"])]
    dry_run: bool,
    /// Apply --keep or --keep-for before the copy too, to make room on a full disk. Those backups stay deleted
    /// if the copy fails
    #[arg(long, requires = "retention", conflicts_with_all = ["list", "check", "from_data_dir", "reinstate"])]
    prune_first: bool,
    /// Store the backup even if the member has no quorum, or the destination may have newer data. It may lack
    /// acknowledged writes, and does not update the metric of the last backup
    #[arg(long, conflicts_with_all = ["list", "check", "retention", "reinstate"])]
    allow_stale: bool,
    /// Back up a cluster that has started empty since the earlier backups, and let it displace them. Pass it
    /// once, never in a periodic job
    #[arg(long, conflicts_with_all = ["list", "check"])]
    accept_fresh_start: bool,
    /// Make this cluster's history the default of restores again, after a recovery or restore that was a mistake.
    /// Pass it once, never in a periodic job
    #[arg(long, conflicts_with_all = ["list", "check", "from_data_dir", "dry_run"])]
    reinstate: bool,
    /// Encrypt to this age public key (age1...); repeatable
    #[arg(long, value_name = "KEY", conflicts_with_all = ["list", "check"])]
    recipient: Vec<String>,
    /// Encrypt to the age public keys in this file, one per line; repeatable
    #[arg(long, value_name = "FILE", conflicts_with_all = ["list", "check"])]
    recipients_file: Vec<PathBuf>,
    /// Store only retained data, without remains of compacted values. Not incremental; needs space in TMPDIR
    #[arg(long, conflicts_with_all = ["list", "check"])]
    clean: bool,
    /// Read this data directory of a stopped member instead of --endpoints; repeat it for one member of each
    /// replica set. Changes nothing in it; needs space in TMPDIR
    #[arg(long, value_name = "DIR", conflicts_with_all = ["list", "check", "keep"])]
    from_data_dir: Vec<PathBuf>,
    /// With --from-data-dir, take each replica set's newest keys, even if a set is missing. Transactions over
    /// sets may be partial
    #[arg(long, requires = "from_data_dir", conflicts_with_all = ["list", "check", "keep"])]
    newest_keys: bool,
    /// Summarize the destination and list its backups instead of creating one
    #[arg(long, conflicts_with_all = ["rate", "keep"])]
    list: bool,
    /// With --list, print JSON
    #[arg(long, requires = "list")]
    json: bool,
    /// With --list, exit with 1 if the newest data is older than this, like 5m, unless a follower is up to date
    #[arg(long, value_name = "DURATION", value_parser = positive, requires = "list")]
    max_age: Option<Duration>,
    /// Verify all files of the newest backup instead of creating one
    #[arg(long, conflicts_with_all = ["rate", "keep", "list"])]
    check: bool,
    #[command(flatten)]
    identity: IdentityFlags,
    #[command(flatten)]
    store: StoreFlags,
}

impl Flags {
    fn recipients(&self) -> Result<Option<Recipients>, BackupError> {
        let encrypts = !self.recipient.is_empty() || !self.recipients_file.is_empty();
        encrypts.then(|| Recipients::load(&self.recipient, &self.recipients_file)).transpose()
    }

    /// The number of backups with the newest data that pruning keeps; `None` without pruning.
    fn prune_to(&self) -> Option<usize> {
        self.keep.map(|keep| keep as usize).max(self.keep_for.and(Some(2)))
    }
}

fn positive(text: &str) -> Result<Duration, String> {
    let duration = crate::config::parse_duration(text).map_err(|error| error.to_string())?;
    if duration.is_zero() { Err("the duration must be positive".to_owned()) } else { Ok(duration) }
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    if flags.list || flags.check {
        let catalogue = flags.identity.open(&flags.to)?;
        warn(&catalogue);
        return if flags.list {
            backup_list::run(&catalogue, flags.json, flags.max_age)
        } else {
            check(&catalogue)
        };
    }
    flags.identity.reject("is for --check; to encrypt, pass --recipient or --recipients-file")?;
    let mut how = SaveOptions::default();
    (how.rate, how.is_clean, how.allows_stale) = (flags.rate, flags.clean, flags.allow_stale);
    (how.accepts_fresh_start, how.reinstates) = (flags.accept_fresh_start, flags.reinstate);
    (how.recipients, how.follows) = (flags.recipients()?, flags.follow);
    if let Some(period) = flags.keep_for {
        how.keep_for(period);
    }
    if let Some(keep) = flags.prune_to().filter(|_| flags.dry_run) {
        return Ok(dry_run(&flags.to, keep, &how)?);
    }
    reject_private_tmp(&flags.to)?;
    super::waiting::exit_on_signal(backup::release_locks).map_err(|error| Failure::failed(&error))?;
    if !flags.from_data_dir.is_empty() {
        return save_offline(&flags, &how);
    }
    if flags.prune_first {
        // One backup must outlast a failed copy, however old it is.
        how.thin_to = NonZeroUsize::new(flags.keep.map_or(1, |keep| keep as usize));
    }
    if flags.follow {
        return Err(follow(&flags, how));
    }
    let mut catalogue = Catalogue::open(&flags.to)?;
    catalogue.check_kind(how.recipients.is_some())?;
    warn(&catalogue);
    save(&flags, &flags.store.store(), &how, &mut catalogue).map_err(|it| Failure::failed(&it.reason))
}

/// Follows the cluster, and prints the report of each backup. Returns only with a failure.
fn follow(flags: &Flags, mut how: SaveOptions) -> Failure {
    let listen = |address| {
        let failed =
            |error| Failure::failed(&format!("--listen-metrics: cannot listen on {address}: {error}"));
        TcpListener::bind::<SocketAddr>(address).map_err(failed)
    };
    let (metrics_listener, recipients) =
        match (flags.listen_metrics.map(listen).transpose(), flags.recipients()) {
            (Ok(listener), Ok(recipients)) => (listener, recipients),
            (Err(failure), _) => return failure,
            (_, Err(error)) => return error.into(),
        };
    let (location, cluster, backup_interval) = (&*flags.to, &flags.store.store(), flags.backup_interval);
    let rate = flags.rate;
    let options = FollowOptions {
        location,
        cluster,
        recipients,
        rate,
        backup_interval,
        metrics_listener,
        warn: &output::warn,
    };
    Failure::failed(&backup::follow(options, &mut |catalogue| {
        if let Some(period) = flags.keep_for {
            how.keep_for(period);
        }
        warn(catalogue);
        // The backup is stored, whether or not anybody reads of it.
        save(flags, cluster, &how, catalogue).map(|text| _ = output::print(&text))
    }))
}

/// Takes a backup from the first endpoint that can serve it, and prunes. Returns the report.
fn save(
    flags: &Flags,
    cluster: &ClientOptions,
    how: &SaveOptions,
    catalogue: &mut Catalogue,
) -> Result<String, NotSaved> {
    let mut progress = Progress::new();
    let mut told = |at: backup::Progress| progress.tell("copying", at.copied, Unit::Bytes(at.new));
    let before = catalogue.backups().len();
    let saving = super::block_on(async {
        // If this member lags, is cut off or has corrupt data, another may not.
        let is_retryable = |error: &BackupError| match error {
            BackupError::Store(error) => error.is_retryable(),
            BackupError::NoQuorum => true,
            error => error.is_corrupt_member(),
        };
        let save = async |client: &Client, options: &ClientOptions| {
            backup::save_cluster(client, options, catalogue, how, &mut told).await
        };
        let tried = super::endpoints::try_each(cluster, is_retryable, save).await;
        let (client, saved) = tried
            .map_err(|error| NotSaved { reason: error.to_string(), is_transient: error.is_retryable() })?;
        let saved = saved.map_err(|error| match is_retryable(&error) {
            true => NotSaved {
                reason: format!(
                    "backup from {} failed: {error}; retry, or add other members to --endpoints",
                    client.endpoint()
                ),
                is_transient: true,
            },
            false => error.into(),
        })?;
        // A backup that may be stale must not silence the alert on missing ones.
        if !flags.allow_stale {
            report_stored(&client).await;
        }
        Ok::<_, NotSaved>(saved)
    });
    let Saved { backup, copied_bytes } =
        saving.map_err(|it| NotSaved { reason: it.text, is_transient: false })??;
    drop(progress);
    if flags.accept_fresh_start && !backup.fresh_start {
        eprintln!(
            "keelson: warning: --accept-fresh-start was not needed; remove it, or a cluster that loses its data will displace these backups"
        );
    }
    let mut text = format!("{}, {} copied\n{}", line(&backup), bytes(copied_bytes), stale_line(catalogue));
    if let Some(gap) = catalogue.gaps().iter().find(|gap| gap.after.made_ms == backup.made_ms) {
        let remedy =
            if flags.follow { "" } else { "; back up more often than clients compact, or use --follow" };
        let _ = writeln!(text, "gap: {}, because they were compacted{remedy}", backup_list::describe(gap));
    }
    if let Some(keep) = flags.prune_to() {
        catalogue.prune(keep, how.keep_since_ms)?;
        let gone = before + 1 - catalogue.backups().len();
        let _ = writeln!(text, "old backups removed: {gone}");
        for backup in catalogue.protected() {
            let _ = writeln!(
                text,
                "kept as the newest of another history, until you delete it: {}",
                backup.entry_name()
            );
        }
    }
    Ok(text)
}

fn dry_run(location: &Path, keep: usize, how: &SaveOptions) -> Result<String, BackupError> {
    let catalogue = Catalogue::open_read_only(location)?;
    warn(&catalogue);
    let expiring = catalogue.expiring(keep, how.keep_since_ms);
    let lines: String = expiring.iter().map(|backup| line(backup) + "\n").collect();
    let (gone, all) = (expiring.len(), catalogue.backups().len());
    Ok(format!("{lines}dry run: a backup now would remove {gone} of {all} backups\n"))
}

fn save_offline(flags: &Flags, how: &SaveOptions) -> Result<String, Failure> {
    let dirs = DataDirs::open(&flags.from_data_dir, &flags.to)?;
    let mut catalogue = Catalogue::open(&flags.to)?;
    warn(&catalogue);
    let mode = if flags.newest_keys { OfflineMode::NewestKeys } else { OfflineMode::Consistent };
    let mut progress = Progress::new();
    let mut told = |at: backup::Progress| progress.tell("copying", at.copied, Unit::Bytes(at.new));
    let (Saved { backup, .. }, recovered) =
        super::block_on(dirs.save(mode, &mut catalogue, how, &mut told))??;
    drop(progress);
    Ok(format!("{}\n{}{}", line(&backup), stale_line(&catalogue), super::backup_offline::report(&recovered)))
}

/// How to restore the backup that was just taken, if it is stale; otherwise empty.
fn stale_line(catalogue: &Catalogue) -> String {
    catalogue.stale_last().map_or_else(String::new, |(last, _)| {
        format!("this backup is stale; only --at {} restores it\n", last.restore_point(last.revision))
    })
}

/// Keeps backups out of the private `/tmp` and `/var/tmp` of a systemd service.
fn reject_private_tmp(location: &Path) -> Result<(), Failure> {
    let is_url = location.to_str().is_some_and(|text| text.to_ascii_lowercase().starts_with("s3:"));
    if is_url || !platform::is_in_private_tmp(location) {
        return Ok(());
    }
    Err(Failure::failed(&format!(
        "{} is in the service's private temporary directory (PrivateTmp), which systemd deletes when the service stops; back up \
         to a directory outside /tmp and /var/tmp, or to S3",
        location.display()
    )))
}

/// Reports the stored backup to the member, which updates its last-backup metric. A failure is only a
/// warning: the backup is still valid.
async fn report_stored(client: &Client) {
    const TIMEOUT: Duration = Duration::from_secs(5);
    let mut reports = client.backup_reports();
    let report = reports.backup_stored(crate::protocol::pb::keelsonpb::BackupStoredRequest {});
    let reason = match tokio::time::timeout(TIMEOUT, report).await {
        Ok(Err(status)) => crate::client::ClientError::from(status).to_string(),
        Ok(_) => return,
        Err(elapsed) => elapsed.to_string(),
    };
    eprintln!(
        "keelson: warning: the backup is stored, but the member's metric of the last backup was not updated: {reason}"
    );
}

/// Warns of unreadable backups, which do not affect the others, and of files that other users can access.
fn warn(catalogue: &Catalogue) {
    for warning in &catalogue.permission_warnings {
        eprintln!("keelson: warning: {warning}");
    }
    for error in catalogue.unreadable() {
        let remedy = if let BackupError::Damaged { .. } = error {
            "Delete it if it cannot be recovered"
        } else {
            "Make it readable"
        };
        eprintln!(
            "keelson: warning: {error}. {remedy}; until then, files that it may reference are not pruned"
        );
    }
}

/// Implements `keelson check` for backups: reads every backup at `path`. Returns the report, and whether all
/// are intact.
pub(super) fn check_all(
    path: &Path,
    identities: &[PathBuf],
    json: bool,
) -> Result<(String, bool), BackupError> {
    let mut catalogue = Catalogue::open_read_only(path)?;
    if !identities.is_empty() {
        catalogue = catalogue.with_identities(Identities::load(identities)?);
    } else if catalogue.backups().iter().any(|backup| backup.is_encrypted() && !backup.was_verified()) {
        eprintln!(
            "keelson: warning: an older release encrypted some backups without verifying their data; pass --identity to verify it"
        );
    }
    let (mut progress, mut read) = (Progress::new(), 0);
    let corrupt = catalogue.check_all(&mut |done, total| {
        read = done;
        progress.tell("reading", done, Unit::Bytes(total));
    })?;
    drop(progress);
    if corrupt.is_empty() {
        // Without any backup there is nothing to call intact.
        catalogue.newest()?;
    }
    let (backups, is_intact) = (catalogue.backups().len(), corrupt.is_empty());
    if json {
        let damages: Vec<_> = corrupt
            .iter()
            .map(|(file, reason)| json!({"file": file, "offset": 0, "reason": reason}))
            .collect();
        let report = json!({"whole": is_intact, "damages": damages, "backups": backups, "bytes": read});
        return Ok((format!("{report:#}\n"), is_intact));
    }
    let mut text = backup_list::lines(&catalogue);
    for (file, reason) in &corrupt {
        let _ = writeln!(text, "corrupt: {}: {reason}", file.escape_debug());
    }
    let result =
        if is_intact { "all intact".to_owned() } else { format!("corrupt files: {}", corrupt.len()) };
    let _ = writeln!(text, "backups: {backups}, {} read, {result}", bytes(read));
    Ok((text, is_intact))
}

fn check(catalogue: &Catalogue) -> Result<String, Failure> {
    let newest = catalogue.newest()?;
    let (mut progress, mut done) = (Progress::new(), 0);
    let mut told = |bytes| {
        done += bytes;
        progress.tell("reading", done, Unit::Bytes(newest.bytes()));
    };
    catalogue.check(newest, &mut told)?;
    drop(progress);
    Ok(format!("{}: no corruption found\n", line(newest)))
}
