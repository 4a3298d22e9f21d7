//! The slow-motion samples as a markdown page.

use std::collections::{BTreeMap, BTreeSet};

use super::archive::Setup;
use super::samples::{Figures, Load, Sample, VALIDATIONS, rate, validations};
use super::shape::{Shape, Subject};
use crate::compare::samples::Spread;
use crate::compare::table::{cell, short, table};

/// The heading of a column, and its cell for the rounds of one row.
type Column = (&'static str, fn(&[&Sample]) -> String);

const COMMON: &[Column] = &[
    ("per second", |rounds| cell(Spread::of(rounds.iter().map(|it| it.figures.rate)))),
    ("p50 ms", |rounds| median(rounds, |it| Some(it.p50_ms))),
    ("p99 ms", |rounds| median(rounds, |it| Some(it.p99_ms))),
];
const WATCHED: &[Column] = &[
    ("events/s", |rounds| median(rounds, |it| it.event_rate)),
    ("lag ms", |rounds| median(rounds, |it| Some(Spread::of(it.lag_ms?)?.median))),
    ("counts in", |rounds| count(rounds, Figures::counts)),
];
const LAG: &[Column] = &[
    ("events/s", |rounds| median(rounds, |it| it.event_rate)),
    ("lag ms, by third", |rounds| {
        [0, 1, 2].map(|third| median(rounds, |it| Some(it.lag_thirds_ms()?[third]))).join(", ")
    }),
    ("keeps growing in", |rounds| count(rounds, Figures::lag_grows)),
];
const KUBEMIX: &[Column] = &[
    ("events p99 ms", |rounds| median(rounds, |it| Some(it.kubemix?.p99_ms[1]))),
    ("heartbeats p99 ms", |rounds| median(rounds, |it| Some(it.kubemix?.p99_ms[2]))),
    ("held in", |rounds| count(rounds, Figures::counts)),
];
const CONDITIONS: &[Column] = &[
    ("CPU % of each member", member_cpu),
    ("rounds", |rounds| format!("{} × {} s", rounds.len(), distinct(rounds, |it| it.seconds))),
    ("factor", |rounds| distinct(rounds, |it| it.factor.into())),
];

pub(super) fn page(series: Option<(&Setup, &[Sample])>, has_plot: bool) -> String {
    let mut out = "# Rates by cluster size\n\n\
        The figures of this benchmark are **emulated**: real members share one machine in [slow motion](#method), each as if it had one core of its own.\n"
        .to_owned();
    if let Some((Setup { machine, label, flags, keys, tls, peer_round_trip_us, sync_us, .. }, samples)) =
        series
    {
        out += &format!(
            "\nMeasured with `keelson-load scale-out` on {machine}. {label}. {keys} keys, {} TLS, \
             a peer round trip of {peer_round_trip_us} µs, and syncs of {sync_us} µs.\n",
            if *tls { "mutual" } else { "no" }
        );
        if !flags.is_empty() {
            out += &format!("\nMembers ran with `{}`.\n", flags.join(" "));
        }
        if has_plot {
            out += "\n![requests per second by members](scale-out-rates.svg)\n";
        }
        out += &summary(samples);
        out += &controls(samples);
    }
    out + "\n" + include_str!("method.md")
}

/// The summary, a table for each load, and the validations. A run prints them; the page omits the loads.
pub(super) fn tables(samples: &[Sample]) -> String {
    let mut loads = BTreeMap::<Load, BTreeMap<&Subject, Vec<&Sample>>>::new();
    for sample in samples {
        loads.entry(sample.load).or_default().entry(&sample.subject).or_default().push(sample);
    }
    let mut out = summary(samples);
    for (load, rows) in loads {
        let (title, own): (&str, &[Column]) = match load {
            Load::Puts => ("Saturating puts", &[]),
            Load::FewCallers => ("Puts by 99 callers", &[]),
            Load::Gets => ("Linearizable gets", &[]),
            Load::Watched => ("Saturating puts with three watchers", WATCHED),
            Load::Paced => ("Puts at the watchers' pace", WATCHED),
            Load::Lag => ("The watchers' lag under saturating puts", LAG),
            Load::Kubemix(nodes) => (&format!("Puts of kubemix with {nodes} nodes"), KUBEMIX),
        };
        let columns = [COMMON, own, CONDITIONS].concat();
        let head = Vec::from_iter(["cluster"].into_iter().chain(columns.iter().map(|(name, _)| *name)));
        let rows =
            rows.iter().map(|(subject, rounds)| row(subject, columns.iter().map(|(_, cell)| cell(rounds))));
        out += &format!("\n## {title}\n{}", table(&head, rows));
    }
    out += &controls(samples);
    out
}

fn controls(samples: &[Sample]) -> String {
    let mut out = String::new();
    let checks = Vec::from_iter(validations(samples).map(|(subject, ratio, is_close)| {
        row(&subject, [short(ratio), if is_close { "yes" } else { "**no**" }.to_owned()])
    }));
    if !checks.is_empty() {
        out += "\n## Validation\n";
        out += &table(&["control", "the emulation's puts, relative to it", "within 20 %"], checks);
    }
    out
}

fn summary(samples: &[Sample]) -> String {
    let figures = |subject: &Subject| {
        let median = |loads: &[Load]| Some(rate(samples, subject, loads)?.median);
        let watched = median(&[Load::Watched, Load::Paced]);
        [
            median(&[Load::Puts]),
            watched,
            median(&[Load::FewCallers]),
            median(&[Load::Gets]),
            nodes_held(samples, subject),
        ]
    };
    let relative = |pair: (Option<f64>, Option<f64>)| match pair {
        (Some(figure), Some(base)) => format!("{figure:.0} ({:.2}×)", figure / base),
        (Some(figure), None) => format!("{figure:.0}"),
        (None, _) => "–".to_owned(),
    };
    let subjects = BTreeSet::from_iter(samples.iter().map(|sample| &sample.subject));
    let subjects = subjects.into_iter().filter(|it| it.shape != Shape::ONE && !VALIDATIONS.contains(it));
    let base = figures(&Shape::THREE.standard());
    let rows = Vec::from_iter(subjects.map(|subject| (subject, figures(subject))));
    let head = ["puts/s", "with three watchers", "by 99 callers", "gets/s", "most kubemix nodes held"];
    let columns = Vec::from_iter((0..head.len()).filter(|at| rows.iter().any(|(_, row)| row[*at].is_some())));
    let head = Vec::from_iter(["cluster"].into_iter().chain(columns.iter().map(|at| head[*at])));
    table(
        &head,
        rows.iter()
            .map(|(subject, own)| row(subject, columns.iter().map(|at| relative((own[*at], base[*at]))))),
    )
}

/// The largest size that was held in most of its rounds.
fn nodes_held(samples: &[Sample], subject: &Subject) -> Option<f64> {
    let mut votes = BTreeMap::<u32, i32>::new();
    for sample in samples.iter().filter(|sample| sample.subject == *subject) {
        if let Load::Kubemix(nodes) = sample.load {
            *votes.entry(nodes).or_default() += if sample.figures.counts() { 1 } else { -1 };
        }
    }
    votes.into_iter().rfind(|(_, votes)| *votes > 0).map(|(nodes, _)| nodes.into())
}

fn row(subject: &Subject, cells: impl IntoIterator<Item = String>) -> Vec<String> {
    [subject.to_string()].into_iter().chain(cells).collect()
}

fn median(rounds: &[&Sample], figure: impl Fn(&Figures) -> Option<f64>) -> String {
    Spread::of(rounds.iter().filter_map(|it| figure(&it.figures)))
        .map_or("–".to_owned(), |it| short(it.median))
}

fn count(rounds: &[&Sample], holds: fn(&Figures) -> bool) -> String {
    format!("{} of {}", rounds.iter().filter(|it| holds(&it.figures)).count(), rounds.len())
}

fn distinct(rounds: &[&Sample], value: fn(&Sample) -> f64) -> String {
    Vec::from_iter(BTreeSet::from_iter(rounds.iter().map(|it| value(it).to_string()))).join(" or ")
}

/// Formats the members' CPU use by set. It uses only the round with the median rate, since the leaders differ
/// between rounds.
fn member_cpu(rounds: &[&Sample]) -> String {
    let mut rounds = rounds.to_vec();
    rounds.sort_by(|a, b| a.figures.rate.total_cmp(&b.figures.rate));
    let set = |set: &[u32]| Vec::from_iter(set.iter().map(u32::to_string)).join(" ");
    Vec::from_iter(rounds[rounds.len() / 2].cpu.member_percent.chunks(3).map(set)).join(", ")
}
