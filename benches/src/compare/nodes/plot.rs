//! The latencies of one run over time, as SVG.

use std::fmt::Write as _;

use super::{BOUNDS_MS, Run, Setup};
use crate::compare::plot::{BETTER, ETCD, WORSE};
use crate::compare::svg::{begin, line, text};

const LEFT: f64 = 70.0;
const TOP: f64 = 44.0;
const WIDTH: f64 = 560.0;
const HEIGHT: f64 = 220.0;

/// Plots the longest run (the largest, if several tie) on a logarithmic scale from 1 ms; `None` if no run has
/// finished.
pub(crate) fn over_time(runs: &[Run]) -> Option<String> {
    let finished = runs.iter().filter_map(|run| Some((run.setup, run.figures.as_ref()?)));
    let (Setup { members, side, nodes, seconds }, figures) =
        finished.max_by_key(|(setup, _)| (setup.seconds, setup.nodes))?;
    let decades =
        figures.intervals.iter().flat_map(|(_, p99_ms)| *p99_ms).fold(1000.0, f64::max).log10().ceil();
    let (seconds, bottom) = (f64::from(seconds), TOP + HEIGHT);
    let x = |at: f64| LEFT + WIDTH * at.min(seconds) / seconds;
    let y = |ms: f64| bottom - HEIGHT * ms.max(1.0).log10() / decades;

    let mut out = begin(LEFT + WIDTH + 120.0, bottom + 30.0);
    text(
        &mut out,
        LEFT,
        16.0,
        "start",
        &format!("p99 latency with {nodes} nodes: {}, cluster of {members}", side.name()),
    );
    if let Some(restart) = figures.restart_seconds {
        let (from, to) = (x(seconds / 2.0), x(seconds / 2.0 + restart));
        let _ = writeln!(
            out,
            r##"<rect x="{from:.1}" y="{TOP}" width="{:.1}" height="{HEIGHT}" fill="#f2eee2"/>"##,
            to - from
        );
        text(&mut out, from, TOP - 6.0, "start", "an API server lists every resource");
    }
    for ms in (0..=decades as i32).map(|decade| 10_f64.powi(decade)) {
        line(&mut out, (LEFT, y(ms)), (LEFT + WIDTH, y(ms)), "#ddd");
        text(&mut out, LEFT - 6.0, y(ms) + 4.0, "end", &format!("{ms:.0} ms"));
    }
    for at in (0..=4).map(|quarter| seconds * f64::from(quarter) / 4.0) {
        text(&mut out, x(at), bottom + 18.0, "middle", &format!("{at} s"));
    }
    for (kind, colour) in [ETCD, WORSE, BETTER].into_iter().enumerate() {
        let point = |(at, p99_ms): &(f64, [f64; 3])| (x(*at), y(p99_ms[kind]));
        figures
            .intervals
            .windows(2)
            .for_each(|pair| line(&mut out, point(&pair[0]), point(&pair[1]), colour));
        let (left, top) = (LEFT + WIDTH + 12.0, TOP + 18.0 * kind as f64);
        line(&mut out, (left, top), (left + 18.0, top), colour);
        text(&mut out, left + 24.0, top + 4.0, "start", BOUNDS_MS[kind].0);
    }
    Some(out + "</svg>\n")
}
