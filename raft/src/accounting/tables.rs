//! Builds the tables of an activity report: sums one member's request samples into rows, such as one per key
//! prefix or client, and merges the rows of all members.
//!
//! Each request rate is an estimate. Its margin of error is two standard deviations of the Horvitz-Thompson
//! estimator: a sample that stands for w requests adds w(w - 1) to the variance. Members sample
//! independently, so their variances add up.
//!
//! A member sends only its top rows. If it omits a row, that row's margin grows by the highest request rate
//! among the rows that the member omitted.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sorted::DynSort as _;

use super::prefix::row_of;
use super::trace::Record;
use super::window::{Contents, Sample};
use crate::types::activity::{
    ClientName, ClientRates, ClusterEvent, Effect, KEY_BYTES_MAX, KeyRates, MemberActivity, Query, ROWS_MAX,
    Rates, Rejections, Report, SlowRequest, Sort, WatcherLag, printable,
};

/// Maximum number of rows that a member sends per report table. It exceeds the number shown, since a row may
/// rank high only in the sum over all members.
const PART_ROWS: usize = 2 * ROWS_MAX as usize;
/// Maximum time between two members' events with the same text for them to count as one event.
const SAME_EVENT_MS: u64 = 5000;

/// One member's part of a [`Report`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Part {
    pub(crate) member: MemberActivity,
    prefixes: Table<String>,
    keys: Table<String>,
    clients: Table<ClientName>,
    /// By client and prefix.
    #[serde(skip_serializing_if = "Table::is_empty")]
    rejections: Table<(ClientName, String)>,
    slowest: Vec<SlowRequest>,
    pub(crate) watcher_count: u64,
    pub(crate) lagging_watcher_count: u64,
    pub(crate) watchers: Vec<WatcherLag>,
    pub(crate) events: Vec<ClusterEvent>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Table<N> {
    rows: Vec<(N, Rates)>,
    /// Requests per second of the busiest row that was left out.
    omitted: f64,
}

impl Part {
    /// Aggregates the samples that match `query`. Watchers and events are left empty.
    pub(super) fn new(contents: &Contents, query: &Query, id: u64, name: &str, stride: u32) -> Part {
        let matching = contents.samples.iter().filter(|sample| sample.record.key.starts_with(&query.prefix));
        let samples: Vec<(&Record, Rates)> =
            matching.map(|sample| (&*sample.record, rates_of(sample, contents.seconds))).collect();
        // Lease requests have no key.
        let keyed: Vec<_> = samples.iter().filter(|(record, _)| !record.key.is_empty()).copied().collect();
        let rejected: Vec<_> = samples.iter().filter(|(record, _)| record.is_rejected).copied().collect();
        let mut slowest: Vec<_> =
            contents.slowest.iter().filter(|record| record.key.starts_with(&query.prefix)).collect();
        slowest.dyn_sort_by_key(|record| Reverse(record.duration()));
        let text = |key: &[u8]| printable(key, KEY_BYTES_MAX);
        Part {
            member: MemberActivity {
                id: format!("{id:x}"),
                name: name.to_owned(),
                missing: None,
                window_seconds: contents.seconds,
                sampled_one_in: stride,
                rates: samples.iter().fold(Rates::default(), |total, (_, rates)| sum(total, *rates)),
            },
            prefixes: Table::new(&keyed, query.sort, |record| text(row_of(&record.key, query))),
            keys: Table::new(&keyed, query.sort, |record| text(&record.key)),
            clients: Table::new(&samples, query.sort, |record| record.sender.host_name()),
            rejections: Table::new(&rejected, Sort::Requests, |record| {
                (record.sender.host_name(), text(row_of(&record.key, query)))
            }),
            slowest: slowest
                .iter()
                .take(query.limit as usize)
                .map(|record| slow_request(record, name))
                .collect(),
            ..Part::default()
        }
    }

    /// A placeholder for a member that did not send its part of the report.
    pub(crate) fn missing(id: u64, name: String, reason: String) -> Part {
        let member =
            MemberActivity { id: format!("{id:x}"), name, missing: Some(reason), ..Default::default() };
        Part { member, ..Part::default() }
    }
}

/// Merges the members' `parts` into the cluster's report.
pub(crate) fn merge(parts: Vec<Part>, query: &Query) -> Report {
    let key_rates = |(name, rates)| KeyRates { name, rates };
    let per_second = |rates: &Rates| rank(rates, Sort::Requests);
    let rejected = parts.iter().flat_map(|part| &part.rejections.rows);
    let mut report = Report {
        rejected_per_second: rejected.clone().fold(0.0, |total, (_, rates)| total + per_second(rates)),
        rejections: summed(rejected.cloned(), Sort::Requests)
            .into_iter()
            .take(query.limit as usize)
            .map(|((client, prefix), rates)| Rejections { client, prefix, per_second: per_second(&rates) })
            .collect(),
        prefixes: merge_tables(&parts, |part| &part.prefixes, query).map(key_rates).collect(),
        keys: merge_tables(&parts, |part| &part.keys, query).map(key_rates).collect(),
        clients: merge_tables(&parts, |part| &part.clients, query)
            .map(|(client, rates)| ClientRates { client, rates })
            .collect(),
        ..Report::default()
    };
    for part in parts {
        report.total = sum(report.total, part.member.rates);
        report.members.push(part.member);
        report.slowest.extend(part.slowest);
        report.watcher_count += part.watcher_count;
        report.lagging_watcher_count += part.lagging_watcher_count;
        report.watchers.extend(part.watchers);
        report.events.extend(part.events);
    }
    let limit = query.limit as usize;
    report.members.dyn_sort_by(|a, b| a.name.cmp(&b.name));
    report.slowest.dyn_sort_by(|a, b| b.total_ms.total_cmp(&a.total_ms));
    report.slowest.truncate(limit);
    report.watchers.dyn_sort_by_key(|watcher| Reverse((watcher.lag_revisions, watcher.queued_bytes)));
    report.watchers.truncate(limit);
    report.events = distinct(report.events).into_iter().rev().take(limit).collect();
    report
}

impl<N: Ord> Table<N> {
    fn new(samples: &[(&Record, Rates)], sort: Sort, name: impl Fn(&Record) -> N) -> Table<N> {
        let mut rows = summed(samples.iter().map(|(record, rates)| (name(record), *rates)), sort);
        let omitted =
            rows.iter().skip(PART_ROWS).map(|(_, rates)| rank(rates, Sort::Requests)).fold(0.0, f64::max);
        rows.truncate(PART_ROWS);
        Table { rows, omitted }
    }

    fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

fn merge_tables<N: Ord + Clone>(
    parts: &[Part],
    table: fn(&Part) -> &Table<N>,
    query: &Query,
) -> impl Iterator<Item = (N, Rates)> {
    let rows = summed(parts.iter().flat_map(|part| table(part).rows.iter().cloned()), query.sort);
    rows.into_iter().take(query.limit as usize).map(move |(name, mut rates)| {
        let without =
            parts.iter().map(table).filter(|table| table.rows.iter().all(|(other, _)| *other != name));
        rates.error += without.map(|table| table.omitted).sum::<f64>();
        (name, rates)
    })
}

/// Sums the rates of rows with the same name, and sorts the rows in descending order of `sort`.
fn summed<N: Ord>(rows: impl Iterator<Item = (N, Rates)>, sort: Sort) -> Vec<(N, Rates)> {
    let mut by_name = BTreeMap::<N, Rates>::new();
    for (name, rates) in rows {
        let total = by_name.entry(name).or_default();
        *total = sum(*total, rates);
    }
    let mut rows: Vec<_> = by_name.into_iter().collect();
    rows.dyn_sort_by(|(_, a), (_, b)| rank(b, sort).total_cmp(&rank(a, sort)));
    rows
}

fn rank(rates: &Rates, sort: Sort) -> f64 {
    match sort {
        Sort::Requests => rates.writes + rates.reads,
        Sort::Writes => rates.writes,
        Sort::Reads => rates.reads,
        Sort::Bytes => rates.write_bytes + rates.read_bytes,
    }
}

fn sum(a: Rates, b: Rates) -> Rates {
    Rates {
        writes: a.writes + b.writes,
        reads: a.reads + b.reads,
        write_bytes: a.write_bytes + b.write_bytes,
        read_bytes: a.read_bytes + b.read_bytes,
        error: a.error.hypot(b.error),
    }
}

fn rates_of(Sample { record, weight }: &Sample, seconds: f64) -> Rates {
    let (requests, error) = (weight / seconds, 2.0 * (weight * (weight - 1.0)).sqrt() / seconds);
    let bytes = requests * record.bytes as f64;
    if record.effect == Effect::Write {
        Rates { writes: requests, write_bytes: bytes, error, ..Rates::default() }
    } else {
        Rates { reads: requests, read_bytes: bytes, error, ..Rates::default() }
    }
}

fn slow_request(record: &Record, member: &str) -> SlowRequest {
    let ms = |duration: Duration| duration.as_micros() as f64 / 1000.0;
    let [queue_ms, raft_ms, execute_ms, send_ms] = record.phases.map(ms);
    SlowRequest {
        member: member.to_owned(),
        time_ms: record.ended_ms,
        method: record.method.to_owned(),
        key: printable(&record.key, KEY_BYTES_MAX),
        client: record.sender.connection_name(),
        outcome: record.outcome.to_owned(),
        bytes: record.bytes,
        total_ms: ms(record.duration()),
        queue_ms,
        raft_ms,
        execute_ms,
        send_ms,
    }
}

/// Merges the duplicates of an event that several members have reported. Returns the events oldest first.
fn distinct(mut events: Vec<ClusterEvent>) -> Vec<ClusterEvent> {
    events.dyn_sort_by_key(|event| event.time_ms);
    let mut distinct: Vec<ClusterEvent> = Vec::new();
    for event in events {
        let mut recent =
            distinct.iter_mut().rev().take_while(|known| event.time_ms - known.time_ms <= SAME_EVENT_MS);
        let is_new_observer =
            |known: &ClusterEvent| !event.members.iter().any(|name| known.members.contains(name));
        match recent.find(|known| known.text == event.text && is_new_observer(known)) {
            Some(known) => known.members.extend(event.members),
            None => distinct.push(event),
        }
    }
    distinct
}
