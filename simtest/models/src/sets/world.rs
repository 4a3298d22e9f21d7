//! The cluster and its clients.

use super::Probe;
use super::checker::Checker;
use super::entry::{Batch, GROUPS, Logs, REPLICAS, SETS, SetId};
use super::group::{GroupLeader, Message};
use super::home::HomeLeader;
use super::index::Versions;
use super::member::{Member, Store};
use super::read::Read;
use super::state::State;
use super::watch::Stream;
use crate::entry::{Index, KEYS, MemberId};
use crate::request::{Command, Request};
use crate::set::Set;

/// Messages under way at most; a further one is lost.
const MESSAGES_MAX: usize = 8;

pub(super) struct World {
    pub(super) probe: Probe,
    pub(super) checker: Checker,
    pub(super) logs: Logs,
    /// The home log up to here can no longer be replicated.
    pub(super) floor: Index,
    /// The number of sets that the cluster started with.
    pub(super) founded: usize,
    pub(super) members: Vec<Member>,
    pub(super) home: HomeLeader,
    /// Otherwise `home` has crashed, and only its batches in flight matter.
    pub(super) is_home_led: bool,
    pub(super) leaders: [Option<GroupLeader>; GROUPS],
    pub(super) messages: Vec<Message>,
    /// Those that no evaluator has taken.
    pub(super) writes: Vec<Request>,
    pub(super) reads: Vec<Read>,
    pub(super) stream: Stream,
    requests: u32,
}

impl World {
    pub(super) fn new(probe: Probe, founded: usize) -> World {
        let state = State::new(founded);
        let store = Store { state: state.clone(), versions: Versions::default(), first: 1 };
        let member = |id| Member { is_empty: id / REPLICAS >= founded, ..Member::new(store.clone()) };
        World {
            probe,
            checker: Checker::new(state.clone()),
            logs: Logs { home: vec![Batch::default()], groups: Default::default() },
            floor: 0,
            founded,
            members: (0..SETS * REPLICAS).map(member).collect(),
            home: HomeLeader::new(0, state),
            is_home_led: false,
            leaders: [None; GROUPS],
            messages: Vec::new(),
            writes: Vec::new(),
            reads: Vec::new(),
            stream: Stream::default(),
            requests: 0,
        }
    }

    pub(super) fn all_keys() -> Set {
        (0..KEYS).collect()
    }

    /// At least one.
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

    /// Ends what lived in a member's memory.
    pub(super) fn forget(&mut self, id: MemberId) {
        self.is_home_led &= self.home.member != id;
        for leader in &mut self.leaders {
            leader.take_if(|leader| leader.member == id);
        }
        self.reads.retain(|read| read.gateway != id);
        if self.stream.gateway == id {
            self.stream.resume(id);
        }
    }
}
