//! Records the failed requests of each running drain, so that they are reported in its status and retried
//! without delaying other drains.
//!
//! The records are kept in memory only: a new leader sees the same failures on its first attempt.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use super::hold::retry_max;
use crate::api::{NodeDrain, Phase};
use crate::drain::Refusals;
use crate::steer::Wait;

/// Maximum backoff before a provider is called again. The backoff starts at one second and doubles.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// Maximum characters kept of an error message.
const MESSAGE_MAX: usize = 1024;

/// The `Waiting` reason of a drain whose provider returned an error.
pub(super) const PROVIDER_ERROR: &str = "ProviderError";

/// The failed requests of each drain, by the drain's name.
pub(super) type ByDrain = BTreeMap<String, Attempts>;

#[derive(Debug, Default)]
pub(super) struct Attempts {
    pub(super) refusals: Refusals,
    /// The latest unresolved failure of a request to the drain's provider or about its node.
    pub(super) failure: Option<Failure>,
    /// Whether a provider's warning has already been reported for this drain.
    pub(super) has_warned: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Failure {
    /// The drain's phase when the request failed. The failure is obsolete once the phase changes.
    pub(super) phase: Phase,
    pub(super) wait: Wait,
    pub(super) retry_at: Timestamp,
    backoff: Duration,
}

impl Attempts {
    pub(super) fn fail(&mut self, drain: &NodeDrain, reason: &'static str, message: &str, now: Timestamp) {
        let phase = drain.phase();
        let max = if reason == PROVIDER_ERROR { BACKOFF_MAX } else { retry_max(drain.is_involuntary()) };
        let last = self.failure.take().filter(|last| last.phase == phase);
        let backoff = last.map_or(Duration::from_secs(1), |last| (last.backoff * 2).min(max));
        let wait = Wait::new(reason, message.chars().take(MESSAGE_MAX).collect::<String>());
        self.failure = Some(Failure { phase, wait, retry_at: now + backoff, backoff });
    }

    pub(super) fn has_provider_error(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| failure.wait.reason == PROVIDER_ERROR)
    }
}
