//! Validates an admission policy, and rejects one that contradicts itself or exceeds a limit, with the
//! reason.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::policy::{
    CONDITIONS_MAX, Class, Method, POLICY_BYTES_MAX, Policy, QUOTAS_MAX, Quota, RULES_MAX, RateLimit, Rule,
    WEIGHT_MAX,
};

/// The range of `write_window_bytes` and `queue_bytes`.
const SIZES: RangeInclusive<u64> = 64 << 10..=1 << 30;

impl Policy {
    /// Checks that the policy can be used. Rules, rate limits and quotas are numbered from 1 in the message.
    ///
    /// # Errors
    /// The first fault, and how to correct it.
    pub fn check(&self) -> Result<(), String> {
        at_most("rules", self.rules.len(), RULES_MAX)?;
        at_most("rate limits", self.rate_limits.len(), RULES_MAX)?;
        at_most("quotas", self.quotas.len(), QUOTAS_MAX)?;
        at_most("bytes of JSON", serde_json::to_vec(self).expect("plain data").len(), POLICY_BYTES_MAX)?;
        if let Some(class) =
            Class::ALL.into_iter().find(|class| !(1..=WEIGHT_MAX).contains(&self.weights.of(*class)))
        {
            return Err(format!(
                "the weight of class {class} is {}; use 1 to {WEIGHT_MAX}, since no class may starve, and a rate limit to hold clients back",
                self.weights.of(class)
            ));
        }
        for (name, bytes) in
            [("write_window_bytes", self.write_window_bytes), ("queue_bytes", self.queue_bytes)]
        {
            if !SIZES.contains(&bytes) {
                return Err(format!(
                    "{name} is {bytes}; use {} (64 KiB) to {} (1 GiB)",
                    SIZES.start(),
                    SIZES.end()
                ));
            }
        }
        if self.reserve_percent > 100 {
            return Err(format!("reserve_percent is {}; use 0 to 100", self.reserve_percent));
        }
        for (index, rule) in self.rules.iter().enumerate() {
            check_rule(rule, &self.rules[..index]).map_err(|fault| format!("rule {}: {fault}", index + 1))?;
        }
        for (index, limit) in self.rate_limits.iter().enumerate() {
            check_rate_limit(limit).map_err(|fault| format!("rate limit {}: {fault}", index + 1))?;
        }
        let mut prefixes = BTreeSet::new();
        for (index, quota) in self.quotas.iter().enumerate() {
            let fault = if prefixes.insert(&quota.prefix) {
                check_quota(quota)
            } else {
                Err("an earlier quota has the same prefix; merge the two".to_owned())
            };
            fault.map_err(|fault| format!("quota {} ({:?}): {fault}", index + 1, quota.prefix))?;
        }
        Ok(())
    }
}

fn at_most(what: &str, count: usize, limit: usize) -> Result<(), String> {
    if count > limit { Err(format!("{count} {what}; the limit is {limit}")) } else { Ok(()) }
}

fn check_rule(rule: &Rule, earlier: &[Rule]) -> Result<(), String> {
    at_most("methods", rule.methods.len(), CONDITIONS_MAX)?;
    at_most("prefixes", rule.prefixes.len(), CONDITIONS_MAX)?;
    at_most("users", rule.users.len(), CONDITIONS_MAX)?;
    let has_keys = |method: &Method| matches!(method, Method::Get | Method::List | Method::Write);
    if !rule.prefixes.is_empty() && !rule.methods.iter().all(has_keys) {
        return Err("only the methods get, list and write are matched by prefix; give the others a rule without prefixes".to_owned());
    }
    if rule.kubernetes.is_some() && !rule.methods.iter().all(|it| matches!(it, Method::Get | Method::Write)) {
        return Err("`kubernetes` matches only the methods get and write; give the others a rule without it"
            .to_owned());
    }
    match earlier.iter().position(|earlier| covers(earlier, rule)) {
        Some(index) => Err(format!(
            "it can never match, since rule {} matches all its requests first; move it up or remove it",
            index + 1
        )),
        None => Ok(()),
    }
}

/// Whether `wide` matches every request that `narrow` does.
fn covers(wide: &Rule, narrow: &Rule) -> bool {
    fn all<T>(wide: &[T], narrow: &[T], covers: impl Fn(&T, &T) -> bool) -> bool {
        wide.is_empty()
            || !narrow.is_empty() && narrow.iter().all(|narrow| wide.iter().any(|wide| covers(wide, narrow)))
    }
    all(&wide.methods, &narrow.methods, Method::eq)
        && all(&wide.users, &narrow.users, String::eq)
        && all(wide.kubernetes.as_slice(), narrow.kubernetes.as_slice(), PartialEq::eq)
        && all(&wide.prefixes, &narrow.prefixes, |wide, narrow| narrow.starts_with(wide))
}

fn check_rate_limit(limit: &RateLimit) -> Result<(), String> {
    if limit.user.is_none() && limit.prefix.is_none() {
        return Err("it names neither a user nor a prefix; for all keys use the prefix \"\"".to_owned());
    }
    if limit.requests_per_second == 0 || limit.burst == Some(0) {
        return Err(
            "requests_per_second and burst must be at least 1; to deny access, revoke the permission"
                .to_owned(),
        );
    }
    Ok(())
}

fn check_quota(quota: &Quota) -> Result<(), String> {
    let pairs = [("bytes", quota.soft_bytes, quota.hard_bytes), ("keys", quota.soft_keys, quota.hard_keys)];
    for (unit, soft, hard) in pairs {
        if let Some((soft, hard)) = soft.zip(hard).filter(|(soft, hard)| soft > hard) {
            return Err(format!(
                "soft_{unit} ({soft}) is above hard_{unit} ({hard}), so it would never warn; lower it"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_faulty_policy_is_rejected_with_its_reason() {
        for (json, want) in [
            ("{}", ""),
            (r#"{"rules":[]}"#, ""),
            (r#"{"rules":[{"class":"bulk","prefixes":["a/b"]},{"class":"system","prefixes":["a/"]}]}"#, ""),
            (r#"{"quotas":[{"prefix":"a/"},{"prefix":"a/b","hard_keys":0}]}"#, ""),
            (r#"{"weights":{"lists":0}}"#, "the weight of class lists is 0"),
            (r#"{"write_window_bytes":1}"#, "write_window_bytes is 1"),
            (r#"{"reserve_percent":101}"#, "reserve_percent is 101"),
            (
                r#"{"rules":[{"class":"system","prefixes":["a/"]},{"class":"bulk","prefixes":["a/b"]}]}"#,
                "rule 2: it can never match, since rule 1",
            ),
            (
                r#"{"rules":[{"class":"bulk"},{"class":"system","users":["root"]}]}"#,
                "rule 2: it can never match",
            ),
            (
                r#"{"rules":[{"class":"bulk","methods":["lease"],"prefixes":["a"]}]}"#,
                "rule 1: only the methods",
            ),
            (
                r#"{"rules":[{"class":"bulk","methods":["list"],"kubernetes":"events"}]}"#,
                "rule 1: `kubernetes`",
            ),
            (r#"{"rules":[{"class":"bulk","kubernetes":"events"},{"class":"system"}]}"#, ""),
            (r#"{"rate_limits":[{"requests_per_second":5}]}"#, "rate limit 1: it names neither"),
            (
                r#"{"rate_limits":[{"user":"u","requests_per_second":0}]}"#,
                "rate limit 1: requests_per_second",
            ),
            (r#"{"quotas":[{"prefix":"a"},{"prefix":"a"}]}"#, "quota 2 (\"a\"): an earlier quota"),
            (
                r#"{"quotas":[{"prefix":"a","soft_keys":2,"hard_keys":1}]}"#,
                "quota 1 (\"a\"): soft_keys (2) is above",
            ),
        ] {
            let fault = serde_json::from_str::<Policy>(json).expect(json).check().err().unwrap_or_default();
            assert!(fault.starts_with(want) && fault.is_empty() == want.is_empty(), "{json}: {fault}");
        }
    }
}
