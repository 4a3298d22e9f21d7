//! Checks that an update or deletion carries `prev_kv` if the watch requested it and it is not compacted, and
//! that no other event does. It may be missing once the client has sent a cancel request.

use crate::checkers::watch::Watch;
use crate::checkers::{Case, Violation};
use crate::model::Model;

/// Reports the first event on `watch` with a wrong or missing `prev_kv`.
pub(crate) fn prev_kv(case: &Case<'_>, model: &Model, watch: &Watch<'_>) -> Option<Violation> {
    for (stamp, event) in watch.told() {
        let revision = event.kv.mod_revision;
        let mut happened = model.events(revision).iter();
        let Some(happened) = happened.find(|happened| happened.kv.key == event.kv.key) else { continue };
        case.judged("watch_prev_kv", 1);
        let expected = happened.prev_kv.as_ref().filter(|_| watch.create.prev_kv);
        if event.prev_kv.as_ref() == expected {
            continue;
        }
        let compacted = case.compactions.high(stamp.order) > revision - 1;
        // etcd stops looking up previous versions once it receives the cancel request.
        let left = watch.leaving.is_some_and(|asked| asked < stamp);
        if event.prev_kv.is_some() || !(compacted || left) {
            let told = &event.prev_kv;
            let message =
                format!("revision {revision} came with {told:?} as it was, where it was {expected:?}");
            return Some(watch.violation("watch_prev_kv", message, Some(revision), stamp.order));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use crate::checkers::testing::{found, watch_create};

    #[test]
    fn pairs_as_they_were_not() {
        found("watch_prev_kv", "it is missing, and not compacted", |history| {
            history.streams[1].messages[1].1.events[0].prev_kv = None;
        });
        found("watch_prev_kv", "it is another version", |history| {
            let event = &mut history.streams[0].messages[3].1.events[0];
            event.prev_kv.as_mut().expect("there was one").version += 1;
        });
        found("watch_prev_kv", "it was not asked for", |history| watch_create(history, 0).prev_kv = false);
    }
}
