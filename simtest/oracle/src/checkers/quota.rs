//! Checks that a prefix never grows beyond its hard quota, except by writes that a member evaluated while it
//! was recounting the usage.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::checkers::replay::Replayed;
use crate::checkers::{Case, Violation, describe};
use crate::history::Outcome;
use crate::model::Model;
use crate::op::Answer;

const GUARANTEE: &str = "quota";

/// A hard quota on a prefix whose keys are written by plain puts.
#[derive(Debug, Clone)]
pub(crate) struct HardQuota {
    pub(crate) prefix: &'static str,
    /// The limit on keys and their values, plus the error that several raft groups allow.
    pub(crate) bytes_max: u64,
    /// The limit on the number of keys, including the same tolerance.
    pub(crate) keys_max: u64,
    /// The periods in which a member's count may have been too low, in the history's time.
    pub(crate) recounts: Vec<Range<Duration>>,
}

/// Reports each revision that grew the quota's prefix beyond a limit.
pub(crate) fn quota(case: &Case<'_>, model: &Model, replayed: &Replayed) -> Vec<Violation> {
    let Some(quota) = case.noise.map(|noise| &noise.quota) else { return Vec::new() };
    let mut violations = Vec::new();
    let mut sizes = BTreeMap::new();
    let (mut bytes_before, mut keys_before) = (0, 0);
    for (revision, events) in model.events_from(0) {
        for event in events.iter().filter(|event| event.kv.key.starts_with(quota.prefix.as_bytes())) {
            case.judged(GUARANTEE, 1);
            if event.deleted {
                sizes.remove(&event.kv.key);
            } else {
                sizes.insert(event.kv.key.clone(), (event.kv.key.len() + event.kv.value.len()) as u64);
            }
        }
        let (bytes, keys) = (sizes.values().sum::<u64>(), sizes.len() as u64);
        let exceeds = bytes > bytes_before.max(quota.bytes_max) || keys > keys_before.max(quota.keys_max);
        if exceeds && !met_recount(case, quota, replayed, revision) {
            let message = format!(
                "{:?} grew to {bytes} bytes in {keys} keys; its quota allows {} bytes in {} keys",
                quota.prefix, quota.bytes_max, quota.keys_max
            );
            violations.push(Violation::new(
                GUARANTEE,
                message,
                Some(revision),
                vec![describe::events(revision, events)],
            ));
        }
        (bytes_before, keys_before) = (bytes, keys);
    }
    violations
}

/// Whether the put that made `revision` may have been evaluated during a recount.
fn met_recount(case: &Case<'_>, quota: &HardQuota, replayed: &Replayed, revision: i64) -> bool {
    let acknowledged = case.history.operations.iter().find_map(|put| match &put.outcome {
        Outcome::Answered(Answer::Put(response)) if response.revision == revision => {
            Some(put.invoked.time..put.completed.time)
        }
        _ => None,
    });
    let unknown = replayed
        .found
        .iter()
        .find(|(_, found)| *found == revision)
        .map(|(put, _)| put.invoked.time..Duration::MAX);
    acknowledged.or(unknown).is_some_and(|put| {
        quota.recounts.iter().any(|recount| recount.start <= put.end && put.start <= recount.end)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::{at, noise, violated_with_noise};

    #[test]
    fn growth_beyond_a_limit() {
        // The key "b" is put at 3 s, with a value of one byte.
        for (bytes_max, keys_max, recount, want, why) in [
            (2, 1, 9, &[][..], "exactly at both limits"),
            (1, 1, 9, &["quota"], "a byte too many"),
            (2, 0, 9, &["quota"], "a key too many"),
            (1, 0, 3, &[], "during a recount; later revisions do not grow it"),
        ] {
            let mut noise = noise();
            let recounts = vec![at(recount).time..at(recount + 1).time];
            noise.quota = HardQuota { prefix: "b", bytes_max, keys_max, recounts };
            assert_eq!(violated_with_noise(noise, |_| {}), want, "{why}");
        }
    }
}
