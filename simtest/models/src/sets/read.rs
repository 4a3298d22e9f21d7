//! Reads at a gateway. A list goes page by page, each routed anew. A count goes to all holders, with one epoch.
//!
//! PROMISES: a read returns what the single store had at its revision, and fails only if that revision is compacted.

use super::entry::{REPLICAS, Rows};
use super::remote::{At, Fetch, Rejection};
use super::world::World;
use super::{Bug, Event};
use crate::entry::{Index, MemberId, Revision};
use crate::set::Set;

#[derive(Debug)]
pub(super) struct Read {
    pub(super) gateway: MemberId,
    keys: Set,
    is_count: bool,
    /// The read index, which the gateway must have applied.
    confirmed: Index,
    /// How far before the gateway's revision it reads.
    age: u32,
    revision: Option<Revision>,
    /// The keys that no page has covered.
    remaining: Set,
    page: Option<Fetch>,
    rows: Rows,
}

impl Read {
    pub(super) fn new(gateway: MemberId, keys: Set, is_count: bool, confirmed: Index, age: u32) -> Read {
        Read {
            gateway,
            keys,
            is_count,
            confirmed,
            age,
            revision: None,
            remaining: keys,
            page: None,
            rows: Vec::new(),
        }
    }
}

impl World {
    /// One step of a read. Returns whether it has ended.
    pub(super) fn read(&mut self, read: &mut Read) -> bool {
        let state = &self.members[read.gateway].store.state;
        if state.index < read.confirmed {
            return false;
        }
        let revision = *read.revision.get_or_insert(state.revision.saturating_sub(read.age).max(1));
        match self.page(read, revision) {
            Ok(()) | Err(Rejection::Stale) if !read.remaining.is_empty() => false,
            Ok(()) | Err(Rejection::Stale) => {
                self.probe.count(if read.is_count { Event::Count } else { Event::List });
                let rows = std::mem::take(&mut read.rows);
                self.checker.check_rows("reads", rows, read.keys, revision, &mut self.probe);
                true
            }
            // Nothing is sent yet, so a read of the current revision takes a newer one.
            Err(Rejection::Compacted) if read.age == 0 && read.remaining == read.keys => {
                read.revision = None;
                false
            }
            Err(Rejection::Compacted) => {
                self.probe.count(Event::ReadCompacted);
                let is_compacted = revision < self.checker.state.compacted;
                self.probe.require(is_compacted, format_args!("reads: revision {revision} is not compacted"));
                true
            }
        }
    }

    fn page(&mut self, read: &mut Read, revision: Revision) -> Result<(), Rejection> {
        let Some(mut page) = read.page.take() else {
            read.page = Some(self.route(read, revision)?);
            return Ok(());
        };
        match self.fetch(&mut page) {
            Err(Rejection::Stale) if self.probe.has(Bug::CountMixesEpochs) && read.is_count => {
                page.at = self.route(read, revision)?.at;
            }
            result => result?,
        }
        if page.sets.is_empty() {
            read.remaining = read.remaining - page.keys;
            read.rows.extend(page.rows);
        } else {
            read.page = Some(page);
        }
        Ok(())
    }

    fn route(&self, read: &Read, revision: Revision) -> Result<Fetch, Rejection> {
        let gateway = &self.members[read.gateway];
        let state = &gateway.store.state;
        if revision < state.compacted && !self.probe.has(Bug::PageRoutedAfterCompaction) {
            return Err(Rejection::Compacted);
        }
        let keys = if read.is_count { read.keys } else { read.remaining.iter().take(1).collect() };
        let routed = if self.probe.has(Bug::RoutedToOwner) { state.revision } else { revision };
        let sets =
            if gateway.is_old { Set::of(read.gateway / REPLICAS) } else { state.holders(keys, routed) };
        Ok(Fetch::new(At::Revision { revision, epoch: state.epoch }, keys, sets))
    }
}
