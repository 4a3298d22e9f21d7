//! Checks that no event is delivered twice.

use std::collections::BTreeSet;

use crate::checkers::watch::Watch;
use crate::checkers::{Case, Violation};

/// Reports the first duplicate on `watch`. An event is identified by its revision and key.
pub(crate) fn unique(case: &Case<'_>, watch: &Watch<'_>) -> Option<Violation> {
    let mut told = BTreeSet::new();
    for (stamp, event) in watch.told() {
        case.judged("watch_unique", 1);
        let revision = event.kv.mod_revision;
        if !told.insert((revision, &event.kv.key)) {
            let message = format!("the event of revision {revision} on {:?} came twice", event.kv.key);
            return Some(watch.violation("watch_unique", message, Some(revision), stamp.order));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use crate::checkers::testing::found;

    #[test]
    fn events_that_come_twice() {
        found("watch_unique", "a message comes twice", |history| {
            let messages = &mut history.streams[0].messages;
            messages[2].1 = messages[1].1.clone();
        });
    }
}
