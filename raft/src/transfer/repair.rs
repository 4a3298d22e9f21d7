//! Repairs corruption on this member's disk from other members of its replica set, which have the same data, though in other files.
//!
//! IN PLACE. Log entries are requested by their index, values by key and revision. The engine accepts only bytes that match its own
//! checksums, so any member may provide them. A dictionary is rewritten from memory.
//!
//! A NEW STORE. A corrupt table, or a corrupt header of a log record, has no such checksum to check against: the member discards its store and
//! installs a copy, like one that was down for too long (see `install`). That needs the consent of every other member: each has all that
//! this one has, knows of no corruption of its own, and lets no other member do the same meanwhile. So a majority always has intact
//! stores, and the discarded store is never the last copy.
//!
//! Data that no member has is left as it is: reads of it fail.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use engine::check::Damage;
use engine::log::{GroupId, SegmentInfo};
use engine::{Engine, LostValue, LostValues, Place};

use super::install::{Piece, Want, all_agree, fetch, reach_of};
use crate::consensus::GroupSet;
use crate::replica::{AppliedState, CorruptFiles, Holds, Lifecycle, WHOLE_STORE};
use crate::transport::Links;
use crate::types::{Counters, Error, Result};

/// Pauses between two attempts at a repair.
const PAUSES: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(600);
/// How long another member may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Entries read at once in search of corruption.
const ENTRIES: RangeInclusive<u64> = 1..=1024;
/// Versions looked at before other tasks have their turn.
const STEP_VERSIONS: usize = 256;
/// Bytes of values that are asked for together; one at least.
const BYTES_MAX: usize = 1024 * 1024;

/// The result of an attempt to repair a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Repaired {
    /// It is intact, or not needed any more.
    Intact,
    /// It holds a dictionary, which maintenance writes again.
    FromMemory,
    /// Something is missing that may be had later.
    NotYet,
    /// It cannot be written again in place.
    Never,
}

/// See the module's text.
pub(crate) struct Repairer {
    pub(crate) engine: Arc<Engine>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) groups: Arc<GroupSet>,
    pub(crate) links: Arc<Links>,
    pub(crate) corrupt: Arc<CorruptFiles>,
    pub(crate) holds: Arc<Holds>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) counters: Arc<Counters>,
}

impl Repairer {
    /// Repairs corrupt files as they are reported, until the store must be replaced.
    pub(crate) async fn run(&self) {
        let corrupt = &self.corrupt;
        let mut pause = *PAUSES.start();
        loop {
            let files = corrupt.list();
            if files.is_empty() {
                corrupt.until_added().await;
                pause = *PAUSES.start();
                continue;
            }
            for file in files {
                match self.repair_file(&file).await {
                    Ok(Repaired::Intact) => {
                        corrupt.remove(&file);
                        tracing::info!(file, "repaired corrupt data from a peer");
                    }
                    Ok(Repaired::FromMemory) => {
                        corrupt.remove(&file);
                        tracing::info!(file, "rewriting a corrupt dictionary from memory");
                    }
                    Ok(Repaired::Never) if self.renew().await => return,
                    Ok(_) => {}
                    Err(error) => tracing::warn!(file, %error, "failed to repair corrupt data; retrying"),
                }
            }
            if !corrupt.is_empty() {
                let _ = tokio::time::timeout(pause, corrupt.until_added()).await;
                pause = (pause * 2).min(*PAUSES.end());
            }
        }
    }

    async fn repair_file(&self, name: &str) -> Result<Repaired> {
        let engine = &self.engine;
        if engine.rewrite_dictionary_in(name) {
            return Ok(Repaired::FromMemory);
        }
        let is_gone = name.ends_with(".run") && engine.place_of(name) == Place::Nowhere;
        if self.others().is_empty() && !is_gone {
            return Ok(Repaired::NotYet);
        }
        if name == WHOLE_STORE {
            return Ok(Repaired::Never);
        }
        let file = match engine.place_of(name) {
            Place::Nowhere => return Ok(Repaired::Intact),
            // The log is still written there; it can be repaired once that has ended.
            Place::Filling => return Ok(Repaired::NotYet),
            Place::Table => return Ok(Repaired::Never),
            Place::Values(file) => file,
        };
        let segment =
            file.as_segment().and_then(|uid| engine.log().sealed().into_iter().find(|it| it.uid == uid));
        let mut repaired = Repaired::Intact;
        if let Some(segment) = segment {
            // Reads never look at the header, but the next start does. An unreadable one is as bad as a corrupt one.
            match engine.log().repair_header(segment.uid) {
                Ok(true) => {}
                Err(error)
                    if !matches!(error, engine::Error::Io { .. })
                        || Damage::from(error.clone()).is_process_error() =>
                {
                    return Err(error.into());
                }
                _ => return Ok(Repaired::Never),
            }
            // Its intact copy in memory would hide the corruption.
            engine.log().evict_tail();
            repaired = self.repair_entries(&segment).await?;
        }
        let mut after = None;
        while repaired == Repaired::Intact {
            let LostValues { values, next } = engine.lost_values(file, after.as_deref(), STEP_VERSIONS)?;
            let mut rest = &values[..];
            while !rest.is_empty() {
                let mut bytes = 0;
                let together = rest.iter().take_while(|value| {
                    bytes += value.len();
                    bytes <= BYTES_MAX
                });
                let (some, others) = rest.split_at(together.count().max(1));
                if !self.repair_values(some).await? {
                    repaired = Repaired::NotYet;
                }
                rest = others;
            }
            after = next;
            if after.is_none() {
                break;
            }
            tokio::task::yield_now().await;
        }
        if repaired == Repaired::Intact {
            engine.is_mended(file);
        }
        Ok(repaired)
    }

    /// Repairs the entries of a segment that this member may still need.
    async fn repair_entries(&self, segment: &SegmentInfo) -> Result<Repaired> {
        let floors = self.applied.history_floors();
        for (group, first, last) in &segment.groups {
            let first = (*first).max(floors.get(group).copied().unwrap_or(1));
            match self.repair_entries_of(*group, first, *last).await? {
                Repaired::Intact => {}
                repaired => return Ok(repaired),
            }
        }
        Ok(Repaired::Intact)
    }

    /// Repairs those of a group, from `next` up to `last`.
    async fn repair_entries_of(&self, id: GroupId, mut next: u64, last: u64) -> Result<Repaired> {
        // Of a group that has ended, only what the history refers to is needed, and other members may have no more.
        let last = self.applied.end_of(id).map_or(last, |end| end.min(last));
        let mut width = *ENTRIES.start();
        while next <= last {
            let read = self.groups.home.entries_of(id, next, (next + width).min(last + 1)).await;
            match read {
                // It has gone meanwhile.
                Ok(entries) if entries.is_empty() => break,
                Ok(entries) => {
                    next += entries.len() as u64;
                    width = (width * 2).min(*ENTRIES.end());
                }
                Err(_) if width > 1 => width /= 2,
                Err(_) => match self.repair_entry(id, next).await? {
                    Repaired::Intact => {}
                    repaired => return Ok(repaired),
                },
            }
        }
        Ok(Repaired::Intact)
    }

    async fn repair_entry(&self, group: GroupId, index: u64) -> Result<Repaired> {
        let log = self.engine.log();
        // Every set has the home log, and a peer that joined later lacks its start.
        let mut sources = self.others();
        let foreign = |member: &u64| !sources.contains(member) && *member != self.groups.home.member();
        sources.extend(self.applied.replicas_of(group).into_iter().filter(foreign).collect::<Vec<_>>());
        for other in sources {
            let want = Want::Entries { group, from: index, to: index + 1 };
            let Some(Piece::Entries(entries)) = fetch(&self.links, other, &want, TIMEOUT).await else {
                continue;
            };
            let Some((_, body)) = entries.first() else { continue };
            match log.mend_entry(group, index, body) {
                Ok(true) => {
                    Counters::add(&self.counters.mended, 1);
                    return Ok(Repaired::Intact);
                }
                Ok(false) => {}
                // The header that leads to it is corrupt.
                Err(engine::Error::Corrupt { .. }) => return Ok(Repaired::Never),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Repaired::NotYet)
    }

    /// Whether all of these are intact now, or not needed.
    async fn repair_values(&self, lost: &[LostValue]) -> Result<bool> {
        let engine = &self.engine;
        let mut missing = lost.to_vec();
        for other in self.others() {
            if missing.is_empty() {
                break;
            }
            let wanted =
                missing.iter().map(|value| (value.key.clone(), (value.revision.main, value.revision.sub)));
            let Some(Piece::Values(found)) =
                fetch(&self.links, other, &Want::Values(wanted.collect()), TIMEOUT).await
            else {
                continue;
            };
            let mut found = found.into_iter();
            let mut still = Vec::new();
            for value in missing {
                match found.next().flatten() {
                    Some(bytes) if engine.mend_value(&value, &bytes)? => {
                        Counters::add(&self.counters.mended, 1);
                    }
                    _ => still.push(value),
                }
            }
            missing = still;
        }
        // What compaction has hidden goes by itself.
        let compacted = engine.compacted();
        for value in missing {
            let revision = value.revision.main.max(compacted);
            if revision > engine.revision() {
                // It has only just started, and has not yet applied again what its tables have.
                return Ok(false);
            }
            if engine.value_at(&value.key, value.revision)?.is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn others(&self) -> Vec<u64> {
        if self.applied.is_divided() {
            return self.applied.set_peers();
        }
        let members = self.applied.members().into_iter().map(|member| member.id);
        members.filter(|id| *id != self.groups.home.member()).collect()
    }

    /// Gives this member's store up for a new one, if all others agree; see the module's text.
    async fn renew(&self) -> bool {
        let others = self.others();
        // A majority must be left.
        if others.len() < 2 {
            return false;
        }
        // Meanwhile this member denies its consent to others.
        let me = self.groups.home.member();
        if !self.holds.take(me) {
            return false;
        }
        let reach = reach_of(self.engine.log());
        let is_agreed = all_agree(&self.links, &others, &reach).await;
        if is_agreed {
            self.lifecycle.fail(Error::Damaged);
        } else {
            self.holds.release(me);
        }
        is_agreed
    }
}
