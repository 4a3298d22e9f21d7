//! Routes a write in a cluster with several groups.
//!
//! A write goes to the leader of the group that owns its keys, according to this member's range map. It goes
//! to the home leader instead if it spans several groups, or names a lease that the group may not use yet
//! (see `state::groups::openings`). A write that would change nothing is served on this member, as a read.

use std::sync::Arc;

use bytes::Bytes;
use engine::log::GroupId;

use super::{RETRY_PAUSE, Router};
use crate::consensus::Group;
use crate::eval::{Context, EngineView, Outcome, Permit, Touched, View, evaluate};
use crate::remote::{Remote, forwarded_result};
use crate::replica::ReadKind;
use crate::transport::{Relay, kinds};
use crate::types::auth::Caller;
use crate::types::request::{At, Put};
use crate::types::{Boxed, Command, Error, HOME, Response, Result, Write, boxed, codec};
use tokio::time::Instant;

impl Router {
    /// Submits `command` to the group that owns its keys. `write` is the write that `command` contains.
    pub(super) fn submit_to_owner<'a>(
        &'a self,
        command: &'a Command,
        write: &'a Write,
        shard: usize,
    ) -> Boxed<'a, Result<At<Response>>> {
        boxed(async move {
            let (mut is_across, started) = (false, Instant::now());
            loop {
                let (owner, is_decidable) = self.owner_of(write);
                // The rare paths are boxed, so that the future of an ordinary write stays small.
                let result = match owner {
                    Some(HOME) => self.try_home(command, shard).await,
                    Some(group) if is_decidable && !is_across => self.try_group(group, command, shard).await,
                    _ => Box::pin(async { self.try_home(&command.clone().across(), shard).await }).await,
                };
                match result {
                    Ok(At { answer: Response::Home, .. }) => is_across = true,
                    Ok(At { answer: Response::Nothing, .. }) => {
                        if let Some(response) = Box::pin(self.serve_as_read(command.caller(), write)).await? {
                            return Ok(response);
                        }
                    }
                    Err(Error::NoLeader) if self.io.lifecycle.is_stopping() => return Err(Error::Stopped),
                    Err(Error::NoLeader) => {
                        if let Some(group) =
                            owner.filter(|_| self.io.applied.is_divided() && self.home().leader().is_some())
                            && started.elapsed() >= self.io.remote.patience
                        {
                            return Err(Error::SetUnavailable(
                                self.io.applied.placement().sets.of_group(group),
                            ));
                        }
                        let group = owner.and_then(|owner| self.io.groups.get(owner));
                        group.as_deref().unwrap_or(self.home()).leader_changed_within(RETRY_PAUSE).await;
                    }
                    result => return result,
                }
            }
        })
    }

    /// The group that owns all keys of a write, if one does, and whether it can decide the write without the
    /// home leader.
    fn owner_of(&self, write: &Write) -> (Option<GroupId>, bool) {
        let applied = &self.io.applied;
        if let Write::Put(Put { key, lease: 0, .. }) = write {
            return (Some(applied.ranges().owner(key)), true);
        }
        let touched = Touched::by(write);
        let owner = {
            let ranges = applied.ranges();
            let mut owners = touched.keys.iter().map(|keys| ranges.owner_of(keys));
            let first = owners.next().unwrap_or(Some(HOME));
            first.filter(|_| owners.all(|owner| owner == first))
        };
        let can_decide =
            |group| group == HOME || !touched.needs_home && applied.are_open(&touched.leases, group);
        (owner, owner.is_some_and(can_decide))
    }

    /// Makes one attempt to submit a command to the leader of a group other than home.
    pub(super) async fn try_group(
        &self,
        id: GroupId,
        command: &Command,
        shard: usize,
    ) -> Result<At<Response>> {
        if self.io.applied.is_divided() && !self.io.applied.placement().is_own(id) {
            let relay = &self.io.relays.of(shard);
            let (result, index) = Box::pin(
                self.io.remote.ask_group(id, command, |link, kind, body| relay.call(link, kind, body)),
            )
            .await?;
            self.until_index(relay, index).await;
            return result;
        }
        let (group, queue) =
            self.io.groups.others.get(id).zip(self.io.group_queues.get(id)).ok_or(Error::NoLeader)?;
        match group.leader() {
            Some(leader) if leader == group.member() => {
                if self.is_cut_off_in(id) {
                    return Err(Error::NoLeader);
                }
                self.evaluate_here(id, &queue, command.clone(), shard).await
            }
            Some(leader) => {
                let request = (kinds::ASK_GROUP, codec::encode(&(id, command)));
                self.forward_write(&group, leader, request, shard).await
            }
            None => Err(Error::NoLeader),
        }
    }

    /// Forwards a write, as the kind and body of a peer request, to the leader of `group`. Waits until this
    /// member has applied the entries that the response depends on.
    pub(super) async fn forward_write(
        &self,
        group: &Group,
        leader: u64,
        (kind, body): (u8, Bytes),
        shard: usize,
    ) -> Result<At<Response>> {
        // The link, the state machine and this request may be on three threads.
        let (link, relay) = (self.io.links.for_writes(leader, group.id()), self.io.relays.of(shard));
        let response = relay.call(link, kind, vec![body]);
        let (result, index) = forwarded_result(group.unless_deposed(leader, response).await?)?;
        self.until_index(&relay, index).await;
        result
    }

    async fn until_index(&self, relay: &Relay, index: u64) {
        if self.io.applied.index() < index {
            relay.wait(self.io.applied.until_index(index)).await;
        }
    }

    /// Serves a write that changes nothing as a linearizable read. Returns `None` if the write would now
    /// change a key.
    async fn serve_as_read(&self, caller: &Caller, write: &Write) -> Result<Option<At<Response>>> {
        self.io.confirmer.confirm().await?;
        let remote = &self.io.remote;
        let own = match remote.disk.attempt(ReadKind::Write, None, || evaluate_own(remote, caller, write)) {
            Ok(own) => own?,
            Err(miss) => {
                let (remote, caller, write) = (Arc::clone(remote), caller.clone(), write.clone());
                miss.run(move || evaluate_own(&remote, &caller, &write)).await?
            }
        };
        let At { revision, answer: outcome } = match own {
            Some(outcome) => outcome,
            None => {
                remote.evaluate(|view, compacted| evaluate_applied(remote, view, compacted, write)).await?
            }
        };
        Ok(outcome.ops.is_empty().then_some(At { revision, answer: Response::Op(outcome.answer) }))
    }
}

/// Authorizes `write`, and evaluates it on this member's index; `None` if other replica sets have keys too.
fn evaluate_own(remote: &Remote, caller: &Caller, write: &Write) -> Result<Option<At<Outcome>>> {
    let Remote { engine, applied, .. } = remote;
    if applied.auth().is_enabled() {
        // Cloned, so that no disk read holds the lock.
        let auth = applied.auth().read().clone();
        Permit { auth: &auth, caller, engine }.write(write)?;
    }
    let own = || {
        let view = EngineView::latest(engine);
        let outcome = evaluate_applied(remote, &view, applied.compacted(), write);
        outcome.map(|answer| At { revision: view.revision(), answer })
    };
    applied.read_undivided(own).transpose()
}

/// Evaluates `write` on `view`, with the applied leases.
fn evaluate_applied(remote: &Remote, view: &impl View, compacted: i64, write: &Write) -> Result<Outcome> {
    let context = Context {
        compacted,
        lease_exists: &|id| remote.applied.lease(id).is_some(),
        holds_up: true,
        response_bytes_max: remote.response_bytes_max,
    };
    evaluate(view, write, &context)
}
