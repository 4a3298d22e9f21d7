//! Opens all groups of a member: first it replays what is known to be committed, in every group, and only
//! then starts raft.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use engine::log::GroupId;
use sorted::VecMap;
use tokio::sync::mpsc;

use super::births::{Births, Prepared};
use super::discarded;
use super::group::{Group, Starter, raft_config};
use super::log_store::{Committer, LogReads, LogStore, Wake};
use super::machine::{Home, Machine, Outputs};
use super::replay::{Known, Replayed, replay};
use crate::types::{Boxed, Error, HOME, Result, boxed};

/// This member's raft groups, after startup.
pub struct Started {
    pub home: Group,
    pub others: VecMap<GroupId, Group>,
    /// Receives each group that is created after startup.
    pub created: mpsc::UnboundedReceiver<(GroupId, Group)>,
}

/// The raft groups of a member before they start. Starting reads and writes the log, so the owner must first
/// run the steps of the [`Committer`] and the [`LogReads`].
pub struct Startup {
    starter: Starter,
    outputs: Outputs,
    store: LogStore,
    pub committer: Arc<Committer>,
}

impl Startup {
    /// Prepares the groups' access to the engine's log, without touching it.
    ///
    /// # Errors
    /// [`Error::Storage`] if raft rejects the timeouts.
    pub fn new(starter: Starter, outputs: Outputs, wake: Wake) -> Result<(Startup, LogReads)> {
        raft_config(&starter.config)?;
        let (log, availability) = (outputs.publisher.engine.log(), &outputs.publisher.availability);
        let committer = Committer::new(Arc::clone(log), wake, Arc::clone(availability));
        let (store, reads) = LogStore::new(Arc::clone(log), Arc::clone(&committer));
        Ok((Startup { starter, outputs, store, committer }, reads))
    }
}

/// Opens all groups on the engine's log. `committed` is the term and raft index of an entry of the home log
/// that is known to be committed.
///
/// # Errors
/// [`Error::Storage`].
pub fn start_groups(startup: Startup, committed: (u64, u64)) -> Boxed<'static, Result<Started>> {
    boxed(async move {
        let Startup { starter, outputs, store, committer } = startup;
        let log = Arc::clone(outputs.publisher.engine.log());
        let availability = Arc::clone(&outputs.publisher.availability);
        let (announce, created) = mpsc::unbounded_channel();
        let mut births =
            Births::start(starter.clone(), Arc::clone(&outputs.memberships), store.clone(), announce);
        let mut logs = VecMap::new();
        for (id, progress) in starter.other_groups.progress.all() {
            logs.insert(id, births.open(id, progress).await.map_err(storage)?);
        }
        let machine = Home::new(&starter, outputs, logs, births, committer);
        let mut home = Prepared { id: HOME, store, machine: Machine::Home(Box::new(machine)) };

        let is_forced = starter.config.forces_new_cluster;
        if is_forced {
            // The committed entries show whether there are several sets, and applying them is harmless.
            recover(&starter, &mut home, Known::UpTo(committed)).await?;
            check_undivided(&starter)?;
            starter.applied.forced_after.get_or_init(|| starter.applied.snapshot().revision);
        }
        let known = if is_forced { Known::All } else { Known::UpTo(committed) };
        let Replayed { applied, unconfirmed, is_blocked } = recover(&starter, &mut home, known).await?;
        if let Some(tail) = unconfirmed.filter(|_| !is_forced) {
            tracing::info!(
                applied = applied.1,
                last = tail.1,
                "the end of the log is not known to be committed; not serving until a leader confirms it"
            );
            availability.await_confirmation(tail);
            availability.applied_before.store(committed.1, Ordering::Release);
            if is_blocked {
                availability.note_blocked(applied.1);
            }
        }
        let mut prepared = home.machine.end_replay();
        let mut ends = Vec::new();
        for group in &mut prepared {
            let progress = starter.other_groups.progress.get(group.id).expect("it was opened");
            let numbered = progress.numbered.borrow().0;
            ends.push(recover(&starter, group, Known::UpTo((numbered.term, numbered.index))).await?.applied);
        }
        // A cluster that has never applied an entry has no state to continue from.
        if is_forced && starter.applied.index() > 0 {
            let mut members = starter.applied.member_ids();
            members.extend(starter.applied.removed_members().into_keys());
            starter.applied.members_before_force.get_or_init(|| members);
            let logs: Vec<_> =
                prepared.iter().zip(&ends).map(|(group, end)| (group.store.view(), end.1)).collect();
            discarded::report(&starter.applied.snapshot(), &home.store.view(), &logs).await;
            // The directory may be an older copy, and backups may hold another continuation of this segment under
            // the same name.
            log.end_segment();
            // Each log ends where it was replayed to, with this member as the only voter. The home group's is the
            // last: a member that is alone there after a crash is alone in all groups.
            for (group, end) in prepared.iter().zip(ends).chain([(&home, applied)]) {
                group.store.leave_to(starter.config.member.id, end)?;
            }
        }

        let mut others = VecMap::new();
        for group in prepared {
            others.insert(group.id, starter.start(group).await?);
        }
        let view = home.store.view();
        let home = starter.start(home).await?;
        view.retry_reads(Arc::clone(&starter.lifecycle));
        Ok(Started { home, others, created })
    })
}

/// Rejects a forced new cluster if there are several replica sets, since no member has all keys.
fn check_undivided(starter: &Starter) -> Result<()> {
    if starter.applied.is_divided() || starter.applied.awaits_initial_sets(&starter.config.identity) {
        return Err(Error::SetChange(
            "--force-new-cluster is not possible with several replica sets, since this member has only the keys of its own; remove the \
             flag and bring back a majority of each set, run `keelson recover` on a stopped member of each set, or \
             restore a backup with `keelson restore`"
                .into(),
        ));
    }
    Ok(())
}

/// Replays a group's log.
async fn recover(starter: &Starter, group: &mut Prepared, known: Known) -> Result<Replayed> {
    replay(&mut group.machine, &mut group.store, starter.config.member.id, known).await.map_err(storage)
}

fn storage(error: std::io::Error) -> Error {
    Error::Storage(error.to_string())
}
