//! Enumerates the views in which a request may have taken effect, so that the model can evaluate it in each.

use std::collections::BTreeMap;

use crate::checkers::Case;
use crate::checkers::facts::leases_named;
use crate::history::Operation;
use crate::model::View;
use crate::op::Request;

/// The combinations of compaction revision and leases that were possible during `operation`, likeliest first.
/// The caller must set each view's revision.
pub(crate) fn possible(case: &Case<'_>, operation: &Operation) -> Vec<View> {
    let Case { compactions, book, options, .. } = case;
    let mut sure = BTreeMap::new();
    let mut open = Vec::new();
    for lease in leases_named(&operation.request) {
        let ttl = book.lives.get(&lease).map_or(0, |life| life.ttl);
        match (book.may_be_there(lease, operation), book.may_be_away(lease, operation)) {
            (true, true) => open.push((lease, ttl)),
            (true, false) => {
                sure.insert(lease, ttl);
            }
            // If the lease can be neither present nor absent, the history is invalid and the response will
            // not match.
            (false, _) => {}
        }
    }
    // Try the uncertain leases all present, all absent, and with one absent. The error is the same whichever
    // of them are missing.
    let mut choices = vec![with(&sure, &open, None)];
    if !open.is_empty() {
        choices.push(sure.clone());
    }
    if open.len() > 1 {
        choices.extend((0..open.len()).map(|away| with(&sure, &open, Some(away))));
    }
    let mut views = Vec::new();
    // A leader that has not applied a compaction yet still knows whether a range has changed.
    let uses_history = matches!(&operation.request, Request::Txn(txn) if txn.compare.iter().any(|compare| compare.since().is_some()));
    for compacted in compactions.during(operation, options).into_iter().chain(uses_history.then_some(-1)) {
        for leases in &choices {
            views.push(View { revision: 0, compacted, leases: leases.clone() });
        }
    }
    views
}

fn with(sure: &BTreeMap<i64, i64>, open: &[(i64, i64)], away: Option<usize>) -> BTreeMap<i64, i64> {
    let mut leases = sure.clone();
    leases.extend(open.iter().enumerate().filter(|(at, _)| Some(*at) != away).map(|(_, lease)| *lease));
    leases
}
