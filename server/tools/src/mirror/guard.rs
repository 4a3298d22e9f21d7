//! Builds the comparisons that make a revision's transaction apply only when the target is at the revision
//! before it.
//!
//! etcd's API cannot compare the store's revision, so keys stand in for it: one shows that the previous
//! revision has been applied, and one that this revision has not. A transaction that overtakes its
//! predecessor, or is repeated, then has no effect and consumes no revision.
//!
//! One case remains open: a creation that is delayed in the network until its repetition has been applied and
//! the key has been deleted again. It applies a second time, and the mirror reports that the target has
//! diverged.

use std::collections::BTreeSet;

use bytes::Bytes;
use raft::ImportedChange;

use crate::protocol::pb::etcdserverpb::Compare;
use crate::protocol::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};

/// Builds the comparisons that guard the revision `changes`. `unconfirmed` has the earlier revisions that the
/// target may lack, newest first. `None` if no key can prove that they have all been applied, as when one key
/// is created and then deleted: the caller must wait for their confirmation.
pub(super) fn guard<'a>(
    changes: &[ImportedChange],
    unconfirmed: impl Iterator<Item = &'a [ImportedChange]>,
) -> Option<Vec<Compare>> {
    Some([not_applied(&changes[0]), all_applied(unconfirmed)?].concat())
}

/// A comparison that holds from the revision of `put` until its key is written again.
pub(super) fn written(put: &ImportedChange) -> Compare {
    equal(&put.pair.key, TargetUnion::ModRevision(put.revision.main))
}

/// Comparisons that hold just before the revision that begins with `first`, and not after it.
fn not_applied(first: &ImportedChange) -> Vec<Compare> {
    let (pair, revision) = (&first.pair, first.revision.main);
    if first.deleted {
        vec![
            compare(&pair.key, CompareResult::Greater, TargetUnion::Version(0)),
            compare(&pair.key, CompareResult::Less, TargetUnion::ModRevision(revision)),
        ]
    } else if pair.create_revision == revision {
        vec![equal(&pair.key, TargetUnion::Version(0))]
    } else {
        vec![
            equal(&pair.key, TargetUnion::CreateRevision(pair.create_revision)),
            equal(&pair.key, TargetUnion::Version(pair.version - 1)),
        ]
    }
}

/// Comparisons that hold after the newest of `revisions`, and not before it.
fn all_applied<'a>(revisions: impl Iterator<Item = &'a [ImportedChange]>) -> Option<Vec<Compare>> {
    let (mut guard, mut deleted) = (Vec::new(), BTreeSet::new());
    // A key that the newest revision deletes. Its absence is proof only if the target is known to have
    // created it.
    let mut absent: Option<&Bytes> = None;
    for changes in revisions {
        for change in changes.iter().rev() {
            if change.deleted {
                deleted.insert(&change.pair.key);
            } else if !deleted.contains(&change.pair.key) {
                guard.push(written(change));
                return Some(guard);
            }
        }
        let key = *absent.get_or_insert_with(|| {
            guard.push(equal(&changes[0].pair.key, TargetUnion::Version(0)));
            &changes[0].pair.key
        });
        if changes.iter().any(|it| it.pair.key == key && it.pair.create_revision == it.revision.main) {
            return None;
        }
    }
    Some(guard)
}

fn equal(key: &Bytes, value: TargetUnion) -> Compare {
    compare(key, CompareResult::Equal, value)
}

fn compare(key: &Bytes, result: CompareResult, value: TargetUnion) -> Compare {
    let target = match value {
        TargetUnion::Version(_) => CompareTarget::Version,
        TargetUnion::CreateRevision(_) => CompareTarget::Create,
        TargetUnion::ModRevision(_) => CompareTarget::Mod,
        TargetUnion::Value(_) => CompareTarget::Value,
        TargetUnion::Lease(_) => CompareTarget::Lease,
    };
    let (result, target, target_union) = (result as i32, target as i32, Some(value));
    Compare { key: key.clone(), result, target, target_union, range_end: Bytes::new() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use raft::request::KeyValue;

    use super::*;

    type State = BTreeMap<Bytes, KeyValue>;

    fn holds(guard: &[Compare], state: &State) -> bool {
        guard.iter().all(|compare| {
            let pair = state.get(&compare.key).cloned().unwrap_or_default();
            let order = match compare.target_union {
                Some(TargetUnion::Version(version)) => pair.version.cmp(&version),
                Some(TargetUnion::CreateRevision(revision)) => pair.create_revision.cmp(&revision),
                Some(TargetUnion::ModRevision(revision)) => pair.mod_revision.cmp(&revision),
                _ => unreachable!("no guard compares values or leases"),
            };
            match compare.result() {
                CompareResult::Equal => order.is_eq(),
                CompareResult::Greater => order.is_gt(),
                CompareResult::Less => order.is_lt(),
                CompareResult::NotEqual => order.is_ne(),
            }
        })
    }

    /// Revisions from 1 on, and the state before each and after the last.
    fn history(random: &mut fastrand::Rng) -> (Vec<Vec<ImportedChange>>, Vec<State>) {
        let (mut revisions, mut states) = (Vec::new(), vec![State::new()]);
        for main in 1..=12 {
            let (mut state, mut keys) =
                (states[states.len() - 1].clone(), ["a", "b", "c", "d"].map(Bytes::from));
            random.shuffle(&mut keys);
            let count = random.usize(1..=2);
            let changes = keys.into_iter().take(count).zip(0..).map(|(key, sub)| {
                let old = state.remove(&key);
                let deleted = old.is_some() && random.bool();
                let mut pair = KeyValue { key: key.clone(), ..KeyValue::default() };
                if !deleted {
                    let (create_revision, version) =
                        old.map_or((main, 1), |it| (it.create_revision, it.version + 1));
                    pair = KeyValue { create_revision, version, mod_revision: main, ..pair };
                    state.insert(key, pair.clone());
                }
                ImportedChange { revision: engine::Revision { main, sub }, pair, deleted }
            });
            revisions.push(changes.collect());
            states.push(state);
        }
        (revisions, states)
    }

    #[test]
    fn a_guard_holds_only_at_the_revision_before_its_own() {
        let (mut guarded, mut waits) = (0, 0);
        for seed in 0..300 {
            let (revisions, states) = history(&mut fastrand::Rng::with_seed(seed));
            for (index, changes) in revisions.iter().enumerate() {
                for confirmed in 0..=index {
                    let unconfirmed = revisions[confirmed..index].iter().rev().map(Vec::as_slice);
                    let Some(guard) = guard(changes, unconfirmed) else {
                        assert!(confirmed < index, "seed {seed}: nothing to wait for");
                        waits += 1;
                        continue;
                    };
                    guarded += 1;
                    // The exception in the module documentation: a creation may apply again after a deletion.
                    let last = if changes[0].pair.version == 1 { index + 1 } else { revisions.len() };
                    for (at, state) in states.iter().enumerate().take(last + 1).skip(confirmed) {
                        assert_eq!(holds(&guard, state), at == index, "seed {seed}: {index} at {at}");
                    }
                }
            }
        }
        assert!(waits * 5 < guarded, "{waits} waits, {guarded} guards");
    }
}
