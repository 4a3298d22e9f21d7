//! Spawns the tasks of the raft groups other than home, on shards that the store's owner provides. It manages
//! no threads itself.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use engine::log::GroupId;
use tokio::sync::oneshot;

/// With this many other shards, the home shard is the busiest even without clients. Encrypting and sending
/// its entries elsewhere is then worth two more wake-ups per commit.
const SPARE_SHARDS_MIN: usize = 5;

/// A task for a [`Spawner`].
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Starts a task on the caller's runtime. tokio generates its task machinery for each type of future, and
/// boxing makes that one type.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    let task: Task = Box::pin(task);
    tokio::spawn(task);
}

/// Starts tasks on one shard other than the home shard. Cheap to clone.
///
/// The tasks of a shard must be polled inside a tokio runtime with timers. They may change their thread, but
/// must never run two at once, and must keep running until `raft::Store::shutdown` has returned.
#[derive(Clone)]
pub struct Spawner(Arc<dyn Fn(Task) + Send + Sync>);

/// The shards that the groups other than home are assigned to, round-robin. Without any, all groups run on
/// the home shard.
#[derive(Debug, Clone, Default)]
pub struct Spawners {
    shards: Arc<[Spawner]>,
    /// How many connections for forwarded writes were placed, for each [`End`].
    placed: Arc<[AtomicUsize; 2]>,
}

/// This member's end of a peer connection.
#[derive(Debug, Clone, Copy)]
pub enum End {
    Dialing,
    Accepting,
}

impl Spawner {
    /// A spawner that starts tasks with `spawn`, which is called from any thread and must not block.
    pub fn new(spawn: impl Fn(Task) + Send + Sync + 'static) -> Self {
        Spawner(Arc::new(spawn))
    }

    /// Starts `task` on the shard.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        (self.0)(Box::pin(task));
    }

    /// Runs `task` on the shard, and waits until it or the shard has ended. Dropping the wait ends the task.
    pub async fn run(&self, task: impl Future<Output = ()> + Send + 'static) {
        let (mut running, ended) = oneshot::channel::<()>();
        self.spawn(async move {
            tokio::select! {
                biased;
                () = task => {}
                () = running.closed() => {}
            }
        });
        let _ = ended.await;
    }
}

impl fmt::Debug for Spawner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Spawner")
    }
}

impl Spawners {
    pub fn new(spawners: Vec<Spawner>) -> Self {
        Spawners { shards: spawners.into(), placed: Arc::default() }
    }

    pub fn len(&self) -> usize {
        self.shards.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The index of a group's spawner; `None` if the group runs on the home shard.
    pub fn position(&self, group: GroupId) -> Option<usize> {
        (group.checked_sub(1).filter(|_| group != super::TRANSFERS)? as usize).checked_rem(self.len())
    }

    /// The index of the spawner for a new peer connection whose handshake names `group`; `None` for the home
    /// shard. Connections for forwarded writes take the middle third of the shards in turn, since groups fill
    /// the shards from the first, and the server's clients from the last.
    pub fn place_connection(&self, group: GroupId, end: End) -> Option<usize> {
        if !(super::WRITES..super::TRANSFERS).contains(&group) {
            return self.position(group);
        }
        let (first, turn) = (self.len() / 3, self.placed[end as usize].fetch_add(1, Ordering::Relaxed));
        let step = turn.checked_rem(self.len() - 2 * first)?;
        Some(match end {
            End::Accepting => first + step,
            End::Dialing => self.len() - 1 - first - step,
        })
    }

    /// The index of the spawner for a new connection that sends the home group's entries; `None` for the home
    /// shard.
    pub fn place_home_entries(&self) -> Option<usize> {
        (self.len() >= SPARE_SHARDS_MIN).then(|| self.place_connection(super::WRITES, End::Dialing))?
    }

    pub fn at(&self, position: usize) -> &Spawner {
        &self.shards[position]
    }

    /// The spawner of a group's shard; `None` if the group runs on the home shard.
    pub fn of(&self, group: GroupId) -> Option<&Spawner> {
        self.position(group).map(|position| self.at(position))
    }

    /// Starts a task on a group's shard. To be called on the home shard.
    pub fn spawn(&self, group: GroupId, task: impl Future<Output = ()> + Send + 'static) {
        match self.of(group) {
            Some(spawner) => spawner.spawn(task),
            None => spawn(task),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_writes_avoid_the_shards_of_the_evaluators() {
        for (shards, end, want) in [
            (0, End::Accepting, [None; 4]),
            (1, End::Dialing, [Some(0); 4]),
            (7, End::Accepting, [2, 3, 4, 2].map(Some)),
            (7, End::Dialing, [4, 3, 2, 4].map(Some)),
        ] {
            let spawners = Spawners::new(vec![Spawner::new(drop); shards]);
            let placed =
                [0, 0, 1, 2].map(|group| spawners.place_connection(crate::types::WRITES + group, end));
            assert_eq!(placed, want, "{shards} shards, {end:?}");
        }
    }

    #[test]
    fn groups_other_than_home_take_the_shards_in_turn() {
        for (shards, want, why) in [
            (0, [None; 4], "one core"),
            (
                1,
                [None, Some(0), Some(0), Some(0)],
                "the home shard applies for all, and gets no further group",
            ),
            (2, [None, Some(0), Some(1), Some(0)], "more groups than shards"),
            (9, [None, Some(0), Some(1), Some(2)], "a shard each"),
        ] {
            let spawners = Spawners::new(vec![Spawner::new(drop); shards]);
            assert_eq!([0, 1, 2, 3].map(|group| spawners.position(group)), want, "{why}");
        }
    }
}
