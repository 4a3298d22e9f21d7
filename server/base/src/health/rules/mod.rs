//! The rules, each a pure function from a cluster's facts to findings. `members` covers availability, `storage`
//! space and disks, `load` the clients, and `maintenance` certificates, configuration and background work.

mod load;
pub(super) mod maintenance;
pub(super) mod members;
mod storage;

use serde::Serialize;
use sorted::DynSort as _;

use super::{Cluster, GapKind, Member};
pub use storage::needs_space;

/// In the order in which findings of one severity are listed: causes before their effects.
const RULES: [fn(&Cluster) -> Vec<Finding>; 22] = [
    members::quorums,
    members::conditions,
    members::broken_links,
    members::learners,
    members::elections,
    storage::alarms,
    storage::corruption,
    storage::disks,
    storage::quotas,
    storage::prefix_quotas,
    storage::history,
    storage::syncs,
    load::rejections,
    load::watchers,
    maintenance::certificate_expiry,
    maintenance::peer_certificates,
    maintenance::clocks,
    maintenance::configuration,
    maintenance::backups,
    maintenance::standbys,
    maintenance::moves,
    gaps,
];

/// The value is the exit code of a monitoring plugin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Warning = 1,
    Critical = 2,
}

/// Something that is wrong, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub severity: Severity,
    /// The kind of finding, which scripts can rely on.
    pub name: &'static str,
    /// The members that it is about; none for the whole cluster.
    pub members: Vec<String>,
    pub evidence: String,
    /// The next step. Its commands name members by ID, since a name could be taken for shell syntax.
    pub advice: String,
    /// The manual's page.
    pub manual: String,
}

/// What is wrong with the cluster, worst first.
#[must_use]
pub fn findings(cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::from_iter(RULES.iter().flat_map(|rule| rule(cluster)));
    findings.dyn_sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    findings
}

impl Finding {
    fn new(severity: Severity, name: &'static str, members: &[&Member], evidence: &str) -> Finding {
        let members = members.iter().map(|member| member.label()).collect();
        Finding {
            severity,
            name,
            members,
            evidence: plain(evidence),
            advice: String::new(),
            manual: String::new(),
        }
    }

    /// Adds the next step, and a page under `docs/operate`.
    fn advise(self, advice: &str, page: &str) -> Finding {
        Finding { advice: advice.to_owned(), manual: format!("docs/operate/{page}"), ..self }
    }
}

fn gaps(cluster: &Cluster) -> Vec<Finding> {
    let finding = |gap: &super::Gap| {
        let member = Vec::from_iter(gap.member.and_then(|id| cluster.member(id)));
        let advice = match gap.kind {
            GapKind::Endpoint => "Check --endpoints, and that this host reaches them.",
            GapKind::Login => {
                "Log in as a user with the role root. Without a quorum, that takes a client certificate."
            }
            GapKind::Space => "Run `keelson du`.",
        };
        Finding::new(Severity::Warning, "not-examined", &member, &gap.reason)
            .advise(advice, "troubleshooting.md#access")
    };
    cluster.gaps.iter().map(finding).collect()
}

/// Replaces control characters, since `text` can quote what a member or a client sent.
pub(super) fn plain(text: &str) -> String {
    text.replace(char::is_control, "?")
}

fn labels(members: &[&Member]) -> String {
    Vec::from_iter(members.iter().map(|member| member.label())).join(", ")
}

/// A size that a metric gave.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is a number of bytes")]
fn size(bytes: f64) -> String {
    crate::util::units::bytes(bytes as u64)
}
