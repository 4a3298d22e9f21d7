//! Works out how old past revisions are from the times in the log, so that periodic compaction can resume
//! after a restart.
//!
//! The times are those of the leaders' wall clocks. A clock that jumps ahead looks like a time without writes.
//! So an age is the sum of the gaps between consecutive revisions, and one gap counts for at most a quarter of
//! the retention. A clock that is set back adds nothing.

use std::time::Duration;

/// One gap counts for at most the retention divided by this.
const GAP_DIVISOR: u64 = 4;
/// Revisions are sampled at intervals of at most the retention divided by this.
const SAMPLE_DIVISOR: u64 = 20;

/// Returns samples of the revisions up to `newest`, newest first, each with its age at `now_ms`. They end at
/// the age of `retention`, or at the oldest revision for which `time_ms_of` has a time.
///
/// Bisects, so the number of lookups depends on the number of gaps, and hardly on that of revisions.
///
/// # Errors
/// Those of `time_ms_of`.
pub(super) async fn revision_ages<Lookup: Future<Output = raft::Result<Option<u64>>>>(
    (newest, now_ms): (i64, u64),
    retention: Duration,
    time_ms_of: impl Fn(i64) -> Lookup,
) -> raft::Result<Vec<(i64, Duration)>> {
    let retention_ms = u64::try_from(retention.as_millis()).unwrap_or(u64::MAX);
    let (gap_ms_max, sample_ms) = (retention_ms / GAP_DIVISOR, retention_ms / SAMPLE_DIVISOR);
    let (mut later, mut later_ms) = (newest + 1, now_ms);
    // The revisions before `later` that were looked up, oldest first. Revision 1 is the empty store.
    let mut earlier: Vec<(i64, Option<u64>)> = vec![(1, None)];
    let (mut ages, mut age_ms, mut long_gaps) = (Vec::new(), 0, 0_u32);
    while let Some(&(revision, time_ms)) = earlier.last().filter(|_| age_ms < retention_ms) {
        if revision + 1 < later && time_ms.is_none_or(|time_ms| time_ms.abs_diff(later_ms) > sample_ms) {
            let middle = revision.midpoint(later);
            earlier.push((middle, time_ms_of(middle).await?));
            continue;
        }
        let Some(time_ms) = time_ms else { break };
        if time_ms.saturating_sub(later_ms) > gap_ms_max && long_gaps > 0 {
            // The clock was set back, so a later gap was its correction. A machine without a battery-backed
            // clock does both at every boot.
            long_gaps -= 1;
            age_ms -= gap_ms_max;
        }
        let gap_ms = later_ms.saturating_sub(time_ms);
        long_gaps += u32::from(gap_ms > gap_ms_max);
        age_ms += gap_ms.min(gap_ms_max);
        ages.push((revision, Duration::from_millis(age_ms)));
        (later, later_ms) = (revision, time_ms);
        earlier.pop();
    }
    Ok(ages)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const RETENTION: Duration = Duration::from_secs(20);
    const YEAR: u64 = 365 * 24 * 3600;

    #[tokio::test]
    async fn a_gap_counts_for_a_quarter_of_the_retention_at_most() {
        let boots = (0..6).flat_map(|boot| [1, YEAR + boot]);
        // The times of revisions 2, 3 and so on, and the present, in seconds; then the newest revision that
        // is as old as the retention.
        for (times, now, want, why) in [
            (Vec::from_iter(1..=30), 30, Some(11), "steady writes"),
            (Vec::from_iter(1..=15), 16, None, "a short history"),
            (Vec::from_iter(1..=30), 33, Some(14), "a short downtime counts in full"),
            (Vec::from_iter(1..=30), YEAR, Some(16), "the clock has just jumped"),
            (Vec::from_iter((1..=30).chain(YEAR..=YEAR + 4)), YEAR + 4, Some(20), "it jumped earlier"),
            (Vec::from_iter((YEAR..=YEAR + 30).chain(1..=5)), 5, Some(16), "it was set back"),
            (Vec::from_iter(boots), YEAR + 6, None, "it starts in 1970 at every boot"),
            (Vec::from_iter((1..=6).map(|day| day * 1000)), 7000, Some(4), "gaps add up"),
            (Vec::new(), YEAR, None, "an empty store"),
        ] {
            let lookup = |revision: i64| std::future::ready(Ok(Some(times[revision as usize - 2] * 1000)));
            let ages = revision_ages((times.len() as i64 + 1, now * 1000), RETENTION, lookup).await.unwrap();
            let expired = ages.iter().find(|(_, age)| *age >= RETENTION).map(|(revision, _)| *revision);
            assert_eq!(expired, want, "{why}: {ages:?}");
        }
    }

    #[tokio::test]
    async fn a_long_history_takes_few_lookups_and_ends_where_the_times_do() {
        // One revision per microsecond.
        const NEWEST: i64 = 1_000_000_000;
        for (oldest, want_seconds) in [(2, 20), (NEWEST - 7_000_000, 7)] {
            let lookups = Cell::new(0);
            let lookup = |revision: i64| {
                lookups.set(lookups.get() + 1);
                std::future::ready(Ok((revision >= oldest).then_some(revision as u64 / 1000)))
            };
            let ages = revision_ages((NEWEST, 1_000_000), RETENTION, lookup).await.unwrap();
            assert_eq!(ages.last().unwrap().1.as_secs(), want_seconds);
            assert!(lookups.get() < 100, "{lookups:?}");
        }
    }
}
