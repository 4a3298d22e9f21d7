//! Lists the uncompacted versions of one key with their timestamps, for `keelson history`, and looks up
//! the time of one revision.
//!
//! The index has the versions, but no times. The times are in the headers of the home log's batches. To find
//! one, the log is scanned from the nearest earlier position in the sparse revision index (`state::history`),
//! counting revisions as the state machine does. The log is kept only from the compaction revision on, or
//! from where the member got a snapshot, so an older version has no time.

use std::sync::Arc;

use engine::KeyRange;
use engine::batch::{Decoder, Item, Malformed};

use super::space::read_step;
use crate::admission::Pacer;
use crate::remote::Remote;
use crate::state::{Cut, HistoryPoint, Note};
use crate::types::space::{KeyHistory, KeyVersion, ROWS_MAX};
use crate::types::{Boxed, Error, HOME, Result, boxed};

/// Bytes of log that one step reads.
const STEP_BYTES: usize = 64 * 1024;

/// The newest `limit` versions of `key` up to `revision` (0: the newest). Empty if `key` is outside
/// `intervals`. Reads at most about 256 KiB of log per version, and less for versions close to each other.
///
/// # Errors
/// [`Error::FutureRevision`], [`Error::Storage`].
pub(crate) async fn key_history(
    (remote, pacer): (&Remote, &Pacer),
    (key, revision, limit): (&[u8], i64, usize),
    intervals: &[KeyRange],
) -> Result<KeyHistory> {
    let (survey, limit) = (remote.engine.survey(), limit.min(ROWS_MAX));
    let mut history =
        KeyHistory { revision: survey.revision(), compacted: survey.compacted(), ..KeyHistory::default() };
    if revision > history.revision {
        return Err(Error::FutureRevision);
    }
    if !intervals.iter().any(|interval| interval.contains(key)) {
        return Ok(history);
    }
    let upto = if revision > 0 { revision } else { history.revision };
    let versions = || Ok(survey.versions(key, upto, limit + 1)?);
    let found = read_step((&remote.engine, &remote.disk), pacer, versions).await?;
    drop(survey);
    history.has_more = found.len() > limit;
    let mut clock = Clock { remote, at: None, times: Vec::new() };
    for meta in found.into_iter().take(limit).rev() {
        history.versions.push(KeyVersion {
            revision: meta.modified.main,
            time_ms: clock.time_ms(pacer, meta.modified.main).await?,
            value_bytes: meta.value.map(|value| value.len() as u64),
            version: meta.version,
            lease: meta.lease,
        });
    }
    history.versions.reverse();
    Ok(history)
}

/// When `revision` was proposed, in Unix milliseconds; `None` if the log has no time for it. Reads at most
/// about 256 KiB of log.
///
/// # Errors
/// [`Error::Storage`].
pub(crate) fn revision_time_ms<'a>(
    (remote, pacer): (&'a Remote, &'a Pacer),
    revision: i64,
) -> Boxed<'a, Result<Option<u64>>> {
    boxed(async move { Clock { remote, at: None, times: Vec::new() }.time_ms(pacer, revision).await })
}

/// Looks up in the log when revisions were proposed. Lookups must be in ascending order.
struct Clock<'a> {
    remote: &'a Remote,
    /// The log position at which the last call of `read` ended.
    at: Option<HistoryPoint>,
    /// For each batch from the last call of `read`: the revision after the batch, and when it was proposed,
    /// in Unix milliseconds.
    times: Vec<(i64, u64)>,
}

impl Clock<'_> {
    async fn time_ms(&mut self, pacer: &Pacer, revision: i64) -> Result<Option<u64>> {
        loop {
            if let Some((_, time_ms)) = self.times.iter().find(|(last, _)| *last >= revision) {
                return Ok(Some(*time_ms).filter(|time_ms| *time_ms > 0));
            }
            let point = match self.remote.applied.history_points(revision) {
                Ok((Some(point), _)) => point,
                Ok((None, _)) | Err(Error::Compacted) => return Ok(None),
                Err(error) => return Err(error),
            };
            let from = self.at.filter(|at| at.index > point.index).unwrap_or(point);
            if !self.read(pacer, from).await? {
                return Ok(None);
            }
        }
    }

    /// Reads about `STEP_BYTES` of log entries from `at`, and records when they were proposed. Returns
    /// `false` if they have been purged.
    async fn read(&mut self, pacer: &Pacer, mut at: HistoryPoint) -> Result<bool> {
        // Not the published index, which may be behind the engine's revision.
        let end = self.remote.applied.state_index() + 1;
        let (log, first) = (Arc::clone(self.remote.engine.log()), at.index);
        let read = move || Ok(log.entries(HOME, first, end, STEP_BYTES)?);
        let entries = self.remote.disk.step(pacer.turn().await, read).await?;
        tokio::task::yield_now().await;
        if entries.first().is_none_or(|entry| entry.index != at.index) {
            return Ok(false);
        }
        self.times.clear();
        for entry in entries {
            at.index = entry.index + 1;
            let Ok(decoder) = Decoder::new(entry.body) else { continue };
            let header = decoder.header();
            if at.order.admit(&header, entry.term) {
                let malformed = |error| Error::Storage(format!("entry {}: {error}", entry.index));
                at.revision += revisions_of(decoder).map_err(malformed)?;
                self.times.push((at.revision, header.wall_time_ms));
            }
        }
        self.at = Some(at);
        Ok(true)
    }
}

/// The number of revisions that a batch of the home log assigns.
fn revisions_of(mut batch: Decoder) -> std::result::Result<i64, Malformed> {
    let (mut revisions, mut ops) = (0, Vec::new());
    while let Some(item) = batch.next_stored(&mut ops)? {
        revisions += match item {
            Item::Txn => 1,
            Item::Note(bytes) => match Note::decode(&bytes)? {
                Note::Part => break,
                Note::PartsEnd { .. } => 1,
                Note::Cuts(cuts) => cuts.iter().map(Cut::revisions).sum(),
                _ => 0,
            },
        };
    }
    Ok(revisions)
}
