//! Types for client activity reports: the query and the result of [`crate::Store::activity`], and the
//! server's description of a request.
//!
//! The JSON form of a [`Report`] is what members send each other, and what `keelson top --json` prints.
//!
//! INVARIANT: every string of a report is printable ASCII. Other bytes are written as `\xNN`, and a backslash
//! is doubled.

use std::fmt::Write as _;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The highest [`Query::limit`].
pub const ROWS_MAX: u32 = 100;
/// The highest [`Query::depth`].
pub const DEPTH_MAX: u32 = 16;
/// Maximum bytes of a key that a sample records, and maximum length of [`Query::prefix`].
pub const KEY_BYTES_MAX: usize = 256;
/// Maximum bytes of a user name or user agent that a sample records.
pub const NAME_BYTES_MAX: usize = 128;

/// The parameters of an activity report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Query {
    /// Maximum number of rows in each table, from 1 to [`ROWS_MAX`].
    pub limit: u32,
    /// Restricts the report to requests and watchers whose key has this prefix.
    pub prefix: Bytes,
    /// Number of path segments after `prefix` by which keys are grouped. 0 is the default: one segment if
    /// there is a prefix, otherwise the Kubernetes resource, or else two segments.
    pub depth: u32,
    /// The sort order of the report's tables of prefixes, keys and clients.
    pub sort: Sort,
}

impl Default for Query {
    fn default() -> Self {
        Query { limit: 10, prefix: Bytes::new(), depth: 0, sort: Sort::Requests }
    }
}

impl Query {
    /// Checks the limits of the fields.
    ///
    /// # Errors
    /// A sentence that names the field and its limit.
    pub fn check(&self) -> Result<(), String> {
        if !(1..=ROWS_MAX).contains(&self.limit) {
            return Err(format!("the limit must be from 1 to {ROWS_MAX} rows"));
        }
        if self.depth > DEPTH_MAX {
            return Err(format!("the depth must be at most {DEPTH_MAX} path segments"));
        }
        if self.prefix.len() > KEY_BYTES_MAX {
            return Err(format!("the prefix must be at most {KEY_BYTES_MAX} bytes long"));
        }
        Ok(())
    }
}

/// The sort key of a report's tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Sort {
    /// By the combined rate of reads and writes.
    Requests,
    /// By write rate.
    Writes,
    /// By read rate.
    Reads,
    /// By the rate of bytes read and written.
    Bytes,
}

/// The activity of the members in `members`. Every table is sorted, with the highest row first.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// All members, including those whose data is missing.
    pub members: Vec<MemberActivity>,
    /// The rates of all requests that match the query, whether or not a row shows them.
    pub total: Rates,
    /// Request rates by key prefix; see [`Query::depth`].
    pub prefixes: Vec<KeyRates>,
    /// Request rates by key. A request for a range counts under its first key.
    pub keys: Vec<KeyRates>,
    /// Request rates by user, IP address and user agent.
    pub clients: Vec<ClientRates>,
    /// Requests per second that a rate limit, a quota or overload rejected.
    pub rejected_per_second: f64,
    /// Those requests by client and prefix.
    pub rejections: Vec<Rejections>,
    /// The slowest requests sampled in the last minute.
    pub slowest: Vec<SlowRequest>,
    /// Number of watchers that match the query.
    pub watcher_count: u64,
    /// Number of matching watchers with unsent events.
    pub lagging_watcher_count: u64,
    /// Watchers, sorted by lag.
    pub watchers: Vec<WatcherLag>,
    /// Recent cluster events, newest first.
    pub events: Vec<ClusterEvent>,
}

/// One member's share of a [`Report`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberActivity {
    /// The member ID, in hexadecimal.
    pub id: String,
    /// The member's name, or its ID if it has no name yet.
    pub name: String,
    /// Why the report lacks this member's requests, watchers and events.
    pub missing: Option<String>,
    /// The period that the member's rates are averaged over.
    pub window_seconds: f64,
    /// The member currently samples one in this many small requests.
    pub sampled_one_in: u32,
    /// The rates of the requests that the member received.
    pub rates: Rates,
}

/// Request and byte rates, per second.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Rates {
    /// Puts, deletions and transactions that may write, per second, whether or not they succeed.
    pub writes: f64,
    /// Range requests and read-only transactions per second.
    pub reads: f64,
    /// Bytes of write requests.
    pub write_bytes: f64,
    /// Bytes of read responses.
    pub read_bytes: f64,
    /// Error margin of `writes + reads`: two standard deviations of sampling, plus counts that members may
    /// have omitted. 0 if the rates are exact.
    pub error: f64,
}

/// The request rates of one key or prefix.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct KeyRates {
    pub name: String,
    pub rates: Rates,
}

/// The request rates of one client.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct ClientRates {
    pub client: ClientName,
    pub rates: Rates,
}

/// The rejected requests of one client under one prefix.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct Rejections {
    pub client: ClientName,
    pub prefix: String,
    pub per_second: f64,
}

/// Identifies the client that sent a request. Unknown fields are empty.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientName {
    /// The authenticated user, or else the common name of the client certificate.
    pub user: String,
    /// The client's address, with the port except in [`Report::clients`].
    pub address: String,
    /// The user agent of the connection's first request.
    pub user_agent: String,
}

impl std::fmt::Display for ClientName {
    /// Formats `user@address (user agent)`, without the unknown parts.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ClientName { user, address, user_agent } = self;
        let user = if user.is_empty() { String::new() } else { format!("{user}@") };
        let user_agent = if user_agent.is_empty() { String::new() } else { format!(" ({user_agent})") };
        write!(f, "{user}{}{user_agent}", if address.is_empty() { "local" } else { address })
    }
}

/// A slow request, with its duration by phase.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SlowRequest {
    /// The name of the member that received the request.
    pub member: String,
    /// End time, in Unix milliseconds.
    pub time_ms: u64,
    /// The gRPC method, such as `Put`.
    pub method: String,
    /// The key that the request is attributed to; see [`Subject::key`].
    pub key: String,
    /// The client that sent the request.
    pub client: ClientName,
    /// The name of the response's gRPC status code.
    pub outcome: String,
    /// Size of the request for a write, and otherwise of the response.
    pub bytes: u64,
    /// Total duration: the sum of the next four fields.
    pub total_ms: f64,
    /// Time spent in the admission queue for writes.
    pub queue_ms: f64,
    /// Time spent in raft. For a write: forwarding, evaluation, replication, sync and apply. For a
    /// linearizable read: the read index.
    pub raft_ms: f64,
    /// Time spent on validation, and on reading up to the first chunk of the response.
    pub execute_ms: f64,
    /// Time spent reading the remaining chunks, and waiting for the client to take them.
    pub send_ms: f64,
}

/// A watcher and its lag.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WatcherLag {
    /// The name of the member that serves the watcher.
    pub member: String,
    /// The first key of the watched range.
    pub key: String,
    /// The end of the watched range, as in a watch request: empty for a single key, `\x00` for all keys from
    /// `key` on.
    pub range_end: String,
    /// The client that created the watcher.
    pub client: ClientName,
    /// Number of revisions from the oldest unsent one to the newest; 0 if all are sent.
    pub lag_revisions: u64,
    /// Bytes of the watcher's queued events.
    pub queued_bytes: u64,
    /// Whether the watcher has to read the log to catch up.
    pub reads_history: bool,
}

/// A cluster event, such as an election or an alarm.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterEvent {
    /// Time of the first observation, in Unix milliseconds.
    pub time_ms: u64,
    /// `start`, `install`, `election`, `alarm`, `outage`, `member`, `peer`, `range`, `group`, `set`, `move`,
    /// `version`, `policy` or `repair`.
    pub kind: String,
    /// A human-readable description.
    pub text: String,
    /// The names of the members that observed the event.
    pub members: Vec<String>,
}

/// Describes a request for accounting.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    /// The gRPC method, such as `Put`.
    pub method: &'static str,
    /// How the request is counted.
    pub effect: Effect,
    /// The first key that the request may write, or else the first that it reads.
    pub key: &'a [u8],
    /// The request's encoded length.
    pub bytes: usize,
}

/// How a request is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Counted as a read.
    Read,
    /// Counted as a write.
    Write,
    /// Not counted in any rate, since it has no key. It may still be listed among the slowest requests.
    Other,
}

/// The successful writes to one Kubernetes resource that this member has received since it started; estimated
/// from samples.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceWrites {
    /// The resource's name as in kubectl, or `other`.
    pub resource: String,
    /// Number of write requests.
    pub writes: u64,
    /// Total encoded length of the write requests.
    pub bytes: u64,
}

/// Escapes `bytes` as printable ASCII. Anything after the first `bytes_max` bytes is replaced by `...`.
pub(crate) fn printable(bytes: &[u8], bytes_max: usize) -> String {
    let mut text = String::with_capacity(bytes.len().min(bytes_max));
    for byte in bytes.iter().take(bytes_max) {
        match byte {
            b'\\' => text.push_str("\\\\"),
            b' '..=b'~' => text.push(char::from(*byte)),
            _ => write!(text, "\\x{byte:02x}").expect("writing to a string"),
        }
    }
    if bytes.len() > bytes_max {
        text.push_str("...");
    }
    text
}

/// Copies the first `bytes_max + 1` bytes. The extra byte lets [`printable`] show that the input was
/// truncated.
pub(crate) fn truncated(bytes: &[u8], bytes_max: usize) -> Box<[u8]> {
    bytes[..bytes.len().min(bytes_max + 1)].into()
}
