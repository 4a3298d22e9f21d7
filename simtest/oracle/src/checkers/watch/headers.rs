//! A client that resumes after the header of a complete event response misses nothing. etcd does not promise
//! that while a watcher catches up, so this check is optional.

use crate::checkers::watch::Watch;
use crate::checkers::{Case, Violation};
use crate::model::Model;

/// Reports the first response of `watch` whose header is below its last event, or at or above the next one.
pub(crate) fn headers(case: &Case<'_>, model: &Model, watch: &Watch<'_>) -> Option<Violation> {
    const GUARANTEE: &str = "watch_headers";
    watch.messages.iter().filter(|(_, message)| !message.fragment).find_map(|(stamp, message)| {
        let (last, header) = (message.events.last()?.kv.mod_revision, message.revision);
        case.judged(GUARANTEE, 1);
        let next = watch.due(model, last + 1).next().map_or(i64::MAX, |event| event.kv.mod_revision);
        (!(last..next).contains(&header)).then(|| {
            let text = format!("header {header} came with the events up to {last}; the next is at {next}");
            watch.violation(GUARANTEE, text, Some(header), stamp.order)
        })
    })
}
