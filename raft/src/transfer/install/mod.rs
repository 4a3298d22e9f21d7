//! Rebuilds the store of a member that joins, needs purged entries, is corrupt, or has diverged.
//! docs/internals/repair.md has the protocol.
//!
//! The raft snapshot, or IMAGE, of a member that has applied the log up to raft index p is:
//! * the keys as of the compaction revision, with those that were deleted at exactly that revision;
//! * the home group's log from the start of the watch history up to p, and the entries of other groups to
//!   which that log assigns revisions;
//! * the home group's replicated state at p, and the compression dictionaries. Values stay compressed.
//!
//! Only members of the same replica set can supply the image, and all of them pin it for the copy. While a set has no
//! raft group, its image is just the replicated state, which any member can supply.
//!
//! READING ORDER
//! 1. `inventory` defines each member's report on its logs. From those reports, `promises` derives the votes
//!    and entries that the new store must preserve.
//! 2. `source` supplies data from a running member, and `old_store` from one whose raft is stopped. `rows`
//!    reads pages of keys, and `search` finds values without the index.
//! 3. `sources` selects the members to fetch from, and `peers` tracks their addresses. `requests` keeps a copy's
//!    requests in flight, across broken links, to the source that `choice` names.
//! 4. `plan` records the progress in marker files, `files` swaps the old and new stores, and `io`
//!    runs the disk I/O.
//! 5. `copy` fetches the image: its `keys`, and its log `entries`, which `replay` applies. `target` writes it,
//!    and continues a `partial` one. `tail` adds the later entries and the votes. `progress` logs both steps.
//! 6. `consent` requests permission to discard the old store first, if the disk has no room for both. `room`
//!    decides when a copy that has filled the disk is worth repeating, and whether discarding would help.
//! 7. `background` runs the steps before raft stops, and `rebuild` those after. `advice` tells the operator
//!    why a rebuild waits. `backoff` paces a member that cannot keep up. `join` has the entry points.
//! 8. `forced` uses the same survey to check whether a forced start or a recovery would abandon a running
//!    cluster.
//!
//! INVARIANT: the old store is removed only after the new one has been read back, or after peers have
//! verified their copies of it (`consent`).

mod advice;
mod background;
mod backoff;
mod choice;
mod combine;
mod consent;
mod copy;
mod entries;
mod files;
mod forced;
mod inventory;
mod io;
mod join;
mod keys;
mod old_store;
mod partial;
mod peers;
mod plan;
mod progress;
mod promises;
mod rebuild;
mod replay;
mod requests;
mod room;
mod rows;
mod search;
mod source;
mod sources;
mod tail;
mod target;

use std::time::Duration;

use bytes::Bytes;
use engine::Pointer;
use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use crate::replica::Indexes;
use crate::state::HomeState;
use crate::transfer::old_formats::kept;
use crate::transport::{Lane, Links, kinds};
use crate::types::{Error, HOME, Result, codec};
use inventory::Inventory;
use plan::Reach;

pub(super) use background::prepare;
pub(crate) use consent::release_promises;
pub use files::diverged_store;
pub(super) use files::{Stores, stores};
pub use forced::{PeerSurvey, StoppedMember};
pub(crate) use join::give_up;
pub use join::{cancel_rebuild, has_complete_copy, mark_corrupt, unfinished};
pub use peers::RebuildPort;
pub use rebuild::Rebuild;
pub(super) use search::Clue;
pub(crate) use source::ImageSource;
pub(super) use sources::{Local, Sources, missing_value};

/// Pause before a request or an attempt is repeated.
const PAUSE: Duration = Duration::from_millis(100);
/// How often peers are polled during a longer pause.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Why an attempt to build a store has failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// A source member failed to supply data.
    There(Error),
    /// A local failure, such as a full disk.
    Here(Error),
    /// A source stopped responding, which implies nothing about its data.
    Interrupted,
    /// The copy continues from another source, and must send its requests again.
    Moved,
    /// No source has an intact copy of the data that the text describes.
    Missing(String),
    /// This member cannot determine which votes it may have cast or which entries it may have acknowledged;
    /// the text says why.
    Uncertain(String),
    /// There are further members or URLs to survey.
    NewPeers,
}

pub(super) type Attempt<T> = std::result::Result<T, Failure>;

impl Failure {
    /// Combines the failures of two sources into the one to report if all sources fail. Returns `Err` if
    /// `next` rules out trying another source.
    fn or_next(self, next: Failure) -> Attempt<Failure> {
        match (self, next) {
            (_, next @ (Failure::Here(_) | Failure::Uncertain(_) | Failure::NewPeers)) => Err(next),
            (Failure::There(Error::NoLeader), next) => Ok(next),
            (Failure::There(_), next @ Failure::Missing(_)) => Ok(next),
            (first, _) => Ok(first),
        }
    }
}

impl From<engine::Error> for Failure {
    /// Converts an engine error from the new store. Corruption counts as missing data, and any other error as
    /// a local failure.
    fn from(error: engine::Error) -> Self {
        if error.is_corruption() {
            Failure::Missing(format!("the new store is corrupt too: {error}"))
        } else {
            Failure::Here(error.into())
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Failure::There(Error::NoLeader) => "no responding member has a recent enough state",
            Failure::There(Error::Compacted) => "snapshot is no longer available on the peer",
            Failure::Here(Error::NoSpace) => "not enough disk space to install a snapshot",
            Failure::There(error) | Failure::Here(error) => return error.fmt(f),
            Failure::Missing(reason) | Failure::Uncertain(reason) => reason,
            Failure::Interrupted | Failure::Moved => "a peer stopped responding",
            Failure::NewPeers => "the members have changed",
        })
    }
}

/// Runs `work`, and `step` after each `interval` meanwhile.
async fn beside<T, F: Future>(work: impl Future<Output = T>, interval: Duration, step: impl Fn() -> F) -> T {
    let steps = async {
        loop {
            tokio::time::sleep(interval).await;
            step().await;
        }
    };
    tokio::select! {
        biased;
        output = work => output,
        never = steps => never,
    }
}

fn malformed(reason: &str) -> Failure {
    Failure::There(Error::Malformed(reason.to_owned()))
}

fn failed(error: std::io::Error) -> Error {
    engine::Error::io("data directory", &error).into()
}

/// The raft index up to which a state has applied each group's log; `u64::MAX` for the groups of other sets,
/// whose logs are not needed.
fn ends(home: &HomeState) -> Indexes {
    let end = |group: GroupId| if home.is_local(group) { home.last_cut(group) } else { u64::MAX };
    let others = home.groups.keys().map(|group| (*group, end(*group)));
    std::iter::once((HOME, home.index)).chain(others).collect()
}

/// A request for a part of a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Want {
    /// Requests the member's current replicated state.
    State,
    Retired1(Retired),
    /// Requests a group's log entries with `from <= raft index < to`. The response may end before `to`.
    Entries {
        group: GroupId,
        from: u64,
        to: u64,
    },
    /// Requests that the member retain each group's log after these raft indexes for a while; its
    /// entire logs if `behind` is empty. The response is [`Error::Compacted`] if the member has no room for that.
    Hold {
        behind: Indexes,
    },
    /// The values of these keys, as written at these revisions (main and sub).
    Values(Vec<(Bytes, (i64, u32))>),
    /// The hash of the history up to this revision, after a compaction at `compacted`.
    Digest {
        revision: i64,
        compacted: i64,
    },
    /// Rebuild the receiver's store, because its data differs from the other members'.
    Renew,
    /// Consent for the requester to discard its store, whose logs end at `reach`, and install a snapshot.
    Renewal {
        reach: Reach,
    },
    /// Queries whether this group is retired or dropped.
    HasEnded(GroupId),
    /// Requests the member's [`Inventory`].
    Inventory,
    Retired10(Retired),
    /// Requests the log entries of `term` with `from <= raft index < to`; the response may end before `to`.
    /// Unlike with [`Want::Entries`], a corrupt source returns the part that is intact.
    EntriesOfTerm {
        group: GroupId,
        term: u64,
        from: u64,
        to: u64,
    },
    /// Values to search the log files for, by length and checksum. Unlike [`Want::Values`], it works on a
    /// member whose index is corrupt.
    Search(Vec<Clue>),
    /// The checksum and the body of an entry, even if they do not match.
    UnverifiedEntry {
        group: GroupId,
        term: u64,
        index: u64,
    },
    /// Consent as in [`Want::Renewal`], plus the receiver's durable promise to keep its own store until the
    /// requester runs again.
    Keep {
        reach: Reach,
    },
    /// Requests the member's [`Piece::Status`].
    Status,
    /// The next live and deleted keys after `after`, as of the compaction revision `revision`, with the location
    /// of each value that is not in the index. A corrupt source returns the part that is intact.
    Index {
        revision: i64,
        after: Option<Bytes>,
    },
    /// The bytes at `locations`, which the member has listed in its index at the compaction revision `revision`.
    /// The response is [`Piece::Values`], and may be corrupt. If they `are_cold`, the member reads wide gaps too.
    ValuesAt {
        revision: i64,
        locations: Vec<Location>,
        are_cold: bool,
    },
    /// As [`Want::Hold`], and the member also retains its raft snapshot.
    HoldCopy {
        behind: Indexes,
    },
    /// Reports that the requester has fallen behind the log, and requests its [`Piece::Backoff`].
    Backoff,
}

/// The response to a [`Want`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Piece {
    /// The response to `Want::State`: the encoded replicated state.
    State(Bytes),
    Retired1(Retired),
    /// Term and body of each entry; never empty.
    Entries(Vec<(u64, Bytes)>),
    /// The response to `Want::Hold`: the log is retained, unless it is already purged. In response to
    /// `Want::Renewal` or `Want::Keep` it also gives consent.
    Held,
    /// The history hash.
    Digest(u32),
    /// The values in request order; `None` for one that is missing.
    Values(Vec<Option<Bytes>>),
    /// The response to [`Want::HasEnded`]: whether the group is retired or dropped.
    HasEnded(bool),
    /// Replaces [`Piece::State`] if the store has dictionaries: the state, and each encoded dictionary.
    StateWithDictionaries(Bytes, Vec<Bytes>),
    Retired8(Retired),
    /// The response to [`Want::Inventory`].
    Inventory(Box<Inventory>),
    Retired10(Retired),
    /// The response to [`Want::UnverifiedEntry`]: a checksum and a body, which may not match.
    UnverifiedEntry(Option<(u32, Bytes)>),
    /// The response to [`Want::Status`]: whether the member leads the home group, and about how many bytes of
    /// values it stores.
    Status {
        is_leader: bool,
        bytes: u64,
    },
    /// The response to [`Want::Index`].
    Index(IndexPage),
    /// The response to [`Want::Backoff`]: how much longer the requester should wait before it copies the store.
    Backoff {
        pause_ms: u64,
    },
}

impl Piece {
    fn state(state: Bytes, encoded: Vec<Bytes>) -> Piece {
        if encoded.is_empty() { Piece::State(state) } else { Piece::StateWithDictionaries(state, encoded) }
    }

    fn entries(term: u64, bodies: Vec<Bytes>) -> Result<Piece> {
        let entries: Vec<_> = bodies.into_iter().map(|body| (term, body)).collect();
        if entries.is_empty() { Err(Error::Compacted) } else { Ok(Piece::Entries(entries)) }
    }
}

/// Keeps the number of a variant that no peer sends any more, since the wire format counts variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Retired {}

/// A page of keys in order, with the locations of their values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IndexPage {
    rows: Vec<IndexRow>,
    /// Whether the values miss the source's page cache.
    are_cold: bool,
    is_last: bool,
}

/// A [`Row`], and where its value is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct IndexRow {
    /// It has no value if there is a `location`.
    row: Row,
    /// The value's original length and dictionary ID, if it is compressed.
    compression: Option<(u32, u32)>,
    location: Option<Location>,
}

impl IndexRow {
    fn value_bytes(&self) -> u64 {
        self.location.map_or(self.row.value.as_ref().map_or(0, |it| it.len() as u64), |it| it.len.into())
    }
}

/// The place of a value in one member's files, with the length and the checksum of its stored bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Location {
    /// See [`Pointer::location`].
    at: u64,
    len: u32,
    crc: u32,
}

impl Location {
    fn of(pointer: &Pointer) -> Location {
        Location { at: pointer.location(), len: pointer.len, crc: pointer.crc }
    }

    fn pointer(self) -> Pointer {
        Pointer::at(self.at, self.len, self.crc)
    }

    fn matches(self, value: &[u8]) -> bool {
        value.len() == self.len as usize && crc32fast::hash(value) == self.crc
    }
}

/// A key as it was at the compaction revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Row {
    key: Bytes,
    /// Main and sub revision of its last change.
    revision: (i64, u32),
    create: i64,
    version: i64,
    lease: i64,
    /// The key's value; `None` if its last change deleted it.
    value: Option<Bytes>,
}

/// Sends a request to another member; `None` if it lacks the data, or does not respond within `timeout`.
pub(crate) async fn fetch(links: &Links, member: u64, want: &Want, timeout: Duration) -> Option<Piece> {
    let link = links.to(member, Lane::Data);
    let response = tokio::time::timeout(timeout, link.call(kinds::IMAGE, vec![codec::encode(want)])).await;
    codec::decode::<Result<Piece>>(&response.ok()?.ok()?)?.ok()
}
