//! The causes for draining a node, such as its age, a migration or a termination notice, and when each is
//! due.
//!
//! Jitter is derived from the node's identity, so it is the same in every run and on every replica, and needs
//! no stored state.

use jiff::{SignedDuration, Timestamp};
use xxhash_rust::xxh3::xxh3_64;

use super::lifetime::drain_ages;
use crate::api::{CauseKind, EXPIRES_AT, MigrationPhase, NodeMigration, NodePolicy, SINCE, Span};
use crate::cluster::{MACHINE, Node};
use crate::desired::{self, Opinion};

/// One reason to drain a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cause {
    pub(crate) kind: CauseKind,
    /// Name of the policy, migration or taint that requests the drain.
    pub(crate) by: String,
    /// The time from which the drain is due.
    pub(crate) at: Timestamp,
    /// The latest time to start the drain, because the machine is terminated soon after.
    pub(crate) at_latest: Option<Timestamp>,
    /// The time at which the machine is terminated.
    pub(crate) gone_at: Option<Timestamp>,
    pub(crate) reason: String,
}

/// All current and future causes for draining a node, and notes on why others were skipped.
pub(crate) fn causes(
    node: &Node,
    policy: Option<&NodePolicy>,
    migrations: &[NodeMigration],
    now: Timestamp,
) -> (Vec<Cause>, Vec<String>) {
    let mut causes = Vec::new();
    let mut notes = Vec::new();
    if let Some(policy) = policy.filter(|_| !node.has_new_machine()) {
        causes.extend(by_age(node, policy, now));
        causes.extend(by_lifetime(node, policy, now));
    }
    for migration in migrations {
        let spec = &migration.spec;
        if !concerns(migration, node, policy) || is_over(migration) {
            continue;
        }
        let name = migration.metadata.name.as_deref().unwrap_or_default();
        match opinion(migration, node, now) {
            Opinion::Keep => {}
            Opinion::Unknown(reason) => notes.push(format!("migration {name} passes over it: {reason}")),
            Opinion::Replace(_) if spec.pause => notes.push(format!("migration {name} is paused")),
            Opinion::Replace(_) if spec.undo => notes.push(format!("migration {name} is undone")),
            Opinion::Replace(reasons) => causes.push(Cause {
                kind: CauseKind::Migration,
                by: name.to_owned(),
                at: made(migration, now).min(now),
                at_latest: None,
                gone_at: None,
                reason: format!("{} (migration {name})", reasons.join("; ")),
            }),
        }
    }
    (causes, notes)
}

/// The causes from a node's notice taints.
pub(crate) fn by_taints(node: &Node, now: Timestamp) -> impl Iterator<Item = Cause> {
    node.notices().map(move |notice| Cause {
        kind: notice.kind,
        by: notice.taint.to_owned(),
        at: now,
        at_latest: (notice.kind == CauseKind::Interruption).then_some(now),
        gone_at: notice.seconds.map(|seconds| now + SignedDuration::from_secs(seconds)),
        reason: format!("has the taint {}", notice.taint),
    })
}

/// Whether a migration selects a node that has this policy.
pub(crate) fn concerns(migration: &NodeMigration, node: &Node, policy: Option<&NodePolicy>) -> bool {
    let name = policy.and_then(|policy| policy.metadata.name.as_deref());
    let wanted = migration.spec.policy.as_deref();
    let nodes = &migration.spec.nodes;
    // If a policy selects a control plane node, it has already named that label explicitly.
    let is_meant = if name.is_some() { nodes.matches(&node.labels) } else { nodes.means_node(&node.labels) };
    is_meant && (wanted.is_none() || wanted == name)
}

/// Checks a node against a migration's requirements.
pub(crate) fn opinion(migration: &NodeMigration, node: &Node, now: Timestamp) -> Opinion {
    desired::judge(&migration.spec, Some(made(migration, now)), node)
}

/// The migration's creation time; `now` for one that exists only in a file.
fn made(migration: &NodeMigration, now: Timestamp) -> Timestamp {
    migration.metadata.creation_timestamp.as_ref().map_or(now, |made| made.0)
}

/// Whether the migration has completed: at some time all its nodes met the requirements. Nodes that join
/// later are ignored.
pub(crate) fn is_over(migration: &NodeMigration) -> bool {
    let generation = migration.metadata.generation.unwrap_or_default();
    migration.status.as_ref().is_some_and(|status| {
        status.phase == MigrationPhase::Completed && status.observed_generation == generation
    })
}

fn by_age(node: &Node, policy: &NodePolicy, now: Timestamp) -> Option<Cause> {
    let limit = policy.spec.expire_after?;
    let earlier = limit.duration() * i32::from(policy.spec.jitter_percent.min(100)) / 100;
    let at = node.started()? + limit.duration() - part(earlier, node);
    Some(Cause {
        kind: CauseKind::Age,
        by: name(policy),
        at,
        at_latest: None,
        gone_at: None,
        reason: format!("is {} old, and {limit} is the limit", age(node, now)?),
    })
}

/// The drain cause for a node whose policy has a `lifetime`, or whose drain time is annotated.
fn by_lifetime(node: &Node, policy: &NodePolicy, now: Timestamp) -> Option<Cause> {
    let gone_at =
        policy.spec.lifetime.zip(node.started()).map(|(lifetime, since)| since + lifetime.max.duration());
    let at_latest = drain_ages(&policy.spec).zip(node.started()).map(|(ages, since)| since + ages.latest);
    let (at, reason) = match for_this_boot(node, EXPIRES_AT) {
        Some(at) => (at, format!("is annotated with {EXPIRES_AT}")),
        None => {
            let lifetime = policy.spec.lifetime?;
            let at = draw(node, policy, now)?;
            (at, format!("is {} old, and its machine is taken away at {}", age(node, now)?, lifetime.max))
        }
    };
    let at = at_latest.map_or(at, |latest| at.min(latest));
    // A machine that outlives its stated lifetime has no known termination time, so its evictions need not be
    // hurried.
    let gone_at = gone_at.filter(|gone_at| *gone_at > now);
    Some(Cause { kind: CauseKind::Deadline, by: name(policy), at, at_latest, gone_at, reason })
}

/// Picks the time at which a preemptible machine is drained, before its provider terminates it.
///
/// If that time has passed when the node is first seen, another is picked within the remaining time. So
/// applying a policy to a long-running cluster does not drain all its nodes at once.
fn draw(node: &Node, policy: &NodePolicy, now: Timestamp) -> Option<Timestamp> {
    let (since, ages) = (node.started()?, drain_ages(&policy.spec)?);
    let (first, latest) = (since + ages.earliest, since + ages.latest);
    let drawn = first + part(latest.duration_since(first), node);
    if drawn >= now || now >= latest {
        return Some(drawn);
    }
    Some(now + part(latest.duration_since(now), node))
}

/// The time in an annotation, unless the machine has rebooted since it was set.
fn for_this_boot(node: &Node, annotation: &str) -> Option<Timestamp> {
    let annotation = node.annotations.get(annotation)?;
    let (time, boot) = annotation.split_once('/').unwrap_or((annotation, ""));
    node.boot_id.starts_with(boot).then(|| time.parse().ok())?
}

/// The annotations to update on a preemptible node: its machine's IDs, its drain time, and the start of a new
/// machine. An empty value removes the annotation. Recorded IDs are kept current even after the node has left
/// its policy.
pub(crate) fn annotations(
    node: &Node,
    policy: Option<&NodePolicy>,
    now: Timestamp,
) -> Vec<(&'static str, String)> {
    let policy = policy.filter(|policy| policy.spec.lifetime.is_some());
    let recorded = node.annotations.get(MACHINE);
    if node.boot_id.is_empty() || policy.is_none() && recorded.is_none() {
        return Vec::new();
    }
    let ids = node.machine_ids();
    if node.has_new_machine() {
        // The next pass draws a drain time from the new start.
        return vec![(MACHINE, ids), (SINCE, node.stamp(now)), (EXPIRES_AT, String::new())];
    }
    let mut written = Vec::new();
    if recorded != Some(&ids) {
        written.push((MACHINE, ids));
    }
    if for_this_boot(node, EXPIRES_AT).is_none()
        && let Some(at) = policy.and_then(|policy| draw(node, policy, now))
    {
        written.push((EXPIRES_AT, node.stamp(at)));
    }
    written
}

/// The node's jitter: a fraction of `of`, uniformly distributed over nodes.
fn part(of: SignedDuration, node: &Node) -> SignedDuration {
    let identity = if node.uid.is_empty() { &node.name } else { &node.uid };
    let seconds = u64::try_from(of.as_secs()).unwrap_or(0);
    let part = (u128::from(seconds) * u128::from(xxh3_64(identity.as_bytes()))) >> 64;
    SignedDuration::from_secs(i64::try_from(part).expect("no more than the whole"))
}

fn name(policy: &NodePolicy) -> String {
    policy.metadata.name.clone().unwrap_or_default()
}

/// A node's age for messages: in whole days, or in hours if it is less than two days.
fn age(node: &Node, now: Timestamp) -> Option<Span> {
    let seconds = u32::try_from(now.duration_since(node.started()?).as_secs().max(0)).ok()?;
    let unit = if seconds >= 2 * 24 * 3600 { 24 * 3600 } else { 3600 };
    Some(Span::from_seconds(seconds / unit * unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    fn node(uid: usize) -> Node {
        Node {
            uid: format!("4f6a7c1e-9b8d-4c55-8a3b-{uid:012}"),
            created: Some(Timestamp::UNIX_EPOCH),
            boot_id: "c0ffee00-1111".to_owned(),
            ..Node::default()
        }
    }

    fn policy(spec: &str) -> NodePolicy {
        NodePolicy::new("p", serde_saphyr::from_str(spec).expect(spec))
    }

    /// Hours after the epoch.
    fn hours(at: Timestamp) -> i64 {
        at.as_second() / 3600
    }

    #[test]
    fn preemptible_nodes_are_spread_evenly_before_their_end() {
        let policy = policy("{lifetime: {max: 24h, startAfter: 12h}, deadline: {after: 2h}}");
        let mut by_hour = [0; 24];
        for uid in 0..10_000 {
            let cause = by_lifetime(&node(uid), &policy, NOW).expect("it has a lifetime");
            assert_eq!(cause.at_latest.map(hours), Some(22));
            by_hour[usize::try_from(hours(cause.at)).expect("after the epoch")] += 1;
        }
        let (before, rest) = by_hour.split_at(12);
        let (while_due, after) = rest.split_at(10);
        assert!(before.iter().chain(after).all(|count| *count == 0), "{by_hour:?}");
        // 1000 are expected in each hour, with a standard deviation of 30.
        assert!(while_due.iter().all(|count| (880..1_120).contains(count)), "{by_hour:?}");
    }

    #[test]
    fn ages_differ_by_the_jitter_and_never_pass_the_limit() {
        let policy = policy("{expireAfter: 100h, jitterPercent: 10}");
        let ages: Vec<i64> =
            (0..1_000).map(|uid| hours(by_age(&node(uid), &policy, NOW).expect("it expires").at)).collect();
        assert_eq!((ages.iter().min(), ages.iter().max()), (Some(&90), Some(&99)));
        assert_eq!(by_age(&Node::default(), &policy, NOW), None, "an unknown age is no age");
    }

    #[test]
    fn machines_past_their_moment_are_spread_over_the_time_that_is_left() {
        let policy = policy("{lifetime: {max: 24h, startAfter: 0s}, deadline: {after: 2h}}");
        let now = Timestamp::UNIX_EPOCH + SignedDuration::from_hours(20);
        let mut by_hour = [0; 24];
        for uid in 0..2_200 {
            let at = by_lifetime(&node(uid), &policy, now).expect("it has a lifetime").at;
            by_hour[usize::try_from(hours(at)).expect("after the epoch")] += 1;
        }
        // 200 were drawn for the last two hours anyway, and 2000 are drawn anew.
        assert!(by_hour[20..22].iter().all(|count| (950..1_250).contains(count)), "{by_hour:?}");
        assert_eq!(by_hour.iter().sum::<i32>(), by_hour[20..22].iter().sum::<i32>());
    }

    /// Its pods would be deleted at once, for an end that does not come.
    #[test]
    fn a_machine_that_has_outlived_its_end_has_none_that_is_known() {
        let policy = policy("{lifetime: {max: 24h}, deadline: {after: 2h}}");
        for (age, gone_at) in [(23, Some(24)), (24, None), (1000, None)] {
            let now = Timestamp::UNIX_EPOCH + SignedDuration::from_hours(age);
            let cause = by_lifetime(&node(0), &policy, now).expect("it has a lifetime");
            assert_eq!(cause.gone_at.map(hours), gone_at, "after {age} h");
            assert!(cause.at <= now, "it is due all the same");
        }
    }

    #[test]
    fn a_new_machine_restarts_the_lifetime_and_a_reboot_does_not() {
        let policy = policy("{lifetime: {max: 24h, startAfter: 12h}, deadline: {after: 2h}}");
        let mut node = node(7);
        let write = |node: &mut Node, now| {
            let written = annotations(node, Some(&policy), now);
            node.annotations.extend(written.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
            written.len()
        };
        assert_eq!(write(&mut node, NOW), 2);
        assert_eq!(write(&mut node, NOW), 0, "it is written once");

        let instance = "container.googleapis.com/instance_id";
        let now = Timestamp::UNIX_EPOCH + SignedDuration::from_hours(10);
        node.boot_id = "beef0000-1111".to_owned();
        node.annotations.insert(instance.to_owned(), "1".to_owned());
        write(&mut node, now);
        let cause = by_lifetime(&node, &policy, now).expect("it has a lifetime");
        assert_eq!(cause.gone_at.map(hours), Some(24), "after a reboot, and an ID that is reported late");

        let now = Timestamp::UNIX_EPOCH + SignedDuration::from_hours(100);
        node.boot_id = "decaf000-1111".to_owned();
        node.annotations.insert(instance.to_owned(), "2".to_owned());
        assert_eq!(causes(&node, Some(&policy), &[], now).0, [], "the old machine's age is no cause");
        assert_eq!([(); 3].map(|()| write(&mut node, now)), [3, 1, 0]);
        let cause = by_lifetime(&node, &policy, now).expect("it has a lifetime");
        assert_eq!(cause.gone_at.map(hours), Some(124));
        assert!((112..122).contains(&hours(cause.at)), "{cause:?}");
    }

    #[test]
    fn an_annotation_decides_for_the_machine_it_was_made_for() {
        let policy = policy("{lifetime: {max: 24h}, deadline: {after: 1h}}");
        let mut node = node(0);
        let drawn = by_lifetime(&node, &policy, NOW).expect("a lifetime").at;
        for (annotation, want, why) in [
            ("1970-01-01T05:00:00Z", 5, "by hand"),
            ("1970-01-01T05:00:00Z/c0ffee00", 5, "for this start of the machine"),
            ("1970-01-01T05:00:00Z/decaf000", hours(drawn), "for another one"),
            ("tomorrow", hours(drawn), "unreadable"),
            ("1970-01-03T00:00:00Z", 23, "never later than its end allows"),
        ] {
            node.annotations.insert(EXPIRES_AT.to_owned(), annotation.to_owned());
            assert_eq!(
                hours(by_lifetime(&node, &policy, NOW).expect("a lifetime").at),
                want,
                "{annotation}: {why}"
            );
        }
    }
}
