//! Enforces the admission policy's rate limits with token buckets. Each member has its own.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::policy::{Keys, RateLimit};

/// The token buckets of the policy's rate limits.
#[derive(Default)]
pub(super) struct Buckets(Mutex<Vec<Bucket>>);

/// A bucket in the form of the generic cell rate algorithm.
struct Bucket {
    limit: RateLimit,
    /// When the bucket will be full again.
    full_at: Instant,
}

impl Buckets {
    /// Takes one token from the bucket of each limit that matches a request. If any of these buckets is
    /// empty, takes no tokens and returns `false`.
    pub(super) fn take(&self, limits: &[RateLimit], keys: &[Keys<'_>], user: Option<&str>) -> bool {
        let matching: Vec<usize> =
            (0..limits.len()).filter(|index| limits[*index].matches(keys, user)).collect();
        if matching.is_empty() {
            return true;
        }
        let (now, mut buckets) = (Instant::now(), self.0.lock());
        if buckets.len() != limits.len()
            || matching.iter().any(|index| buckets[*index].limit != limits[*index])
        {
            // The policy has changed.
            *buckets = limits.iter().map(|limit| Bucket { limit: limit.clone(), full_at: now }).collect();
        }
        let has_tokens = matching.iter().all(|index| buckets[*index].has_token(now));
        for index in matching.into_iter().filter(|_| has_tokens) {
            let bucket = &mut buckets[index];
            bucket.full_at = bucket.full_at.max(now) + bucket.interval();
        }
        has_tokens
    }
}

impl Bucket {
    /// The time in which the bucket gains one token.
    fn interval(&self) -> Duration {
        Duration::from_secs(1) / self.limit.requests_per_second.max(1)
    }

    fn has_token(&self, now: Instant) -> bool {
        let burst = self.limit.burst.unwrap_or(self.limit.requests_per_second);
        self.full_at.saturating_duration_since(now) <= self.interval() * burst.saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_takes_a_token_from_all_its_buckets_or_from_none() {
        let limits: Vec<RateLimit> = serde_json::from_str(
            r#"[{"user":"u","requests_per_second":10,"burst":3},{"prefix":"a/","requests_per_second":5}]"#,
        )
        .expect("valid");
        let buckets = Buckets::default();
        let admitted = |key: &str, user| {
            (0..100).filter(|_| buckets.take(&limits, &[(key.as_bytes(), b"")], user)).count()
        };
        assert_eq!(admitted("a/1", Some("u")), 3, "the user's burst");
        assert_eq!(admitted("a/1", None), 2, "rejected requests took nothing from the prefix");
        assert_eq!(admitted("b", None), 100, "no limit matches");
        tokio::time::advance(Duration::from_millis(200)).await;
        assert_eq!((admitted("b", Some("u")), admitted("a/2", None)), (2, 1), "each refills at its rate");
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(admitted("b", Some("u")), 3, "up to its burst");
    }
}
