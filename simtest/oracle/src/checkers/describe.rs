//! Formats parts of a history for violation reports.

use crate::history::{History, Operation, Outcome, Stamp};
use crate::op::{Event, WatchMessage};

/// Lines are truncated to this many bytes.
const LINE_MAX: usize = 4000;

/// Context lines, which show concurrent operations, are truncated to this many bytes.
const NEAR_MAX: usize = 240;

/// Maximum number of context lines.
const LINES_MAX: usize = 12;

pub(crate) fn operation(operation: &Operation) -> String {
    let outcome = match &operation.outcome {
        Outcome::Answered(answer) => format!("{answer:?}"),
        Outcome::Refused(refusal) => format!("refused, code {}: {}", refusal.code, refusal.text),
        Outcome::Unknown(refusal) => format!("unknown, code {}: {}", refusal.code, refusal.text),
    };
    let Operation { client, invoked, completed, request, .. } = operation;
    cut(
        format!(
            "[{}..{}] {:.6}s client {client}: {request:?} -> {outcome}",
            invoked.order,
            completed.order,
            invoked.time.as_secs_f64()
        ),
        LINE_MAX,
    )
}

pub(crate) fn message(stamp: &Stamp, message: &WatchMessage) -> String {
    cut(format!("[{}] {:.6}s {message:?}", stamp.order, stamp.time.as_secs_f64()), LINE_MAX)
}

pub(crate) fn events(revision: i64, events: &[Event]) -> String {
    let names: Vec<String> = events
        .iter()
        .map(|event| format!("{} {:?}", if event.deleted { "delete" } else { "put" }, event.kv))
        .collect();
    cut(format!("revision {revision}: {}", names.join(", ")), LINE_MAX)
}

/// Formats the operations that overlap `from..=to`, except the one that spans exactly that interval.
pub(crate) fn window(history: &History, from: u64, to: u64) -> Vec<String> {
    let overlaps = |operation: &&Operation| {
        let (invoked, completed) = (operation.invoked.order, operation.completed.order);
        completed >= from && invoked <= to && (invoked, completed) != (from, to)
    };
    let near = history.operations.iter().filter(overlaps).take(LINES_MAX);
    near.map(|near| cut(format!("near it: {}", operation(near)), NEAR_MAX)).collect()
}

/// Truncates `line` to `most` bytes, and appends an ellipsis if it was longer.
pub(crate) fn cut(mut line: String, most: usize) -> String {
    if line.len() > most {
        line.truncate(line.floor_char_boundary(most));
        line.push('…');
    }
    line
}
