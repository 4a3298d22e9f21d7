//! Orders the writes of a restore so that running Kubernetes controllers do not undo it. Keys that are not
//! Kubernetes objects stay in key order.
//!
//! INVARIANTS
//! * An owner is written before its dependents, which the garbage collector would otherwise delete.
//! * A Namespace is written after the objects in it, except those that have it as their owner. While the
//!   Namespace is missing, kube-apiserver rejects creations in it, so no controller can recreate an object
//!   under the same name with a new UID.
//!
//! Controllers that keep running watch each resource separately, and may see writes out of order. So the
//! restore [waits](Step::waits) for them in two places: before a Namespace, and before an object whose owner
//! has an owner itself, such as a Pod of a Deployment's ReplicaSet. That only makes harm less likely: the
//! garbage collector is safe only after a restart, for which see `controllers`.

use std::collections::{HashMap, HashSet};

use super::changes::Step;
use crate::kube::{DEFINITIONS, Layout};

/// The stages of a restore, in write order. They cover the dependencies that are not owner references.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// CRDs and ServiceAccounts. Custom resources need their definition, and a token Secret is deleted
    /// without its ServiceAccount.
    Prerequisites,
    Objects,
    /// Objects that cannot be decoded. Their owners are unknown, but most likely among the readable objects.
    Opaque,
    Pods,
    /// The endpoints of Services. They follow Pods, since controllers remove the addresses of missing Pods.
    Endpoints,
    Namespaces,
}

/// Sorts `steps` from key order into write order, and marks those that must wait for controllers.
pub(super) fn arrange(steps: Vec<Step>, layout: &Layout) -> Vec<Step> {
    let ranks = ranks(&steps, layout);
    let mut ranked: Vec<_> = ranks.into_iter().zip(steps).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    // What was recreated since the last wait: the UIDs of dependents, and whether any object but a Namespace.
    let (mut dependents, mut has_content) = (HashSet::new(), false);
    for (_, step) in ranked.iter_mut().filter(|(_, step)| step.recreates()) {
        let Some(object) = &step.object else { continue };
        let (owners, is_namespace) = (&object.owner_references, layout.is_namespace(step.change.key()));
        step.waits = (is_namespace && has_content) || owners.iter().any(|it| dependents.contains(&it.uid));
        if step.waits {
            (dependents, has_content) = (HashSet::new(), false);
        }
        has_content |= !is_namespace;
        dependents.extend((!owners.is_empty()).then(|| object.uid.clone()));
    }
    ranked.into_iter().map(|(_, step)| step).collect()
}

/// The rank of each step: its stage, and its depth within the stage. Every step ranks after its owners. An
/// ownership cycle is broken at one reference.
fn ranks(steps: &[Step], layout: &Layout) -> Vec<(Stage, usize)> {
    let by_uid: HashMap<&str, usize> =
        steps.iter().enumerate().filter_map(|(at, step)| Some((&*step.object.as_ref()?.uid, at))).collect();
    let owners = |at: usize| {
        let references = steps[at].object.iter().flat_map(|object| &object.owner_references);
        references.filter_map(|owner| by_uid.get(&*owner.uid).copied())
    };
    let mut ranks: Vec<_> = steps.iter().map(|step| (stage(step, layout), 0)).collect();
    let mut is_visited = vec![false; steps.len()];
    let mut stack: Vec<_> = (0..steps.len()).map(|at| (at, false)).collect();
    while let Some((at, are_owners_ranked)) = stack.pop() {
        if are_owners_ranked {
            ranks[at] =
                owners(at).map(|owner| (ranks[owner].0, ranks[owner].1 + 1)).fold(ranks[at], Ord::max);
        } else if !std::mem::replace(&mut is_visited[at], true) {
            stack.push((at, true));
            stack.extend(owners(at).map(|owner| (owner, false)));
        }
    }
    ranks
}

fn stage(step: &Step, layout: &Layout) -> Stage {
    match layout.resource(step.change.key()) {
        _ if step.object.is_none() && !step.is_opaque => Stage::Objects,
        Some(DEFINITIONS | "serviceaccounts") => Stage::Prerequisites,
        Some("pods") => Stage::Pods,
        Some("services/endpoints" | "endpointslices") => Stage::Endpoints,
        Some("namespaces") => Stage::Namespaces,
        _ if step.is_opaque => Stage::Opaque,
        _ => Stage::Objects,
    }
}
