//! Repairs the corrupt files of a running member: in place if it can, and otherwise by starting a rebuild
//! (`install`).
//!
//! Log entries are requested by term and index, values by key and revision. The engine accepts only bytes
//! that match its own checksums, so any member may supply them. Metadata is rewritten from memory.
//!
//! INVARIANT: a file counts as repaired only once all of it has been read back. Data that no member has stays
//! as it is, and reads of it fail.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use engine::check::Damage;
use engine::log::GroupId;
use engine::{FileId, LostValue, LostValues, Place, ReadBack};

use super::install::{Clue, ImageSource, Local, Sources, missing_value, prepare};
use crate::local::MemberFiles;
use crate::replica::Replacement;
use crate::transport::Links;
use crate::types::{Counters, Error, Result};

/// The shortest and the longest pause between repair attempts.
const PAUSES: RangeInclusive<Duration> = Duration::from_millis(500)..=Duration::from_secs(8);
/// Number of versions scanned in one step.
const STEP_VERSIONS: usize = 256;
/// Maximum bytes of values in one request, which always has at least one value.
const BYTES_MAX: usize = 1024 * 1024;
/// How often a repair checks whether background maintenance has replaced the file that holds a corrupt
/// dictionary.
const POLL: Duration = Duration::from_millis(100);

/// The state of a file after an attempt to repair it.
#[derive(PartialEq, Eq)]
enum Outcome {
    /// The file is intact, or no longer needed.
    Intact,
    /// A value that clients can still request stays corrupt, because no member supplied an intact copy.
    LacksValues,
    /// The file is still corrupt, in a part other than the values that clients can request.
    Corrupt,
}

/// Repairs the files that are reported as corrupt.
pub(crate) struct Repairer {
    pub(crate) own: Arc<ImageSource>,
    pub(crate) files: Arc<MemberFiles>,
    pub(crate) links: Arc<Links>,
    pub(crate) counters: Arc<Counters>,
}

impl Repairer {
    /// Repairs corrupt files as they are reported, until the store must stop to be replaced.
    pub(crate) async fn run(&self) {
        let (corrupt, mut pause) = (&self.own.corrupt, *PAUSES.start());
        loop {
            if corrupt.is_empty() {
                self.links.close_transfers();
                corrupt.until_added().await;
                pause = *PAUSES.start();
                continue;
            }
            let members = self.own.members().into_iter().map(|member| member.id);
            let peers: Vec<u64> = members.filter(|id| *id != self.links.us.member_id).collect();
            let sources = Sources::survey(&self.links, Local::Running(&self.own), &peers).await;
            let (mut remaining, began) = (None, tokio::time::Instant::now());
            let compacted = self.own.engine.compacted();
            for damage in corrupt.list() {
                match self.repair_file(&sources, &damage).await {
                    Ok(Outcome::Intact) => corrupt.remove(&damage.file),
                    // Alone, a rebuild would stop the only member, and make no further value readable.
                    Ok(outcome)
                        if peers.is_empty()
                            && !damage.is_io_error()
                            && self.own.engine.values_in(&damage.file).is_some() =>
                    {
                        if outcome == Outcome::Corrupt {
                            corrupt.mark_dispensable(&damage.file, compacted);
                        }
                    }
                    Ok(_) => remaining = Some(damage),
                    Err(error) => {
                        tracing::warn!(file = damage.file, %error, "failed to repair corrupt data; retrying")
                    }
                }
            }
            let spent = began.elapsed();
            if let Some(damage) = remaining {
                match prepare(&self.own, &self.files.identity(), &sources).await {
                    Ok(has_image) => {
                        let replacement = Replacement { has_image, ..Replacement::corrupt(&damage) };
                        return self.own.lifecycle.replace_store(Error::Damaged, replacement);
                    }
                    Err(reason) => {
                        let reason = sources.explain(reason).await;
                        tracing::error!(%damage, %reason, "cannot repair corrupt data yet; reads of it fail")
                    }
                }
            }
            if !corrupt.is_empty() {
                tokio::select! {
                    biased;
                    () = corrupt.until_added() => {}
                    () = sources.pause(pause.max(4 * spent)) => {}
                }
                pause = (pause * 2).min(*PAUSES.end());
            }
        }
    }

    /// Repairs a file in place.
    async fn repair_file(&self, sources: &Sources<'_>, damage: &Damage) -> Result<Outcome> {
        let (engine, io, file) = (&self.own.engine, self.own.io(), &damage.file[..]);
        let (files, name) = (Arc::clone(&self.files), file.to_owned());
        if io.run(move || files.rewrite(&name)).await?? {
            tracing::info!(file, "repaired corrupt data");
            return Ok(Outcome::Intact);
        }
        // The index may contradict itself, or name a missing file, although every checksum matches.
        if !damage.is_io_error() && (engine.place_of(file) == Place::Table || !engine::is_store_file(file)) {
            return Ok(Outcome::Corrupt);
        }
        if io.read_back(engine, ReadBack::of_file(file), &0.into()).await?.is_none() {
            tracing::info!(file, "file is intact, or no longer in use");
        } else {
            let lacks_values = match self.rewrite(sources, file).await? {
                Err(error) if !error.is_corruption() => return Err(error.into()),
                // The read-back decides.
                rewritten => rewritten.unwrap_or(false),
            };
            if io.read_back(engine, ReadBack::of_file(file), &0.into()).await?.is_some() {
                return Ok(if lacks_values { Outcome::LacksValues } else { Outcome::Corrupt });
            }
            tracing::info!(file, "repaired corrupt data");
        }
        engine.values_in(file).inspect(|file| engine.is_mended(*file));
        self.on_disk(|engine| engine.retry_tables()).await.map(|()| Outcome::Intact)
    }

    /// Rewrites each corrupt part of a file for which an intact copy is available. Returns whether a value
    /// that clients can request stays corrupt. The outer error means that the store has stopped.
    async fn rewrite(&self, sources: &Sources<'_>, name: &str) -> Result<engine::Result<bool>> {
        let (engine, [dictionary, metadata]) = (&self.own.engine, [name, name].map(str::to_owned));
        if self.on_disk(move |engine| engine.rewrite_dictionary_in(&dictionary)).await? {
            let replaced = async {
                while engine.place_of(name) != Place::Nowhere {
                    tokio::time::sleep(POLL).await;
                }
            };
            let _ = tokio::time::timeout(*PAUSES.end(), replaced).await;
            return Ok(Ok(false));
        }
        let Some(file) = engine.values_in(name) else {
            return self.on_disk(move |engine| engine.rewrite_metadata(&metadata).map(|()| false)).await;
        };
        if let Some(uid) = file.as_segment() {
            let floors = self.own.applied.history_floors();
            for (group, term, indexes) in engine.log().entries_in(uid) {
                self.rewrite_entries(
                    sources,
                    (group, term),
                    indexes,
                    floors.get(&group).copied().unwrap_or(0),
                )
                .await?;
            }
            // Reads never look at the header, but the next start does.
            if let Err(error) = self.on_disk(move |engine| engine.log().repair_header(uid)).await? {
                return Ok(Err(error));
            }
        }
        self.rewrite_values(sources, file).await
    }

    /// Rewrites the corrupt bodies of the entries in `indexes`, up to the first corrupt header. Peers may
    /// have purged the entries below `floor`.
    async fn rewrite_entries(
        &self,
        sources: &Sources<'_>,
        (group, term): (GroupId, u64),
        mut indexes: Range<u64>,
        floor: u64,
    ) -> Result<()> {
        while !indexes.is_empty() {
            let (wanted, index) = (indexes.clone(), indexes.start);
            let intact =
                self.on_disk(move |engine| engine.log().stored_entries(group, term, wanted)).await??;
            indexes.start += intact.len().max(1) as u64;
            if !intact.is_empty() {
                continue;
            }
            let Ok(mut found) = sources.entries(group, term, index..index + 1).await else {
                indexes.start = indexes.start.max(floor);
                continue;
            };
            let (_, body) = found.swap_remove(0);
            match self.on_disk(move |engine| engine.log().mend_entry(group, index, &body)).await? {
                Ok(is_written) => Counters::add(&self.counters.mended, is_written.into()),
                Err(error) if error.is_corruption() => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    async fn rewrite_values(&self, sources: &Sources<'_>, file: FileId) -> Result<engine::Result<bool>> {
        let (mut after, mut missing) = (None::<bytes::Bytes>, Vec::new());
        loop {
            let lost =
                self.on_disk(move |engine| engine.lost_values(file, after.as_deref(), STEP_VERSIONS)).await?;
            let LostValues { mut values, next } = match lost {
                Ok(lost) => lost,
                Err(error) => return Ok(Err(error)),
            };
            while !values.is_empty() {
                let mut bytes = 0;
                let fits = |value: &&LostValue| {
                    bytes += value.len();
                    bytes <= BYTES_MAX
                };
                let count = values.iter().take_while(fits).count().max(1);
                let some: Vec<_> = values.drain(..count).collect();
                let lost = some.clone();
                let wanted =
                    self.on_disk(move |engine| lost.iter().map(|it| describe(engine, it)).collect()).await?;
                for (value, found) in some.into_iter().zip(sources.values(None, wanted).await) {
                    let Some(bytes) = found else {
                        missing.push(value);
                        continue;
                    };
                    match self.on_disk(move |engine| engine.mend_value(&value, &bytes)).await? {
                        Ok(is_written) => Counters::add(&self.counters.mended, is_written.into()),
                        Err(error) => return Ok(Err(error)),
                    }
                }
            }
            after = next;
            if after.is_none() {
                let missing = self.on_disk(move |engine| still_readable(engine, missing)).await?;
                if let Some(first) = missing.first()
                    && !sources.has_lost_contact().await
                {
                    let reason = missing_value(&first.key, first.revision.main);
                    tracing::error!(%reason, values = missing.len(), "values are corrupt; if all members are up, overwrite or delete their keys, and compact");
                }
                return Ok(Ok(!missing.is_empty()));
            }
        }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&engine::Engine) -> T + Send + Sync + 'static,
    ) -> Result<T> {
        let engine = Arc::clone(&self.own.engine);
        self.own.io().run(move || work(&engine)).await
    }
}

fn describe(engine: &engine::Engine, lost: &LostValue) -> (bytes::Bytes, (i64, u32), Clue) {
    let clue = Clue::new(lost.pointer(), engine.unverified_bytes(lost.pointer()));
    (lost.key.clone(), (lost.revision.main, lost.revision.sub), clue)
}

/// Filters the corrupt `values` down to those that clients can still request.
fn still_readable(engine: &engine::Engine, mut values: Vec<LostValue>) -> Vec<LostValue> {
    values.retain(|value| !matches!(engine.value_at(&value.key, value.revision), Ok(None)));
    values
}
