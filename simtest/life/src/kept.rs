//! Checks the keys that `keelson recover` has kept against what the clients did.
//!
//! The recovered store has no history, and may hold writes that the watcher never received. Each key must
//! therefore be as the watcher last saw it, or as a later request left it.

use super::history::History;
use super::history::record::{Action, Call, Finding, KeyId, Outcome, Row, WriteId};
use super::workload::{KEYS, LEASED_KEY};

/// The first key that is wrong in `rows`. They must include all of `history` and every acknowledged write in
/// `calls`, and no write after the revision `last`.
pub(super) fn check(history: &History, calls: &[Call], last: i64, rows: &[(KeyId, Row)]) -> Option<Finding> {
    let seen = history.head();
    (0..KEYS).chain([LEASED_KEY]).find_map(|key| {
        let row = rows.iter().find(|(listed, _)| *listed == key).map(|(_, row)| *row);
        let writes = || calls.iter().filter_map(|call| Some((effect(call.action, key)?, call.outcome)));
        let acknowledged = writes().filter_map(|(_, outcome)| match outcome {
            Outcome::Wrote { revision } => Some(revision),
            Outcome::Unknown | Outcome::Read { .. } => None,
        });
        let newest = acknowledged.fold(seen, i64::max);
        let is_explained = writes().any(|(write, outcome)| {
            let revisions = match outcome {
                Outcome::Wrote { revision } if revision == newest && revision > seen => revision..=revision,
                Outcome::Unknown if newest < last => newest + 1..=last,
                _ => return false,
            };
            write == row.map(|row| row.stored.write)
                && row.is_none_or(|row| revisions.contains(&row.mod_revision))
        });
        let before = history.row_at(key, seen);
        if is_explained || (newest == seen && row == before) {
            return None;
        }
        let detail = format!("key {key} is {row:?} as of {newest}..={last}; at {seen} it was {before:?}");
        Some(Finding::new("rows", detail))
    })
}

/// The value that an action gives to `key`, if it writes that key. The inner `None` is a deletion.
fn effect(action: Action, key: KeyId) -> Option<Option<WriteId>> {
    match action {
        Action::Put { key: written, write } | Action::Update { key: written, write, .. } => {
            (written == key).then_some(Some(write))
        }
        Action::Pair { keys, write } => keys.contains(&key).then_some(Some(write)),
        Action::Delete { key: deleted } => (deleted == key).then_some(None),
        Action::Get { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::record::Stored;

    #[test]
    fn a_key_is_as_watched_or_as_a_later_request_left_it() {
        let row = |write, mod_revision| {
            (0, Row { mod_revision, stored: Stored { write, create_revision: 5, version: 1 } })
        };
        let (old, new) = (row(1, 5), row(2, 11));
        let (put, delete) = (Action::Put { key: 0, write: 2 }, Action::Delete { key: 0 });
        let (unknown, wrote) = (Outcome::Unknown, |revision| Outcome::Wrote { revision });
        for (action, outcome, last, kept, is_right, why) in [
            (put, unknown, 11, Some(old), true, "a put without a response may be lost"),
            (put, unknown, 11, Some(new), true, "or kept"),
            (put, unknown, 10, Some(new), false, "but not after the last revision"),
            (put, unknown, 11, Some(row(3, 11)), false, "no client wrote this value"),
            (put, unknown, 11, None, false, "no client deleted the key"),
            (put, wrote(11), 11, Some(new), true, "an acknowledged put is kept"),
            (put, wrote(11), 11, Some(old), false, "an acknowledged put is lost"),
            (put, wrote(11), 12, Some(row(2, 12)), false, "the revision has changed"),
            (put, wrote(4), 11, Some(row(2, 4)), false, "an overwritten value is back"),
            (delete, unknown, 11, None, true, "a deletion without a response may be kept"),
            (delete, unknown, 10, None, false, "no revision is left for the deletion"),
            (delete, wrote(11), 11, Some(old), false, "a deleted key is back"),
        ] {
            let calls = [Call { started_nanos: 0, ended_nanos: 1, action, outcome }];
            let finding = check(&History::with_rows(10, &[old]), &calls, last, kept.as_slice());
            assert_eq!(finding.is_none(), is_right, "{why}");
        }
    }
}
