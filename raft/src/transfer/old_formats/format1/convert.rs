//! Converts a data directory from format 1 to the current format: imports the old store into staged files,
//! verifies them against it, and then switches to them.

use std::sync::Arc;

use engine::disk::Disk;
use engine::{Engine, HistoryPages, KeyMeta, KeyRange, Options, PageStep, PastVersion, Space};

use super::reader::{Reader, SORT_BYTES};
use super::staging::Staged;
use super::staging::{self};
use super::state;
use super::{Stage, stage};
use crate::consensus::StoredState;
use crate::local::identity::{Identity, Origin};
use crate::read::GrantedLease;
use crate::transfer::import::{Import, ImportedChange};
use crate::types::auth::Accounts;
use crate::types::request::{Alarm, AlarmKind, Member};
use crate::types::{Error, Result};

/// Number of versions that verification reads from the new store at a time.
const PAGE_VERSIONS: usize = 4096;

/// How [`convert`] ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The directory was converted, or needed no conversion.
    Current,
    /// The caller stopped the conversion; the old store is unchanged.
    Stopped,
}

/// Converts a directory of format 1 in place, or finishes an interrupted conversion; does nothing to any
/// other directory.
///
/// Keys, history, revisions, leases, alarms and the ids of cluster and member stay. Raft's term and index
/// start again. `member` has the name and URLs for a member that never stored its own. `is_stopped` is polled
/// for each version of a key. Blocks on the disk, which needs room for a second copy of the data.
///
/// # Errors
/// [`Error::Storage`] for corruption or a failed disk, [`Error::NoSpace`]. If [`stage`] is still
/// [`Stage::Unconverted`], the old store is unchanged.
pub fn convert(
    disk: &Arc<dyn Disk>,
    options: &Options,
    member: Member,
    store_id: u64,
    is_stopped: &dyn Fn() -> bool,
) -> Result<Outcome> {
    let Some(stage) = stage(&**disk) else { return Ok(Outcome::Current) };
    if stage == Stage::Unconverted {
        let staged = Arc::new(Staged(Arc::clone(disk)));
        staging::discard(&staged)?;
        let old = Reader::open(&**disk)?;
        let conversion = Conversion::new(&old, Arc::clone(&staged) as _, options, member, store_id);
        if let Err(error) = conversion.write(is_stopped).and_then(|()| conversion.verify(is_stopped)) {
            // Only frees the space: the next attempt discards them too.
            _ = staging::discard(&staged);
            return if error == Error::Stopped { Ok(Outcome::Stopped) } else { Err(error) };
        }
        staging::commit(&staged)?;
    }
    staging::finish(&**disk)?;
    Ok(Outcome::Current)
}

/// A conversion in progress: the old store, the new store's directory, and the identity, leases and alarms to
/// carry over.
pub(super) struct Conversion<'a> {
    old: &'a Reader,
    new: Arc<dyn Disk>,
    options: &'a Options,
    identity: Identity,
    leases: Vec<GrantedLease>,
    alarms: Vec<Alarm>,
}

impl<'a> Conversion<'a> {
    pub(super) fn new(
        old: &'a Reader,
        new: Arc<dyn Disk>,
        options: &'a Options,
        member: Member,
        store_id: u64,
    ) -> Self {
        let (id, state) = (old.ids.member_id, &old.state);
        let member = match state.members.get(&id).cloned() {
            Some(state::Member { name, peer_urls, client_urls, .. }) => {
                Member { id, name, peer_urls, client_urls, is_learner: false }
            }
            None => Member { id, is_learner: false, ..member },
        };
        let leases = state.leases.iter().map(|(&id, lease)| {
            let left_ms = lease.deadline_ms.saturating_sub(state.lease_time_ms);
            let left_seconds = left_ms.div_ceil(1000).max(1).cast_signed();
            GrantedLease { id, ttl_seconds: lease.ttl_seconds, left_seconds }
        });
        let alarms = state.alarms.iter().map(|alarm| Alarm {
            member: alarm.member,
            kind: match alarm.kind {
                state::AlarmKind::NoSpace => AlarmKind::NoSpace,
                state::AlarmKind::Corrupt => AlarmKind::Corrupt,
            },
        });
        let identity = Identity::new(Origin::alone(old.ids.cluster_id, member), store_id);
        Conversion { old, new, options, identity, leases: leases.collect(), alarms: alarms.collect() }
    }

    pub(super) fn write(&self, is_stopped: &dyn Fn() -> bool) -> Result<()> {
        let (disk, options, identity) = (Arc::clone(&self.new), self.options.clone(), self.identity.clone());
        let compacted = self.old.state.compacted.max(0);
        let mut import =
            Import::begin(disk, options, identity, compacted, &self.leases, Accounts::default())?;
        self.old.changes(
            SORT_BYTES,
            |change, _| if is_stopped() { Err(Error::Stopped) } else { import.add(change) },
        )?;
        import.finish_as_same_member(&self.alarms)
    }

    /// Opens the new store from its files, checks it, and compares it with a second reading of the old one.
    pub(super) fn verify(&self, is_stopped: &dyn Fn() -> bool) -> Result<()> {
        if let Some(damage) = engine::check::check(&self.new, &mut |_| {})?.damages.first() {
            return Err(Error::Storage(format!("the converted store is corrupt: {damage}")));
        }
        let opened = Engine::open(Arc::clone(&self.new), self.options.clone())?;
        let (home, old) = (StoredState::open(opened.state.as_deref())?.home, &self.old.state);
        let leases = home.leases.iter().map(|(id, lease)| GrantedLease {
            id,
            ttl_seconds: lease.ttl_seconds,
            left_seconds: (lease.deadline_ms.saturating_sub(home.lease_time_ms) / 1000).cast_signed(),
        });
        same("the identity", Identity::load(&*self.new)?.as_ref() == Some(&self.identity))?;
        same("the revision", home.revision == old.revision && opened.engine.revision() == old.revision)?;
        same("the compaction revision", home.compacted.max(0) == old.compacted.max(0))?;
        same("leases", leases.eq(self.leases.iter().copied()))?;
        same("alarms", home.alarms.iter().eq(&self.alarms))?;
        same("members", home.members.values().eq(&self.identity.origin.members))?;
        self.verify_keys(&opened.engine, is_stopped)
    }

    /// Compares the keys of both stores. Every version in the new store must exist in the old store. An old
    /// version may be missing only if compaction hides it. To detect versions that are wrongly hidden, the
    /// key count is checked against the sum of the old store's weights.
    fn verify_keys(&self, engine: &Engine, is_stopped: &dyn Fn() -> bool) -> Result<()> {
        let (revision, compacted) = (self.old.state.revision, self.old.state.compacted);
        let _pin = engine.pin();
        let mut history = History { pages: engine.history_pages(revision)?, page: Vec::new().into_iter() };
        let mut next = history.next()?;
        let (mut keys, mut keys_at_compaction) = (0, 0);
        self.old.changes(SORT_BYTES, |change, weight| {
            if is_stopped() {
                return Err(Error::Stopped);
            }
            let is_compacted = change.revision.main <= compacted;
            keys += weight;
            keys_at_compaction += if is_compacted { weight } else { 0 };
            let is_right = match next.take_if(|new| new.modified == change.revision) {
                Some(new) => {
                    next = history.next()?;
                    is_same_version(engine, &new, &change)?
                }
                None if is_compacted => {
                    let visible = engine.get(Space::Kv, &change.pair.key, compacted)?;
                    visible.is_none_or(|visible| visible.modified > change.revision)
                }
                None => false,
            };
            if is_right { Ok(()) } else { same(&format!("revision {}", change.revision.main), false) }
        })?;
        same("the number of versions", next.is_none())?;
        let count = |revision| engine.count(Space::Kv, &KeyRange::all(), revision).map(u64::cast_signed);
        same("the number of keys", count(revision)? == keys)?;
        same(
            "the number of keys at the compaction revision",
            compacted <= 0 || count(compacted)? == keys_at_compaction,
        )
    }
}

fn is_same_version(engine: &Engine, new: &KeyMeta, old: &ImportedChange) -> Result<bool> {
    let pair = &old.pair;
    let Some(value) = &new.value else { return Ok(old.deleted && new.key == pair.key) };
    Ok(!old.deleted
        && (&new.key, new.create, new.version, new.lease)
            == (&pair.key, pair.create_revision, pair.version, pair.lease)
        && engine.value(value)? == pair.value)
}

fn same(what: &str, is_same: bool) -> Result<()> {
    if is_same {
        Ok(())
    } else {
        Err(Error::Storage(format!("the converted store differs from the old one in {what}")))
    }
}

/// The new store's versions, oldest first.
struct History {
    pages: HistoryPages,
    page: std::vec::IntoIter<PastVersion>,
}

impl History {
    fn next(&mut self) -> Result<Option<KeyMeta>> {
        loop {
            if let Some(version) = self.page.next() {
                return Ok(Some(version.meta));
            }
            match self.pages.step(PAGE_VERSIONS)? {
                PageStep::Sorting => {}
                PageStep::Page(page) => self.page = page.into_iter(),
                PageStep::End => return Ok(None),
            }
        }
    }
}
