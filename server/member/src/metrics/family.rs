//! Helpers for collectors that build Prometheus metric families at scrape time, from values kept elsewhere.

use prometheus::core::Desc;
use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType};

/// The name, type and help text of each family of a collector. Each has one series, without labels.
pub(crate) type Table = [(&'static str, MetricType, &'static str)];

/// One Prometheus descriptor per family in `table`. The registry uses them to reject duplicate metric names.
pub(crate) fn descriptions(table: &Table) -> Vec<Desc> {
    let describe = |&(name, _, help): &(&'static str, MetricType, &'static str)| {
        Desc::new(name.to_owned(), help.to_owned(), Vec::new(), std::collections::HashMap::new())
            .expect("a valid name")
    };
    table.iter().map(describe).collect()
}

/// Builds the metric families in `table`. `value` looks up a family's value by name; a family without a value
/// is omitted.
pub(crate) fn families(table: &Table, value: impl Fn(&'static str) -> Option<f64>) -> Vec<MetricFamily> {
    let mut families = Vec::with_capacity(table.len());
    for &(name, kind, help) in table {
        let Some(value) = value(name) else { continue };
        let mut metric = Metric::default();
        if kind == MetricType::COUNTER {
            let mut counter = Counter::default();
            counter.set_value(value);
            metric.set_counter(counter);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(value);
            metric.set_gauge(gauge);
        }
        let mut family = family(name, kind, help);
        family.set_metric(vec![metric]);
        families.push(family);
    }
    families
}

/// An empty family.
pub(crate) fn family(name: &str, kind: MetricType, help: &str) -> MetricFamily {
    let mut family = MetricFamily::default();
    family.set_name(name.to_owned());
    family.set_help(help.to_owned());
    family.set_field_type(kind);
    family
}

/// A metric with `labels` and no value yet.
pub(crate) fn labelled<const N: usize>(labels: [(&str, String); N]) -> Metric {
    let pairs = labels.into_iter().map(|(label, value)| {
        let mut pair = LabelPair::default();
        pair.set_name(label.to_owned());
        pair.set_value(value);
        pair
    });
    let mut metric = Metric::default();
    metric.set_label(pairs.collect());
    metric
}

/// Builds a gauge family with one series of value 1 per item of `children`. Each item holds the values for
/// `labels`.
pub(crate) fn ones<const N: usize>(
    name: &str,
    help: &str,
    labels: [&str; N],
    children: impl Iterator<Item = [String; N]>,
) -> MetricFamily {
    let child = |values: [String; N]| {
        let mut values = values.into_iter();
        let mut metric =
            labelled(labels.map(|label| (label, values.next().expect("a value for each label"))));
        let mut gauge = Gauge::default();
        gauge.set_value(1.0);
        metric.set_gauge(gauge);
        metric
    };
    let mut family = family(name, MetricType::GAUGE, help);
    family.set_metric(children.map(child).collect());
    family
}

/// A metric family's name, type and help text, and a function that builds its series for one item, such as a
/// class or a quota.
pub(super) type Family<T> = (&'static str, MetricType, &'static str, fn(&T) -> Vec<Metric>);

/// Descriptions of `table` for the registry.
pub(super) fn described<T>(table: &[Family<T>]) -> Vec<Desc> {
    descriptions(&table.iter().map(|&(name, kind, help, _)| (name, kind, help)).collect::<Vec<_>>())
}

/// Builds the metric families in `table`, each with the series of all `items`. The registry omits a family
/// without series.
pub(super) fn filled<T>(table: &[Family<T>], items: &[T]) -> Vec<MetricFamily> {
    let fill = |&(name, kind, help, series): &Family<T>| {
        let mut family = family(name, kind, help);
        family.set_metric(items.iter().flat_map(series).collect());
        family
    };
    table.iter().map(fill).collect()
}

/// One series of a counter.
pub(super) fn counter<const N: usize>(labels: [(&str, String); N], value: u64) -> Metric {
    let (mut metric, mut counter) = (labelled(labels), Counter::default());
    counter.set_value(value as f64);
    metric.set_counter(counter);
    metric
}

/// One series of a gauge.
pub(super) fn gauge<const N: usize>(labels: [(&str, String); N], value: u64) -> Metric {
    let (mut metric, mut gauge) = (labelled(labels), Gauge::default());
    gauge.set_value(value as f64);
    metric.set_gauge(gauge);
    metric
}
