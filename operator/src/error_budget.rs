//! Circuit breakers for the API server and for each provider.
//!
//! Each breaker has an error budget. An error costs one unit, and a success or a minute without errors
//! restores one. When the budget is empty, requests pause, and one trial request (a probe) is sent after each
//! pause. Any success ends the pause. Work with a deadline ignores the budget.
//!
//! INVARIANT: only a probe extends a pause, so its length depends on the duration of an outage and not on the
//! number of errors.
//!
//! Failures of nodes and pools are limited elsewhere, using state in the API server: a drain that was rolled
//! back pauses before its retry, and too many failed drains stop new drains in their pool.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

/// An error budget regains one allowed error for each error-free interval of this length.
const QUIET: Duration = Duration::from_secs(60);

/// The pause between probe requests once a budget is exhausted. For a provider it doubles up to `PAUSE_MAX`,
/// since clouds rate-limit the whole account.
pub(crate) const PAUSE: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// A service that has its own error budget.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// The API server.
    ApiServer,
    /// The provider of that name.
    Provider(String),
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ApiServer => f.write_str("the API server"),
            Self::Provider(name) => write!(f, "provider {name}"),
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Budget {
    left: u32,
    /// The time of the last error, or of the budget's last refill for error-free minutes.
    counted_at: Instant,
    /// The end and the length of the current pause. Set when `left` reaches 0; cleared by a success, or if no
    /// probe follows.
    closed: Option<(Instant, Duration)>,
}

/// The budgets of all scopes. A scope that has never failed has a full budget.
#[derive(Debug)]
pub(crate) struct ErrorBudgets {
    size: u32,
    by_scope: BTreeMap<Scope, Budget>,
}

impl ErrorBudgets {
    /// Requests pause after `size` consecutive errors; a `size` of 0 counts as 1.
    pub(crate) fn new(size: u32) -> Self {
        Self { size: size.max(1), by_scope: BTreeMap::new() }
    }

    fn budget(&mut self, scope: &Scope, now: Instant) -> &mut Budget {
        let full = Budget { left: self.size, counted_at: now, closed: None };
        let budget = self.by_scope.entry(scope.clone()).or_insert(full);
        match budget.closed {
            Some((next, _)) if now.duration_since(next) >= PAUSE_MAX => *budget = full,
            Some(_) => {}
            None => {
                let quiet = now.duration_since(budget.counted_at).as_secs() / QUIET.as_secs();
                if quiet > 0 {
                    budget.left =
                        budget.left.saturating_add(u32::try_from(quiet).unwrap_or(u32::MAX)).min(self.size);
                    budget.counted_at = now;
                }
            }
        }
        budget
    }

    /// The time until the next request may be sent; `None` if it may be sent now.
    pub(crate) fn pause(&mut self, scope: &Scope, now: Instant) -> Option<Duration> {
        let (next, _) = self.budget(scope, now).closed?;
        (now < next).then(|| next - now)
    }

    /// Records that a request starts. The first one after a pause is the probe, and starts the next pause.
    pub(crate) fn start_request(&mut self, scope: &Scope, now: Instant) {
        if let Some((next, pause)) = &mut self.budget(scope, now).closed
            && *next <= now
        {
            if matches!(scope, Scope::Provider(_)) {
                *pause = (*pause * 2).min(PAUSE_MAX);
            }
            *next = now + *pause;
        }
    }

    /// Records a success or an error. Returns `true` if that starts or ends a pause.
    pub(crate) fn note(&mut self, scope: &Scope, has_answered: bool, now: Instant) -> bool {
        let size = self.size;
        let budget = self.budget(scope, now);
        if has_answered {
            budget.left = (budget.left + 1).min(size);
            return budget.closed.take().is_some();
        }
        budget.left = budget.left.saturating_sub(1);
        budget.counted_at = now;
        if budget.left > 0 || budget.closed.is_some() {
            return false;
        }
        budget.closed = Some((now + PAUSE, PAUSE));
        true
    }

    /// Each scope with its remaining budget, and whether its requests are paused.
    pub(crate) fn all(&mut self, now: Instant) -> Vec<(Scope, u32, bool)> {
        let scopes: Vec<Scope> = self.by_scope.keys().cloned().collect();
        let mut all = Vec::new();
        for scope in scopes {
            let budget = *self.budget(&scope, now);
            all.push((scope, budget.left, budget.closed.is_some()));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn who_fails_too_often_is_asked_seldom_until_there_is_an_answer() {
        let mut errors = ErrorBudgets::new(3);
        let (cloud, other) = (Scope::Provider("cloud".to_owned()), Scope::ApiServer);
        let mut now = Instant::now();
        for (closes, why) in [(false, "one"), (false, "two"), (true, "three are too many")] {
            assert_eq!(errors.pause(&cloud, now), None, "{why}");
            assert_eq!(errors.note(&cloud, false, now), closes, "{why}");
        }
        assert_eq!(errors.pause(&other, now), None, "others are not to blame");
        for pause in [10, 20, 40, 80, 160, 320, 600, 600] {
            assert_eq!(errors.pause(&cloud, now), Some(seconds(pause)));
            now += seconds(pause);
            assert_eq!(errors.pause(&cloud, now), None, "after {pause} s one may ask");
            errors.start_request(&cloud, now);
            assert!(errors.pause(&cloud, now).is_some(), "and no other one");
            assert!(!errors.note(&cloud, false, now));
        }
        assert!(errors.note(&cloud, true, now), "an answer is news");
        assert_eq!(errors.pause(&cloud, now), None);
        assert!(!errors.note(&cloud, true, now));
        assert_eq!(errors.all(now)[1], (cloud, 2, false));
    }

    #[test]
    fn quiet_minutes_heal() {
        let mut errors = ErrorBudgets::new(2);
        let mut now = Instant::now();
        let scope = Scope::ApiServer;
        for _ in 0..10 {
            assert!(!errors.note(&scope, false, now), "one a minute is always forgiven");
            now += seconds(60);
        }
        errors.note(&scope, false, now);
        assert!(errors.note(&scope, false, now));
        assert_eq!(errors.all(now + seconds(609)), [(scope.clone(), 0, true)]);
        assert_eq!(errors.all(now + seconds(610)), [(scope, 2, false)], "nobody has asked for ten minutes");
    }
}
