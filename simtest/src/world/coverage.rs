//! Counts the events of a run, to detect runs whose faults had no effect and so tested nothing.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::history::{History, Outcome};
use crate::model::refuse;
use crate::op::Request;

/// How often each event occurred, by the event's name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Coverage(pub BTreeMap<String, u64>);

impl Coverage {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Coverage) {
        for (what, count) in &other.0 {
            *self.0.entry(what.clone()).or_default() += count;
        }
    }

    /// Counts the requests rejected for lack of space or for their size, and the deletes and compactions that
    /// succeeded while the disk was `full`.
    pub(super) fn note(&mut self, history: &History, full: &[Range<Duration>]) {
        for operation in &history.operations {
            let time = operation.invoked.time;
            let refused =
                matches!(&operation.outcome, Outcome::Refused(reason) if *reason == refuse::no_space());
            self.count_if("refused_by_quota", refused && full.is_empty());
            let too_large =
                matches!(&operation.outcome, Outcome::Refused(reason) if *reason == refuse::too_large());
            self.count_if("refused_for_size", too_large);
            if !full.iter().any(|full| full.contains(&time)) {
                continue;
            }
            self.count_if("refused_for_space", refused);
            let frees = matches!(operation.request, Request::Delete(_) | Request::Compact { .. });
            self.count_if(
                "deletes_and_compactions_on_a_full_disk",
                frees && matches!(operation.outcome, Outcome::Answered(_)),
            );
        }
    }

    pub(super) fn count(&mut self, what: &str) {
        self.count_many(what, 1);
    }

    pub(super) fn count_many(&mut self, what: &str, times: u64) {
        if times > 0 {
            *self.0.entry(what.to_owned()).or_default() += times;
        }
    }

    pub(super) fn count_if(&mut self, what: &str, happened: bool) {
        self.count_many(what, happened.into());
    }
}
