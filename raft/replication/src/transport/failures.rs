//! Logs the failures of the connections to one peer: each reason once, for all lanes and groups.
//!
//! A peer that restarts, or has not started yet, needs no attention. So errors that show only its absence are
//! logged at level `info`, and become warnings if they last.

use std::io::{self, ErrorKind};
use std::time::Duration;

use sorted::VecSet;
use tokio::time::Instant;

/// How long a peer may be absent without a warning.
const RESTART_TIME: Duration = Duration::from_secs(30);
/// Maximum number of distinct reasons that are logged at each level during one outage.
const REASONS_MAX: usize = 8;

/// The failures since the last connection to a peer was established.
#[derive(Debug, Default)]
pub(super) struct Failures {
    first_at: Option<Instant>,
    /// The reasons that were logged at level `info`.
    noted: VecSet<String>,
    /// The reasons that were logged as warnings.
    warned: VecSet<String>,
}

impl Failures {
    /// Records the end of an established connection.
    pub(super) fn lost(&mut self, peer: u64, error: &io::Error) {
        self.log(peer, "lost connection to peer", String::new(), error, is_closed(error));
    }

    /// Records a failed attempt to connect.
    pub(super) fn unreachable(&mut self, peer: u64, error: &io::Error) {
        use ErrorKind::{ConnectionRefused, HostUnreachable, NotFound, TimedOut};
        let is_absent = is_closed(error)
            || matches!(error.kind(), ConnectionRefused | HostUnreachable | NotFound | TimedOut);
        let is_recent = self.first_at.get_or_insert_with(Instant::now).elapsed() < RESTART_TIME;
        self.log(peer, "failed to reach peer", error.to_string(), error, is_absent && is_recent);
    }

    fn log(&mut self, peer: u64, message: &str, reason: String, error: &io::Error, is_routine: bool) {
        let logged = if is_routine { &mut self.noted } else { &mut self.warned };
        if logged.len() == REASONS_MAX || !logged.insert(reason) {
            return;
        }
        if is_routine {
            tracing::info!(peer = %format_args!("{peer:x}"), %error, "{message}");
        } else {
            tracing::warn!(peer = %format_args!("{peer:x}"), %error, "{message}");
        }
    }
}

fn is_closed(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | NotConnected | UnexpectedEof)
}
