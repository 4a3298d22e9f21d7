//! Opens all groups of a member: first the replay of what is known to be committed, in every group, and only then raft.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::log::GroupId;
use openraft::{Config, SnapshotPolicy};
use tokio::sync::mpsc;

use super::births::{Births, Prepared};
use super::handle::{Group, Opening};
use super::home::Home;
use super::log_store::{Committer, LogReads, LogStore, Wake};
use super::machine::Machine;
use super::replay::{Known, Replayed, replay};
use super::types::HOME;
use crate::config::StoreConfig;
use crate::error::{Error, Result};
use crate::peer::Links;
use crate::shared::Shared;

/// Where the home group's tasks run.
const HOME_SHARD: usize = 0;

/// All groups of a member.
pub(crate) struct Groups {
    pub(crate) home: Group,
    pub(crate) others: BTreeMap<GroupId, Group>,
    /// Those that begin later.
    pub(crate) born: mpsc::UnboundedReceiver<(GroupId, Group)>,
}

impl Groups {
    /// Opens all groups on the engine's log. New ones are given the members that found the cluster, by each of them.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub(crate) async fn open(
        shared: Arc<Shared>,
        links: Arc<Links>,
        wake: Wake,
        keep: impl FnOnce(Arc<Committer>, LogReads),
    ) -> Result<Groups> {
        let config = Arc::new(raft_config(&shared.config)?);
        let log = Arc::clone(shared.engine.log());
        let committer = Committer::new(Arc::clone(&log), wake);
        let (store, reads) = LogStore::new(log, Arc::clone(&committer));
        keep(Arc::clone(&committer), reads);
        let opening = Opening { shared: Arc::clone(&shared), links, config };
        let (told, born) = mpsc::unbounded_channel();
        let mut births = Births::start(opening.clone(), store.clone(), told);
        let mut logs = BTreeMap::new();
        for (id, _) in shared.others.all() {
            logs.insert(id, births.open(id).await.map_err(storage)?);
        }
        let machine = Home::new(Arc::clone(&shared), HOME_SHARD, logs, births, committer);
        let mut home = Prepared { id: HOME, store, machine: Machine::Home(Box::new(machine)) };

        let is_forced = shared.config.forces_new_cluster;
        let known = if is_forced { Known::All } else { Known::UpTo(shared.commit_file.position()) };
        let Replayed { applied, unconfirmed } = recover(&shared, &mut home, known).await?;
        match unconfirmed {
            Some((_, last)) if is_forced => tracing::warn!(
                first = applied.1 + 1,
                last,
                "discarding log entries that depend on entries which only the lost members had"
            ),
            Some(tail) => {
                tracing::info!(
                    applied = applied.1,
                    last = tail.1,
                    "the end of the log is not known to be committed; not serving until a leader confirms it"
                );
                shared.availability.await_confirmation(tail);
            }
            None => {}
        }
        let mut prepared = home.machine.end_replay();
        for group in &mut prepared {
            let other = shared.others.get(group.id).expect("it was opened");
            let numbered = other.numbered.borrow().0;
            recover(&shared, group, Known::UpTo((numbered.term, numbered.index))).await?;
        }

        let mut others = BTreeMap::new();
        for group in prepared {
            others.insert(group.id, Group::start(&opening, group).await?);
        }
        Ok(Groups { home: Group::start(&opening, home).await?, others, born })
    }
}

/// Replays a group's log. If the member goes on as a new cluster, the log ends there, with this member as the only voter: in another
/// group than home, later entries may rest on entries of the home group that this member never got.
async fn recover(shared: &Shared, group: &mut Prepared, known: Known) -> Result<Replayed> {
    let member = shared.config.member.id;
    let replayed = replay(&mut group.machine, &mut group.store, member, known).await.map_err(storage)?;
    // A cluster that never began has nothing to go on with.
    if shared.config.forces_new_cluster && shared.applied() > 0 {
        group.store.leave_to(member, replayed.applied)?;
    }
    Ok(replayed)
}

fn raft_config(store: &StoreConfig) -> Result<Config> {
    let config = Config {
        cluster_name: format!("{:x}", store.identity.origin.cluster_id),
        heartbeat_interval: store.heartbeat_ms,
        // openraft waits a leader lease first, then the drawn timeout: so a candidate stands 0.75 to 1
        // election timeouts after the last heartbeat.
        election_timeout_min: store.election_ms / 4,
        election_timeout_max: store.election_ms / 2,
        snapshot_policy: SnapshotPolicy::Never,
        // Only `purge` knows what may go.
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        // Followers may hold entries that a leader lost with its last moments. Were it to lead the same term
        // again, it would write others under their names.
        enable_leader_restore: Some(false),
        // `reversions` decides when openraft learns of one.
        allow_log_reversion: Some(true),
        ..Config::default()
    };
    config.validate().map_err(|error| Error::Storage(format!("raft: {error}")))
}

fn storage(error: std::io::Error) -> Error {
    Error::Storage(error.to_string())
}
