//! The rates of puts and gets by the number of members, as SVG.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::samples::{Load, Sample, rate};
use super::shape::Shape;
use crate::compare::plot::{BETTER, ETCD};
use crate::compare::svg::{begin, line, text};

const LEFT: f64 = 56.0;
const TOP: f64 = 64.0;
const WIDTH: f64 = 560.0;
const BOTTOM: f64 = 290.0;
/// The name, the loads, the colour, and the vertical offset of the labels.
const CURVES: [(&str, &[Load], &str, f64); 2] =
    [("puts", &[Load::Puts], ETCD, 19.0), ("linearizable gets", &[Load::Gets], BETTER, -10.0)];

/// Plots the medians and ranges of the clusters with one group in each set; `None` without any.
pub(super) fn by_members(samples: &[Sample]) -> Option<String> {
    let shapes = samples.iter().map(|sample| sample.subject.shape);
    let shapes =
        BTreeSet::from_iter(shapes.filter(|shape| shape.members > 1 && shape.groups == shape.sets()));
    let curves = CURVES.map(|(_, loads, ..)| {
        Vec::from_iter(
            shapes.iter().filter_map(|shape| Some((*shape, rate(samples, &shape.standard(), loads)?))),
        )
    });
    let highest = curves.iter().flatten().map(|(_, rate)| rate.max).reduce(f64::max)?;
    let decade = 10_f64.powf((highest / 6.0).log10().floor());
    let step = [1.0, 2.0, 5.0, 10.0].into_iter().map(|it| it * decade).find(|step| 6.0 * step >= highest)?;
    let (steps, members_max) = ((highest / step).ceil(), shapes.last()?.members);
    let x = |shape: Shape| LEFT + WIDTH * shape.members as f64 / (members_max + 1) as f64;
    let y = |rate: f64| BOTTOM - (BOTTOM - TOP) * rate / (steps * step);

    let mut out = begin(LEFT + WIDTH + 24.0, BOTTOM + 46.0);
    text(
        &mut out,
        LEFT,
        18.0,
        "start",
        "Requests for 1 KiB per second, with one emulated core for each member",
    );
    text(&mut out, LEFT + WIDTH / 2.0, BOTTOM + 36.0, "middle", "members, in replica sets of three");
    for rate in (0..=steps as u32).map(|index| f64::from(index) * step) {
        line(&mut out, (LEFT, y(rate)), (LEFT + WIDTH, y(rate)), "#ddd");
        text(&mut out, LEFT - 6.0, y(rate) + 4.0, "end", &format!("{}k", rate / 1e3));
    }
    for shape in shapes {
        text(&mut out, x(shape), BOTTOM + 18.0, "middle", &shape.members.to_string());
    }
    for (index, ((name, _, colour, offset), points)) in
        CURVES.into_iter().zip(curves).filter(|(_, points)| !points.is_empty()).enumerate()
    {
        let left = LEFT + 160.0 * index as f64;
        dot(&mut out, left + 4.0, 34.0, colour);
        text(&mut out, left + 14.0, 38.0, "start", name);
        for ((from, low), (to, high)) in points.iter().zip(points.iter().skip(1)) {
            line(&mut out, (x(*from), y(low.median)), (x(*to), y(high.median)), colour);
        }
        for (shape, rate) in points {
            line(&mut out, (x(shape), y(rate.min)), (x(shape), y(rate.max)), colour);
            dot(&mut out, x(shape), y(rate.median), colour);
            text(
                &mut out,
                x(shape),
                y(rate.median) + offset,
                "middle",
                &format!("{:.0}k", rate.median / 1e3),
            );
        }
    }
    Some(out + "</svg>\n")
}

fn dot(out: &mut String, x: f64, y: f64, colour: &str) {
    let _ = writeln!(out, r#"<circle cx="{x:.1}" cy="{y:.1}" r="4" fill="{colour}"/>"#);
}
