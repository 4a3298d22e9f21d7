//! What is true of a fleet. The scenario records its own actions here, and the checker records the
//! operator's.

use std::collections::BTreeMap;

use super::rules::{LAST_CALL, Limit, MUST_GO, Pool};

#[derive(Debug, Clone, Default)]
pub(super) struct Machine {
    pub(super) pool: usize,
    pub(super) zone: usize,
    pub(super) release: u32,
    pub(super) created: i64,
    pub(super) is_ready: bool,
    /// When `is_ready` last changed.
    pub(super) changed: i64,
    /// The machine has been ready, or been drained, and so counts as a replacement.
    pub(super) has_arrived: bool,
    pub(super) has_notice: bool,
    /// A user has created a NodeDrain for this machine.
    pub(super) is_requested: bool,
    /// When the machine's drain started.
    pub(super) admitted: Option<i64>,
    /// A migration was the only cause of the drain when it started.
    pub(super) is_migrating: bool,
    pub(super) is_cordoned: bool,
    /// The machine's node group has been told to replace it.
    pub(super) is_ending: bool,
}

impl Machine {
    pub(super) fn is_available(&self) -> bool {
        self.is_ready && self.admitted.is_none() && !self.has_notice
    }
}

#[derive(Debug, Default)]
pub(super) struct Group {
    /// The release of new machines.
    pub(super) template: u32,
    /// A machine has been launched that the migration rejects, so the migration may stall.
    pub(super) has_launched_wrong: bool,
    /// Since the migration's last edit there was a time when it rejected no node, so it may be complete.
    pub(super) was_migrated: bool,
    /// Removed nodes that must be replaced before they release the budget.
    pub(super) owed: usize,
    /// When nodes arrived while none was owed. They can replace nodes whose drains had started by then.
    pub(super) spare: Vec<i64>,
    /// When a node was last removed.
    pub(super) shrunk: i64,
}

pub(super) struct Facts {
    pub(super) now: i64,
    pub(super) cluster_limit: Limit,
    pub(super) pools: Vec<Pool>,
    /// The node group of each pool, indexed like `pools`.
    pub(super) groups: Vec<Group>,
    /// The machines by node name, which is also the provider ID.
    pub(super) machines: BTreeMap<String, Machine>,
    /// The times from which API server faults or takeovers, and provider faults, no longer excuse a delay.
    pub(super) api_recovered: i64,
    pub(super) provider_recovered: i64,
    /// How often each event and check occurred.
    pub(super) coverage: BTreeMap<&'static str, usize>,
}

impl Facts {
    pub(super) fn count(&mut self, what: &'static str) {
        *self.coverage.entry(what).or_default() += 1;
    }

    pub(super) fn of_pool(&self, pool: usize) -> impl Iterator<Item = &Machine> {
        self.machines.values().filter(move |machine| machine.pool == pool)
    }

    /// Whether the machine is preemptible, and at least `age` old.
    pub(super) fn has_lived(&self, machine: &Machine, age: i64) -> bool {
        self.pools[machine.pool].is_preemptible && self.now - machine.created >= age
    }

    /// Whether the machine must be drained regardless of any budget.
    pub(super) fn is_urgent(&self, machine: &Machine) -> bool {
        machine.has_notice || self.has_lived(machine, LAST_CALL)
    }

    /// By how many nodes the machine's drain may exceed the budgets.
    pub(super) fn over_budget(&self, machine: &Machine) -> usize {
        self.has_lived(machine, MUST_GO).into()
    }

    pub(super) fn recovered(&self) -> i64 {
        self.api_recovered.max(self.provider_recovered)
    }
}
