//! Finds the shard (per-core executor) that serves a peer connection other than those of the home shard. On
//! first use it registers that shard, since forwarded requests are compressed from there, and wait there for
//! their responses.
//!
//! Such a shard also serves clients, and the reads of other replica sets. The long reads of both take turns
//! in the same [`Lanes`], so that together they get no more than their share of its time.

use std::sync::{Arc, OnceLock};

use engine::log::GroupId;
use futures_util::{FutureExt as _, future};
use tokio::sync::oneshot;

use crate::admission::{Gate, Lanes};
use crate::leader::Precompression;
use crate::replica::{HubPort, Offload, Shards};
use crate::types::{End, Spawner, Spawners};

/// Maps raft groups to the shards that run them.
pub(super) struct GroupShards {
    pub(super) spawners: Spawners,
    pub(super) offload: Offload,
    shards: Arc<Shards>,
    gate: Arc<Gate>,
    precompression: Arc<Precompression>,
    /// Each spawner's shard number. It is assigned at the first connection, so that an unused shard
    /// costs the state machine nothing.
    numbers: Vec<OnceLock<usize>>,
    /// Each spawner's read schedulers, created on first use. Dropping the sender ends their task.
    lanes: Vec<OnceLock<(Arc<Lanes>, oneshot::Sender<()>)>>,
}

impl GroupShards {
    pub(super) fn new(
        spawners: Spawners,
        shards: Arc<Shards>,
        gate: Arc<Gate>,
        precompression: Arc<Precompression>,
    ) -> Self {
        let lanes = std::iter::repeat_with(OnceLock::new).take(spawners.len()).collect();
        let (numbers, offload) = (vec![OnceLock::new(); spawners.len()], Offload::new(spawners.clone()));
        GroupShards { numbers, lanes, spawners, offload, shards, gate, precompression }
    }

    /// Registers a shard that submits requests, with the position of its spawner if it has one. Returns its
    /// number, and the task that passes its writes to the evaluators and their responses back.
    pub(super) fn register(
        &self,
        hub: Arc<HubPort>,
        position: Option<usize>,
    ) -> (usize, impl Future<Output = ()> + Send + use<>) {
        let (number, deliveries) = self.shards.add(hub);
        let stage = self.precompression.add(number, self.offload.on(position));
        (number, future::join(deliveries, stage).map(drop))
    }

    /// The spawner, the number and the read schedulers of the shard for a new connection whose handshake
    /// names `group`; `None` if that is the home shard.
    pub(super) fn for_connection(&self, group: GroupId) -> Option<(&Spawner, usize, Arc<Lanes>)> {
        let position = self.spawners.place_connection(group, End::Accepting)?;
        let spawner = self.spawners.at(position);
        let number = self.numbers[position].get_or_init(|| {
            // It has no watchers.
            let (number, task) = self.register(Arc::default(), Some(position));
            spawner.spawn(task);
            number
        });
        Some((spawner, *number, self.lanes_at(position)))
    }

    /// The read schedulers of the shard of the spawner at `position`.
    pub(super) fn lanes_at(&self, position: usize) -> Arc<Lanes> {
        let spawner = self.spawners.at(position);
        let (lanes, _) = self.lanes[position].get_or_init(|| {
            let (lanes, (in_use, dropped)) = (Arc::new(Lanes::default()), oneshot::channel());
            let rounds = lanes.run(Arc::clone(self.gate.pressure()));
            spawner.spawn(async move {
                tokio::select! {
                    biased;
                    _ = dropped => {}
                    () = rounds => {}
                }
            });
            (lanes, in_use)
        });
        Arc::clone(lanes)
    }
}
