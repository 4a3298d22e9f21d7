//! The comparison as a page of the manual, with its plot.

use std::fmt::Write;

use crate::reads::{self, Row};
use crate::stores::Engine;
use crate::workload::{FIGURES, Outcome, Workload, proc_field, proc_kib};
use crate::{Case, Result, svg};

/// The engines' colours, in the order of [`Engine::ALL`].
const COLOURS: [&str; 4] = ["#2f7d5b", "#5b6b8c", "#b5483a", "#c9a227"];

pub(crate) fn markdown(reads: &[Row], keys: u64, cases: &[Case], arguments: &str) -> Result<String> {
    let mut out = format!(
        "# The embedded engine beside fjall, redb and sled\n\n\
         This command measures the [embedded engine](../develop/engine.md) and its peers, and writes this page and the \
         [samples](engine.json):\n\n\
         ```sh\ncargo bench -p benches --features engines --bench engines -- {arguments}\n```\n\n\
         Keelson {}, on {} cores of {}, {:.0} GiB of memory, Linux {}.\n\n\
         Less is better in every row, and the best figure is bold.\n",
        env!("CARGO_PKG_VERSION"),
        std::thread::available_parallelism()?,
        proc_field("/proc/cpuinfo", "model name").unwrap_or_else(|_| std::env::consts::ARCH.to_owned()),
        proc_kib("/proc/meminfo", "MemTotal")? / f64::from(1 << 20),
        std::fs::read_to_string("/proc/sys/kernel/osrelease")?.trim(),
    );
    read_table(&mut out, reads, keys)?;
    for case in cases {
        table(&mut out, case)?;
    }
    if !cases.is_empty() {
        out += "\n![The workloads' tables as bars](engine.svg)\n";
    }
    Ok(out + "\n" + include_str!("method.md"))
}

/// A grid of bar charts: a column for each case and a row for each figure, each chart with its own scale.
pub(crate) fn plot(cases: &[Case]) -> String {
    let (left, top, column, row, bar) = (215.0, 56.0, 160.0, 62.0, 13.0);
    let width = left + column * cases.len().max(Engine::ALL.len()) as f64;
    let mut out = svg::begin(width, top + row * FIGURES.len() as f64);
    let rectangle = |x: f64, y: f64, width: f64, colour: &str| {
        format!("<rect x=\"{x}\" y=\"{y}\" width=\"{width:.1}\" height=\"11\" fill=\"{colour}\"/>\n")
    };
    let x = |at: usize| left + column * at as f64;
    for (at, engine) in Engine::ALL.into_iter().enumerate() {
        out += &rectangle(x(at), 8.0, 11.0, COLOURS[at]);
        svg::text(&mut out, x(at) + 16.0, 18.0, "start", engine.name());
    }
    for (at, case) in cases.iter().enumerate() {
        svg::text(&mut out, x(at), top - 12.0, "start", case.title);
    }
    for (figure, name) in FIGURES.into_iter().enumerate() {
        let y = top + row * figure as f64;
        svg::line(&mut out, (0.0, y - 5.0), (width, y - 5.0), "#ddd");
        svg::text(&mut out, left - 8.0, y + 30.0, "end", name);
        for (at, case) in cases.iter().enumerate() {
            let medians = medians(case, figure);
            let largest = medians.into_iter().flatten().fold(f64::MIN_POSITIVE, f64::max);
            for (engine, median) in medians.into_iter().enumerate() {
                let (y, length) =
                    (y + bar * engine as f64, (column - 60.0) * median.unwrap_or(0.0) / largest);
                out += &rectangle(x(at), y, length, COLOURS[engine]);
                svg::text(&mut out, x(at) + length + 4.0, y + 10.0, "start", &cell(median));
            }
        }
    }
    out + "</svg>\n"
}

fn read_table(out: &mut String, rows: &[Row], keys: u64) -> std::fmt::Result {
    let Some(last) = rows.last() else { return Ok(()) };
    writeln!(
        out,
        "\n## Reads after reopening\n\n\
         {} keys of 80 bytes with values of 150, loaded in ten commits, or in commits of 100 with a fifth then updated.\n\
         Nanoseconds of CPU time with warm caches; medians of {} rounds, and one load.\n\n\
         | | | {} |\n| --- | --- |{}",
        grouped(keys),
        last.samples[0].len(),
        reads::ENGINES.map(Engine::name).join(" | "),
        " ---: |".repeat(reads::ENGINES.len())
    )?;
    for rows in rows.chunk_by(|a, b| a.case == b.case) {
        for (at, row) in rows.iter().enumerate() {
            let case = if at == 0 { &row.case } else { "" };
            let medians = row.samples.clone().map(|samples| Some(median(samples)));
            writeln!(out, "| {case} | {} | {} |", row.figure, cells(medians))?;
        }
    }
    Ok(())
}

fn table(out: &mut String, case: &Case) -> std::fmt::Result {
    let Workload { keys, commit_keys, value_bytes, load_seconds_max, .. } = case.workload;
    let [keys, commit_keys, value_bytes] = [keys, commit_keys, value_bytes as u64].map(grouped);
    let key_bytes = case.workload.key_form.bytes();
    let rounds =
        if case.rounds == 1 { "One round".to_owned() } else { format!("Medians of {} rounds", case.rounds) };
    writeln!(out, "\n## {}\n", case.title)?;
    writeln!(
        out,
        "{keys} keys of {key_bytes} bytes with values of {value_bytes}, loaded in commits of {commit_keys}. {rounds}.\n"
    )?;
    writeln!(
        out,
        "| | {} |\n| --- |{}",
        Engine::ALL.map(Engine::name).join(" | "),
        " ---: |".repeat(Engine::ALL.len())
    )?;
    for (figure, name) in FIGURES.into_iter().enumerate() {
        writeln!(out, "| {name} | {} |", cells(medians(case, figure)))?;
    }
    for (engine, outcome) in &case.outcomes {
        if let Outcome::TimedOut { loaded_keys } = outcome {
            let (name, loaded) = (engine.name(), grouped(*loaded_keys));
            writeln!(out, "\nA load of {name} was stopped after {load_seconds_max} s, at {loaded} keys.")?;
        }
    }
    Ok(())
}

/// Each engine's median; `None` if one of its loads timed out.
fn medians(case: &Case, figure: usize) -> [Option<f64>; 4] {
    Engine::ALL.map(|engine| {
        let samples =
            case.outcomes.iter().filter(|(of, _)| *of == engine).map(|(_, outcome)| match outcome {
                Outcome::Figures(figures) => Some(figures[figure]),
                Outcome::TimedOut { .. } => None,
            });
        samples.collect::<Option<_>>().map(median)
    })
}

fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples[(samples.len() - 1) / 2].midpoint(samples[samples.len() / 2])
}

/// The cells of a row, with the best figure in bold.
fn cells<const N: usize>(figures: [Option<f64>; N]) -> String {
    let best = figures.into_iter().flatten().fold(f64::INFINITY, f64::min);
    figures.map(|it| if it == Some(best) { format!("**{}**", cell(it)) } else { cell(it) }).join(" | ")
}

fn cell(figure: Option<f64>) -> String {
    figure.map_or("n/a".to_owned(), |figure| grouped(figure.round() as u64))
}

fn grouped(number: u64) -> String {
    if number < 1000 {
        number.to_string()
    } else {
        format!("{},{:03}", grouped(number / 1000), number % 1000)
    }
}
