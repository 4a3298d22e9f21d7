//! Finds disruption budgets that will block drains, workloads that a drain may take down, and invalid
//! policies and migrations, in a cluster or in manifests.

use jiff::Timestamp;
use serde::Serialize;

use crate::api::{NodeMigration, NodePolicy};
use crate::cluster::{Cluster, Needs, Pdb, Workload};
use crate::eviction::Evictions;
use crate::pdb::{Judged, Standing};
use crate::plan::{due, lifetime};
use crate::{desired, window};

/// A configuration problem and its remedy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    /// The problem's severity.
    pub severity: Severity,
    /// The object to change, as `Kind namespace/name`.
    pub object: String,
    /// A description of the problem.
    pub problem: String,
    /// The suggested fix.
    pub remedy: String,
}

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Severity {
    /// Nodes with these pods can't be drained.
    Blocks,
    /// Drains work, but may cause an outage.
    Risks,
}

/// All findings, the worst first.
#[must_use]
pub fn lint(cluster: &Cluster, now: Timestamp) -> Vec<Finding> {
    let evictions = Evictions::new(cluster, now);
    // Manifests alone don't have the pods that other controllers will make.
    let knows_pods = !cluster.pods.is_empty();
    let mut findings: Vec<Finding> =
        evictions.all().filter(|judged| judged.selects_any || knows_pods).filter_map(pdb).collect();
    findings.extend(doubly_guarded(cluster, &evictions));
    findings.extend(cluster.workloads.iter().filter_map(|workload| unguarded(workload, cluster)));
    findings.extend(cluster.policies.iter().flat_map(|it| policy(it, now)).map(|(_, finding)| finding));
    findings.extend(
        cluster.migrations.iter().filter(|it| !due::is_over(it)).flat_map(|it| migration(it, cluster)),
    );
    findings.sort();
    findings
}

/// Finds mistakes in a policy that its schema cannot reject, the worst first. Each comes with the `reason` to
/// set on the policy's `Valid` condition.
pub(crate) fn policy(policy: &NodePolicy, now: Timestamp) -> Vec<(&'static str, Finding)> {
    let finding = |severity, problem: String, remedy: &str| Finding {
        severity,
        object: format!("NodePolicy {}", policy.metadata.name.as_deref().unwrap_or_default()),
        problem,
        remedy: remedy.to_owned(),
    };
    let mut findings = Vec::new();
    if let Err(error) = window::at(&policy.spec.windows, now) {
        let problem = format!("has an invalid window: {error}");
        findings.push(("InvalidWindow", finding(Severity::Blocks, problem, "correct or remove the window")));
    }
    for window in policy.spec.windows.iter().filter(|window| window.duration.duration().is_zero()) {
        let problem = format!("has the window {:?}, which lasts for no time", window.schedule);
        findings.push(("EmptyWindow", finding(Severity::Risks, problem, "give it a duration")));
    }
    if let Some(conflict) = lifetime::conflict(&policy.spec) {
        let problem = format!("has conflicting settings: {conflict}");
        let remedy = "lower deadline.after or lifetime.startAfter";
        findings.push(("LifetimeConflict", finding(Severity::Risks, problem, remedy)));
    }
    findings
}

/// Mistakes that keep a migration from replacing nodes.
pub(crate) fn migration(migration: &NodeMigration, cluster: &Cluster) -> Vec<Finding> {
    let finding = |problem: String, remedy: &str| Finding {
        severity: Severity::Blocks,
        object: format!("NodeMigration {}", migration.metadata.name.as_deref().unwrap_or_default()),
        problem,
        remedy: remedy.to_owned(),
    };
    let errors = migration.spec.desired.iter().filter_map(|it| desired::validate(it).err());
    let invalid =
        errors.map(|error| finding(format!("has an invalid requirement: {error}"), "correct spec.desired"));
    // Manifests alone, which have no nodes, need not have the policy either.
    let missing = migration.spec.policy.iter().filter(|name| {
        !cluster.nodes.is_empty()
            && !cluster.policies.iter().any(|policy| policy.metadata.name.as_ref() == Some(*name))
    });
    let missing = missing.map(|name| {
        finding(format!("names the NodePolicy {name:?}, which does not exist"), "correct spec.policy")
    });
    invalid.chain(missing).collect()
}

fn pdb(judged: &Judged<'_>) -> Option<Finding> {
    let (severity, problem) = match judged.selects_any {
        true => (Severity::Blocks, judged.reason.as_str()),
        false => (Severity::Risks, "selects no pods"),
    };
    let remedy = match (judged.standing, judged.pdb.needs) {
        _ if !judged.selects_any => "compare its selector with the labels of the pods that it is meant for",
        (Standing::Allows | Standing::Waiting | Standing::Stuck, _) => return None,
        (Standing::Never, _) if judged.sums.expected <= 1 => {
            "run two replicas, or delete the budget: one pod alone cannot go and stay"
        }
        (Standing::Never, Needs::MinAvailable(_)) => "replace minAvailable by maxUnavailable: 1",
        (Standing::Never, Needs::MaxUnavailable(_)) => "set maxUnavailable: 1",
        _ if judged.pdb.sync_failed.as_deref() == Some(Pdb::UNSET) => "set maxUnavailable: 1",
        (Standing::Misconfigured, _) => {
            "select only pods of one kind of controller, or use minAvailable with a number"
        }
    };
    let object = format!("PodDisruptionBudget {}", judged.pdb.id());
    Some(Finding { severity, object, problem: problem.to_owned(), remedy: remedy.to_owned() })
}

/// Reports pods that several PDBs select, with one finding per combination of PDBs.
fn doubly_guarded(cluster: &Cluster, evictions: &Evictions<'_>) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    let by_pods = cluster.pods.iter().map(|pod| evictions.selecting(pod));
    let by_workloads = cluster.workloads.iter().map(|workload| {
        evictions.all().filter(|judged| judged.pdb.selects_pods_of(workload)).collect::<Vec<_>>()
    });
    for judged in by_pods.chain(by_workloads).filter(|judged| judged.len() > 1) {
        let ids: Vec<String> = judged.iter().map(|judged| judged.pdb.id()).collect();
        let finding = Finding {
            severity: Severity::Blocks,
            object: format!("PodDisruptionBudget {}", ids[0]),
            problem: format!(
                "selects pods that {} selects too: no eviction is allowed then",
                ids[1..].join(", ")
            ),
            remedy: "keep one of them".to_owned(),
        };
        if !findings.contains(&finding) {
            findings.push(finding);
        }
    }
    findings
}

/// Reports a replicated workload without a PDB, whose replicas could all be evicted at once.
fn unguarded(workload: &Workload, cluster: &Cluster) -> Option<Finding> {
    if workload.replicas < 2 || cluster.pdbs.iter().any(|pdb| pdb.selects_pods_of(workload)) {
        return None;
    }
    Some(Finding {
        severity: Severity::Risks,
        object: format!("{} {}/{}", workload.kind, workload.namespace, workload.name),
        problem: format!("has {} replicas, and no PodDisruptionBudget", workload.replicas),
        remedy: "add one with maxUnavailable: 1, or several drains may take all replicas at once".to_owned(),
    })
}
