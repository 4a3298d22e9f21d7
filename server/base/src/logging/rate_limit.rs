//! Limits how often each log statement writes a warning or an error, since clients and load can repeat many
//! of them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::callsite::Identifier;

/// The number of log lines that the rate limit has suppressed.
pub static SUPPRESSED_LINES: AtomicU64 = AtomicU64::new(0);

/// Maximum number of lines from one log statement per [`WINDOW`].
const LINES_MAX: u64 = 100;
const WINDOW: Duration = Duration::from_secs(10);

/// Limits the lines per log statement. Holds the start of each statement's window, and its number of events
/// since then.
#[derive(Default)]
pub(super) struct RateLimit(Mutex<HashMap<Identifier, (Instant, u64)>>);

impl RateLimit {
    /// Applies the rate limit to a line. Returns `None` to suppress it, or else the number of lines
    /// suppressed since the statement's last one.
    pub(super) fn admit(&self, statement: Identifier) -> Option<u64> {
        let (mut windows, now) = (self.0.lock(), Instant::now());
        let (start, events) = windows.entry(statement).or_insert((now, 0));
        if now - *start >= WINDOW {
            *start = now;
            return Some(std::mem::replace(events, 1).saturating_sub(LINES_MAX));
        }
        *events += 1;
        if *events > LINES_MAX {
            SUPPRESSED_LINES.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(0)
    }
}
