//! The admission policy: the classes of requests, their weights, rate limits, and quotas by prefix. It is one
//! replicated setting.
//!
//! Its JSON form is what operators write and what the log holds. Every field is optional; one that is left
//! out has its default.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::kubernetes;

/// Maximum number of rules, and of rate limits, in a policy.
pub const RULES_MAX: usize = 256;
/// Maximum number of prefixes, and of users, in one rule.
pub const CONDITIONS_MAX: usize = 64;
/// Maximum number of quotas in a policy.
pub const QUOTAS_MAX: usize = 10_000;
/// Maximum size of a policy's JSON, in bytes.
pub const POLICY_BYTES_MAX: usize = 1024 * 1024;
/// The maximum weight of a request class.
pub const WEIGHT_MAX: u32 = 1000;
/// Maximum cost of a request that counts as [`Kubernetes::Heartbeats`], in bytes. Real ones have about 1 KiB.
const HEARTBEAT_BYTES_MAX: u64 = 8 << 10;

/// A priority class of requests, for admission control.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Class {
    /// The highest priority: requests that keep a control plane alive. Only this class may write into the
    /// reserve of a full store.
    System,
    /// The class of requests that no rule matches. Under the default policy: point reads and ordinary writes.
    Default,
    /// Kubernetes' events.
    Events,
    /// Lists, and watches that start in the past.
    Lists,
    /// Snapshots and hashes.
    Bulk,
}

/// The kinds of request that rules tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Method {
    /// A Range request for one key, or a read-only transaction with only such requests.
    Get,
    /// A Range request for a key range rather than one key, or a read-only transaction that reads or compares
    /// a key range.
    List,
    /// A put, a deletion, or a transaction that contains either.
    Write,
    /// The grant, renewal or revocation of a lease.
    Lease,
    /// A compaction.
    Compact,
    /// A watch that starts in the past, until it has caught up.
    Watch,
    /// A snapshot or a hash.
    Snapshot,
}

/// The admission policy: request classes and their weights, rate limits, and quotas by prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Policy {
    /// The classification rules. The first rule that matches a request gives its class; if none does, it is
    /// [`Class::Default`].
    pub rules: Vec<Rule>,
    /// The relative share of a busy member that each class gets.
    pub weights: Weights,
    /// The rate limits. A request is subject to all that match it.
    pub rate_limits: Vec<RateLimit>,
    /// The quotas by prefix. A key counts against every quota whose prefix it starts with.
    pub quotas: Vec<Quota>,
    /// Maximum bytes of writes that a member has in flight; further writes wait in the fair queue. While
    /// commits are slow, the window may grow up to 16 times, but not beyond 1/32 of `queue_bytes`.
    pub write_window_bytes: u64,
    /// Maximum bytes of queued writes per class on each member; further writes are shed.
    pub queue_bytes: u64,
    /// How far [`Class::System`] may write beyond the store's quota, in percent of it. 0 is etcd's behaviour.
    pub reserve_percent: u32,
}

/// Assigns a class to the requests that meet all its conditions. An empty list matches every request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// The class of the requests that match.
    pub class: Class,
    /// The request's method must be one of these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<Method>,
    /// The request must have keys, each within one of these prefixes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prefixes: Vec<String>,
    /// The caller must be one of these users. Callers have names only while authentication is on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
    /// The request must be of this kind, under any `--etcd-prefix` of one segment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<Kubernetes>,
}

/// The kinds of kube-apiserver's requests that a rule recognizes by the form of their keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kubernetes {
    /// A small request for one key: a node's or control plane's Lease, an API server's endpoint, or the key that
    /// its health check reads.
    Heartbeats,
    /// A request for Events by their keys.
    Events,
}

/// The weight of each class, from 1 to [`WEIGHT_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs, reason = "one for each class")]
pub struct Weights {
    pub system: u32,
    pub default: u32,
    pub events: u32,
    pub lists: u32,
    pub bulk: u32,
}

/// A token bucket on each member that limits gets, lists and writes by user, by key prefix, or by both.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RateLimit {
    /// If set, the limit applies only to this user's requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// If set, the limit applies only to requests with a key, or a whole range, within this prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The sustained rate.
    pub requests_per_second: u32,
    /// The token bucket's capacity, in requests; `requests_per_second` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<u32>,
}

impl RateLimit {
    /// Whether a request counts toward this limit. A range that reaches beyond the limit's prefix does not, or the
    /// tenant of that prefix could use up the rate of requests that cover all tenants.
    pub fn matches(&self, keys: &[Keys<'_>], user: Option<&str>) -> bool {
        self.user.as_deref().is_none_or(|name| Some(name) == user)
            && self
                .prefix
                .as_ref()
                .is_none_or(|prefix| keys.iter().any(|keys| lies_within(*keys, prefix.as_bytes())))
    }
}

/// Limits on the live keys with a prefix. A soft limit is logged and shown; a hard one rejects writes that
/// would grow beyond it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Quota {
    /// The key prefix that the quota covers; empty for all keys.
    pub prefix: String,
    /// Soft limit on the bytes of the keys and their newest values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub soft_bytes: Option<u64>,
    /// Hard limit on the bytes of the keys and their newest values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hard_bytes: Option<u64>,
    /// Soft limit on the number of keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub soft_keys: Option<u64>,
    /// Hard limit on the number of keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hard_keys: Option<u64>,
}

/// The live keys under a quota, as one member has applied them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuotaUsage {
    /// The quota whose usage is reported.
    pub quota: Quota,
    /// Bytes of the keys and their newest values.
    pub bytes: u64,
    /// Number of keys.
    pub keys: u64,
    /// `false` while a member is still counting, or the part in another replica set is unknown. The figures
    /// may then be too low.
    pub is_exact: bool,
}

/// The source of requests, for fairness within a class. Sources get equal shares of a class, and a source's
/// connections divide its share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Client {
    /// Identifies the host. An authenticated user counts as one source instead, across all hosts.
    pub host: u64,
    /// Identifies the connection.
    pub connection: u64,
}

/// The keys of one operation, as in a range request.
pub type Keys<'a> = (&'a [u8], &'a [u8]);

impl Class {
    /// All classes, starting with the highest priority.
    pub const ALL: [Class; 5] = [Class::System, Class::Default, Class::Events, Class::Lists, Class::Bulk];

    /// The class's name in a policy and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["system", "default", "events", "lists", "bulk"][self as usize]
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Default for Weights {
    fn default() -> Self {
        Weights { system: 64, default: 16, events: 8, lists: 4, bulk: 1 }
    }
}

impl Weights {
    /// The weight of a class.
    #[must_use]
    pub fn of(&self, class: Class) -> u32 {
        [self.system, self.default, self.events, self.lists, self.bulk][class as usize]
    }
}

impl Default for Policy {
    /// The default policy, which suits Kubernetes.
    fn default() -> Self {
        let rule = |class, methods: &[Method], prefixes: &[&str]| Rule {
            class,
            methods: methods.to_vec(),
            prefixes: prefixes.iter().map(|prefix| (*prefix).to_owned()).collect(),
            users: Vec::new(),
            kubernetes: None,
        };
        let heartbeats =
            ["/registry/leases/", "/registry/masterleases/", "/registry/health", "compact_rev_key"];
        Policy {
            rules: vec![
                rule(Class::System, &[Method::Lease, Method::Compact], &[]),
                rule(Class::System, &[Method::Get, Method::Write], &heartbeats),
                rule(Class::Lists, &[Method::List, Method::Watch], &[]),
                rule(Class::Bulk, &[Method::Snapshot], &[]),
                rule(Class::Events, &[], &["/registry/events/"]),
                Rule { kubernetes: Some(Kubernetes::Heartbeats), ..rule(Class::System, &[], &[]) },
                Rule { kubernetes: Some(Kubernetes::Events), ..rule(Class::Events, &[], &[]) },
            ],
            weights: Weights::default(),
            rate_limits: Vec::new(),
            quotas: Vec::new(),
            write_window_bytes: 2 << 20,
            // Three API servers have up to 600 writes of 1.5 MiB in flight.
            queue_bytes: 1 << 30,
            reserve_percent: 10,
        }
    }
}

impl Policy {
    /// The class of a small request, and the index of the rule that gives it.
    #[must_use]
    pub fn classify(&self, method: Method, keys: &[Keys<'_>], user: Option<&str>) -> (Class, Option<usize>) {
        self.classify_sized(method, keys, user, 0)
    }

    /// As [`Policy::classify`], for a request that costs `bytes`.
    pub fn classify_sized(
        &self,
        method: Method,
        keys: &[Keys<'_>],
        user: Option<&str>,
        bytes: u64,
    ) -> (Class, Option<usize>) {
        let index = self.rules.iter().position(|rule| rule.matches(method, keys, user, bytes));
        (index.map_or(Class::Default, |index| self.rules[index].class), index)
    }
}

impl Rule {
    fn matches(&self, method: Method, keys: &[Keys<'_>], user: Option<&str>, bytes: u64) -> bool {
        let is_within =
            |keys: &Keys<'_>| self.prefixes.iter().any(|prefix| lies_within(*keys, prefix.as_bytes()));
        (self.methods.is_empty() || self.methods.contains(&method))
            && (self.prefixes.is_empty() || !keys.is_empty() && keys.iter().all(is_within))
            && (self.users.is_empty() || self.users.iter().any(|name| Some(name.as_str()) == user))
            && self.kubernetes.is_none_or(|kind| kind.matches(method, keys, bytes))
    }
}

impl Kubernetes {
    fn matches(self, method: Method, keys: &[Keys<'_>], bytes: u64) -> bool {
        let Some(&(first, _)) = keys.first() else { return false };
        match self {
            // A tenant chooses its own keys, so it must not get priority for bulk data by naming them so.
            Kubernetes::Heartbeats => {
                (kubernetes::is_heartbeat(first)
                    || method == Method::Get && kubernetes::is_health_check(first))
                    && bytes <= HEARTBEAT_BYTES_MAX
                    && keys.iter().all(|(key, range_end)| *key == first && range_end.is_empty())
            }
            Kubernetes::Events => {
                keys.iter().all(|(key, range_end)| range_end.is_empty() && kubernetes::is_event(key))
            }
        }
    }
}

impl QuotaUsage {
    /// Whether the keys exceed a soft limit.
    #[must_use]
    pub fn exceeds_soft(&self) -> bool {
        self.quota.soft_bytes.is_some_and(|limit| self.bytes > limit)
            || self.quota.soft_keys.is_some_and(|limit| self.keys > limit)
    }
}

/// Whether every key of the range starts with `prefix`. A prefix is UTF-8, so its last byte is below 0xff.
fn lies_within((key, range_end): Keys<'_>, prefix: &[u8]) -> bool {
    let Some((last, head)) = prefix.split_last() else { return true };
    key.starts_with(prefix)
        && (range_end.is_empty()
            || range_end != [0]
                && (range_end.starts_with(prefix) || range_end.split_last() == Some((&(last + 1), head))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_rules_fit_kubernetes() {
        let lease = ("/registry/leases/kube-node-lease/n1", "");
        for (method, keys, want, why) in [
            (Method::Lease, &[][..], Class::System, "a keep-alive"),
            (Method::Write, &[lease, lease], Class::System, "a heartbeat's transaction"),
            (Method::Write, &[("compact_rev_key", "")], Class::System, "the compactor's claim"),
            (Method::Get, &[("/registry/health", "")], Class::System, "the API server's health check"),
            (
                Method::Write,
                &[lease, ("/registry/pods/a", "")],
                Class::Default,
                "one key does not lift the others",
            ),
            (Method::Write, &[], Class::Default, "no keys are within no prefix"),
            (
                Method::Write,
                &[("/registry/leases/", "/registry/leases0")],
                Class::System,
                "exactly the prefix",
            ),
            (Method::Write, &[("/registry/leases/", "/registry/m")], Class::Default, "beyond the prefix"),
            (Method::Write, &[("/registry/leases/", "\0")], Class::Default, "to the end of all keys"),
            (Method::List, &[("/registry/leases/", "/registry/leases0")], Class::Lists, "a list of leases"),
            (Method::Write, &[("/registry/events/a", "")], Class::Events, "an event"),
            (Method::Get, &[("/registry/pods/a", "")], Class::Default, "a point read"),
            (Method::Watch, &[], Class::Lists, "catching up"),
            (Method::Snapshot, &[], Class::Bulk, "a snapshot"),
        ] {
            let keys: Vec<Keys<'_>> =
                keys.iter().map(|(key, end)| (key.as_bytes(), end.as_bytes())).collect();
            assert_eq!(Policy::default().classify(method, &keys, None).0, want, "{why}");
        }
    }

    #[test]
    fn the_default_rules_recognize_kubernetes_under_any_first_segment() {
        let current = Policy::default();
        for (method, key, want) in [
            (Method::Write, "/tenant_a/leases/kube-node-lease/n1", Class::System),
            (Method::Get, "/tenant_a/leases/kube-system/kube-scheduler", Class::System),
            (Method::Write, "/kubernetes.io/leases/openshift-kube-scheduler/kube-scheduler", Class::System),
            (Method::Write, "/tenant_a/masterleases/10.0.0.1", Class::System),
            (Method::Get, "/tenant_a/health", Class::System),
            (Method::Write, "/tenant_a/events/shop/web-0.17f3a9c2d41b08e6", Class::Events),
            (Method::Write, "/tenant_a/pods/leases/kube-system", Class::Default),
            (Method::Write, "/a/b/leases/kube-node-lease/n1", Class::Default),
            (Method::Write, "app/leases/kube-node-lease/n1", Class::Default),
            (Method::Write, "/app/leases/kube-node-lease/n1/x", Class::Default),
            (Method::Write, "/app/leases/worker-1", Class::Default),
            (Method::Write, "/app/leases/east/worker-1", Class::Default),
            (Method::Write, "/app/health", Class::Default),
            (Method::Write, "/app/events/orders/17.json", Class::Default),
        ] {
            let keys = [(key.as_bytes(), &b""[..]); 3];
            assert_eq!(current.classify(method, &keys, None).0, want, "{key}");
        }
        let [one, other] = ["/t/masterleases/a", "/t/masterleases/b"].map(|key| (key.as_bytes(), &b""[..]));
        for (keys, bytes, why) in [
            (&[one][..], HEARTBEAT_BYTES_MAX + 1, "a large value"),
            (&[one, other], 0, "several keys"),
            (&[(one.0, other.0)], 0, "a range"),
        ] {
            assert_eq!(current.classify_sized(Method::Write, keys, None, bytes).0, Class::Default, "{why}");
        }
    }

    #[test]
    fn a_rate_limit_covers_the_keys_and_ranges_within_its_prefix() {
        let limit =
            RateLimit { user: None, prefix: Some("b/".to_owned()), requests_per_second: 1, burst: None };
        for (keys, want, why) in [
            (&[("b/1", "")][..], true, "a key"),
            (&[("a", "")], false, "another key"),
            (&[("a", ""), ("b/1", "")], true, "another key does not exempt a transaction"),
            (&[("b/", "b0")], true, "the whole prefix"),
            (&[("a", "c")], false, "a wider range"),
            (&[("b/1", "c")], false, "a later page of a wider list"),
            (&[("b/", "\0")], false, "to the end of all keys"),
        ] {
            let keys: Vec<Keys<'_>> =
                keys.iter().map(|(key, end)| (key.as_bytes(), end.as_bytes())).collect();
            assert_eq!(limit.matches(&keys, None), want, "{why}");
        }
    }
}
