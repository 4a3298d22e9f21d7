//! Measures the disk space that it costs to retain the log for a member.
//!
//! All groups share the log's segments, and a segment is deleted only as a whole. So the cost counts the bytes
//! of all groups, from the first segment with an entry that the member lacks.
//!
//! With several replica sets, the same home entries share their segments with different groups in each set, and
//! can cost one set far more than the home leader's. Free space differs within a set too. So while a member lags,
//! the home leader polls the other voters for their costs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use engine::Engine;
use engine::log::{GroupId, SegmentInfo};
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sorted::VecMap;
use tokio::time::Instant;

use crate::replica::AppliedState;
use crate::transport::{Lane, Links, kinds};
use crate::types::{HOME, codec, spawn};

/// The cost of retaining the log for one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogCost {
    /// Bytes of the sealed segments, from the first one with an entry that the member lacks.
    pub(crate) lacked_bytes: u64,
    /// Whether `lacked_bytes` and the log that is retained only for other members both exceed the limit.
    pub(crate) is_over_limit: bool,
    /// Whether `lacked_bytes` also exceeds half of the disk space that would otherwise be free. Implies
    /// `is_over_limit`.
    pub is_out_of_room: bool,
}

/// A cost for each member.
type Costs = VecMap<u64, LogCost>;

/// Measures the costs on this member's disk, and collects those of the other voters.
pub struct LogCosts {
    /// The limit: bytes of log that are retained for any member, however full the disk is.
    pub kept_log_bytes: u64,
    engine: Arc<Engine>,
    applied: Arc<AppliedState>,
    links: Arc<Links>,
    /// When the last poll ended, and its responses.
    polled: Mutex<Option<(Instant, Vec<Costs>)>>,
    is_polling: AtomicBool,
}

impl LogCosts {
    pub fn new(
        kept_log_bytes: u64,
        engine: Arc<Engine>,
        applied: Arc<AppliedState>,
        links: Arc<Links>,
    ) -> Self {
        let (polled, is_polling) = Default::default();
        LogCosts { kept_log_bytes, engine, applied, links, polled, is_polling }
    }

    /// The cost on this disk of a member that has the log of `group` up to raft index `has`.
    pub fn local(&self, group: GroupId, has: u64) -> LogCost {
        let engine = &self.engine;
        let lacked_bytes = bytes_since(&engine.log().sealed(), group, has);
        let is_over_limit = lacked_bytes.min(engine.log_held_bytes()) > self.kept_log_bytes;
        // The margin keeps the disk clear of the threshold at which it counts as full.
        let margin = engine.options().log.reserve_bytes;
        let free_bytes = || engine.disk().free_bytes().unwrap_or(0).saturating_sub(margin);
        LogCost { lacked_bytes, is_over_limit, is_out_of_room: is_over_limit && lacked_bytes > free_bytes() }
    }

    /// Responds to [`kinds::LOG_COSTS`], with the costs that are over the limit.
    pub fn report(&self, lagging: &VecMap<u64, u64>) -> Costs {
        let known = lagging.iter().filter(|(member, _)| self.applied.member(**member).is_some());
        known.map(|(member, has)| (*member, self.local(HOME, *has))).filter(|it| it.1.is_over_limit).collect()
    }

    /// The highest cost on any voter of each `lagging` member, which has the log of `group` up to the
    /// given raft index. The others are polled in the background, for a later call.
    pub(super) fn highest(self: &Arc<Self>, group: GroupId, lagging: &VecMap<u64, u64>) -> Costs {
        let mut costs: Costs =
            lagging.iter().map(|(member, has)| (*member, self.local(group, *has))).collect();
        let applied = &self.applied;
        let may_differ = costs.values().any(|cost| applied.is_divided() || cost.is_over_limit);
        if !may_differ || group != HOME {
            return costs;
        }
        if !self.is_polling.swap(true, Ordering::SeqCst) {
            spawn(Arc::clone(self).poll(lagging.clone()));
        }
        let polled = self.polled.lock();
        let recent = polled.iter().filter(|(at, _)| at.elapsed() <= self.links.silence);
        for (member, remote) in recent.flat_map(|(_, responses)| responses).flatten() {
            if let Some(cost) = costs.get_mut(member) {
                cost.lacked_bytes = cost.lacked_bytes.max(remote.lacked_bytes);
                cost.is_over_limit |= remote.is_over_limit;
                cost.is_out_of_room |= remote.is_out_of_room;
            }
        }
        costs
    }

    async fn poll(self: Arc<Self>, lagging: VecMap<u64, u64>) {
        let sets = &self.applied.sets_with_groups() | &[self.applied.own_set()].into();
        let voters = sets.into_iter().flat_map(|set| self.applied.voters_of(set));
        let voters: Vec<u64> = voters.filter(|voter| *voter != self.links.us.member_id).collect();
        let responses = join_all(voters.into_iter().map(|voter| self.costs_on(voter, &lagging))).await;
        *self.polled.lock() = Some((Instant::now(), responses.into_iter().flatten().collect()));
        self.is_polling.store(false, Ordering::SeqCst);
    }

    async fn costs_on(&self, voter: u64, lagging: &VecMap<u64, u64>) -> Option<Costs> {
        let link = self.links.to(voter, Lane::Control);
        let response = link.call(kinds::LOG_COSTS, vec![codec::encode(lagging)]);
        codec::decode(&tokio::time::timeout(self.links.silence, response).await.ok()?.ok()?)
    }
}

/// Total bytes of the sealed segments, starting at the first segment with an entry of `group` after raft
/// index `has`. Other groups' entries count too: a nearly idle group retains a whole segment with each entry,
/// and the total can exceed the limit even if no single group's segments do.
fn bytes_since(sealed: &[SegmentInfo], group: GroupId, has: u64) -> u64 {
    let is_lacked =
        |segment: &SegmentInfo| segment.groups.iter().any(|(of, _, last)| *of == group && *last > has);
    sealed.iter().skip_while(|segment| !is_lacked(segment)).map(|segment| segment.bytes).sum()
}
