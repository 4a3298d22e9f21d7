//! Reads a member's metrics in Prometheus' text format. A line that is malformed has no sample.

use serde::{Deserialize, Serialize};

/// The labels whose values are keys or prefixes.
const KEY_LABELS: [&str; 2] = ["prefix", "start"];

/// The text of a member's `/metrics`, or a part of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metrics(pub String);

/// One series of a metric.
pub struct Sample<'a> {
    name: &'a str,
    /// Names and values, which are still escaped.
    labels: Vec<(&'a str, &'a str)>,
    pub value: f64,
}

impl Metrics {
    /// All series of a metric.
    pub fn series<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Sample<'a>> {
        let lines = self.0.lines().filter(move |line| line.starts_with(name));
        lines.filter_map(Sample::parse).filter(move |sample| sample.name == name)
    }

    /// The highest value among the series of a metric.
    #[must_use]
    pub fn max(&self, name: &str) -> Option<f64> {
        self.series(name).map(|sample| sample.value).reduce(f64::max)
    }

    /// As [`Metrics::max`], but 0 if the metric has no series.
    #[must_use]
    pub fn value(&self, name: &str) -> f64 {
        self.max(name).unwrap_or(0.0)
    }

    /// A copy in which each key and prefix is replaced by a number.
    #[must_use]
    pub(super) fn without_key_names(&self) -> Metrics {
        let (mut text, mut keys) = (String::new(), Vec::new());
        for line in self.0.lines() {
            let has_key =
                |sample: &Sample<'_>| sample.labels.iter().any(|(name, _)| KEY_LABELS.contains(name));
            match Sample::parse(line) {
                Some(sample) if has_key(&sample) => {
                    let labels = sample.labels.iter().map(|&(name, value)| {
                        if !KEY_LABELS.contains(&name) {
                            return format!("{name}=\"{value}\"");
                        }
                        keys.extend((!keys.contains(&value)).then_some(value));
                        let number = keys.iter().take_while(|key| **key != value).count();
                        format!("{name}=\"(hidden {number})\"")
                    });
                    text +=
                        &format!("{}{{{}}} {}", sample.name, Vec::from_iter(labels).join(","), sample.value);
                }
                None if !line.starts_with('#') => continue,
                _ => text += line,
            }
            text.push('\n');
        }
        Metrics(text)
    }
}

impl<'a> Sample<'a> {
    /// The value of a label; empty if there is none.
    #[must_use]
    pub fn label(&self, name: &str) -> String {
        let value = self.labels.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value);
        Vec::from_iter(value.split(r"\\").map(|part| part.replace(r#"\""#, "\""))).join(r"\")
    }

    fn parse(line: &'a str) -> Option<Sample<'a>> {
        let (series, value) = line.rsplit_once(' ').filter(|_| !line.starts_with('#'))?;
        let (name, mut rest) = series.split_once('{').unwrap_or((series, "}"));
        let mut labels = Vec::new();
        while rest != "}" {
            let (label, after) = rest.split_once("=\"")?;
            let mut is_escaped = false;
            let end = after.bytes().position(|byte| {
                let is_end = byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                is_end
            })?;
            labels.push((label, &after[..end]));
            rest = after[end + 1..].trim_start_matches(',');
        }
        Some(Sample { name, labels, value: value.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"# HELP used Bytes 5
used{kind="hard",prefix="/a\\\"},kind="} 7
used{kind="soft",prefix="/b c"} 2e3
used_total 9
limit{prefix="/b c"} 4
used{prefix="/torn 1
"#;

    #[test]
    fn labels_may_contain_the_syntax() {
        let metrics = Metrics(TEXT.to_owned());
        let series = metrics.series("used").map(|it| (it.label("kind"), it.label("prefix"), it.value));
        let want = [("hard", r#"/a\"},kind="#, 7.0), ("soft", "/b c", 2000.0)];
        assert_eq!(Vec::from_iter(series), want.map(|(a, b, value)| (a.to_owned(), b.to_owned(), value)));
        assert_eq!((metrics.max("used"), metrics.max("use")), (Some(2000.0), None));
    }

    #[test]
    fn hidden_keys_still_join_their_series() {
        let want = r#"# HELP used Bytes 5
used{kind="hard",prefix="(hidden 0)"} 7
used{kind="soft",prefix="(hidden 1)"} 2000
used_total 9
limit{prefix="(hidden 1)"} 4
"#;
        assert_eq!(Metrics(TEXT.to_owned()).without_key_names().0, want);
    }
}
