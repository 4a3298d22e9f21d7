//! The side that has: pieces of its image, read as they are asked for.
//!
//! With the state it begins to keep what the rest is read from. Should that be lost, by a restart, the rest is read from what there is, which
//! is the same until the next compaction.

use std::sync::Arc;

use bytes::Bytes;
use engine::{Direction, Engine, Image, KeyMeta, KeyRange, Revision, Value};

use super::plan::has_reached;
use super::{Piece, Row, Want, ends};
use crate::consensus::{GroupSet, Memberships, StoredState};
use crate::replica::{AppliedState, CorruptFiles, Holds};
use crate::state::HomeState;
use crate::transfer::digest::digest;
use crate::types::{Error, Result};

/// Keys of a piece.
const KEYS_MAX: usize = 4096;
/// Bytes of values after which a piece of keys ends.
const BYTES_MAX: usize = 1024 * 1024;
/// Values read before other tasks have their turn.
const STEP_VALUES: usize = 64;

/// Serves the requests of members that install or repair their store.
pub(crate) struct ImageSource {
    pub(crate) engine: Arc<Engine>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) memberships: Arc<Memberships>,
    pub(crate) groups: Arc<GroupSet>,
    pub(crate) holds: Arc<Holds>,
    pub(crate) corrupt: Arc<CorruptFiles>,
}

impl ImageSource {
    /// Gives a member the piece that it wants. Reads the disk for values.
    ///
    /// # Errors
    /// [`Error::Compacted`] if it is no longer there: the image has to be begun anew. [`Error::NoLeader`] if there is none right
    /// now. [`Error::Storage`].
    pub(crate) async fn give(&self, member: u64, want: Want) -> Result<Piece> {
        match want {
            Want::State => {
                let (state, image) = self.state().await?;
                let dictionaries: Vec<Bytes> =
                    image.dictionaries().iter().map(|one| one.encoded().clone()).collect();
                self.holds.show(member, ends(&state.home), image);
                let state = self.groups.home.encode(state).await?;
                Ok(if dictionaries.is_empty() {
                    Piece::State(state)
                } else {
                    Piece::StateWithDictionaries(state, dictionaries)
                })
            }
            Want::Keys { revision, after, deleted } => {
                let mut range = KeyRange::all();
                if let Some(after) = after {
                    range = range.after(&after, Direction::Forward);
                }
                let image = self.holds.image(member).filter(|image| image.revision() == revision);
                let image =
                    image.or_else(|| self.engine.image().map(Arc::new)).ok_or(Error::FutureRevision)?;
                match image.revision() {
                    now if now > revision => Err(Error::Compacted),
                    now if now < revision => Err(Error::FutureRevision),
                    _ => keys(&self.engine, &image, &range, deleted).await,
                }
            }
            Want::Entries { group, from, to } => {
                let entries = self.groups.home.entries_of(group, from, to).await?;
                if entries.is_empty() { Err(Error::Compacted) } else { Ok(Piece::Entries(entries)) }
            }
            Want::Hold { behind } => {
                self.holds.hold(member, behind);
                Ok(Piece::Held)
            }
            Want::Values(wanted) => values(&self.engine, &wanted).await.map(Piece::Values),
            Want::Digest { revision, compacted } => {
                digest(&self.engine, revision, compacted).await.map(Piece::Digest)
            }
            Want::HasEnded(group) => Ok(Piece::HasEnded(self.applied.end_of(group).is_some())),
            Want::Renew => {
                tracing::error!("local data differs from the majority");
                self.corrupt.add_whole_store();
                Ok(Piece::Held)
            }
            Want::Renewal { reach } => {
                let has_all = self.corrupt.is_empty() && has_reached(&self.state().await?.0.home, &reach);
                if has_all && self.holds.take(member) { Ok(Piece::Held) } else { Err(Error::Unhealthy) }
            }
        }
    }

    /// The state, and the image of the index that belongs to it.
    async fn state(&self) -> Result<(StoredState, Image)> {
        let read = |home: &HomeState| (self.memberships.stored_with(home.clone()), self.engine.image());
        let (state, image) = self.applied.read_consistent(read).await?;
        // A member whose state is behind its tables has no image yet.
        // If it is only behind their compaction revision, its history may need dictionaries that are dropped.
        let home = &state.home;
        let image =
            image.filter(|image| home.dictionaries.highest == 0 || image.revision() <= home.compacted.max(0));
        Ok((state, image.ok_or(Error::NoLeader)?))
    }
}

/// The stored bytes of values by key and revision, as far as they are there.
async fn values(engine: &Engine, wanted: &[(Bytes, (i64, u32))]) -> Result<Vec<Option<Bytes>>> {
    let _pin = engine.pin();
    let mut values = Vec::with_capacity(wanted.len());
    for (at, (key, (main, sub))) in wanted.iter().enumerate() {
        let revision = (*main).max(engine.compacted());
        if revision > engine.revision() {
            return Err(Error::FutureRevision);
        }
        let found = engine.value_at(key, Revision { main: *main, sub: *sub })?;
        // One that is damaged here too may be whole elsewhere.
        values.push(found.and_then(|value| engine.stored_value(&value).ok()));
        if at % STEP_VALUES == STEP_VALUES - 1 {
            tokio::task::yield_now().await;
        }
    }
    Ok(values)
}

/// The first keys of a range, with their values.
async fn keys(engine: &Engine, image: &Image, range: &KeyRange, deleted: bool) -> Result<Piece> {
    let found = engine.keys_of(image, range, deleted, KEYS_MAX)?;
    let (mut rows, mut bytes) = (Vec::with_capacity(found.len()), 0);
    for KeyMeta { key, modified, create, version, lease, value } in found {
        let compression =
            value.as_ref().and_then(Value::compression).map(|it| (it.original_len(), it.dictionary()));
        let value = value.map(|value| engine.stored_value(&value)).transpose()?;
        bytes += key.len() + value.as_ref().map_or(0, bytes::Bytes::len);
        rows.push((
            Row { key, revision: (modified.main, modified.sub), create, version, lease, value },
            compression,
        ));
        if bytes >= BYTES_MAX {
            break;
        }
        if rows.len().is_multiple_of(STEP_VALUES) {
            tokio::task::yield_now().await;
        }
    }
    Ok(if rows.iter().any(|(_, compression)| compression.is_some()) {
        Piece::CompressedKeys(rows)
    } else {
        Piece::Keys(rows.into_iter().map(|(row, _)| row).collect())
    })
}
