//! Finds the shard (per-core executor) that runs a raft group other than home. On first use it registers that
//! shard for response delivery, since requests that peers forward to the group wait for their responses
//! there.

use std::sync::{Arc, OnceLock};

use engine::log::GroupId;

use crate::admission::{Gate, Lanes};
use crate::replica::Shards;
use crate::types::{Spawner, Spawners};

/// Maps raft groups to the shards that run them.
pub(super) struct GroupShards {
    pub(super) spawners: Spawners,
    shards: Arc<Shards>,
    gate: Arc<Gate>,
    /// Each spawner's shard number, and the turns of its peers' long reads. They are assigned at its first connection. So a cluster with one group delivers to none of
    /// these shards.
    numbers: Vec<OnceLock<(usize, Arc<Lanes>)>>,
}

impl GroupShards {
    pub(super) fn new(spawners: Spawners, shards: Arc<Shards>, gate: Arc<Gate>) -> Self {
        GroupShards { numbers: vec![OnceLock::new(); spawners.len()], spawners, shards, gate }
    }

    /// The spawner, the number and the turns of a group's shard; `None` if that is the home shard.
    pub(super) fn of(&self, group: GroupId) -> Option<(&Spawner, usize, Arc<Lanes>)> {
        let (spawner, position) = self.spawners.of(group).zip(self.spawners.position(group))?;
        let (number, lanes) = self.numbers[position].get_or_init(|| {
            // It has no watchers.
            let (number, deliveries) = self.shards.add(Arc::default());
            spawner.spawn(deliveries);
            let lanes = Arc::new(Lanes::default());
            spawner.spawn(lanes.run(Arc::clone(self.gate.pressure())));
            (number, lanes)
        });
        Some((spawner, *number, Arc::clone(lanes)))
    }
}
