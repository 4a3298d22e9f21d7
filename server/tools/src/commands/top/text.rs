//! Formats the report of `keelson top` as tables. Keys and client names come last in each row, so a narrow
//! terminal truncates them and not the figures.

use raft::activity::{ClusterEvent, ROWS_MAX, Rates, Rejections, Report, SlowRequest, WatcherLag};

use crate::commands::bytes;
use crate::commands::space::NO_SLASH;
use crate::protocol::space::readable;

const TABLES: u32 = 7;
/// Number of screen lines that are not table rows: the summary, a blank line and a header per table, and the
/// cursor's line.
const OTHER_LINES: u32 = 2 + 2 * TABLES + 1;

/// Formats the report: a summary, then every table that has rows.
pub(super) fn report(report: &Report) -> String {
    let label = |name: &str| if name.is_empty() { NO_SLASH } else { name }.to_owned();
    let rejections = report.rejections.iter().map(|Rejections { client, prefix, per_second }| {
        [count(*per_second), client.to_string(), label(prefix)]
    });
    let tables = [
        table(["REJECTED/S", "CLIENT", "PREFIX"], rejections),
        rate_table("PREFIX", report.prefixes.iter().map(|row| (row.rates, label(&row.name)))),
        rate_table("CLIENT", report.clients.iter().map(|row| (row.rates, row.client.to_string()))),
        rate_table("KEY", report.keys.iter().map(|row| (row.rates, or_dash(&row.name)))),
        table(
            ["SLOWEST", "QUEUE", "RAFT", "EXECUTE", "SEND", "SIZE", "MEMBER", "REQUEST"],
            report.slowest.iter().map(slow_request),
        ),
        table(["LAG", "QUEUED", "STATE", "MEMBER", "WATCHER"], report.watchers.iter().map(watcher)),
        table(["TIME (UTC)", "KIND", "EVENT"], report.events.iter().map(event)),
    ];
    let filled = tables.into_iter().filter(|table| table.lines().count() > 1);
    let text = std::iter::once(summary(report)).chain(filled).collect::<Vec<_>>().join("\n");
    // Members escape what they report. The terminal must not depend on that.
    text.replace(|letter: char| letter.is_control() && letter != '\n', "?")
}

/// A warning line for each member that is missing from the report.
pub(super) fn missing(report: &Report) -> impl Iterator<Item = String> {
    report.members.iter().filter_map(|member| {
        Some(format!(
            "Partial result: member {} is missing: {}",
            readable(&member.name),
            member.missing.as_ref()?
        ))
    })
}

/// The number of rows per table that fits a terminal of `height` lines.
pub(super) fn rows_that_fit(height: u16) -> u32 {
    (u32::from(height).saturating_sub(OTHER_LINES) / TABLES).clamp(1, ROWS_MAX)
}

/// The terminal output that replaces the screen's contents with `text`, cut to its size. Lines are
/// overwritten in place, which does not flicker.
pub(super) fn frame(text: &str, height: u16, width: u16, has_drawn: bool) -> String {
    let lines = text.lines().take(usize::from(height).saturating_sub(1));
    let lines = lines.map(|line| format!("\x1b[2K{}\n", console::truncate_str(line, width.into(), ">")));
    format!("{}\x1b[H{}\x1b[J", if has_drawn { "" } else { "\x1b[2J" }, lines.collect::<String>())
}

fn summary(report: &Report) -> String {
    let [writes, write_bytes, reads, read_bytes, error] = figures(&report.total);
    let present = report.members.iter().filter(|member| member.missing.is_none());
    let sampling = match present.clone().map(|member| member.sampled_one_in).max() {
        _ if report.total.error == 0.0 => "exact".to_owned(),
        Some(stride @ 2..) => format!("{error} requests/s, sampling 1 in {stride}"),
        _ => format!("{error} requests/s, sampled"),
    };
    let rejected = Some(report.rejected_per_second).filter(|rate| *rate > 0.0);
    let rejected = rejected.map(|rate| format!(" Rejected: {}/s.", count(rate))).unwrap_or_default();
    format!(
        "Writes: {writes}/s, {write_bytes}/s. Reads: {reads}/s, {read_bytes}/s.{rejected} Watchers: {}, {} lagging.\n\
         {} of {} members; last {:.0} s; {sampling}.\n{}",
        report.watcher_count,
        report.lagging_watcher_count,
        present.clone().count(),
        report.members.len(),
        present.map(|member| member.window_seconds).fold(0.0, f64::max).floor(),
        missing(report).map(|line| line + "\n").collect::<String>(),
    )
}

/// Formats a table whose cells are escaped as in the report.
fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    crate::commands::table::table(head, rows.map(|row| row.map(readable)))
}

fn rate_table(name: &str, rows: impl Iterator<Item = (Rates, String)>) -> String {
    let row = |(rates, name)| {
        let [writes, write_bytes, reads, read_bytes, error] = figures(&rates);
        [writes, write_bytes, reads, read_bytes, error, name]
    };
    table(["WRITES/S", "WRITTEN/S", "READS/S", "READ/S", "ERROR", name], rows.map(row))
}

fn count(rate: f64) -> String {
    if rate > 0.0 && rate < 10.0 { format!("{rate:.1}") } else { format!("{rate:.0}") }
}

fn event(ClusterEvent { time_ms, kind, text, members }: &ClusterEvent) -> [String; 3] {
    // A member may be unreachable for only some of its peers.
    let text = if kind == "peer" { format!("{text} (seen by {})", members.join(", ")) } else { text.clone() };
    [time(*time_ms), kind.clone(), text]
}

fn figures(rates: &Rates) -> [String; 5] {
    let size = |rate: f64| bytes(rate.round() as u64);
    let error = if rates.error == 0.0 { "0".to_owned() } else { format!("±{}", count(rates.error)) };
    [count(rates.writes), size(rates.write_bytes), count(rates.reads), size(rates.read_bytes), error]
}

fn slow_request(request: &SlowRequest) -> [String; 8] {
    let [total, queue, raft, execute, send] =
        [request.total_ms, request.queue_ms, request.raft_ms, request.execute_ms, request.send_ms]
            .map(|ms| format!("{ms:.1} ms"));
    let outcome = if request.outcome == "OK" { String::new() } else { format!(" ({})", request.outcome) };
    let what = format!("{}{outcome} {} by {}", request.method, or_dash(&request.key), request.client);
    [total, queue, raft, execute, send, bytes(request.bytes), request.member.clone(), what]
}

fn watcher(watcher: &WatcherLag) -> [String; 5] {
    let state = match watcher.lag_revisions {
        0 => "current",
        _ if watcher.reads_history => "history",
        _ => "queued",
    };
    let keys = match watcher.range_end.as_str() {
        "" => watcher.key.clone(),
        r"\x00" => format!("{} .. the end", watcher.key),
        end => format!("{} .. {end}", watcher.key),
    };
    [
        format!("{} rev", watcher.lag_revisions),
        bytes(watcher.queued_bytes),
        state.to_owned(),
        watcher.member.clone(),
        format!("{keys} by {}", watcher.client),
    ]
}

fn or_dash(text: &str) -> String {
    if text.is_empty() { "-" } else { text }.to_owned()
}

fn time(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| "-".to_owned(), |time| time.strftime("%Y-%m-%d %H:%M:%S").to_string())
}
