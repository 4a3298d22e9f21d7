//! Defines the requests that a leader's evaluator executes, and their responses. A [`Command`] may come from
//! any member; an [`Internal`] request never leaves the member that leads.
//!
//! INVARIANT: the order of the variants of [`Command`], [`Write`] and [`Response`] is their encoding between
//! members. Append only.

use std::collections::BTreeSet;

use engine::log::GroupId;
use serde::{Deserialize, Serialize};

use super::auth::{AuthChange, Caller};
use super::codec;
use super::dictionary::DictionaryChange;
use super::frames::Frames;
use super::lock::Lock;
use super::lock::TxnId;
use super::ranges::Step;
use super::request::{
    Alarm, DeleteRange, LeaseGrant, Member, MemberChange, Put, RangeChange, Txn, TxnOp, TxnOpAnswer,
};
use super::sets::{SentRow, SetCommand};
use super::version::FormatVersion;

/// A request that may write keys.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Write {
    Put(Put),
    DeleteRange(DeleteRange),
    Txn(Txn),
}

/// A request that members may forward to a leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Command {
    Write(Write),
    Compact(i64),
    LeaseGrant(LeaseGrant),
    LeaseRevoke(i64),
    LeaseRenew(i64),
    AlarmRaise(Alarm),
    AlarmClear(Alarm),
    /// Reports that the member with this ID is out of space.
    Short(u64),
    /// A member publishes its name, its client URLs and the id of its store.
    MemberStart(Member, u64),
    /// Adds, removes or changes a member.
    Member(MemberChange),
    /// Reports that every member has the home log up to this raft index.
    LogFloor(u64),
    /// Appends an entry that changes nothing.
    Mark,
    /// Changes users, roles or sessions.
    Auth(AuthChange),
    /// A write to keys of several groups, or to a lease and keys outside the home group.
    Across(Write),
    /// Reports that every member has the log of `group` up to raft index `index`.
    GroupLogFloor {
        group: GroupId,
        index: u64,
    },
    /// Locks keys for a cross-group transaction. Sent only to groups other than home.
    Lock(Lock),
    /// A command with its caller. An unwrapped command either comes from an anonymous client, or is of a kind
    /// that only members send.
    By(Caller, #[serde(deserialize_with = "codec::nested")] Box<Command>),
    /// Splits, merges or moves a range.
    Range(RangeChange),
    /// Sets the preferred leader of a group other than home; member 0 restores the default.
    Lead {
        group: GroupId,
        member: u64,
    },
    /// Creates a group.
    GroupAdd,
    /// Replaces the admission policy with this JSON.
    SetPolicy(String),
    /// Locks keys, and a lease that is being revoked, for a cross-group transaction. Sent only to groups
    /// other than home.
    LockWithLease(Lock, i64),
    /// Replaces the range policy with this JSON.
    SetRangePolicy(String),
    /// An action of the range reconciler.
    RangeStep(Box<Step>),
    /// Starts the retirement of a group.
    GroupRetire(GroupId),
    /// Continues a group's retirement; sent by the draining group's leader. If `replicated` is set, every
    /// member has the group's log up to that raft index.
    GroupDrain {
        group: GroupId,
        replicated: Option<u64>,
    },
    /// Changes replica sets or their moves.
    Set(SetCommand),
    /// Logs the rows of a slice that a transaction moves to the receiving group, which is never the home
    /// group.
    Receive(TxnId, Vec<SentRow>),
    /// Changes the compression dictionaries.
    Dictionary(DictionaryChange),
}

/// A request from a member to one of its own evaluators. It is not serializable, so a peer cannot send it.
#[derive(Debug, Clone)]
pub enum Internal {
    /// Creates the replica sets that the cluster is founded with.
    CreateInitialSets,
    /// Raises the revision of a restored cluster.
    Bump(i64),
    /// Records a founding member.
    AddFounder(Member),
    /// Records that a forced new cluster starts a new history after this revision.
    Fork(i64),
    /// Removes a member that a forced new cluster leaves behind.
    RemoveLost(u64),
    /// Creates the groups that the cluster is founded with, and assigns their ranges.
    CreateInitialGroups,
    /// Finishes the batches in flight, then transfers leadership to this member if it catches up. It gets no
    /// response: its reply is dropped once the transfer has started, or will not start.
    TransferLeader(u64),
    /// A barrier in the queue: once it is reached, all renewals that arrived before lease time `upto_ms` have
    /// been evaluated, so leases due by then may expire. It gets no response.
    Expire { upto_ms: u64 },
    /// Raises the cluster version; the `prepared` members have marked their directories.
    RaiseVersion { version: FormatVersion, prepared: BTreeSet<u64> },
}

/// An item in an evaluator's queue.
#[derive(Debug)]
pub enum Request {
    Command(Command, Frames),
    Internal(Internal),
}

/// The response to a [`Request`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    Op(TxnOpAnswer),
    Lease {
        id: i64,
        ttl_seconds: i64,
    },
    Alarms(Vec<Alarm>),
    Members(Vec<Member>),
    Done,
    /// The write appears to change nothing, and must be served as a read. Only with several groups.
    Nothing,
    /// From a group other than home: the home group must run the write. In response to adding a replica set:
    /// the home group must first give its keys to another group.
    Home,
    /// The id of a new group.
    Group(GroupId),
}

impl Write {
    /// The puts that are sure to run, in order, if the write's comparisons hold.
    pub(crate) fn expected_puts(&self) -> impl Iterator<Item = &Put> {
        let (put, ops) = match self {
            Write::Put(put) => (Some(put), &[][..]),
            Write::DeleteRange(_) => (None, &[][..]),
            Write::Txn(txn) => (None, &txn.success[..]),
        };
        put.into_iter()
            .chain(ops.iter().filter_map(|op| if let TxnOp::Put(put) = op { Some(put) } else { None }))
    }
}

impl Command {
    /// Wraps the command with its `caller`.
    pub fn by(self, caller: Caller) -> Command {
        if caller == Caller::Nobody { self } else { Command::By(caller, Box::new(self)) }
    }

    pub fn as_write(&self) -> Option<&Write> {
        match self {
            Command::Write(write) => Some(write),
            Command::By(_, command) => command.as_write(),
            _ => None,
        }
    }

    /// Converts a write into a cross-group write, which the home group runs.
    pub fn across(self) -> Command {
        match self.split_caller() {
            (caller, Command::Write(write)) => Command::Across(write).by(caller),
            (caller, command) => command.by(caller),
        }
    }

    pub fn without_caller(&self) -> &Command {
        if let Command::By(_, command) = self { command } else { self }
    }

    pub fn caller(&self) -> &Caller {
        if let Command::By(caller, _) = self { caller } else { &Caller::Nobody }
    }

    /// The inverse of [`Command::by`].
    pub fn split_caller(self) -> (Caller, Command) {
        match self {
            Command::By(caller, command) => (caller, *command),
            command => (Caller::Nobody, command),
        }
    }
}

impl From<Command> for Request {
    fn from(command: Command) -> Self {
        Request::Command(command, Frames::default())
    }
}

impl From<Internal> for Request {
    fn from(internal: Internal) -> Self {
        Request::Internal(internal)
    }
}
