//! What leaders and clients act on: the logs, the members and the messages between them. It knows no leader
//! and no client.

use super::Probe;
use super::checker::Checker;
use super::entry::{Batch, Entry, Logs, REPLICAS, SETS, SetId};
use super::group::Message;
use super::index::Versions;
use super::member::{Member, Store};
use super::state::State;
use crate::entry::{Group, Index, KEYS, MemberId};
use crate::request::{Command, Request};
use crate::set::Set;

/// Maximum number of messages in flight. Further ones are dropped.
const MESSAGES_MAX: usize = 8;

pub(super) struct Cluster {
    pub(super) probe: Probe,
    pub(super) checker: Checker,
    pub(super) logs: Logs,
    /// The home log up to this index can no longer be replicated.
    pub(super) floor: Index,
    /// The number of sets that the cluster started with.
    pub(super) founded: usize,
    pub(super) members: Vec<Member>,
    pub(super) messages: Vec<Message>,
    requests: u32,
}

impl Cluster {
    pub(super) fn new(probe: Probe, founded: usize) -> Cluster {
        let state = State::new(founded);
        let store = Store { state: state.clone(), versions: Versions::default(), first: 1 };
        let member = |id| Member { is_empty: id / REPLICAS >= founded, ..Member::new(store.clone()) };
        Cluster {
            probe,
            checker: Checker::new(state),
            logs: Logs { home: vec![Batch::default()], groups: Default::default() },
            floor: 0,
            founded,
            members: (0..SETS * REPLICAS).map(member).collect(),
            messages: Vec::new(),
            requests: 0,
        }
    }

    pub(super) fn all_keys() -> Set {
        (0..KEYS).collect()
    }

    /// A random non-empty set of keys.
    pub(super) fn some_keys(&mut self) -> Set {
        (0..self.probe.rng.usize(1..=KEYS)).map(|_| self.probe.rng.usize(..KEYS)).collect()
    }

    pub(super) fn request(&mut self, command: Command) -> Request {
        self.requests += 1;
        Request { id: self.requests, seen: self.checker.state.revision, command }
    }

    pub(super) fn is_up(&self, id: MemberId) -> bool {
        let member = &self.members[id];
        !member.is_empty && !member.is_unavailable && self.checker.state.sets.has(id / REPLICAS)
    }

    pub(super) fn has_quorum(&self, set: SetId) -> bool {
        (0..REPLICAS).filter(|at| self.is_up(set * REPLICAS + at)).count() > REPLICAS / 2
    }

    /// Draws a member of a set; `None` if that one is down.
    pub(super) fn any_of(&mut self, set: SetId) -> Option<MemberId> {
        Some(set * REPLICAS + self.probe.rng.usize(..REPLICAS)).filter(|id| self.is_up(*id))
    }

    pub(super) fn any_member(&mut self) -> Option<MemberId> {
        let set = self.probe.pick(self.checker.state.sets)?;
        self.any_of(set)
    }

    pub(super) fn send(&mut self, message: Message) {
        if self.messages.len() < MESSAGES_MAX {
            self.messages.push(message);
        }
    }

    pub(super) fn happens(&mut self, rate: u32) -> bool {
        self.probe.rng.u32(..10_000) < rate
    }

    pub(super) fn kill(&mut self, set: SetId) {
        self.probe.note(format_args!("set {set} is dead"));
        self.members[set * REPLICAS..][..REPLICAS].iter_mut().for_each(|member| member.is_unavailable = true);
    }

    pub(super) fn append(&mut self, group: Group, entry: Entry) {
        self.probe.note(format_args!("group {group} entry {}: {entry:?}", self.logs.groups[group].len()));
        self.logs.groups[group].push(entry);
    }
}
