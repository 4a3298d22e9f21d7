//! Validates certificate policies (RFC 5280, 6.1), which webpki ignores.
//!
//! Keelson requires no particular policy, so policies matter only if a CA sets `requireExplicitPolicy`. At
//! least one policy must then be valid for the entire path. To decide that, it is enough to track the set of
//! policies expected of the next certificate, so the RFC's policy tree is not built.

use std::collections::BTreeSet;

/// The object identifier of a policy, in DER.
type Policy = Vec<u8>;

const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// The policy-related extensions of one certificate.
#[derive(Debug, Clone, Default)]
pub(super) struct Policies {
    pub(super) asserted: BTreeSet<Policy>,
    /// Policy mappings, from the issuer's policy to the subject's.
    pub(super) mappings: Vec<(Policy, Policy)>,
    /// The number of certificates that may follow before `requireExplicitPolicy` applies. `inhibit_mapping`
    /// and `inhibit_any` are counted in the same way.
    pub(super) require_explicit: Option<u32>,
    pub(super) inhibit_mapping: Option<u32>,
    pub(super) inhibit_any: Option<u32>,
}

/// Whether a certification path passes policy validation. `intermediates` run from the root's child towards
/// the leaf, each with a flag for whether it is self-issued.
pub(super) fn are_valid<'a>(
    intermediates: impl Iterator<Item = (&'a Policies, bool)>,
    leaf: &'a Policies,
) -> bool {
    let mut expected = BTreeSet::from([ANY]);
    let (mut explicit, mut mapping, mut any) = (u32::MAX, u32::MAX, u32::MAX);
    for (policies, is_self_issued) in intermediates {
        let valid = policies.valid(&expected, any > 0 || is_self_issued);
        let mappings = policies.mappings.iter().map(|(from, to)| (from.as_slice(), to.as_slice()));
        if mapping > 0 && mappings.clone().any(|(from, to)| from == ANY || to == ANY) {
            return false;
        }
        let mapped: BTreeSet<&[u8]> = mappings.clone().map(|(from, _)| from).collect();
        expected = valid.difference(&mapped).copied().collect();
        if mapping > 0 {
            expected.extend(mappings.filter(|(from, _)| valid.contains(from)).map(|(_, to)| to));
        }
        let next = |left: u32, limit: Option<u32>| {
            left.saturating_sub(u32::from(!is_self_issued)).min(limit.unwrap_or(u32::MAX))
        };
        explicit = next(explicit, policies.require_explicit);
        mapping = next(mapping, policies.inhibit_mapping);
        any = next(any, policies.inhibit_any);
    }
    let is_required = explicit <= 1 || leaf.require_explicit == Some(0);
    !is_required || !leaf.valid(&expected, any > 0).is_empty()
}

impl Policies {
    /// The policies that remain valid after this certificate: those that it asserts and `expected` permits.
    /// With `allows_any`, asserting `anyPolicy` keeps all of `expected`.
    fn valid<'a>(&'a self, expected: &BTreeSet<&'a [u8]>, allows_any: bool) -> BTreeSet<&'a [u8]> {
        let named = self.asserted.iter().map(Vec::as_slice).filter(|policy| *policy != ANY);
        let mut valid: BTreeSet<_> =
            named.filter(|policy| expected.contains(policy) || expected.contains(ANY)).collect();
        if allows_any && self.asserted.contains(ANY) {
            valid.extend(expected);
        }
        valid
    }
}
