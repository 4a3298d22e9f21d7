//! Reads at a gateway. A list goes page by page, each routed separately. A count goes to all holders, with
//! one epoch.
//!
//! PROMISES: a read returns what the single store had at its revision, and fails only if that revision is
//! compacted.

use super::cluster::Cluster;
use super::entry::{REPLICAS, Rows};
use super::remote::{At, Fetch, Rejection};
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
    /// How many revisions before the gateway's current one the read is for.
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

    /// Advances the read by one step. Returns whether it has ended.
    pub(super) fn step(&mut self, cluster: &mut Cluster) -> bool {
        let state = &cluster.members[self.gateway].store.state;
        if state.index < self.confirmed {
            return false;
        }
        let revision = *self.revision.get_or_insert(state.revision.saturating_sub(self.age).max(1));
        match self.page(cluster, revision) {
            Ok(()) | Err(Rejection::Stale) if !self.remaining.is_empty() => false,
            Ok(()) | Err(Rejection::Stale) => {
                cluster.probe.count(if self.is_count { Event::Count } else { Event::List });
                let rows = std::mem::take(&mut self.rows);
                cluster.checker.check_rows("reads", rows, self.keys, revision, &mut cluster.probe);
                true
            }
            // Nothing is sent yet, so a read of the current revision takes a newer one.
            Err(Rejection::Compacted) if self.age == 0 && self.remaining == self.keys => {
                self.revision = None;
                false
            }
            Err(Rejection::Compacted) => {
                cluster.probe.count(Event::ReadCompacted);
                let is_compacted = revision < cluster.checker.state.compacted;
                cluster
                    .probe
                    .require(is_compacted, format_args!("reads: revision {revision} is not compacted"));
                true
            }
        }
    }

    fn page(&mut self, cluster: &mut Cluster, revision: Revision) -> Result<(), Rejection> {
        let Some(mut page) = self.page.take() else {
            self.page = Some(self.route(cluster, revision)?);
            return Ok(());
        };
        match page.step(cluster) {
            Err(Rejection::Stale) if cluster.probe.has(Bug::CountMixesEpochs) && self.is_count => {
                page.at = self.route(cluster, revision)?.at;
            }
            result => result?,
        }
        if page.sets.is_empty() {
            self.remaining = self.remaining - page.keys;
            self.rows.extend(page.rows);
        } else {
            self.page = Some(page);
        }
        Ok(())
    }

    fn route(&self, cluster: &Cluster, revision: Revision) -> Result<Fetch, Rejection> {
        let gateway = &cluster.members[self.gateway];
        let state = &gateway.store.state;
        if revision < state.compacted && !cluster.probe.has(Bug::PageRoutedAfterCompaction) {
            return Err(Rejection::Compacted);
        }
        let keys = if self.is_count { self.keys } else { self.remaining.iter().take(1).collect() };
        let routed = if cluster.probe.has(Bug::RoutedToOwner) { state.revision } else { revision };
        let sets =
            if gateway.is_old { Set::of(self.gateway / REPLICAS) } else { state.holders(keys, routed) };
        Ok(Fetch::new(At::Revision { revision, epoch: state.epoch }, keys, sets))
    }
}
