//! Healing: what is damaged on this member's disk comes from others, who have the same, if in other files.
//!
//! IN PLACE. Entries of the log are asked for by their place in it, values by key and revision. The engine takes back only what was
//! there, by its checksums, so it does not matter who brings it.
//!
//! A NEW STORE. A damaged table, or a damaged head in the log, has no such witness: the member gives its whole store up, and gets
//! another one like a member that was away for too long (`install`). Only with everybody's consent: each other member has all
//! that this one has, knows of no damage of its own, and lets nobody else do the same meanwhile. So there is always a majority
//! with whole stores, and what is given up is never the last copy.
//!
//! What nobody has is left as it is: reads of it fail.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use engine::log::{GroupId, SegmentInfo};
use engine::{LostValue, LostValues, Place, Space};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::error::{Error, Result};
use crate::install::{self, Piece, Want};
use crate::peer::Lane;
use crate::route::Router;
use crate::shared::Counters;
use crate::wire;

/// Pauses between two tries to heal what could not be healed.
const PAUSES: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(600);
/// How long another member may take to bring something.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Entries read at once in search of damage.
const ENTRIES: RangeInclusive<u64> = 1..=1024;
/// Versions looked at before other tasks have their turn.
const STEP_VERSIONS: usize = 256;
/// Bytes of values that are asked for together; one at least.
const BYTES_MAX: usize = 1024 * 1024;

/// Stands for all files.
const STORE: &str = "the whole store";

/// Files in which damage was found.
#[derive(Debug, Default)]
pub(crate) struct Damaged {
    files: Mutex<BTreeSet<String>>,
    news: Notify,
}

impl Damaged {
    /// Whether that is news.
    pub(crate) fn add(&self, file: &str) -> bool {
        let is_new = self.files.lock().insert(file.to_owned());
        if is_new {
            self.news.notify_one();
        }
        is_new
    }

    /// What this member has is not what the others have, or cannot become that. Whether it is news.
    pub(crate) fn add_all(&self) -> bool {
        self.add(STORE)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files.lock().is_empty()
    }
}

/// What became of a damaged file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Healed {
    /// It is whole, or not needed any more.
    Whole,
    /// Something is missing that may be had later.
    NotYet,
    /// It cannot be written again in place.
    Never,
}

/// Heals what is damaged, for as long as the member lives.
pub(crate) async fn keep(router: Router) {
    tokio::select! {
        biased;
        () = router.shared.until_stopped() => {}
        () = heal(&router) => {}
    }
}

async fn heal(router: &Router) {
    let damaged = &router.shared.damaged;
    let mut pause = *PAUSES.start();
    loop {
        let files: Vec<String> = damaged.files.lock().iter().cloned().collect();
        if files.is_empty() {
            damaged.news.notified().await;
            pause = *PAUSES.start();
            continue;
        }
        for file in files {
            match heal_file(router, &file).await {
                Ok(Healed::Whole) => {
                    damaged.files.lock().remove(&file);
                    tracing::info!(file, "what was damaged is whole again");
                }
                Ok(Healed::Never) if renew(router).await => return,
                Ok(_) => {}
                Err(error) => tracing::warn!(file, %error, "what is damaged cannot be healed yet"),
            }
        }
        if !damaged.is_empty() {
            let _ = tokio::time::timeout(pause, damaged.news.notified()).await;
            pause = (pause * 2).min(*PAUSES.end());
        }
    }
}

async fn heal_file(router: &Router, name: &str) -> Result<Healed> {
    let engine = &router.shared.engine;
    if others(router).is_empty() {
        return Ok(Healed::NotYet);
    }
    if name == STORE {
        return Ok(Healed::Never);
    }
    let file = match engine.place_of(name) {
        Place::Nowhere => return Ok(Healed::Whole),
        // The log is still written there; it can be healed once that has ended.
        Place::Filling => return Ok(Healed::NotYet),
        Place::Table => return Ok(Healed::Never),
        Place::Values(file) => file,
    };
    let segment =
        file.as_segment().and_then(|uid| engine.log().sealed().into_iter().find(|it| it.uid == uid));
    let mut healed = Healed::Whole;
    if let Some(segment) = segment {
        healed = heal_entries(router, &segment).await?;
    }
    let mut after = None;
    while healed == Healed::Whole {
        let LostValues { values, next } = engine.lost_values(file, after.as_deref(), STEP_VERSIONS)?;
        let mut rest = &values[..];
        while !rest.is_empty() {
            let mut bytes = 0;
            let together = rest.iter().take_while(|value| {
                bytes += value.len();
                bytes <= BYTES_MAX
            });
            let (some, others) = rest.split_at(together.count().max(1));
            if !heal_values(router, some).await? {
                healed = Healed::NotYet;
            }
            rest = others;
        }
        after = next;
        if after.is_none() {
            break;
        }
        tokio::task::yield_now().await;
    }
    if healed == Healed::Whole {
        engine.is_mended(file);
    }
    Ok(healed)
}

/// Heals the entries of a segment that this member may still need.
async fn heal_entries(router: &Router, segment: &SegmentInfo) -> Result<Healed> {
    let floors: BTreeMap<GroupId, u64> = router.shared.state.lock().history_floors().collect();
    for (group, first, last) in &segment.groups {
        let first = (*first).max(floors.get(group).copied().unwrap_or(1));
        match heal_entries_of(router, *group, first, *last).await? {
            Healed::Whole => {}
            healed => return Ok(healed),
        }
    }
    Ok(Healed::Whole)
}

/// Heals those of a group, from `next` up to `last`.
async fn heal_entries_of(router: &Router, id: GroupId, mut next: u64, last: u64) -> Result<Healed> {
    let Some(group) = router.group_of(id) else { return Ok(Healed::Whole) };
    let mut width = *ENTRIES.start();
    while next <= last {
        let read = group.entries(next, (next + width).min(last + 1)).await;
        match read {
            // It has gone meanwhile.
            Ok(entries) if entries.is_empty() => break,
            Ok(entries) => {
                next += entries.len() as u64;
                width = (width * 2).min(*ENTRIES.end());
            }
            Err(_) if width > 1 => width /= 2,
            Err(_) => match heal_entry(router, id, next).await? {
                Healed::Whole => {}
                healed => return Ok(healed),
            },
        }
    }
    Ok(Healed::Whole)
}

async fn heal_entry(router: &Router, group: GroupId, index: u64) -> Result<Healed> {
    let log = router.shared.engine.log();
    for other in others(router) {
        let want = Want::Entries { group, from: index, to: index + 1 };
        let Some(Piece::Entries(entries)) = ask(router, other, &want).await else { continue };
        let Some((_, body)) = entries.first() else { continue };
        match log.mend_entry(group, index, body) {
            Ok(true) => {
                Counters::add(&router.shared.counters.mended, 1);
                return Ok(Healed::Whole);
            }
            Ok(false) => {}
            // The way to it is damaged.
            Err(engine::Error::Corrupt { .. }) => return Ok(Healed::Never),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Healed::NotYet)
}

/// Whether all of these are whole now, or not needed.
async fn heal_values(router: &Router, lost: &[LostValue]) -> Result<bool> {
    let engine = &router.shared.engine;
    let mut missing = lost.to_vec();
    for other in others(router) {
        if missing.is_empty() {
            break;
        }
        let wanted =
            missing.iter().map(|value| (value.key.clone(), (value.revision.main, value.revision.sub)));
        let Some(Piece::Values(found)) = ask(router, other, &Want::Values(wanted.collect())).await else {
            continue;
        };
        let mut found = found.into_iter();
        let mut still = Vec::new();
        for value in missing {
            match found.next().flatten() {
                Some(bytes) if engine.mend_value(&value, &bytes)? => {
                    Counters::add(&router.shared.counters.mended, 1);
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
        let seen = engine.get(Space::Kv, &value.key, revision)?;
        if seen.is_some_and(|seen| seen.modified == value.revision) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn others(router: &Router) -> Vec<u64> {
    let members = router.shared.members().into_iter().map(|member| member.id);
    members.filter(|id| *id != router.group.member()).collect()
}

/// Asks another member for something; `None` if it does not have it, or does not answer.
async fn ask(router: &Router, other: u64, want: &Want) -> Option<Piece> {
    ask_within(router, other, want, TIMEOUT).await
}

/// The same, with another time that it may take.
pub(crate) async fn ask_within(router: &Router, other: u64, want: &Want, time: Duration) -> Option<Piece> {
    let link = router.links.to(other, Lane::Data);
    let answer = tokio::time::timeout(time, link.call(wire::IMAGE, vec![wire::encode(want)])).await;
    wire::decode::<Result<Piece>>(&answer.ok()?.ok()?)?.ok()
}

/// Gives this member's store up for a new one, if all others agree; see the module's text.
async fn renew(router: &Router) -> bool {
    let shared = &router.shared;
    let others = others(router);
    // A majority must be left.
    if others.len() < 2 {
        return false;
    }
    // Whoever asks the same of this member meanwhile is refused.
    let me = router.group.member();
    if !shared.holds.take(me) {
        return false;
    }
    let reach = install::reach_of(shared.engine.log());
    let is_agreed = install::all_agree(&router.links, &others, &reach).await;
    if is_agreed {
        shared.fail(Error::Damaged);
    } else {
        shared.holds.release(me);
    }
    is_agreed
}
