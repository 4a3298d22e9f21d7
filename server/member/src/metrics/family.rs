//! Helpers for collectors that build Prometheus metric families at scrape time, from values kept elsewhere.

use std::sync::Arc;

use prometheus::core::{Collector, Desc};
use prometheus::proto::{Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType};

/// A collector that calls a function on every scrape.
#[derive(Clone)]
pub(super) struct OnScrape {
    descriptions: Vec<Desc>,
    collect: Arc<dyn Fn() -> Vec<MetricFamily> + Send + Sync>,
}

impl OnScrape {
    pub(super) fn new(
        descriptions: Vec<Desc>,
        collect: impl Fn() -> Vec<MetricFamily> + Send + Sync + 'static,
    ) -> OnScrape {
        OnScrape { descriptions, collect: Arc::new(collect) }
    }
}

impl Collector for OnScrape {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        (self.collect)()
    }
}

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
    let build = |&(name, kind, help): &(&'static str, MetricType, &'static str)| {
        Some(family(name, kind, help, vec![sample(kind, [], value(name)?)]))
    };
    table.iter().filter_map(build).collect()
}

/// A family with these `series`.
pub(crate) fn family(name: &str, kind: MetricType, help: &str, series: Vec<Metric>) -> MetricFamily {
    let mut family = MetricFamily::default();
    family.set_name(name.to_owned());
    family.set_help(help.to_owned());
    family.set_field_type(kind);
    family.set_metric(series);
    family
}

/// A metric with `labels` and no value yet.
fn labelled<const N: usize>(labels: [(&str, String); N]) -> Metric {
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
        gauge(labels.map(|label| (label, values.next().expect("a value for each label"))), 1)
    };
    family(name, MetricType::GAUGE, help, children.map(child).collect())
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
        family(name, kind, help, items.iter().flat_map(series).collect())
    };
    table.iter().map(fill).collect()
}

/// One series of a counter.
pub(super) fn counter<const N: usize>(labels: [(&str, String); N], value: u64) -> Metric {
    sample(MetricType::COUNTER, labels, value as f64)
}

/// One series of a gauge.
pub(super) fn gauge<const N: usize>(labels: [(&str, String); N], value: u64) -> Metric {
    sample(MetricType::GAUGE, labels, value as f64)
}

/// One series of a counter or of a gauge.
pub(super) fn sample<const N: usize>(kind: MetricType, labels: [(&str, String); N], value: f64) -> Metric {
    let mut metric = labelled(labels);
    if kind == MetricType::COUNTER {
        let mut counter = Counter::default();
        counter.set_value(value);
        metric.set_counter(counter);
    } else {
        let mut gauge = Gauge::default();
        gauge.set_value(value);
        metric.set_gauge(gauge);
    }
    metric
}

/// One series of a histogram, from the `counts` of its buckets and their upper `bounds`. The last bucket is
/// the infinite one, which the encoder adds.
pub(super) fn histogram<const N: usize>(
    labels: [(&str, String); N],
    bounds: impl Iterator<Item = f64>,
    counts: &[u64],
    sum: f64,
) -> Metric {
    let mut cumulative = 0;
    let buckets = bounds.zip(&counts[..counts.len() - 1]).map(|(bound, count)| {
        cumulative += count;
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(bound);
        bucket.set_cumulative_count(cumulative);
        bucket
    });
    let (mut metric, mut histogram) = (labelled(labels), Histogram::default());
    histogram.set_bucket(buckets.collect());
    histogram.set_sample_count(counts.iter().sum());
    histogram.set_sample_sum(sum);
    metric.set_histogram(histogram);
    metric
}
