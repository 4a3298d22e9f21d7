//! The side that has: pieces of its image, read as they are asked for.
//!
//! With the state it begins to keep what the rest is read from. Should that be lost, by a restart, the rest is read from what there is, which
//! is the same until the next compaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::log::GroupId;
use engine::{Direction, Image, KeyMeta, KeyRange, Space};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::plan::has_reached;
use super::{Indexes, Piece, Row, Want, ends};
use crate::compare;
use crate::error::{Error, Result};
use crate::group::StoredState;
use crate::route::Router;
use crate::shared::Shared;

/// Keys of a piece.
const KEYS_MAX: usize = 4096;
/// Bytes of values after which a piece of keys ends.
const BYTES_MAX: usize = 1024 * 1024;
/// Values read before other tasks have their turn.
const STEP_VALUES: usize = 64;

/// How long something is kept for a member that has asked for it.
const HOLD: Duration = Duration::from_secs(10);

/// What is kept for members that get a store.
#[derive(Debug, Default)]
pub(crate) struct Holds(Mutex<BTreeMap<u64, Held>>);

/// What is kept for one.
#[derive(Debug)]
struct Held {
    /// When it last asked.
    at: Instant,
    /// Behind where it needs the logs. All members know it, so whoever leads minds it.
    behind: Indexes,
    /// What it copies from here, and up to where that reaches.
    image: Option<(Indexes, Arc<Image>)>,
}

impl Held {
    fn new(behind: Indexes) -> Self {
        Held { at: Instant::now(), behind, image: None }
    }
}

impl Holds {
    fn hold(&self, member: u64, behind: Indexes) {
        let mut held = Held::new(behind);
        let mut holds = self.0.lock();
        let image = holds.remove(&member).and_then(|before| before.image);
        // One that is to reach elsewhere copies from another member by now.
        held.image = image.filter(|(ends, _)| held.behind.is_empty() || *ends == held.behind);
        holds.insert(member, held);
    }

    /// Keeps what a member begins to copy, which reaches up to `ends`.
    fn show(&self, member: u64, ends: Indexes, image: Image) {
        let mut holds = self.0.lock();
        let held = holds.entry(member).or_insert_with(|| Held::new(Indexes::new()));
        held.image = Some((ends, Arc::new(image)));
    }

    fn image(&self, member: u64) -> Option<Arc<Image>> {
        self.0.lock().get(&member)?.image.as_ref().map(|(_, image)| Arc::clone(image))
    }

    /// Lets go of what is kept for members that are silent, and of all that they copy if the disk `is_short` of space.
    pub(crate) fn let_go(&self, is_short: bool) {
        let mut holds = self.0.lock();
        holds.retain(|_, held| held.at.elapsed() < HOLD);
        for (member, held) in holds.iter_mut().filter(|_| is_short) {
            if held.image.take().is_some() {
                let to = format_args!("{member:x}");
                tracing::warn!(%to, "short of space: what a member copies is kept only up to the next compaction");
            }
        }
    }

    /// Lets a member, and nobody else, give its store up; `false` if another one is about to get one.
    pub(crate) fn take(&self, member: u64) -> bool {
        let mut holds = self.0.lock();
        holds.retain(|_, held| held.at.elapsed() < HOLD);
        let is_free = holds.keys().all(|holder| *holder == member);
        if is_free {
            holds.insert(member, Held::new(Indexes::new()));
        }
        is_free
    }

    /// The member goes on with the store that it has.
    pub(crate) fn release(&self, member: u64) {
        self.0.lock().remove(&member);
    }

    /// Raft index up to which nobody needs a group's log who gets a store now.
    pub(crate) fn floor(&self, group: GroupId) -> u64 {
        let mut holds = self.0.lock();
        holds.retain(|_, held| held.at.elapsed() < HOLD);
        holds.values().map(|held| held.behind.get(&group).copied().unwrap_or(0)).min().unwrap_or(u64::MAX)
    }
}

/// Gives a member the piece that it wants. Reads the disk for values.
///
/// # Errors
/// [`Error::Compacted`] if it is no longer there: the image has to be begun anew. [`Error::NoLeader`] if there is none right
/// now. [`Error::Storage`].
pub(crate) async fn give(router: &Router, member: u64, want: Want) -> Result<Piece> {
    let shared = &*router.shared;
    match want {
        Want::State => {
            let (state, image) = state(shared).await?;
            shared.holds.show(member, ends(&state.home), image);
            Ok(Piece::State(state.encode()))
        }
        Want::Keys { revision, after, deleted } => {
            let mut range = KeyRange::all();
            if let Some(after) = after {
                range = range.after(&after, Direction::Forward);
            }
            let image = shared.holds.image(member).filter(|image| image.revision() == revision);
            let image = image.or_else(|| shared.engine.image().map(Arc::new)).ok_or(Error::FutureRevision)?;
            match image.revision() {
                now if now > revision => Err(Error::Compacted),
                now if now < revision => Err(Error::FutureRevision),
                _ => keys(shared, &image, &range, deleted).await.map(Piece::Keys),
            }
        }
        Want::Entries { group, from, to } => {
            let group = router.group_of(group).ok_or(Error::GroupNotFound)?;
            let entries = group.entries(from, to).await?;
            if entries.is_empty() { Err(Error::Compacted) } else { Ok(Piece::Entries(entries)) }
        }
        Want::Hold { behind } => {
            shared.holds.hold(member, behind);
            Ok(Piece::Held)
        }
        Want::Values(wanted) => values(shared, &wanted).await.map(Piece::Values),
        Want::Digest { revision, compacted } => {
            compare::digest(shared, revision, compacted).await.map(Piece::Digest)
        }
        Want::Renew => {
            tracing::error!("what this member has is not what the others have");
            shared.damaged.add_all();
            Ok(Piece::Held)
        }
        Want::Renewal { reach } => {
            let has_all = shared.damaged.is_empty() && has_reached(&state(shared).await?.0.home, &reach);
            if has_all && shared.holds.take(member) { Ok(Piece::Held) } else { Err(Error::Unhealthy) }
        }
    }
}

/// The state, once the index has all that it knows of, and what there is then.
async fn state(shared: &Shared) -> Result<(StoredState, Image)> {
    loop {
        let index = {
            let home = shared.state.lock();
            if home.parts.is_some() {
                // What came of a transaction so far is in no image.
                return Err(Error::NoLeader);
            }
            if shared.is_visible(&home) {
                let membership = shared.membership.lock().clone();
                let others = shared.others.all().into_iter();
                let others = others.map(|(group, other)| (group, other.membership.lock().clone())).collect();
                // Under the lock: nothing is compacted between the two.
                // One that is behind what its tables have is no good yet.
                let image = shared.engine.image().ok_or(Error::NoLeader)?;
                return Ok((StoredState { home: home.clone(), membership, others }, image));
            }
            home.index
        };
        shared.until_applied(index).await;
    }
}

/// Values by key and revision, as far as they are there.
async fn values(shared: &Shared, wanted: &[(Bytes, (i64, u32))]) -> Result<Vec<Option<Bytes>>> {
    let engine = &shared.engine;
    let _pin = engine.pin();
    let mut values = Vec::with_capacity(wanted.len());
    for (at, (key, (main, sub))) in wanted.iter().enumerate() {
        let revision = (*main).max(engine.compacted());
        if revision > engine.revision() {
            return Err(Error::FutureRevision);
        }
        let found = engine.get(Space::Kv, key, revision)?;
        let found = found.filter(|found| (found.modified.main, found.modified.sub) == (*main, *sub));
        // One that is damaged here too may be whole elsewhere.
        values.push(found.and_then(|found| engine.value(&found.value?).ok()));
        if at % STEP_VALUES == STEP_VALUES - 1 {
            tokio::task::yield_now().await;
        }
    }
    Ok(values)
}

/// The first keys of a range, with their values.
async fn keys(shared: &Shared, image: &Image, range: &KeyRange, deleted: bool) -> Result<Vec<Row>> {
    let engine = &shared.engine;
    let found = engine.keys_of(image, range, deleted, KEYS_MAX)?;
    let (mut rows, mut bytes) = (Vec::with_capacity(found.len()), 0);
    for KeyMeta { key, modified, create, version, lease, value } in found {
        let value = value.map(|value| engine.value(&value)).transpose()?;
        bytes += key.len() + value.as_ref().map_or(0, bytes::Bytes::len);
        rows.push(Row { key, revision: (modified.main, modified.sub), create, version, lease, value });
        if bytes >= BYTES_MAX {
            break;
        }
        if rows.len().is_multiple_of(STEP_VALUES) {
            tokio::task::yield_now().await;
        }
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;
    use engine::{Engine, Options};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_is_copied_is_kept_for_as_long_as_somebody_copies_it() {
        let engine = Engine::open(Arc::new(MemoryDisk::new()), Options::default()).expect("opens").engine;
        let ends = |index| Indexes::from([(0, index)]);
        for (told, wait, is_short, want, why) in [
            (ends(5), 9, false, true, "it copies from here"),
            (Indexes::new(), 9, false, true, "it does not say yet"),
            (ends(6), 0, false, false, "it copies from somebody else"),
            (ends(5), 11, false, false, "it is silent"),
            (ends(5), 0, true, false, "the space is needed"),
        ] {
            let holds = Holds::default();
            holds.hold(1, Indexes::new());
            holds.show(1, ends(5), engine.image().expect("nothing was compacted"));
            tokio::time::advance(Duration::from_secs(5)).await;
            holds.hold(1, told);
            tokio::time::advance(Duration::from_secs(wait)).await;
            holds.let_go(is_short);
            assert_eq!(holds.image(1).is_some(), want, "{why}");
        }
    }
}
