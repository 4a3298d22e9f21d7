//! Keeps a log of recent cluster events, such as elections and alarms, as this member observes them.
//!
//! Events are derived by polling, so other modules need not report them. On each tick, the state that
//! operators care about is recorded as a set of facts, and each fact that has appeared, changed or gone is an
//! event. So a state that lasts less than a tick may be missed, and a member that catches up dates events by
//! when it applies them.
//!
//! The newest [`EVENTS_MAX`] are kept, in memory only.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use engine::log::GroupId;
use parking_lot::Mutex;
use sorted::VecMap;

use super::set_events;
use crate::consensus::GroupSet;
use crate::local::StoreConfig;
use crate::remote::Remote;
use crate::replica::AppliedState;
use crate::state::Placement;
use crate::transport::Links;
use crate::types::Counters;
use crate::types::FormatVersion;
use crate::types::activity::{ClusterEvent, KEY_BYTES_MAX, NAME_BYTES_MAX, ROWS_MAX, printable};
use crate::types::policy::Policy;
use crate::types::request::Alarm;

const EVENTS_MAX: usize = ROWS_MAX as usize;
/// Maximum number of range changes listed individually per tick. More are summarized in one event, so that
/// they do not displace all other events.
const RANGE_EVENTS_MAX: usize = 5;

/// The recent cluster events that this member has observed.
pub(crate) struct EventLog {
    config: Arc<StoreConfig>,
    applied: Arc<AppliedState>,
    groups: Arc<GroupSet>,
    counters: Arc<Counters>,
    remote: Arc<Remote>,
    links: Arc<Links>,
    /// The cluster state that was observed at the last tick.
    facts: Mutex<Facts>,
    /// Recent cluster events, oldest first.
    events: Mutex<VecDeque<ClusterEvent>>,
}

#[derive(Default, Clone)]
struct Facts {
    /// Leader and term of each running group.
    leaders: VecMap<GroupId, Option<(u64, u64)>>,
    /// Each member's name and whether it is a learner, by member ID.
    members: VecMap<u64, (String, bool)>,
    /// Whether each peer is connected. One that has never been connected is left out.
    peers: VecMap<u64, bool>,
    alarms: VecMap<Alarm, ()>,
    /// The owner of each range, by its first key.
    ranges: VecMap<Bytes, GroupId>,
    placement: Option<Arc<Placement>>,
    cluster_version: FormatVersion,
    policy: Arc<Policy>,
    repairs: u64,
    /// Whether each replica set is unavailable.
    outages: VecMap<u32, bool>,
}

impl EventLog {
    pub(crate) fn new(
        config: Arc<StoreConfig>,
        applied: Arc<AppliedState>,
        groups: Arc<GroupSet>,
        counters: Arc<Counters>,
        remote: Arc<Remote>,
        links: Arc<Links>,
    ) -> EventLog {
        let log = EventLog {
            config,
            applied,
            groups,
            counters,
            remote,
            links,
            facts: Mutex::default(),
            events: Mutex::default(),
        };
        // A starting member reports every leader as an event.
        *log.facts.lock() = Facts { leaders: VecMap::new(), ..log.observe() };
        log.add("start", format!("{} started", log.own_name()));
        log
    }

    /// Adds the events since the last call.
    pub(crate) fn tick(&self) {
        // Locked first, so that observations are compared in the order in which they were made.
        let mut facts = self.facts.lock();
        let new = Facts { peers: self.peers(&facts.peers), ..self.observe() };
        for (kind, text) in changes(&facts, &new, &self.own_name()) {
            self.add(kind, text);
        }
        *facts = new;
    }

    pub(crate) fn add(&self, kind: &str, text: String) {
        let (time_ms, members) = ((self.config.wall_clock)(), vec![self.own_name()]);
        let mut events = self.events.lock();
        if events.len() == EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(ClusterEvent { time_ms, kind: kind.to_owned(), text, members });
    }

    /// Returns the recent cluster events, oldest first.
    pub(crate) fn recent(&self) -> Vec<ClusterEvent> {
        self.events.lock().iter().cloned().collect()
    }

    pub(crate) fn own_name(&self) -> String {
        member_name(self.config.member.id, &self.config.member.name)
    }

    fn peers(&self, before: &VecMap<u64, bool>) -> VecMap<u64, bool> {
        let peers = self.applied.member_ids().into_iter().filter(|id| *id != self.config.member.id);
        let peers = peers.map(|id| (id, self.links.connected_since(id).is_some()));
        peers.filter(|(id, is_connected)| *is_connected || before.contains_key(id)).collect()
    }

    /// All facts but `peers`, which depend on the earlier ones.
    fn observe(&self) -> Facts {
        let leaders = self.groups.all().into_iter().map(|group| {
            let status = group.reported_status();
            (group.id(), (status.leader != 0).then_some((status.leader, status.term)))
        });
        let members = self.applied.members().into_iter();
        // Each in a statement of its own, so that its lock is released before the next is taken.
        let ranges = self.applied.ranges().all().map(|(keys, group)| (keys.start, group)).collect();
        let policy = Arc::clone(&self.applied.policy());
        Facts {
            leaders: leaders.collect(),
            members: members.map(|member| (member.id, (member.name, member.is_learner))).collect(),
            peers: VecMap::new(),
            alarms: self.applied.alarms().into_iter().map(|alarm| (alarm, ())).collect(),
            ranges,
            placement: Some(self.applied.placement()),
            cluster_version: self.applied.cluster_version(),
            policy,
            repairs: self.counters.mended.load(Ordering::Relaxed),
            outages: self
                .applied
                .placement()
                .sets
                .ids()
                .map(|set| (set, self.remote.is_unavailable(set)))
                .collect(),
        }
    }
}

/// A member's name for a report: its id, if it has none yet.
pub(super) fn member_name(id: u64, name: &str) -> String {
    if name.is_empty() { format!("{id:x}") } else { printable(name.as_bytes(), NAME_BYTES_MAX) }
}

/// Kind and text of each event between `old` and `new`, as the member `observer` sees it.
fn changes(old: &Facts, new: &Facts, observer: &str) -> Vec<(&'static str, String)> {
    let name = |id: u64| {
        let known = new.members.get(&id).or(old.members.get(&id));
        member_name(id, known.map_or("", |(name, _)| name))
    };
    let mut events = Vec::new();
    for (id, before, after) in differences(&old.members, &new.members) {
        let what = match (before, after) {
            (None, Some((_, true))) => "was added as a learner",
            (None, _) => "was added",
            (_, None) => "was removed",
            (Some((_, true)), Some((_, false))) => "was promoted",
            _ => continue,
        };
        events.push(("member", format!("member {} {what}", name(*id))));
    }
    for (id, before, after) in differences(&old.peers, &new.peers) {
        if let (Some(_), Some(is_connected)) = (before, after) {
            let state = if *is_connected { "reachable again" } else { "unreachable" };
            events.push(("peer", format!("member {} is {state}", name(*id))));
        }
    }
    for (group, before, after) in differences(&old.leaders, &new.leaders) {
        if before.is_none() && !old.leaders.is_empty() {
            events.push(("group", format!("group {group} was added")));
        }
        let subject = if new.leaders.len() > 1 { format!("group {group}") } else { "the cluster".to_owned() };
        events.push(match after {
            None => ("group", format!("group {group} was retired")),
            Some(Some((leader, term))) => {
                ("election", format!("{} leads {subject} in term {term}", name(*leader)))
            }
            Some(None) if before.is_some() => ("election", format!("{subject} has no leader")),
            Some(None) => continue,
        });
    }
    for (alarm, _, after) in differences(&old.alarms, &new.alarms) {
        let kind = alarm.kind.name();
        let what = if after.is_some() { "raised" } else { "cleared" };
        events.push(("alarm", format!("{kind} alarm {what} for {}", name(alarm.member))));
    }
    let mut ranges: Vec<_> = differences(&old.ranges, &new.ranges).collect();
    if ranges.len() > RANGE_EVENTS_MAX {
        events.push(("range", format!("{} ranges changed", ranges.len())));
        ranges.clear();
    }
    for (start, before, after) in ranges {
        let start = printable(start, KEY_BYTES_MAX);
        let text = match (before, after) {
            (None, Some(group)) => format!("range split at \"{start}\", in group {group}"),
            (Some(from), Some(to)) => format!("range at \"{start}\" moved from group {from} to group {to}"),
            (_, None) => format!("ranges merged at \"{start}\""),
        };
        events.push(("range", text));
    }
    if let (Some(old), Some(new)) = (&old.placement, &new.placement)
        && !Arc::ptr_eq(old, new)
    {
        events.extend(set_events::changes(old, new));
    }
    if new.cluster_version != old.cluster_version {
        events.push(("version", format!("cluster version is now {}", new.cluster_version)));
    }
    if !Arc::ptr_eq(&new.policy, &old.policy) && new.policy != old.policy {
        events.push(("policy", "admission policy changed".to_owned()));
    }
    for (set, before, after) in differences(&old.outages, &new.outages) {
        match (before, after) {
            (_, Some(true)) => events.push(("outage", format!("replica set {set} is unavailable"))),
            (Some(true), Some(false)) => {
                events.push(("outage", format!("replica set {set} is available again")))
            }
            _ => {}
        }
    }
    if let repairs @ 1.. = new.repairs - old.repairs {
        events
            .push(("repair", format!("{observer} repaired {repairs} corrupt values or entries from a peer")));
    }
    events
}

/// The keys whose values differ, each with its old and its new value.
fn differences<'a, K: Ord, V: PartialEq>(
    old: &'a VecMap<K, V>,
    new: &'a VecMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    let gone = old.keys().filter(|key| !new.contains_key(key));
    new.keys().chain(gone).map(|key| (key, old.get(key), new.get(key))).filter(|(_, old, new)| old != new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::request::AlarmKind;

    #[test]
    fn each_change_is_one_event() {
        let old = Facts {
            leaders: [(0, Some((1, 2))), (1, Some((1, 2)))].into(),
            members: [(1, ("a".to_owned(), false)), (2, ("b\x1b".to_owned(), true))].into(),
            peers: [(2, true), (3, false)].into(),
            ranges: [(Bytes::new(), 0), ("m".into(), 0)].into(),
            ..Facts::default()
        };
        type Change = fn(&mut Facts);
        let table: [(Change, &[&str]); 17] = [
            (|_| {}, &[]),
            (|new| _ = new.leaders.insert(0, Some((2, 3))), &[r"b\x1b leads group 0 in term 3"]),
            (|new| _ = new.leaders.insert(0, None), &["group 0 has no leader"]),
            (|new| _ = new.leaders.insert(2, None), &["group 2 was added"]),
            (|new| _ = new.leaders.remove(&1), &["group 1 was retired"]),
            (|new| new.leaders = [(0, None)].into(), &["the cluster has no leader", "group 1 was retired"]),
            (|new| _ = new.peers.insert(2, false), &[r"member b\x1b is unreachable"]),
            (|new| _ = new.peers.insert(3, true), &["member 3 is reachable again"]),
            (|new| _ = new.peers.insert(4, true), &[]),
            (|new| _ = new.members.insert(0xc, (String::new(), true)), &["member c was added as a learner"]),
            (|new| _ = new.members.insert(2, ("b".to_owned(), false)), &["member b was promoted"]),
            (|new| _ = new.members.remove(&1), &["member a was removed"]),
            (
                |new| _ = new.alarms.insert(Alarm { member: 1, kind: AlarmKind::NoSpace }, ()),
                &["NOSPACE alarm raised for a"],
            ),
            (|new| _ = new.ranges.insert("x\n".into(), 0), &[r#"range split at "x\x0a", in group 0"#]),
            (|new| _ = new.ranges.insert("m".into(), 1), &[r#"range at "m" moved from group 0 to group 1"#]),
            (|new| _ = new.ranges.remove(&b"m"[..]), &[r#"ranges merged at "m""#]),
            (|new| new.repairs = 2, &["a repaired 2 corrupt values or entries from a peer"]),
        ];
        for (change, want) in table {
            let mut new = old.clone();
            change(&mut new);
            let texts: Vec<String> = changes(&old, &new, "a").into_iter().map(|(_, text)| text).collect();
            assert_eq!(texts, want);
        }
        let mut new = old.clone();
        new.ranges.extend((0..500).map(|n| (format!("x{n}").into(), 0)));
        assert_eq!(changes(&old, &new, "a"), [("range", "500 ranges changed".to_owned())]);
    }
}
