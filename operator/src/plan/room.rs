//! Unavailability budgets: how many more nodes may be drained in a pool, a zone and the whole cluster.
//!
//! Every node that cannot take pods counts, whether it has failed or is being drained. Draining a node that
//! is already unavailable uses no further budget. But such nodes may recover, as a whole zone does after an
//! outage, so the budget also limits the number of concurrent drains.

use std::collections::BTreeMap;

use crate::api::{Budget, Share};
use crate::cluster::Node;

/// The remaining capacity of all budgets.
pub(crate) struct Room<'a> {
    nodes: u32,
    away: u32,
    /// Number of unavailable nodes that are being drained, or were removed and not yet replaced.
    draining: u32,
    away_max: Share,
    /// The node counts of each pool, by policy name. Nodes without a policy form the pool `None`.
    pools: BTreeMap<Option<&'a str>, Pool<'a>>,
}

#[derive(Default)]
struct Pool<'a> {
    nodes: u32,
    away: u32,
    draining: u32,
    away_by_zone: BTreeMap<&'a str, u32>,
}

impl<'a> Room<'a> {
    /// Starts with no nodes counted. `away_max` is the cluster-wide limit on unavailable nodes.
    pub(crate) fn new(away_max: Share) -> Self {
        Self { nodes: 0, away: 0, draining: 0, away_max, pools: BTreeMap::new() }
    }

    /// Counts a node in its policy's pool. Removed nodes that await a replacement are counted too.
    pub(crate) fn count(
        &mut self,
        zone: Option<&'a str>,
        policy: Option<&'a str>,
        is_available: bool,
        is_draining: bool,
    ) {
        self.nodes += 1;
        self.pools.entry(policy).or_default().nodes += 1;
        if is_draining {
            self.drain(policy);
        }
        if is_draining || !is_available {
            self.leave(zone, policy);
        }
    }

    /// The number of nodes that a pool's percentages refer to.
    pub(crate) fn pool_size(&self, policy: Option<&'a str>) -> u32 {
        self.pools.get(&policy).map_or(0, |pool| pool.nodes)
    }

    /// Counts a node's drain against the budgets, if they have room for it.
    ///
    /// With `must_go`, for a machine that is about to be terminated, the budgets may be exceeded by
    /// `overBudget`.
    ///
    /// # Errors
    /// A description of the exhausted budget.
    pub(crate) fn take(
        &mut self,
        node: &'a Node,
        policy: Option<&'a str>,
        budget: &Budget,
        must_go: bool,
    ) -> Result<(), String> {
        let over = if must_go { budget.over_budget } else { 0 };
        let away_max = self.away_max.at_least_one(self.nodes).saturating_add(over);
        let away = if node.is_available() { self.away } else { self.draining };
        if away >= away_max {
            return Err(format!("{away} of {away_max} away in the cluster"));
        }
        let pool = self.pools.entry(policy).or_default();
        pool.has_room(node, policy, budget, over)?;
        self.take_anyway(node, policy);
        Ok(())
    }

    /// Counts a node's drain against the budgets, even if that exceeds them.
    pub(crate) fn take_anyway(&mut self, node: &'a Node, policy: Option<&'a str>) {
        self.drain(policy);
        if node.is_available() {
            self.leave(node.zone(), policy);
        }
    }

    fn drain(&mut self, policy: Option<&'a str>) {
        self.draining += 1;
        self.pools.entry(policy).or_default().draining += 1;
    }

    fn leave(&mut self, zone: Option<&'a str>, policy: Option<&'a str>) {
        self.away += 1;
        let pool = self.pools.entry(policy).or_default();
        pool.away += 1;
        if let Some(zone) = zone {
            *pool.away_by_zone.entry(zone).or_default() += 1;
        }
    }
}

impl Pool<'_> {
    /// Checks the pool's budget, which may be exceeded by `over` nodes.
    fn has_room(&self, node: &Node, policy: Option<&str>, budget: &Budget, over: u32) -> Result<(), String> {
        let pool = policy.map_or_else(|| "no policy".to_owned(), |name| format!("policy {name}"));
        let max = budget.max_unavailable.at_least_one(self.nodes).saturating_add(over);
        let away = if node.is_available() { self.away } else { self.draining };
        if away >= max {
            return Err(format!("{away} of {max} away, {pool}"));
        }
        if !node.is_available() {
            return Ok(());
        }
        if let Some(zone) = node.zone() {
            let max = budget.max_per_zone.saturating_add(over);
            let away = self.away_by_zone.get(zone).copied().unwrap_or(0);
            if away >= max {
                return Err(format!("{away} of {max} away in zone {zone}, {pool}"));
            }
        }
        let ready = self.nodes - self.away;
        if ready.saturating_add(over) <= budget.min_ready {
            return Err(format!("{ready} ready and {} needed, {pool}", budget.min_ready));
        }
        Ok(())
    }
}
