//! The keys by which the checkers recognize the requests of a noisy world.

use crate::op::Request;

/// The prefix with a hard quota. Its keys continue with two digits.
pub const QUOTA_PREFIX: &str = "noise/quota/";
/// The prefix of heartbeats, which the default rules put into the first priority class.
pub const HEARTBEAT_PREFIX: &str = "/registry/leases/noise/";

/// The key of the modest client, which has a connection of its own and one small put in flight.
pub const MODEST_PREFIX: &str = "noise/modest/";

/// Whether `request` is a put of a key with `prefix`.
pub fn puts_under(request: &Request, prefix: &str) -> bool {
    matches!(request, Request::Put(put) if put.key.starts_with(prefix.as_bytes()))
}
