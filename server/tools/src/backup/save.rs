//! Takes a backup: opens a checkpoint of each replica set at once, has `copy` store and verify them, and adds
//! the catalogue entry.
//!
//! INVARIANT: unless [`SaveOptions::allows_stale`] is set, a backup is added only if a quorum has confirmed each
//! checkpoint, and a restore would then select that backup.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

use futures_util::future::try_join_all;
use raft::has_same_flags;
use tonic::Code;

use super::catalogue::Catalogue;
use super::checkpoints::Unusable;
use super::copy::{Copier, CopyError};
use super::entry::{Backup, LogStart, empty};
use super::keys::Recipients;
use super::meter::Progress;
use super::sharing::with_stored_names;
use super::source::{Source, unusable};
use super::{BackupError, Result, remote, sets};
use crate::client::{Client, ClientError, ClientOptions};
use crate::util::clock;

/// Maximum number of attempts to get checkpoints that are consistent with each other.
const ATTEMPTS_MAX: u32 = 5;
/// The pause between two attempts. Members need a moment to end their last checkpoint.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);

/// How a backup is made.
#[derive(Debug, Default)]
pub struct SaveOptions {
    /// The copy's rate limit, in bytes per second.
    pub rate: Option<u64>,
    /// The public keys to encrypt the backup to.
    pub recipients: Option<Recipients>,
    /// Leaves out all remains of compacted data. Such a backup is staged in `TMPDIR`, shares no file, and has
    /// no times of changes.
    pub is_clean: bool,
    /// Adds the backup even if its cluster neither continues the location's data nor began with a restore or
    /// an import.
    pub accepts_fresh_start: bool,
    /// Makes the cluster's history the current one in the location, even if a restore, a recovery or a forced
    /// start has replaced it. Has no effect without a quorum, or if the backup lacks changes of that same history.
    pub reinstates: bool,
    /// Adds the backup even without a quorum, or if the location may have newer data.
    pub allows_stale: bool,
    /// Makes room before the copy: thins the location to this many backups, if the running
    /// cluster is known by then to belong there. They stay deleted if the copy fails. Must not be combined
    /// with `reinstates`: until that backup is stored, its own history would be thinned first.
    pub thin_to: Option<NonZeroUsize>,
    /// Exempts the backups made since this time from `thin_to`: milliseconds since 1970.
    pub keep_since_ms: Option<u64>,
    /// Records where the backup ends in the cluster's log, so that a follower can extend it.
    pub follows: bool,
    /// Overrides this host's wall clock. The function returns Unix milliseconds.
    pub wall_clock: Option<fn() -> u64>,
}

impl SaveOptions {
    /// Sets `keep_since_ms` to `period` before now, by [the clock](Self::wall_clock).
    pub(crate) fn keep_for(&mut self, period: Duration) {
        let period_ms = period.as_millis().try_into().unwrap_or(u64::MAX);
        self.keep_since_ms = Some(self.now_ms().saturating_sub(period_ms));
    }

    /// Checks that `backup`, which has been described, may be added to `catalogue`.
    pub(super) fn admit(&self, backup: &mut Backup, catalogue: &Catalogue) -> Result<()> {
        catalogue.admit(backup, self.accepts_fresh_start)?;
        catalogue.check_newest(backup).or_else(|error| if self.allows_stale { Ok(()) } else { Err(error) })
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.wall_clock.unwrap_or(clock::wall_time_ms)()
    }
}

/// The result of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Saved {
    /// Its catalogue entry.
    pub backup: Backup,
    /// Bytes that had to be copied for it.
    pub copied_bytes: u64,
}

/// Backs up the member that `client` is connected to, at no more than `rate` bytes a second. The next backup
/// reuses what an interrupted one has copied.
///
/// # Errors
/// [`BackupError`], also if the cluster has several replica sets: see [`save_cluster`]. Existing backups are
/// kept.
pub async fn save(
    client: &Client,
    catalogue: &mut Catalogue,
    rate: Option<u64>,
    told: &mut dyn FnMut(Progress),
) -> Result<Saved> {
    let how = SaveOptions { rate, ..SaveOptions::default() };
    let made_ms = how.now_ms();
    store(vec![Source::open(client, None).await?], made_ms, catalogue, &how, told)
        .await?
        .map_err(|reason| incomplete(&reason))
}

/// Backs up a cluster like [`save`], but supports several replica sets by copying from one member of each.
/// The members are found among the endpoints of `options`, or else by their advertised client URLs.
///
/// # Errors
/// [`BackupError`]; existing backups are kept.
pub async fn save_cluster(
    client: &Client,
    options: &ClientOptions,
    catalogue: &mut Catalogue,
    how: &SaveOptions,
    told: &mut dyn FnMut(Progress),
) -> Result<Saved> {
    let (mut client, mut attempts) = (client.clone(), 0);
    loop {
        attempts += 1;
        let made_ms = how.now_ms();
        match open_sources(&client, options).await {
            // A member that falls behind ends its connections, but serves checkpoints on new ones.
            Err(BackupError::Store(ClientError::Refused(status)))
                if attempts == 1
                    && matches!(status.code(), Code::Unknown | Code::Cancelled | Code::Internal) => {}
            Err(error) => return Err(error),
            Ok(sources) => match store(sources, made_ms, catalogue, how, told).await? {
                Ok(saved) => return Ok(saved),
                Err(reason) if attempts == ATTEMPTS_MAX => return Err(incomplete(&reason)),
                Err(_) => {}
            },
        }
        tokio::time::sleep(ATTEMPT_PAUSE).await;
        client = Client::connect(&options.only(client.endpoint())).await?;
    }
}

/// Opens the checkpoints for one backup.
async fn open_sources(client: &Client, options: &ClientOptions) -> Result<Vec<Source>> {
    match Source::open(client, None).await {
        Ok(source) => Ok(vec![source]),
        Err(error) => {
            let Some(needed) = sets::needed(&error) else { return Err(error) };
            sets::open(client, options, &needed).await
        }
    }
}

/// Copies checkpoints, and adds them as one backup. The inner error says why they do not form one complete
/// store.
async fn store(
    mut sources: Vec<Source>,
    made_ms: u64,
    catalogue: &mut Catalogue,
    how: &SaveOptions,
    told: &mut dyn FnMut(Progress),
) -> Result<std::result::Result<Saved, String>> {
    let encrypts = how.recipients.is_some();
    let backup = next_backup(catalogue, sources[0].cluster_id, made_ms, encrypts)?;
    let sets = sources.iter().filter_map(|source| source.set).filter(|_| !how.is_clean).collect();
    let backup = Backup { clean: how.is_clean, reinstated: how.reinstates, ..backup };
    let listed: Vec<_> =
        sources.iter().map(|source| with_stored_names(source, &backup)).collect::<Result<_>>()?;
    let mut backup = backup.with_format(sets, encrypts);
    let confirmations = try_join_all(sources.iter_mut().map(Source::is_confirmed)).await?;
    backup.confirmed = Some(!confirmations.contains(&false));
    if confirmations.contains(&false) && !how.allows_stale {
        return Err(BackupError::NoQuorum);
    }
    prepare(&mut sources, &mut backup, catalogue, how).await?;
    let copied_bytes = match (Copier { sources, backup: &mut backup, catalogue, how, told }).run(listed).await
    {
        Ok(copied_bytes) => copied_bytes,
        Err(CopyError::Checkpoints(Unusable::Incomplete(reason))) => return Ok(Err(reason)),
        Err(CopyError::Checkpoints(error)) => return Err(unusable(error)),
        Err(CopyError::Backup(error)) => return Err(error),
    };
    if how.follows && backup.log.is_none() {
        return Ok(Err(
            "the cluster was compacted or its replica sets changed during the checkpoint".to_owned()
        ));
    }
    let backup = backup.concealed();
    catalogue.add(backup.clone())?;
    catalogue.finish_sharing()?;
    Ok(Ok(Saved { backup, copied_bytes }))
}

/// Checks from the members' metadata that the backup belongs in the location, and frees space there. The copy's
/// own check comes too late: after the deletion and, for a plain backup, after the transfer.
async fn prepare(
    sources: &mut [Source],
    backup: &mut Backup,
    catalogue: &mut Catalogue,
    how: &SaveOptions,
) -> Result<()> {
    // The copy reports checkpoints that do not open.
    if let Ok(opened) = remote::verify(sources, BTreeSet::new(), None).await? {
        backup.describe(&opened.archive, opened.clocks);
        how.admit(backup, catalogue)?;
        let is_complete = |sets: &Vec<_>| *sets == backup.sets || backup.sets.is_empty() && sets.len() == 1;
        if let Some((position, sets)) = opened.log_end.filter(|(_, sets)| how.follows && is_complete(sets)) {
            backup.log = Some(LogStart { chain: catalogue.chain_of(backup, position.index), position, sets });
        }
        if let Some(keep) = how.thin_to {
            catalogue.thin(keep.get(), how.keep_since_ms)?;
        }
    }
    catalogue.tidy()
}

/// Creates the entry for the next backup of `catalogue`, still without files. Fails if the location has
/// backups of another cluster, or would mix plain and encrypted backups.
pub(super) fn next_backup(
    catalogue: &Catalogue,
    cluster_id: u64,
    mut made_ms: u64,
    encrypts: bool,
) -> Result<Backup> {
    catalogue.check_kind(encrypts)?;
    let mut ids = catalogue.backups().iter().map(|backup| backup.cluster_id);
    // A cluster that was restored with the same flags continues in the same location.
    if let Some(other) = ids.find(|other| !has_same_flags(*other, cluster_id)) {
        return Err(BackupError::Folder(format!(
            "the location holds backups of cluster {other:x}, but this is cluster {cluster_id:x}; specify another location"
        )));
    }
    let number = catalogue.backups().last().map_or(0, |newest| newest.number).saturating_add(1);
    // File names contain the time, which must be unique even if the clock repeats it.
    while catalogue.backups().iter().any(|backup| backup.made_ms == made_ms) {
        made_ms += 1;
    }
    Ok(empty(number, made_ms, cluster_id))
}

fn incomplete(reason: &str) -> BackupError {
    let text = format!(
        "no backup was added: {reason}; check that the members keep up with the cluster, and try again. If a replica set has lost its \
         majority, use --from-data-dir"
    );
    ClientError::from(tonic::Status::aborted(text)).into()
}
