//! A comparison as a markdown page.

use std::collections::BTreeSet;
use std::fmt::Write;

use super::cases::{Group, Run};
use super::figures::Better;
use super::samples::{Comparison, Side, Spread};
use crate::values::Content;

/// Formats a number with about three significant digits.
pub(crate) fn short(number: f64) -> String {
    match number.abs() {
        100.0.. => format!("{number:.0}"),
        10.0.. => format!("{number:.1}"),
        0.1.. => format!("{number:.2}"),
        _ => format!("{number:.3}"),
    }
}

/// The median, with minimum and maximum.
pub(crate) fn cell(spread: Option<Spread>) -> String {
    spread.map_or("–".to_owned(), |spread| {
        format!("{} ({}–{})", short(spread.median), short(spread.min), short(spread.max))
    })
}

/// A markdown table, preceded by an empty line.
pub(crate) fn table(head: &[impl AsRef<str>], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let head: Vec<String> = head.iter().map(|name| name.as_ref().to_owned()).collect();
    let rule = vec!["---".to_owned(); head.len()];
    let lines = [head, rule].into_iter().chain(rows).map(|row| format!("| {} |\n", row.join(" | ")));
    format!("\n{}", lines.collect::<String>())
}

/// Renders the page. `plots` names the images that it links to.
pub(crate) fn page(comparison: &Comparison, groups: &[Group], plots: &[(String, &str)]) -> String {
    let has_etcd = comparison.samples.iter().any(|sample| sample.side == Side::Etcd);
    let mut out =
        String::from(if has_etcd { "# Keelson compared with etcd\n\n" } else { "# Keelson alone\n\n" });
    let machine = &comparison.machine;
    let loads: Vec<String> = comparison.loads.iter().map(|load| format!("{load:.1}")).collect();
    let _ = writeln!(
        out,
        "Rounds: {}, with {}. {machine}. Load average after each round: {}.\n",
        comparison.rounds,
        durations(comparison, groups),
        loads.join(", ")
    );
    if comparison.members > 1 {
        let _ = writeln!(
            out,
            "{} is a cluster of {} members on this machine; load goes to {}. CPU and memory are summed unless a figure says otherwise.\n",
            if has_etcd { "Each side" } else { "Keelson" },
            comparison.members,
            if comparison.conditions.all_members { "all members" } else { "its leader" }
        );
    }
    out.push_str(&comparison.conditions.paragraph());
    if comparison.values == Content::Realistic {
        out.push_str("Values are pods of about 6 KB, except in storms and where a case states its own.\n\n");
    }
    for (_, version) in comparison.versions.iter().filter(|(side, _)| has_etcd || **side == Side::Keelson) {
        let _ = writeln!(out, "* {version}");
    }
    out.push_str("\nEach cell is the median over the rounds, with minimum and maximum. ");
    if has_etcd {
        out.push_str(
            "*Better by* is the ratio of the medians, with its range over the rounds: above 1, Keelson is better. ",
        );
    }
    out.push_str("*Others* is how many cores other processes kept busy during the case.\n\n");
    for (name, alt) in plots {
        let _ = writeln!(out, "![{alt}]({name})\n");
    }
    out.push_str(&row(["case", "figure", "etcd", "Keelson", "better by", "others"], has_etcd));
    out.push_str(&row(["---"; 6], has_etcd));
    for case in groups.iter().flat_map(|group| &group.cases) {
        let id = case.id();
        let others =
            comparison.others(&id).map_or("–".to_owned(), |others| format!("{:.2}", others.median));
        let rounds = comparison.rounds_of(&id);
        let name = if rounds < comparison.rounds { format!("{id} ({rounds} rounds)") } else { id.clone() };
        for (at, figure) in case.figures.iter().enumerate() {
            let of = |side| comparison.figure(&id, side, figure.name);
            let (etcd, keelson) = (of(Side::Etcd), of(Side::Keelson));
            if etcd.is_none() && keelson.is_none() {
                continue;
            }
            let ratio = match figure.better {
                Better::Neither => String::new(),
                better => cell(comparison.ratio(&id, figure.name, better)),
            };
            let (name, others) = if at == 0 { (name.as_str(), others.as_str()) } else { ("", "") };
            out.push_str(&row([name, figure.name, &cell(etcd), &cell(keelson), &ratio, others], has_etcd));
        }
    }
    out.push_str("\nCases:\n\n");
    for case in groups.iter().flat_map(|group| &group.cases) {
        let _ = writeln!(out, "* {}: {}", case.id(), case.title);
    }
    let failures: Vec<_> = comparison.failures().collect();
    if !failures.is_empty() {
        out.push_str(
            "\nFailed runs, excluded from the figures except for the phases of a storm that completed:\n\n",
        );
        for (sample, failure) in failures {
            let _ = writeln!(
                out,
                "* {} of {}, round {}: {failure}",
                sample.case,
                sample.side.name(),
                sample.round
            );
        }
    }
    out
}

/// A line of the table, without the columns that need etcd unless it ran.
fn row(cells: [&str; 6], has_etcd: bool) -> String {
    let [case, figure, _, keelson, _, others] = cells;
    let cells = if has_etcd { cells.join(" | ") } else { [case, figure, keelson, others].join(" | ") };
    format!("| {cells} |\n")
}

/// How long the cases ran.
fn durations(comparison: &Comparison, groups: &[Group]) -> String {
    let duration = |run: &Run| match run {
        Run::Storm(storm) => format!("storms of {} s", storm.storm_seconds()),
        Run::Resume(..) => "watches that run until they have caught up".to_owned(),
        _ => format!("loads of {} s", comparison.seconds),
    };
    let all: BTreeSet<String> =
        groups.iter().flat_map(|group| &group.cases).map(|case| duration(&case.run)).collect();
    Vec::from_iter(all).join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::cases::Case;
    use crate::compare::figures::Figure;
    use crate::compare::samples::tests::comparison;
    use crate::compare::storm::Storm;

    const F: &[Figure] = &[Figure { name: "f", better: Better::Less, plotted: true, read: |_| None }];

    #[test]
    fn a_page_has_medians_spreads_ratios_and_failures() {
        let mut comparison = comparison(&[10.0, 20.0, 12.0], &[5.0, 10.0, 4.0]);
        comparison.samples[0].failure = Some("1 x status 14: gone".to_owned());
        let case = Case { name: "c", title: "a case".to_owned(), keys: None, run: Run::Restart, figures: F };
        let page = page(&comparison, &[Group { store: Default::default(), cases: vec![case] }], &[]);
        let row = "| c | f | 12.0 (10.0–20.0) | 5.00 (4.00–10.0) | 2.40 (2.00–3.00) | 0.25 |";
        assert!(page.contains(row), "{page}");
        assert!(page.contains("* c of etcd, round 1: 1 x status 14: gone"), "{page}");
    }

    #[test]
    fn a_storm_without_etcd_states_its_own_duration_and_no_comparison() {
        let run = Run::Storm(Storm { seconds: 1.0, fills_quota: true });
        let case = Case { name: "c", title: "a case".to_owned(), keys: None, run, figures: F };
        let page =
            page(&comparison(&[], &[5.0]), &[Group { store: Default::default(), cases: vec![case] }], &[]);
        assert!(page.contains("with storms of 4 s.") && page.contains("| f | 5.00 (5.00–5.00) |"), "{page}");
        assert!(!page.contains("etcd"), "{page}");
    }

    #[test]
    fn numbers_have_few_digits() {
        for (number, want) in [(1234.5, "1234"), (12.34, "12.3"), (1.234, "1.23"), (0.01234, "0.012")] {
            assert_eq!(short(number), want);
        }
    }
}
