//! Logs requests for a revision far beyond the member's own. They come from clients that have used another
//! history of the cluster. As in etcd, such a watch is accepted and stays silent, so the client notices nothing.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Context;
use crate::util::clock;

/// A revision is far if it is more than this many ahead. A member that lags is rarely so far behind.
const FAR: i64 = 1_000_000;
/// Minimum time between two warnings.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// When a member last warned of a far revision.
#[derive(Debug, Default)]
pub(crate) struct FarRevisions(Mutex<Option<Instant>>);

impl FarRevisions {
    fn is_warning_due(&self, now: Instant) -> bool {
        let mut warned = self.0.lock();
        let is_due = warned.is_none_or(|at| now.duration_since(at) >= WARN_EVERY);
        if is_due {
            *warned = Some(now);
        }
        is_due
    }
}

impl Context {
    /// Warns if a client's `requested` revision is far ahead.
    pub(super) fn warn_if_far(&self, requested: i64) {
        if requested > FAR
            && requested - FAR > self.store.revision()
            && self.far_revisions.is_warning_due(clock::now())
        {
            tracing::warn!(
                requested,
                revision = self.store.revision(),
                "a client has requested a revision far beyond this member's, and its watches get no events. Unless this member \
                 lags, the cluster was restored, or a recovery undone, to below a revision that clients had seen. Restart all \
                 clients, including kube-apiserver and the controllers, or restore again without --bump-revision"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_is_repeated_once_a_minute() {
        let (far, start) = (FarRevisions::default(), clock::now());
        let due = [0, 1, 59, 60, 61].map(|seconds| far.is_warning_due(start + Duration::from_secs(seconds)));
        assert_eq!(due, [true, false, false, true, false]);
    }
}
