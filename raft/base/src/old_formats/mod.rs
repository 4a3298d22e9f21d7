//! The rules by which log entries from before cluster version 9 are applied. A member that replays such
//! entries must reach the state that the release which logged them has reached on other members.

use crate::types::FormatVersion;
use crate::types::policy::Policy;

/// Whether a state at `version` records where each term has ended.
pub(crate) fn records_term_ends(version: FormatVersion) -> bool {
    version.number() >= 6
}

/// The default admission policy at `version`. Before version 9, no rule had the condition `kubernetes`.
pub(crate) fn default_policy(version: FormatVersion) -> Policy {
    let mut policy = Policy::default();
    if version < FormatVersion::V9 {
        policy.rules.retain(|rule| rule.kubernetes.is_none());
    }
    policy
}
