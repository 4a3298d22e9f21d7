//! Checks that a watch that resumes after its last event, on another stream or member, receives each event
//! exactly once.

use crate::checkers::watch::Watch;
use crate::checkers::{Case, Violation};
use crate::model::Model;

/// Reports duplicate or missing events across such a resumption.
pub(crate) fn resumable(case: &Case<'_>, model: &Model, watches: &[Watch<'_>]) -> Vec<Violation> {
    across(case, model, watches, false, "watch_resumable")
}

/// Checks each resumed watch against its predecessor. `bookmark` selects those that resumed after a progress
/// notification instead of an event.
pub(super) fn across(
    case: &Case<'_>,
    model: &Model,
    watches: &[Watch<'_>],
    bookmark: bool,
    guarantee: &'static str,
) -> Vec<Violation> {
    let find = |place| watches.iter().find(|watch| watch.place == Some(place));
    let mut violations = Vec::new();
    for resumed in case.history.resumed.iter().filter(|resumed| resumed.bookmark == bookmark) {
        let (Some(from), Some(to)) = (find(resumed.from), find(resumed.to)) else { continue };
        case.judged(guarantee, 1);
        let first = to.create.start_revision;
        if let Some((stamp, event)) = to.told().find(|(_, event)| {
            let revision = event.kv.mod_revision;
            revision < first || (revision <= from.last_told() && !from.is_cut())
        }) {
            let revision = event.kv.mod_revision;
            let message = format!("a watch that went on from revision {first} was told of {revision} again");
            violations.push(to.violation(guarantee, message, Some(revision), stamp.order));
            continue;
        }
        // No matching event may lie between the old watch's last event and the new watch's start revision.
        let told = from.last_told();
        if told == 0 && from.create.start_revision == 0 {
            continue;
        }
        let next = (told + 1).max(from.create.start_revision);
        let skipped = from.due(model, next).find(|event| event.kv.mod_revision < first);
        if let Some(event) = skipped {
            let revision = event.kv.mod_revision;
            let message = format!("a watch went on from revision {first} and was never told of {revision}");
            violations.push(from.violation(guarantee, message, Some(revision), u64::MAX));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use crate::checkers::testing::{found, watch_create};

    #[test]
    fn watches_that_go_on_wrongly() {
        found("watch_resumable", "it is told again", |history| {
            watch_create(history, 1).start_revision = 5;
            history.streams[1].messages[1].1 = history.streams[0].messages[3].1.clone();
        });
        found("watch_resumable", "a revision lies between", |history| {
            history.streams[0].messages.remove(3);
        });
    }
}
