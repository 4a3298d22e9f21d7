//! Warns of likely mistakes in a new admission policy, and compares each quota's usage with its limits.

use raft::policy::{Class, Method, Policy, Quota};

use crate::commands::document::text::quoted;
use crate::protocol::pb::keelsonpb::QuotaUsage;

/// The key prefix of Kubernetes' node heartbeats and leader elections.
const LEASES: &str = "/registry/leases/";

/// A quota with its usage.
#[derive(Clone, Copy)]
pub(super) struct Usage<'a> {
    pub(super) quota: &'a Quota,
    pub(super) counted: &'a QuotaUsage,
}

impl<'a> Usage<'a> {
    /// Pairs the quotas of `policy` with the usage that the server reported for them, which has the same
    /// order.
    pub(super) fn of_each(policy: &'a Policy, counted: &'a [QuotaUsage]) -> impl Iterator<Item = Usage<'a>> {
        policy.quotas.iter().zip(counted).map(|(quota, counted)| Usage { quota, counted })
    }

    /// The quota's state, as the usage table shows it.
    pub(super) fn state(self) -> &'static str {
        if self.limits("hard").any(|(_, limit, used)| used >= limit) {
            "full"
        } else if !self.counted.exact {
            "counting"
        } else if self.limits("soft").any(|(_, limit, used)| used > limit) {
            "soft-exceeded"
        } else {
            "ok"
        }
    }

    /// Returns `(unit, limit, used)` for each of the quota's limits of this `kind`, which is `soft` or
    /// `hard`.
    fn limits(self, kind: &str) -> impl Iterator<Item = (&'static str, u64, u64)> {
        let Usage { quota, counted } = self;
        let (bytes, keys) = if kind == "hard" {
            (quota.hard_bytes, quota.hard_keys)
        } else {
            (quota.soft_bytes, quota.soft_keys)
        };
        let limits = [("bytes", bytes, counted.bytes), ("keys", keys, counted.keys)];
        limits.into_iter().filter_map(|(unit, limit, used)| Some((unit, limit?, used)))
    }
}

/// Warnings about settings in `policy` that are valid, but may not be intended.
pub(super) fn warnings(policy: &Policy, counted: &[QuotaUsage]) -> Vec<String> {
    let mut warnings = Vec::new();
    for usage in Usage::of_each(policy, counted) {
        let prefix = quoted(&usage.quota.prefix);
        for (kind, effect) in [("hard", "; writes that grow it are rejected"), ("soft", "")] {
            for (unit, limit, used) in usage.limits(kind).filter(|(_, limit, used)| used > limit) {
                warnings.push(format!(
                    "{prefix} already holds {used} {unit}, above its {kind} limit of {limit}{effect}"
                ));
            }
        }
        if !usage.counted.exact {
            warnings.push(format!("the usage of {prefix} is not known yet; check `keelson policy usage`"));
        }
    }
    if !protects_heartbeats(policy) {
        warnings.push(format!(
            "no rule puts writes to {LEASES} in class system, so Kubernetes heartbeats get neither priority nor the \
             reserve; `rules` replaces the default rules, so copy the ones that you need"
        ));
    }
    let limited = policy
        .rate_limits
        .iter()
        .filter(|limit| limit.user.is_none())
        .filter_map(|limit| limit.prefix.as_ref());
    let capped = policy.quotas.iter().filter(|quota| quota.hard_bytes.or(quota.hard_keys).is_some());
    for prefix in
        limited.chain(capped.map(|quota| &quota.prefix)).filter(|prefix| LEASES.starts_with(*prefix))
    {
        warnings.push(format!(
            "the limit on {} can also reject Kubernetes heartbeats, under {LEASES}",
            quoted(prefix)
        ));
    }
    let mut users = policy.rules.iter().flat_map(|rule| &rule.users);
    if users.any(String::is_empty) || policy.rate_limits.iter().any(|limit| limit.user.as_deref() == Some(""))
    {
        warnings.push("the user \"\" matches no request; to match all users, remove the field".to_owned());
    }
    let of_rules = policy.rules.iter().flat_map(|rule| rule.prefixes.iter().chain(&rule.users));
    let of_limits = policy.rate_limits.iter().flat_map(|limit| limit.prefix.iter().chain(&limit.user));
    for name in of_rules.chain(of_limits).chain(policy.quotas.iter().map(|quota| &quota.prefix)) {
        if name.ends_with('*') || name.starts_with(['“', '‘', '„']) || name.trim() != name {
            warnings.push(format!(
                "{} is matched literally, including any `*`, curly quote or space",
                quoted(name)
            ));
        }
    }
    warnings
}

/// Whether writes to [`LEASES`] get the class `system`, for at least one user.
fn protects_heartbeats(policy: &Policy) -> bool {
    let (key, end) = crate::client::interval(LEASES.as_bytes());
    let users = policy.rules.iter().filter(|rule| rule.class == Class::System).flat_map(|rule| &rule.users);
    let is_system = |user| policy.classify(Method::Write, &[(&key, &end)], user).0 == Class::System;
    users.map(|user| Some(user.as_str())).chain([None]).any(is_system)
}

#[cfg(test)]
mod tests {
    use super::super::file::parse;
    use super::*;
    use crate::commands::document::text::changes;

    #[test]
    fn likely_mistakes_get_a_warning() {
        for (text, want) in [
            ("{}", None),
            ("rules: [{class: system, users: [apiserver]}]", None),
            ("rules: [{class: system, prefixes: [/registry/]}]", None),
            ("rules: [{class: bulk, users: [batch]}]", Some("no rule puts writes to /registry/leases/")),
            ("rate_limits: [{user: '', requests_per_second: 1}]", Some("the user \"\" matches no request")),
            ("quotas: [{prefix: /registry/, soft_keys: 1}]", None),
            ("quotas: [{prefix: /registry/, hard_keys: 1}]", Some("the limit on \"/registry/\" can also")),
            ("rate_limits: [{prefix: '', requests_per_second: 1}]", Some("the limit on \"\" can also")),
            ("quotas: [{prefix: /a/*, hard_keys: 1}]", Some("\"/a/*\" is matched literally")),
            ("quotas: [{prefix: “/a/”, hard_keys: 1}]", Some("\"“/a/”\" is matched literally")),
        ] {
            let warnings = warnings(&parse(text).unwrap(), &[]);
            assert_eq!(warnings.len(), usize::from(want.is_some()), "{text}: {warnings:?}");
            assert!(want.is_none_or(|want| warnings[0].starts_with(want)), "{text}: {warnings:?}");
        }
    }

    #[test]
    fn only_the_order_of_rules_is_a_change() {
        let between = |old, new| changes(&parse(old).unwrap(), &parse(new).unwrap());
        assert!(
            between("quotas: [{prefix: a}, {prefix: b}]", "quotas: [{prefix: b}, {prefix: a}]").is_empty()
        );
        let (old, new) = (
            "rules: [{class: bulk, users: [a]}, {class: lists, methods: [get]}]",
            "rules: [{class: lists, methods: [get]}, {class: bulk, users: [a]}]",
        );
        assert_eq!(between(old, new).len(), 4);
    }
}
