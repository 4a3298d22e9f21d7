//! Paces the rebuilds of a peer that cannot keep up with the writes.
//!
//! A peer makes a REPEATED rebuild if it falls behind the log again soon after a complete copy, or if the writes
//! outrun its copy. It first pauses for as long as its last copy took, and twice as long with each further
//! repetition. A copy that was only interrupted, as by a restart, continues at once.
//!
//! The peers keep this record, not the member itself: it restarts between two rebuilds, and exports no metrics
//! during one.

use std::time::Duration;

use parking_lot::Mutex;
use sorted::VecMap;
use tokio::time::Instant;

/// A rebuild counts as repeated if it starts within this time of the last copy.
const REPEAT_WINDOW: Duration = Duration::from_secs(3600);
/// The shortest pause.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest pause between two copies, for any reason.
pub const PAUSE_MAX: Duration = Duration::from_secs(600);

/// The recent rebuilds of each peer.
#[derive(Debug, Default)]
pub struct Rebuilds(Mutex<VecMap<u64, Record>>);

#[derive(Debug, Default)]
struct Record {
    /// The first and the last request of the newest copy; `None` once a pause has followed it.
    copy: Option<(Instant, Instant)>,
    /// Whether that copy is complete, or its hold was revoked.
    has_ended: bool,
    /// Number of consecutive repeated rebuilds.
    streak: u32,
    /// Number of all repeated rebuilds.
    total: u64,
    paused_until: Option<Instant>,
}

impl Rebuilds {
    /// Records a request of a copy by `member`, and whether that copy `has_ended`.
    pub(super) fn note_copy(&self, member: u64, is_start: bool, has_ended: bool) {
        let (mut all, now) = (self.0.lock(), Instant::now());
        let record = all.entry(member).or_default();
        let began = record.copy.filter(|_| !is_start).map_or(now, |(began, _)| began);
        (record.copy, record.paused_until) = (Some((began, now)), None);
        record.has_ended = has_ended;
    }

    /// How much longer `member`, which has fallen behind the log, should wait before it copies the store.
    pub fn pause_of(&self, member: u64) -> Duration {
        let (mut all, now) = (self.0.lock(), Instant::now());
        let Some(record) = all.get_mut(&member) else { return Duration::ZERO };
        match record.copy.take_if(|_| record.has_ended) {
            Some((began, ended)) if now - ended < REPEAT_WINDOW => {
                let first = (ended - began).max(PAUSE_MIN);
                let pause = first.saturating_mul(2u32.saturating_pow(record.streak)).min(PAUSE_MAX);
                record.streak += 1;
                record.total += 1;
                record.paused_until = Some(now + pause);
                tracing::warn!(
                    peer = %format_args!("{member:x}"),
                    repetitions = record.streak,
                    "peer needs another snapshot soon after its last one; check its disk and network"
                );
            }
            Some(_) => record.streak = 0,
            None => {}
        }
        record.paused_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }

    /// Number of repeated rebuilds of `member` since this member started.
    pub fn repeated(&self, member: u64) -> u64 {
        self.0.lock().get(&member).map_or(0, |record| record.total)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_doubles_while_rebuilds_repeat() {
        let (rebuilds, seconds) = (Rebuilds::default(), Duration::from_secs);
        assert_eq!(rebuilds.pause_of(1), Duration::ZERO, "the first rebuild");
        for (copies, runs, want, why) in [
            (20, 5, 20, "as long as the copy"),
            (20, 5, 40, "twice as long"),
            (0, 5, 4, "a short copy counts as a second"),
            (100, 5, 600, "the longest pause"),
            (20, 3600, 0, "it has kept up for an hour"),
            (20, 5, 20, "a new streak"),
        ] {
            rebuilds.note_copy(1, true, false);
            assert_eq!(rebuilds.pause_of(1), Duration::ZERO, "{why}: a restart during the copy");
            advance(seconds(copies)).await;
            rebuilds.note_copy(1, false, true);
            advance(seconds(runs)).await;
            assert_eq!(rebuilds.pause_of(1), seconds(want), "{why}");
            advance(seconds(1)).await;
            assert_eq!(rebuilds.pause_of(1), seconds(want.saturating_sub(1)), "{why}: a second request");
        }
        assert_eq!((rebuilds.repeated(1), rebuilds.repeated(2)), (5, 0));
    }
}
