//! Finds the Kubernetes objects that have gone again after a restore.

use std::collections::HashSet;

use bytes::Bytes;

use super::changes::{Action, Step};
use super::comparison::Comparison;
use super::view::{Lookup, View};
use super::write::Outcome;
use crate::backup::Result;
use crate::kube::Object;

/// Returns the keys of restored objects that are now missing, terminating, or were created again after
/// `revision`, at which the restore's writes were complete.
///
/// Covers the written objects, and the dependents of recreated ones that had not been deleted yet. Objects
/// with an etcd lease, such as Events, expire by design.
pub(super) async fn gone_again(
    comparison: &Comparison,
    outcome: &Outcome,
    now: &View<'_>,
    revision: i64,
) -> Result<Vec<Bytes>> {
    let recreated: HashSet<_> = (comparison.writes.iter().filter(|step| step.recreates()))
        .filter_map(|step| Some(&step.object.as_ref()?.uid))
        .collect();
    let is_survivor = |step: &&Step| {
        let mut owners = step.object.iter().flat_map(|it| &it.owner_references);
        step.action == Action::Unchanged && owners.any(|it| recreated.contains(&it.uid))
    };
    let conflicts: HashSet<_> = outcome.conflicts.iter().collect();
    let mut steps: Vec<_> = (comparison.writes.iter().chain(comparison.kept.iter().filter(is_survivor)))
        .filter(|step| step.is_lasting_object() && !conflicts.contains(step.change.key()))
        .filter(|step| !step.object.as_ref().is_some_and(Object::is_terminating))
        .collect();
    steps.sort_by_key(|step| step.change.key());
    let (mut present, mut gone) = (Lookup::new(now, &comparison.ranges), Vec::new());
    for step in steps {
        let is_there = present.get(step.change.key()).await?.is_some_and(|pair| {
            match Object::parse(&pair.value).zip(step.object.as_ref()) {
                Some((live, restored)) => live.uid == restored.uid && !live.is_terminating(),
                None => pair.create_revision <= revision,
            }
        });
        gone.extend((!is_there).then(|| step.change.key().clone()));
    }
    Ok(gone)
}
