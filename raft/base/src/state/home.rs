//! The home group's replicated state: everything but the keys. `apply` changes it.
//!
//! INVARIANTS
//! * `revision` grows by exactly one for each transaction of a valid batch, and otherwise only by a restored cluster's bump.
//! * `lease_time_ms` and `wall_time_ms` never go back.
//! * `history` is sorted by index and by revision; its first point is at or before the first revision that can still
//!   be watched, or right after it: the changes of the compaction revision itself are in the index. No point lies between
//!   a part and the end of its transaction: a reader of the end needs the parts.

use std::collections::{BTreeSet, VecDeque};

use engine::log::GroupId;
use serde::{Deserialize, Serialize};
use sorted::{VecMap, VecSet};

use super::auth::Auth;
use super::dictionaries::Dictionaries;
use super::groups::{Locks, OpenLeases, Place, Ranges};
use super::history::{FirstTransfer, HistoryPoint, HistoryStart};
use super::lease::Leases;
use super::order::Order;
use super::retire::RetiredGroup;
use super::sets::Sets;
use super::successor::{Predecessor, Source};
use crate::old_formats::records_term_ends;
use crate::types::policy::Policy;
use crate::types::request::{Alarm, Member};
use crate::types::sets::{FIRST_SET, SetId};
use crate::types::{FormatVersion, HOME};

/// Maximum length of [`HomeState::term_ends`].
const TERM_ENDS_MAX: usize = 256;

/// The home group's record of another group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GroupState {
    /// The position up to which the group's entries have revisions.
    pub numbered: Place,
    /// Every member has the group's log up to this raft index, durably.
    pub log_floor: u64,
    /// The preferred leader; 0 for the default, which follows from the group's ID.
    #[serde(default)]
    pub leader: u64,
    /// The group's initial voters: those of its set when it was created. Known only within that set.
    #[serde(default)]
    pub founders: BTreeSet<u64>,
    /// Whether the group is being retired.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_draining: bool,
}

/// The parts applied so far of an unfinished multi-part transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parts {
    /// The history point right before the first part.
    pub before: HistoryStart,
    /// Number of changes in the parts.
    pub(super) ops: u32,
}

/// The home group's replicated state, except for the keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeState {
    /// Raft index of the last entry applied.
    pub index: u64,
    /// Raft term of the last entry applied.
    pub term: u64,
    /// Term and raft index of the last entry of each recent earlier term, oldest first and without a gap.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub(crate) term_ends: VecDeque<(u64, u64)>,
    /// The current revision; 1 on an empty store, as in etcd.
    pub revision: i64,
    /// Newest compaction revision, −1 if there was none, as in etcd.
    pub compacted: i64,
    /// The fence and sequence number that the next batch must follow.
    pub order: Order,
    /// Lease time of the last valid batch.
    pub lease_time_ms: u64,
    /// The latest wall-clock time at which a valid batch was proposed, by its leader's clock.
    pub wall_time_ms: u64,
    pub leases: Leases,
    /// The active alarms.
    pub alarms: VecSet<Alarm>,
    /// Members whose NOSPACE alarm was raised for lack of space, and is cleared automatically once they have some.
    #[serde(default)]
    pub short: BTreeSet<u64>,
    /// Users, roles and permissions.
    #[serde(default)]
    pub auth: Auth,
    /// The desired members, by ID. Raft's own membership follows (see `members`).
    pub members: VecMap<u64, Member>,
    /// Removed members, with their peer URLs. Their IDs are never reused.
    #[serde(default)]
    pub removed: VecMap<u64, Vec<String>>,
    /// The published store ID of each member, by member ID. A member with a different store ID has lost its data. Also
    /// see `forks`.
    pub stores: VecMap<u64, u64>,
    /// Whether the cluster began with a restore or an import. Only backups read it: old stores lack it, so members may differ.
    #[serde(default, skip_serializing_if = "is_default")]
    pub imported: bool,
    /// The clusters that recoveries have replaced by this one, oldest first. Old stores lack it, so members may differ.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub predecessors: Vec<Predecessor>,
    /// The cluster whose data this one began with. Releases up to 0.1.6 drop it, so members may differ.
    #[serde(default, skip_serializing_if = "is_default")]
    pub source: Source,
    /// Every voter has the log durably up to this raft index, so none will request those entries.
    pub log_floor: u64,
    /// The format version in use.
    #[serde(default, skip_serializing_if = "FormatVersion::is_default")]
    pub cluster_version: FormatVersion,
    /// The admission policy; `None` is the default one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<Box<Policy>>,
    /// The state of each raft group other than home.
    #[serde(default, skip_serializing_if = "VecMap::is_empty")]
    pub groups: VecMap<GroupId, GroupState>,
    /// Groups that are retired and not yet dropped.
    #[serde(default, skip_serializing_if = "VecMap::is_empty")]
    pub retired: VecMap<GroupId, RetiredGroup>,
    /// The highest id of a group that was ever retired; 0 if there is none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub highest_retired: GroupId,
    /// Which group owns which keys.
    #[serde(default)]
    pub ranges: Ranges,
    /// The locks of cross-group transactions.
    #[serde(default)]
    pub locks: Locks,
    /// Which of the other groups may attach keys to which leases.
    #[serde(default, skip_serializing_if = "OpenLeases::is_empty")]
    pub open_leases: OpenLeases,
    /// The replica sets, and the moves between them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sets: Sets,
    /// Which compression dictionaries are in use.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dictionaries: Dictionaries,
    /// The set of the member that has this state. Locks are known only within a set, and only its keys are indexed.
    #[serde(skip)]
    pub own_set: SetId,
    /// Sparse index from revisions to the log.
    pub history: VecDeque<HistoryStart>,
    /// Bytes of entries since the last point of `history`.
    pub(super) history_bytes: u64,
    /// The first move of live keys between sets at the newest revision, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) transfers: Option<FirstTransfer>,
    /// The unfinished multi-part transaction, if any.
    pub parts: Option<Parts>,
    /// Whether this state is for a replay from the middle of the log, which applies only key changes.
    #[serde(skip)]
    pub(super) follows_keys_alone: bool,
}

impl Default for HomeState {
    fn default() -> Self {
        HomeState {
            index: 0,
            term: 0,
            term_ends: VecDeque::new(),
            revision: 1,
            compacted: -1,
            order: Order::default(),
            lease_time_ms: 0,
            wall_time_ms: 0,
            leases: Leases::default(),
            alarms: VecSet::new(),
            short: BTreeSet::new(),
            auth: Auth::default(),
            members: VecMap::new(),
            removed: VecMap::new(),
            stores: VecMap::new(),
            imported: false,
            predecessors: Vec::new(),
            source: Source::default(),
            log_floor: 0,
            cluster_version: FormatVersion::default(),
            policy: None,
            groups: VecMap::new(),
            retired: VecMap::new(),
            highest_retired: 0,
            ranges: Ranges::default(),
            locks: Locks::default(),
            open_leases: OpenLeases::default(),
            sets: Sets::default(),
            dictionaries: Dictionaries::default(),
            own_set: FIRST_SET,
            history: VecDeque::new(),
            history_bytes: 0,
            transfers: None,
            parts: None,
            follows_keys_alone: false,
        }
    }
}

impl HomeState {
    /// Creates a state for replaying key changes from `point`. It has only that point's revision, raft index and fence.
    pub fn at(point: &HistoryPoint) -> HomeState {
        let HistoryPoint { revision, index, order } = *point;
        HomeState { revision, order, index: index - 1, follows_keys_alone: true, ..HomeState::default() }
    }

    /// Copies the placement from `end`, the replay's final state, so that a state from [`HomeState::at`] indexes the
    /// keys that its set held.
    pub fn leading_to(self, end: &HomeState) -> HomeState {
        HomeState { sets: end.sets.clone(), ranges: end.ranges.clone(), own_set: end.own_set, ..self }
    }

    /// Makes the entry `(term, index)` the last applied one.
    pub(super) fn advance_to(&mut self, (term, index): (u64, u64)) {
        if term != self.term && records_term_ends(self.cluster_version) {
            if self.term_ends.len() == TERM_ENDS_MAX {
                self.term_ends.pop_front();
            }
            self.term_ends.push_back((self.term, self.index));
        }
        (self.term, self.index) = (term, index);
    }

    /// Whether the entry `(term, index)` from an earlier term is known to have been overwritten, and so is not in the applied log. Works
    /// even if that part of the log is purged.
    pub fn has_dropped(&self, (term, index): (u64, u64)) -> bool {
        let end = self.term_ends.iter().rfind(|end| end.0 <= term);
        term < self.term && end.is_some_and(|end| *end < (term, index))
    }

    /// The sets that have a group other than home.
    pub fn sets_with_groups(&self) -> BTreeSet<SetId> {
        self.groups.keys().map(|group| self.sets.of_group(*group)).collect()
    }

    /// Turns a copy of another member's state into the state of a member whose set has never had a group. Such a member has no keys, so its
    /// history starts after the last applied entry.
    pub fn start_empty(&mut self) {
        self.locks.forget_standing();
        self.dictionaries.forget_superseded();
        self.history = [self.start_at(self.index + 1)].into();
        self.history_bytes = 0;
        self.transfers = None;
    }

    /// First raft index that the watch history still needs, of each group that this member has.
    pub fn history_floors(&self) -> impl Iterator<Item = (GroupId, u64)> {
        let front = self.history.front();
        let others =
            front.into_iter().flat_map(|start| &start.groups).map(|(group, last)| (*group, last + 1));
        std::iter::once((HOME, front.map_or(0, |start| start.point.index)))
            .chain(others.filter(|(group, _)| self.is_local(*group)))
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
