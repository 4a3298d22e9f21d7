//! Opens all groups of a member: first it replays what is known to be committed, in every group, and only then starts raft.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::log::GroupId;
use tokio::sync::mpsc;

use super::births::{Births, Prepared};
use super::group::{Group, Starter, raft_config};
use super::log_store::{Committer, LogReads, LogStore, Wake};
use super::machine::{Home, Machine, Outputs};
use super::replay::{Known, Replayed, replay};
use crate::types::{Error, HOME, Result};

/// The groups of a member, once they run.
pub(crate) struct Started {
    pub(crate) home: Group,
    pub(crate) others: BTreeMap<GroupId, Group>,
    /// Groups that are created later.
    pub(crate) created: mpsc::UnboundedReceiver<(GroupId, Group)>,
}

/// Opens all groups on the engine's log. `committed` is the term and raft index of an entry of the home log that is known to be committed.
///
/// # Errors
/// [`Error::Storage`].
pub(crate) async fn start_groups(
    starter: Starter,
    outputs: Outputs,
    committed: (u64, u64),
    wake: Wake,
    keep: impl FnOnce(Arc<Committer>, LogReads),
) -> Result<Started> {
    // Bad timeouts are rejected before the log is touched.
    raft_config(&starter.config)?;
    let log = Arc::clone(outputs.publisher.engine.log());
    let availability = Arc::clone(&outputs.publisher.availability);
    let committer = Committer::new(Arc::clone(&log), wake);
    let (store, reads) = LogStore::new(log, Arc::clone(&committer));
    keep(Arc::clone(&committer), reads);
    let (announce, created) = mpsc::unbounded_channel();
    let mut births =
        Births::start(starter.clone(), Arc::clone(&outputs.memberships), store.clone(), announce);
    let mut logs = BTreeMap::new();
    for (id, progress) in starter.other_groups.progress.all() {
        logs.insert(id, births.open(id, progress).await.map_err(storage)?);
    }
    let machine = Home::new(&starter, outputs, logs, births, committer);
    let mut home = Prepared { id: HOME, store, machine: Machine::Home(Box::new(machine)) };

    let is_forced = starter.config.forces_new_cluster;
    let known = if is_forced { Known::All } else { Known::UpTo(committed) };
    let Replayed { applied, unconfirmed } = recover(&starter, &mut home, known).await?;
    match unconfirmed {
        Some((_, last)) if is_forced => tracing::warn!(
            first = applied.1 + 1,
            last,
            "discarding log entries that depend on entries held only by lost members"
        ),
        Some(tail) => {
            tracing::info!(
                applied = applied.1,
                last = tail.1,
                "the end of the log is not known to be committed; not serving until a leader confirms it"
            );
            availability.await_confirmation(tail);
        }
        None => {}
    }
    let mut prepared = home.machine.end_replay();
    for group in &mut prepared {
        let progress = starter.other_groups.progress.get(group.id).expect("it was opened");
        let numbered = progress.numbered.borrow().0;
        recover(&starter, group, Known::UpTo((numbered.term, numbered.index))).await?;
    }

    let mut others = BTreeMap::new();
    for group in prepared {
        others.insert(group.id, starter.start(group).await?);
    }
    Ok(Started { home: starter.start(home).await?, others, created })
}

/// Replays a group's log. If the member goes on as a new cluster, the log ends there, with this member as the only voter: in another
/// group than home, later entries may rest on entries of the home group that this member never got.
async fn recover(starter: &Starter, group: &mut Prepared, known: Known) -> Result<Replayed> {
    let member = starter.config.member.id;
    let replayed = replay(&mut group.machine, &mut group.store, member, known).await.map_err(storage)?;
    // A cluster that never began has nothing to go on with.
    if starter.config.forces_new_cluster && starter.applied.index() > 0 {
        group.store.leave_to(member, replayed.applied)?;
    }
    Ok(replayed)
}

fn storage(error: std::io::Error) -> Error {
    Error::Storage(error.to_string())
}
