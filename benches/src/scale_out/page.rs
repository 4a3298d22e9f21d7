//! The results as a markdown page. Its section on what bounds the cluster is written by hand, and kept.

use super::cluster::VALUE_BYTES;
use super::results::{Check, Cost, Load, Resource, Results, Shape};
use crate::compare::table::{cell, short, table};
use crate::load::report::mib;

/// Everything from this line on is taken from the previous page.
const BOUNDS: &str = "## What bounds the cluster\n";
const BOUNDS_AT_FIRST: &str = "
<!-- `keelson-load scale-out` keeps this section as it is. -->

Every member applies every cut, and the home leader sends each cut to all members. That work does not shrink with more sets.
";

/// Renders the page. `previous` is the page that it replaces.
pub(crate) fn page(results: &Results, has_plot: bool, previous: &str) -> String {
    let Results { machine, version, load_average, .. } = results;
    let mut out = format!(
        "# Scale-out with replica sets\n\n\
         Measured with `keelson-load scale-out` on {machine}. {version}. Load average at the end: \
         {load_average:.1}.\n\n\
         All members and the load generator share this machine's cores and disk, so a larger cluster is not faster here. The figures \
         show how much each member does and holds. See [Scale out with replica sets](../operate/sets.md).\n"
    );
    if !results.flags.is_empty() {
        out += &format!("\nMembers ran with `{}`.\n", results.flags.join(" "));
    }
    let check = |check: &Check| {
        let missed = if check.missed_bound().is_some() { " (missed)" } else { "" };
        let bound = check.bound.map_or("–".to_owned(), |bound| format!("{bound}{missed}"));
        vec![check.name.to_owned(), short(check.ratio), bound]
    };
    let checks: Vec<_> = results.checks().iter().map(check).collect();
    if !checks.is_empty() {
        out +=
            &table(&["nine members in three sets, against three", "ratio", "the benchmark requires"], checks);
    }
    if has_plot {
        out += "\n![the busiest member's cost per write, by cluster size](scale-out.svg)\n";
    }
    out += &method(results);
    out += &capacities(results);
    if !results.failures.is_empty() {
        out += &format!("\n## Failures\n\n* {}\n", results.failures.join("\n* "));
    }
    out + "\n" + BOUNDS + previous.split_once(BOUNDS).map_or(BOUNDS_AT_FIRST, |(_, kept)| kept)
}

fn method(results: &Results) -> String {
    if results.costs.is_empty() {
        return String::new();
    }
    let Results { rounds, seconds, rate, keys, .. } = results;
    format!(
        "\nClients at all members send {rate} updates per second to {keys} keys with values of {VALUE_BYTES} bytes, \
         in an open loop of {seconds} s. Each set owns an equal part of the keys. \
         Figures are medians of {rounds} rounds, each on a new cluster. *Stored bytes* is the \
         growth of what counts against the quota, without compaction. The command also prints the \
         cost of each resource under each load.\n"
    )
}

/// The tables of each resource under each load. A run prints them; the page has only their ratios.
pub(crate) fn costs(results: &Results) -> String {
    if results.costs.is_empty() {
        return String::new();
    }
    let Results { rounds, seconds, rate, keys, .. } = results;
    let mut out = format!(
        "\n## Cost of a write\n\n\
         Clients at all members update {keys} keys with values of {VALUE_BYTES} bytes, as kube-apiserver does. The load is an open loop of \
         {seconds} s, so latency includes waiting. Each set owns an equal part of the keys, in one raft group. A cluster with one set \
         has only the home group; nine members in one set are the control.\n\n\
         Each cluster is started afresh in each of {rounds} rounds, in rotating order. Each cell is the median over the rounds, with \
         minimum and maximum. Resources are per write of the whole cluster, and *busiest* is the highest of any member for that resource. \
         *Stored bytes* is the growth of what counts against the quota, without compaction. With several sets, the home group's entries \
         are the cuts. *Others* is how many cores other processes kept busy.\n"
    );
    for (load, title) in [
        (Load::Updates, format!("{rate} updates per second")),
        (Load::Watched, format!("{rate} updates per second, with three watchers of all keys")),
        (Load::PerSet, format!("{} updates per second for each set", rate / 3)),
    ] {
        let shapes: &[Shape] = if load == Load::PerSet { &Shape::IN_SETS } else { &Shape::ALL };
        let row = |name: &str, figure: &dyn Fn(&Cost) -> f64| -> Vec<String> {
            let cells = shapes.iter().map(|shape| cell(results.spread(*shape, load, figure)));
            [name.to_owned()].into_iter().chain(cells).collect()
        };
        let busiest =
            Resource::ALL.map(|it| row(&format!("{}, busiest", it.name()), &|cost| cost.busiest(it)));
        let sums = Resource::ALL.map(|it| row(&format!("{}, sum", it.name()), &|cost| cost.sum(it)));
        let others = [
            row("writes/s", &|cost| cost.writes_per_second),
            row("home entries/s", &|cost| cost.home_entries_per_second),
            row("p50 ms", &|cost| cost.p50_ms),
            row("p99 ms", &|cost| cost.p99_ms),
            row("others", &|cost| cost.others),
        ];
        let head: Vec<String> =
            ["figure".to_owned()].into_iter().chain(shapes.iter().map(Shape::to_string)).collect();
        out += &format!("\n### {title}\n{}", table(&head, busiest.into_iter().chain(sums).chain(others)));
    }
    out
}

fn capacities(results: &Results) -> String {
    let Some((_, first)) = results.capacities.first() else { return String::new() };
    let row = |(shape, bytes): &(Shape, u64)| {
        vec![shape.to_string(), short(mib(*bytes)), short(*bytes as f64 / *first as f64)]
    };
    format!(
        "\n## Capacity\n\nEvery member has a quota of {} MiB. The sets get new keys at the same rate, until the first write fails with NOSPACE.\n{}",
        results.quota_mib,
        table(&["cluster", "MiB of keys and values", "relative"], results.capacities.iter().map(row))
    )
}

#[cfg(test)]
mod tests {
    use super::super::results::tests::results;
    use super::*;

    #[test]
    fn a_new_page_keeps_the_section_on_bounds() {
        let edited = page(&results(40.0, 300), false, "") + "The home thread.\n";
        let new = page(&results(50.0, 300), false, &edited);
        assert!(new.contains("| 0.50 | at most 0.45 (missed) |"), "{new}");
        assert!(new.ends_with("more sets.\nThe home thread.\n") && new.matches(BOUNDS).count() == 1, "{new}");
    }
}
