//! Delivers responses and watch notifications to all shards.
//!
//! Each shard gets one message for each batch, since a message costs a system call and may wake a thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use tokio::sync::{Notify, mpsc};

use crate::types::{Reply, Settled};

/// The shard that runs the home group, the state machine and the background tasks.
pub const HOME_SHARD: usize = 0;

/// The delivery channels of all shards.
#[derive(Default)]
pub struct Shards(RwLock<Vec<ShardPort>>);

struct ShardPort {
    deliveries: mpsc::UnboundedSender<Delivery>,
    hub: Arc<HubPort>,
}

struct Delivery {
    replies: Vec<(Reply, Settled)>,
    /// Whether there are changes for the watch hub.
    has_changes: bool,
}

/// Wakes the watch hub of one shard.
#[derive(Debug, Default)]
pub struct HubPort {
    /// Whether the shard has watchers.
    is_active: AtomicBool,
    changed: Notify,
}

impl Shards {
    /// Adds a shard. Returns its number, and the task that it must run to receive deliveries.
    pub fn add(&self, hub: Arc<HubPort>) -> (usize, impl Future<Output = ()> + Send + use<>) {
        let (deliveries, mut incoming) = mpsc::unbounded_channel();
        let mut shards = self.0.write();
        shards.push(ShardPort { deliveries, hub: Arc::clone(&hub) });
        let receive = async move {
            while let Some(Delivery { replies, has_changes }) = incoming.recv().await {
                if has_changes {
                    hub.wake();
                }
                replies.into_iter().for_each(|(reply, settled)| reply.send(settled));
            }
        };
        (shards.len() - 1, receive)
    }

    /// Sends responses to the shards of their requests. Unlike `respond`, it may be called on any shard.
    pub fn respond_from_group(&self, mut replies: Vec<(Reply, Settled)>) {
        while let Some((Reply { shard, .. }, _)) = replies.first() {
            let shard = *shard;
            let replies = replies.extract_if(.., |(reply, _)| reply.shard == shard).collect();
            // A shard that has ended has no waiting requests.
            drop(self.0.read()[shard].deliveries.send(Delivery { replies, has_changes: false }));
        }
    }

    /// Sends responses. To be called on the home shard.
    pub fn respond(&self, replies: Vec<(Reply, Settled)>) {
        self.deliver(replies, false);
    }

    /// Sends responses, and wakes the watch hubs if the batch `has_changes`. To be called on the home shard.
    pub fn deliver(&self, mut replies: Vec<(Reply, Settled)>, has_changes: bool) {
        let mut by_shard: Vec<Vec<(Reply, Settled)>> = Vec::new();
        for (reply, settled) in replies.extract_if(.., |(reply, _)| reply.shard != HOME_SHARD) {
            if by_shard.len() <= reply.shard {
                by_shard.resize_with(reply.shard + 1, Vec::new);
            }
            by_shard[reply.shard].push((reply, settled));
        }
        let mut by_shard = by_shard.into_iter();
        for shard in &*self.0.read() {
            match by_shard.next() {
                // A shard that has ended has no waiting requests.
                Some(replies) if !replies.is_empty() => {
                    drop(shard.deliveries.send(Delivery { replies, has_changes }))
                }
                _ if has_changes => shard.hub.wake(),
                _ => {}
            }
        }
        // After the hub, which needs one more step: a client that watches its own writes gets event and
        // response in one packet.
        replies.into_iter().for_each(|(reply, settled)| reply.send(settled));
    }
}

impl HubPort {
    /// Wakes the watch hub. Costs one atomic load while the shard has no watchers.
    fn wake(&self) {
        if self.is_active.load(Ordering::SeqCst) {
            self.changed.notify_one();
        }
    }

    pub fn set_active(&self, is_active: bool) {
        self.is_active.store(is_active, Ordering::SeqCst);
    }

    pub async fn woken(&self) {
        self.changed.notified().await;
    }
}
