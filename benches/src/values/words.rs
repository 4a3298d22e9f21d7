//! Names, hashes and addresses. Names are few and repeat; hashes and UIDs are random, and no compression
//! shortens them below half.

use rand::Rng;
use rand::rngs::SmallRng;

#[rustfmt::skip]
const WORDS: &[&str] = &[
    "account", "admin", "agent", "alert", "analytics", "api", "archive", "audit", "auth", "backend", "backup", "batch", "billing",
    "broker", "bucket", "buffer", "cache", "cart", "catalog", "checkout", "client", "cluster", "collector", "config", "consumer",
    "content", "cursor", "customer", "dashboard", "database", "delivery", "device", "digest", "dispatch", "edge", "email", "engine",
    "export", "feature", "feed", "fraud", "frontend", "gateway", "graph", "identity", "image", "import", "index", "ingest",
    "inventory", "invoice", "journal", "kafka", "ledger", "limit", "loader", "locale", "logging", "media", "metrics", "mobile",
    "model", "notify", "order", "partner", "payment", "pipeline", "policy", "pool", "portal", "postgres", "pricing", "profile",
    "proxy", "publish", "query", "queue", "quota", "ranking", "redis", "region", "render", "replica", "report", "retry", "review",
    "router", "runner", "schema", "search", "session", "shard", "shipping", "signal", "storage", "stream", "sync", "tenant",
    "timeout", "token", "tracing", "upload", "vault", "video", "wallet", "webhook", "worker",
];

pub(super) fn any<T: Copy>(random: &mut SmallRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

/// One to `most` words, joined by `separator`.
pub(super) fn words(random: &mut SmallRng, most: usize, separator: &str) -> String {
    (0..random.random_range(1..=most)).map(|_| any(random, WORDS)).collect::<Vec<_>>().join(separator)
}

pub(super) fn hex(random: &mut SmallRng, count: usize) -> String {
    (0..count).map(|_| char::from(b"0123456789abcdef"[usize::from(random.random::<u8>() & 15)])).collect()
}

/// The random end of a generated name.
pub(super) fn suffix(random: &mut SmallRng, count: usize) -> String {
    (0..count).map(|_| char::from(any(random, b"bcdfghjklmnpqrstvwxz2456789"))).collect()
}

pub(super) fn uid(random: &mut SmallRng) -> String {
    let mut uid = hex(random, 36);
    for (at, fixed) in [(8, "-"), (13, "-4"), (18, "-"), (23, "-")] {
        uid.replace_range(at..at + fixed.len(), fixed);
    }
    uid
}

pub(super) fn version(random: &mut SmallRng) -> String {
    format!("v{}.{}.{}", random.random_range(0..9), random.random_range(0..40), random.random_range(0..20))
}

/// A private IPv4 address.
pub(super) fn address(random: &mut SmallRng) -> String {
    format!("10.{}.{}.{}", random.random_range(0..64), random.random::<u8>(), random.random::<u8>())
}

/// The name of the node at an address.
pub(super) fn host(address: &str) -> String {
    format!("ip-{}.eu-west-1.compute.internal", address.replace('.', "-"))
}
