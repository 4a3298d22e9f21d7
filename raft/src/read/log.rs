//! Reads a member's applied log in pages, for a backup that follows the cluster, and retains that log between
//! two reads.
//!
//! LAYOUT of a page: any number of entries, little-endian.
//! | group u32 | term u64 | raft index u64 | length u32 | body |
//!
//! INVARIANTS
//! * A page has only committed entries. With each home entry, it has the entries of this member's other groups
//!   that its cuts cover.
//! * A page continues only a position whose entry is still in the log, and has the position's mark.
//! * A reader delays no compaction. The log is retained for it for at most [`HOLD_TIME`] and [`HOLD_BYTES`],
//!   and not at all on a disk that is short of space.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use engine::Engine;
use engine::batch::{Decoder, Item, Malformed};
use engine::log::{Entry, GroupId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::replica::AppliedState;
use crate::state::{Cut, Note};
use crate::types::sets::SetId;
use crate::types::{Error, HOME, Result};

/// A page ends with the home entry that brings it to this size.
const PAGE_BYTES: usize = 1 << 20;
/// The bytes before an entry's body.
const HEADER_BYTES: usize = 24;
/// How long a hold lasts. A dead reader's lock in S3 expires before that, so its successor finds the log.
const HOLD_TIME: Duration = Duration::from_secs(300);
/// A hold ends once this many bytes were appended to the log.
const HOLD_BYTES: u64 = 256 << 20;
/// Maximum number of holds, of all readers together. Without a further one, the older ones still retain the log.
const HOLDS_MAX: usize = 1024;

/// An entry of the home log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// Its raft index.
    pub index: u64,
    /// A checksum of its term and times, but of no user data. It tells the entry from that of a cluster that was
    /// rolled back, and has reached the same index again.
    pub mark: u32,
}

impl LogPosition {
    /// The position of the home entry `index`; `None` if the log lacks it.
    pub(crate) fn find(engine: &Engine, index: u64) -> Result<Option<LogPosition>> {
        let found = engine.log().entries(HOME, index, index.saturating_add(1), 0)?;
        Ok(found.first().filter(|entry| entry.index == index).map(LogPosition::of))
    }

    fn of(entry: &Entry) -> LogPosition {
        let header = Decoder::new(entry.body.clone()).map(|batch| batch.header()).unwrap_or_default();
        let fields = [entry.term, header.seq, header.wall_time_ms, header.lease_time_ms];
        LogPosition { index: entry.index, mark: crc32fast::hash(fields.map(u64::to_le_bytes).as_flattened()) }
    }
}

/// The end of a member's applied log, and the history that it belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    /// The last applied entry.
    pub position: LogPosition,
    /// The revision after it.
    pub revision: i64,
    /// The leader's wall clock at the last batch, in Unix milliseconds.
    pub wall_ms: u64,
    /// Its lease time at that batch, in milliseconds.
    pub lease_ms: u64,
    /// As [`crate::Archive::stores`].
    pub stores: BTreeMap<u64, u64>,
    /// As [`crate::Archive::forks`].
    pub forks: BTreeMap<u64, i64>,
    /// The members of each replica set that has keys or their history, and of the first.
    pub sets: BTreeMap<SetId, Vec<u64>>,
    /// The replica set of the member itself.
    pub own_set: SetId,
}

/// Consecutive entries of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogPage {
    /// The encoded entries.
    pub entries: Bytes,
    /// The last home entry that the page covers.
    pub end: LogPosition,
    /// Whether an entry changes anything that a restore keeps. Lease renewals, for example, do not.
    pub has_changes: bool,
}

/// Reads the page that follows `after` and ends at raft index `upto` at the latest, which must be applied.
/// Without `has_home`, it leaves out the home entries. `None` if the log does not continue `after`. Blocks on the
/// disk.
pub(crate) fn read_page(
    (engine, applied): (&Engine, &AppliedState),
    after: LogPosition,
    upto: u64,
    has_home: bool,
) -> Result<Option<LogPage>> {
    if LogPosition::find(engine, after.index)? != Some(after) {
        return Ok(None);
    }
    let (mut out, mut end, mut has_changes) = (Vec::new(), after, false);
    let entries = engine.log().entries(HOME, after.index + 1, upto.saturating_add(1), PAGE_BYTES)?;
    let holders = applied.event_holders();
    for entry in entries {
        if out.len() >= PAGE_BYTES || entry.index != end.index + 1 {
            break;
        }
        let malformed = |error: Malformed| Error::Storage(format!("log entry {}: {error}", entry.index));
        let cuts = scan(&entry, &mut has_changes).map_err(malformed)?;
        for Cut { group, from, to } in cuts.into_iter().filter(|cut| holders.has_group(cut.group)) {
            // The cut of a void batch may cover entries that are not committed here yet.
            let numbered = applied.group(group).map(|state| state.numbered.index);
            let numbered = numbered.or(applied.end_of(group).filter(|end| *end > 0)).unwrap_or(u64::MAX);
            let (mut next, last) = (from.index + 1, to.index.min(numbered));
            while next <= last {
                let found = engine.log().entries(group, next, last + 1, PAGE_BYTES)?;
                if found.first().is_none_or(|first| first.index != next) {
                    return Ok(None);
                }
                next += found.len() as u64;
                found.iter().for_each(|entry| encode(entry, &mut out));
            }
        }
        if has_home {
            encode(&entry, &mut out);
        }
        end = LogPosition::of(&entry);
    }
    Ok((end != after).then(|| LogPage { entries: out.into(), end, has_changes }))
}

/// Decodes a page into the group, term, raft index and body of each entry.
pub(crate) fn decode_page(mut page: Bytes) -> Result<Vec<(GroupId, u64, u64, Bytes)>> {
    let (mut entries, truncated) =
        (Vec::new(), || Error::Storage("a page of the log is truncated".to_owned()));
    while !page.is_empty() {
        if page.len() < HEADER_BYTES {
            return Err(truncated());
        }
        let (group, term, index) = (page.get_u32_le(), page.get_u64_le(), page.get_u64_le());
        let len = page.get_u32_le() as usize;
        if page.len() < len {
            return Err(truncated());
        }
        entries.push((group, term, index, page.split_to(len)));
    }
    Ok(entries)
}

/// The parts of the log that are retained for readers, oldest first.
#[derive(Debug, Default)]
pub(crate) struct LogHolds(Mutex<Vec<Hold>>);

#[derive(Debug)]
struct Hold {
    reader: u64,
    /// The first retained entry of the home log.
    index: u64,
    since: Instant,
    /// The log's `appended_bytes` at the start of the hold.
    appended_bytes: u64,
    _log: Arc<dyn Debug + Send + Sync>,
}

impl LogHolds {
    /// Retains each group's log from its raft index in `floors` on, which begin with the home group's. Ends the
    /// holds that `reader` no longer needs, since it has the home log up to raft index `stored`.
    pub(crate) fn renew(&self, engine: &Engine, floors: &[(GroupId, u64)], reader: u64, stored: u64) {
        let mut holds = self.0.lock();
        if holds.len() < HOLDS_MAX {
            holds.push(Hold {
                reader,
                index: floors[0].1,
                since: Instant::now(),
                appended_bytes: engine.log().appended_bytes(),
                _log: engine.retain_log(floors),
            });
        }
        let needed = holds.iter().rposition(|it| it.reader == reader && it.index <= stored).unwrap_or(0);
        let later = holds.split_off(needed);
        holds.retain(|it| it.reader != reader);
        holds.extend(later);
    }

    /// Ends the holds that have reached a limit.
    pub(crate) fn expire(&self, engine: &Engine) {
        self.0.lock().retain(|hold| {
            hold.since.elapsed() < HOLD_TIME
                && engine.log().appended_bytes() - hold.appended_bytes < HOLD_BYTES
                && !engine.is_short_of_space()
        });
    }
}

/// Returns the cuts of a home entry, and sets `has_changes` if it changes anything that a restore keeps.
fn scan(entry: &Entry, has_changes: &mut bool) -> std::result::Result<Vec<Cut>, Malformed> {
    let Ok(mut batch) = Decoder::new(entry.body.clone()) else { return Ok(Vec::new()) };
    let (mut ops, mut cuts) = (Vec::new(), Vec::new());
    while let Some(item) = batch.next_stored(&mut ops)? {
        let Item::Note(bytes) = item else {
            *has_changes = true;
            continue;
        };
        match Note::decode(&bytes)? {
            Note::Cuts(all) => cuts = all,
            Note::Fence
            | Note::Mark
            | Note::LeaseRenew { .. }
            | Note::LogFloor(_)
            | Note::GroupLogFloor { .. } => {}
            _ => *has_changes = true,
        }
    }
    *has_changes |= cuts.iter().any(|cut| cut.revisions() > 0);
    Ok(cuts)
}

fn encode(entry: &Entry, out: &mut Vec<u8>) {
    out.put_u32_le(entry.group);
    out.put_u64_le(entry.term);
    out.put_u64_le(entry.index);
    out.put_u32_le(u32::try_from(entry.body.len()).expect("a body has at most 1 GiB"));
    out.put_slice(&entry.body);
}
