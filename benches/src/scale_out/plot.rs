//! The busiest member's use of each resource by the size of the cluster, as SVG.

use std::fmt::Write as _;

use super::results::{Load, Resource, Results, Shape};
use crate::compare::plot::{BETTER, ETCD};
use crate::compare::svg::{begin, line, text};

const LABELS: f64 = 280.0;
const WIDTH: f64 = 420.0;
const ROW: f64 = 16.0;
const TOP: f64 = 30.0;

/// Plots the busiest member's usage relative to a three-member cluster. Returns `None` if the cost case did
/// not run.
pub(crate) fn busiest(results: &Results) -> Option<String> {
    let mut bars = Vec::new();
    for (group, resource) in Resource::ALL.into_iter().enumerate() {
        for (row, shape) in Shape::ALL.into_iter().enumerate() {
            let ratio = results.relative(shape, Load::Updates, resource).filter(|ratio| ratio.is_finite());
            let top = TOP + ROW * (group * (Shape::ALL.len() + 1) + row) as f64;
            bars.extend(ratio.map(|ratio| (resource, shape, ratio, top)));
        }
    }
    let bottom = bars.last()?.3 + ROW;
    let highest = bars.iter().map(|bar| bar.2).fold(1.0, f64::max);
    let x = |ratio: f64| LABELS + WIDTH * ratio / highest;
    let mut out = begin(LABELS + WIDTH + 60.0, bottom + 10.0);
    text(&mut out, LABELS, 16.0, "start", "the busiest member per write of the cluster; three members are 1");
    line(&mut out, (x(1.0), TOP - 4.0), (x(1.0), bottom + 4.0), "#ddd");
    for (resource, shape, ratio, top) in bars {
        if shape == Shape::THREE {
            text(&mut out, 8.0, top + 12.0, "start", resource.name());
        }
        text(&mut out, LABELS - 8.0, top + 12.0, "end", &shape.to_string());
        let (width, colour) = (x(ratio) - LABELS, if shape.sets > 1 { BETTER } else { ETCD });
        let _ = writeln!(
            out,
            "<rect x=\"{LABELS}\" y=\"{:.1}\" width=\"{width:.1}\" height=\"{:.1}\" fill=\"{colour}\" fill-opacity=\"0.75\"/>",
            top + 2.0,
            ROW - 4.0
        );
        text(&mut out, x(ratio) + 5.0, top + 12.0, "start", &format!("{ratio:.2}"));
    }
    Some(out + "</svg>\n")
}
