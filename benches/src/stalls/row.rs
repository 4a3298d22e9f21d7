//! The results of one operation on one cluster, as cells of a markdown table.

use std::fmt;
use std::time::Duration;

use super::probes::Wait;
use crate::client::{Failure, Leadership};

pub(super) const HEADER: &str = "\
| Cluster | Operation | Duration, s | Longest put, s | Where | Elections | Result |
| --- | --- | ---: | ---: | --- | --- | --- |";

/// A figure is `None` if a failure prevented its measurement.
#[derive(Default)]
pub(super) struct Row {
    pub(super) duration: Option<Duration>,
    pub(super) longest_put: Option<Wait>,
    /// The groups whose term has changed.
    pub(super) elections: Option<Vec<usize>>,
    failures: Vec<String>,
}

impl Row {
    /// Returns the value of `outcome`, or records that `step` has failed.
    pub(super) fn record<T>(&mut self, step: &str, outcome: Result<T, Failure>) -> Option<T> {
        outcome.map_err(|failure| self.failures.push(format!("{step} failed: {failure}"))).ok()
    }

    pub(super) fn is_clean(&self) -> bool {
        self.failures.is_empty() && self.elections.as_ref().is_some_and(Vec::is_empty)
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |duration: Duration| format!("{:.2}", duration.as_secs_f64());
        let list = |items: &[String], empty: &str| match items {
            [] => empty.to_owned(),
            _ => items.join("; ").replace('|', r"\|"),
        };
        let names = |groups: &[usize]| Vec::from_iter(groups.iter().map(|group| format!("group {group}")));
        let cells = [
            self.duration.map(seconds),
            self.longest_put.map(|wait| seconds(wait.duration)),
            self.longest_put.map(|wait| format!("group {}, member {}", wait.group, wait.member)),
            self.elections.as_ref().map(|groups| list(&names(groups), "none")),
            Some(list(&self.failures, "ok")),
        ];
        f.write_str(&cells.map(Option::unwrap_or_default).join(" | "))
    }
}

/// The groups whose term differs between two lists of all groups.
pub(super) fn elections(before: &[Leadership], after: &[Leadership]) -> Vec<usize> {
    let pairs = before.iter().zip(after).enumerate();
    pairs.filter(|(_, (before, after))| before.term != after.term).map(|(group, _)| group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_fails_a_row_even_if_the_leader_stays() {
        let groups = |terms: [u64; 2]| terms.map(|term| Leadership { leader: 7, term });
        for (terms, is_clean, cell) in [([1, 1], true, "none"), ([1, 2], false, "group 1")] {
            let row = Row {
                duration: Some(Duration::from_secs(3)),
                longest_put: Some(Wait { duration: Duration::from_millis(250), group: 0, member: 2 }),
                elections: Some(elections(&groups([1, 1]), &groups(terms))),
                failures: Vec::new(),
            };
            assert_eq!(row.is_clean(), is_clean);
            assert_eq!(row.to_string(), format!("3.00 | 0.25 | group 0, member 2 | {cell} | ok"));
        }
    }

    #[test]
    fn a_failed_setup_has_no_figures() {
        let mut row = Row::default();
        row.record::<()>("setup", Err(Failure::Transport("a | b".to_owned())));
        assert!(!row.is_clean());
        assert_eq!(row.to_string(), r" |  |  |  | setup failed: transport: a \| b");
    }
}
