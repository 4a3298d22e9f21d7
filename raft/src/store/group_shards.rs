//! Finds the shard (per-core executor) that runs a raft group other than home. On first use it registers that
//! shard for response delivery, since requests that peers forward to the group wait for their responses
//! there.

use std::sync::{Arc, OnceLock};

use engine::log::GroupId;

use crate::replica::Shards;
use crate::types::{Spawner, Spawners};

/// Maps raft groups to the shards that run them.
pub(super) struct GroupShards {
    pub(super) spawners: Spawners,
    shards: Arc<Shards>,
    /// Each spawner's shard number, assigned at its first connection. So a cluster with one group delivers to none of
    /// these shards.
    numbers: Vec<OnceLock<usize>>,
}

impl GroupShards {
    pub(super) fn new(spawners: Spawners, shards: Arc<Shards>) -> Self {
        GroupShards { numbers: vec![OnceLock::new(); spawners.len()], spawners, shards }
    }

    /// The spawner and the number of a group's shard; `None` if that is the home shard.
    pub(super) fn of(&self, group: GroupId) -> Option<(&Spawner, usize)> {
        let (spawner, position) = self.spawners.of(group).zip(self.spawners.position(group))?;
        let number = self.numbers[position].get_or_init(|| {
            // It has no watchers.
            let (number, deliveries) = self.shards.add(Arc::default());
            spawner.spawn(deliveries);
            number
        });
        Some((spawner, *number))
    }
}
