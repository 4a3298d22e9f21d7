//! The figures that are compared: how each is read from a load's JSON report, its unit, and which direction
//! is better.

use serde_json::Value;

/// Whether lower or higher values of a figure are better.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Better {
    Less,
    More,
    /// The figure is shown only for context.
    Neither,
}

/// One measured quantity of a case.
#[derive(Clone, Copy)]
pub(crate) struct Figure {
    /// The figure's name and unit.
    pub(crate) name: &'static str,
    pub(crate) better: Better,
    /// Whether the figure's ratio is in the plot.
    pub(crate) plotted: bool,
    /// Extracts the value from a load's JSON report.
    pub(crate) read: fn(&Value) -> Option<f64>,
}

fn at(report: &Value, pointer: &str) -> Option<f64> {
    report.pointer(pointer)?.as_f64()
}

const MIB: f64 = (1 << 20) as f64;

fn mib(report: &Value, pointer: &str) -> Option<f64> {
    Some(at(report, pointer)? / MIB)
}

/// A time that the report has in microseconds.
fn ms(report: &Value, pointer: &str) -> Option<f64> {
    Some(at(report, pointer)? / 1e3)
}

fn ratio(report: &Value, dividend: &str, divisor: &str) -> Option<f64> {
    Some(at(report, dividend)? / at(report, divisor)?)
}

const fn figure(name: &'static str, better: Better, read: fn(&Value) -> Option<f64>) -> Figure {
    Figure { name, better, plotted: false, read }
}

const fn plotted(name: &'static str, better: Better, read: fn(&Value) -> Option<f64>) -> Figure {
    Figure { name, better, plotted: true, read }
}

const P50: Figure = figure("p50 ms", Better::Less, |report| ms(report, "/latency_us/p50"));
const P99: Figure = plotted("p99 ms", Better::Less, |report| ms(report, "/latency_us/p99"));
const RATE: Figure = plotted("ops/s", Better::More, |report| at(report, "/operations_per_second"));
const CPU: Figure =
    plotted("server CPU µs/op", Better::Less, |report| at(report, "/server/cpu_us_per_operation"));
const CLIENT_CPU: Figure =
    figure("client CPU µs/op", Better::Neither, |report| at(report, "/client_cpu_us_per_operation"));
const P90: Figure = figure("p90 ms", Better::Less, |report| ms(report, "/latency_us/p90"));
/// Write amplification, from the block devices' counters while the other server is idle. It is misleading for
/// short runs, because a new Keelson preallocates files.
const WRITTEN: Figure = figure("disk bytes per user byte", Better::Less, |report| {
    let user = at(report, "/operations")? * at(report, "/row_bytes")?;
    Some(at(report, "/device_written_bytes")? / user)
});
const FLUSHES: Figure = figure("flushes", Better::Neither, |report| at(report, "/upkeep/flushes"));
const MERGES: Figure = figure("merges", Better::Neither, |report| at(report, "/upkeep/merges"));
const MOVED: Figure = figure("MiB moved", Better::Neither, |report| at(report, "/upkeep/moved_mib"));
const ON_DISK: Figure = figure("MiB on disk", Better::Less, |report| mib(report, "/data_bytes"));
const RESIDENT: Figure =
    figure("RSS MiB after", Better::Less, |report| mib(report, "/server/resident_bytes_after"));
/// Clamped to at least 1 MiB, because a ratio of smaller values would be noise.
const GROWTH: Figure = plotted("peak RSS growth MiB", Better::Less, |report| {
    let before = at(report, "/server/resident_bytes_before")?;
    Some(((at(report, "/server/resident_bytes_peak")? - before) / MIB).max(1.0))
});

/// Figures for closed-loop writes.
pub(crate) const WRITES: &[Figure] = &[RATE, P50, P99, CPU, CLIENT_CPU];
/// Figures for sustained closed-loop writes.
pub(crate) const STEADY: &[Figure] =
    &[RATE, P50, P99, CPU, CLIENT_CPU, WRITTEN, RESIDENT, FLUSHES, MERGES, MOVED];
/// Figures for a fixed-rate load that lasts long enough to include background maintenance.
pub(crate) const STEADY_AT_RATE: &[Figure] = &[P50, P99, CPU, CLIENT_CPU, FLUSHES, MERGES, MOVED];
/// The figures that KubeBrain's authors measured.
pub(crate) const KUBEBRAIN: &[Figure] = &[RATE, P50, P90, P99, CPU, CLIENT_CPU];
/// Figures for closed-loop reads.
pub(crate) const READS: &[Figure] = &[
    RATE,
    P50,
    P99,
    CPU,
    CLIENT_CPU,
    figure("bytes/response", Better::Neither, |report| ratio(report, "/received_bytes", "/operations")),
];
/// Figures for a fixed-rate load.
pub(crate) const AT_RATE: &[Figure] = &[P50, P99, CPU, CLIENT_CPU];
/// Figures for a single caller with small responses.
pub(crate) const SMALL: &[Figure] = &[Figure { plotted: true, ..P50 }, P99, CPU];
/// Figures for large lists.
pub(crate) const LISTS: &[Figure] = &[
    P50,
    plotted("MiB/s", Better::More, |report| at(report, "/received_mib_per_second")),
    plotted("server CPU ms/list", Better::Less, |report| ms(report, "/server/cpu_us_per_operation")),
    GROWTH,
    RESIDENT,
];
/// The figures for snapshots. The two servers' files differ in size, so the time per snapshot is compared.
pub(crate) const SNAPSHOTS: &[Figure] = &[
    Figure { plotted: true, ..P50 },
    figure("server CPU ms/snapshot", Better::Less, |report| ms(report, "/server/cpu_us_per_operation")),
    figure("MiB/snapshot", Better::Neither, |report| {
        Some(mib(report, "/received_bytes")? / at(report, "/operations")?)
    }),
    GROWTH,
];
/// Figures for memory use while the whole store is read.
pub(crate) const MEMORY: &[Figure] = &[
    figure("s", Better::Less, |report| at(report, "/seconds")),
    plotted("RSS MiB before", Better::Less, |report| mib(report, "/server/resident_bytes_before")),
    plotted("peak RSS MiB", Better::Less, |report| mib(report, "/server/resident_bytes_peak")),
    RESIDENT,
];
/// Figures for overwrites, and for the memory and disk use after a compaction.
pub(crate) const CHURN: &[Figure] = &[
    RATE,
    P50,
    P99,
    CPU,
    WRITTEN,
    figure("peak RSS MiB", Better::Less, |report| mib(report, "/server/resident_bytes_peak")),
    plotted("RSS MiB, compacted", Better::Less, |report| mib(report, "/resident_bytes")),
    plotted("MiB on disk, compacted", Better::Less, |report| mib(report, "/data_bytes")),
    FLUSHES,
    MERGES,
    MOVED,
];
/// Figures for an idle server.
pub(crate) const REST: &[Figure] = &[
    plotted("% of a core", Better::Less, |report| at(report, "/cpu_percent")),
    plotted("RSS MiB", Better::Less, |report| mib(report, "/resident_bytes")),
];
/// Figures for watch fan-out.
pub(crate) const FANOUT: &[Figure] = &[
    plotted("events per second of server CPU", Better::More, |report| {
        at(report, "/operations_per_server_cpu_second")
    }),
    figure("events/s", Better::More, |report| at(report, "/operations_per_second")),
    figure("put to event p50 ms", Better::Less, |report| ms(report, "/latency_us/p50")),
    plotted("put to event p99 ms", Better::Less, |report| ms(report, "/latency_us/p99")),
    figure("client CPU µs/event", Better::Neither, |report| at(report, "/client_cpu_us_per_operation")),
];
/// The figures for writes, gets and watches between distant members.
pub(crate) const DISTANCE: &[Figure] = &[
    plotted("write p50 ms", Better::Less, |report| ms(report, "/puts/latency_us/p50")),
    plotted("write p99 ms", Better::Less, |report| ms(report, "/puts/latency_us/p99")),
    figure("get p50 ms", Better::Less, |report| ms(report, "/gets/latency_us/p50")),
    figure("put to event p50 ms", Better::Less, |report| ms(report, "/latency_us/p50")),
    figure("server cores", Better::Less, |report| ratio(report, "/server/cpu_seconds", "/seconds")),
];
/// Figures for a storm of resumed watches, and for the writer and the live watcher beside it.
pub(crate) const RESUME: &[Figure] = &[
    plotted("s until all have caught up", Better::Less, |report| at(report, "/seconds")),
    plotted("server CPU s", Better::Less, |report| at(report, "/server/cpu_seconds")),
    GROWTH,
    figure("puts during the storm", Better::Neither, |report| at(report, "/live/puts")),
    figure("put p50 ms", Better::Less, |report| ms(report, "/live/put_us/p50")),
    plotted("put p99 ms", Better::Less, |report| ms(report, "/live/put_us/p99")),
    figure("slowest put ms", Better::Less, |report| ms(report, "/live/put_us/max")),
    figure("put to event p50 ms", Better::Less, |report| ms(report, "/live/event_us/p50")),
    plotted("put to event p99 ms", Better::Less, |report| ms(report, "/live/event_us/p99")),
    figure("slowest event ms", Better::Less, |report| ms(report, "/live/event_us/max")),
];
/// Figures for watch progress requests.
pub(crate) const PROGRESS: &[Figure] = &[
    figure("response p50 ms", Better::Less, |report| ms(report, "/progress/latency_us/p50")),
    plotted("response p99 ms", Better::Less, |report| ms(report, "/progress/latency_us/p99")),
    figure("put to event p99 ms", Better::Less, |report| ms(report, "/latency_us/p99")),
];
/// Figures for the cost of many watchers.
pub(crate) const CROWD: &[Figure] = &[
    plotted("setup s", Better::Less, |report| at(report, "/setup/seconds")),
    plotted("RSS KiB per watcher", Better::Less, |report| {
        let before = at(report, "/setup/resident_bytes_before")?;
        Some((at(report, "/setup/resident_bytes_after")? - before) / at(report, "/watchers")? / 1024.0)
    }),
    figure("put to event p99 ms", Better::Less, |report| ms(report, "/latency_us/p99")),
];
/// Figures for puts during background work.
pub(crate) const BESIDE: &[Figure] = &[
    figure("put p99 ms, idle", Better::Less, |report| ms(report, "/idle/latency_us/p99")),
    plotted("put p99 ms, busy", Better::Less, |report| ms(report, "/beside/latency_us/p99")),
    figure("slowest put ms, busy", Better::Less, |report| ms(report, "/beside/latency_us/max")),
    figure("p99 busy / idle", Better::Less, |report| at(report, "/p99_ratio")),
    figure("p50 busy / idle", Better::Less, |report| at(report, "/p50_ratio")),
    figure("s per background operation", Better::Less, |report| {
        let pieces = report.pointer("/piece_seconds")?.as_array()?;
        let sum: f64 = pieces.iter().filter_map(Value::as_f64).sum();
        (!pieces.is_empty()).then(|| sum / pieces.len() as f64)
    }),
];
/// The figures for heartbeats during an overload, and the recovery from it.
pub(crate) const STORM: &[Figure] = &[
    // The load's own error count would be too low, since the load stops sending if its connection breaks.
    figure("heartbeats failed", Better::Less, |report| {
        Some(at(report, "/heartbeats_scheduled")? - at(report, "/heartbeats/operations")?)
    }),
    figure("heartbeats scheduled", Better::Neither, |report| at(report, "/heartbeats_scheduled")),
    figure("heartbeat p50 ms", Better::Less, |report| heartbeat_ms(report, "p50")),
    plotted("heartbeat p99 ms", Better::Less, |report| heartbeat_ms(report, "p99")),
    figure("slowest heartbeat ms", Better::Less, |report| heartbeat_ms(report, "max")),
    figure("large puts/s", Better::Neither, |report| at(report, "/puts/operations_per_second")),
    figure("large puts failed", Better::Neither, |report| at(report, "/puts/errors")),
    figure("lists/s", Better::More, |report| at(report, "/lists/operations_per_second")),
    figure("lists failed", Better::Neither, |report| at(report, "/lists/errors")),
    plotted("peak RSS MiB, largest member", Better::Less, |report| mib(report, "/member_peak_bytes")),
    figure("s to finish pending requests", Better::Less, |report| at(report, "/overrun_seconds")),
    figure("alarm raised (1 = yes)", Better::Neither, |report| at(report, "/alarm_raised")),
    figure("s from delete to no alarm", Better::Less, |report| {
        at(report, "/cleanup_seconds").filter(|_| report["alarm_raised"].as_u64() == Some(1))
    }),
    figure("small puts/s before", Better::More, |report| at(report, "/before/operations_per_second")),
    figure("small puts/s after", Better::More, |report| at(report, "/after/operations_per_second")),
    figure("small puts after / before", Better::More, |report| {
        ratio(report, "/after/operations_per_second", "/before/operations_per_second")
    }),
];

/// A percentile of the heartbeats that succeeded; `None` if none did.
fn heartbeat_ms(report: &Value, percentile: &str) -> Option<f64> {
    let succeeded = at(report, "/heartbeats/operations")?;
    ms(report, &format!("/heartbeats/latency_us/{percentile}")).filter(|_| succeeded > 0.0)
}

/// Figures for `kubemix`.
pub(crate) const CLUSTER: &[Figure] = &[
    figure("fill time s", Better::Less, |report| at(report, "/fill_seconds")),
    figure("writes/s", Better::Neither, |report| at(report, "/writes_per_second")),
    figure("write p50 ms", Better::Less, |report| ms(report, "/write_latency_us/p50")),
    plotted("write p99 ms", Better::Less, |report| ms(report, "/write_latency_us/p99")),
    figure("lease renewal p99 ms", Better::Less, |report| ms(report, "/kinds/lease renew/latency_us/p99")),
    plotted("put to event p99 ms", Better::Less, |report| ms(report, "/watch_latency_us/p99")),
    plotted("progress p99 ms", Better::Less, |report| ms(report, "/progress_latency_us/p99")),
    plotted("server CPU µs/request", Better::Less, |report| at(report, "/server/cpu_us_per_operation")),
    RESIDENT,
];
/// Figures for a single restart.
pub(crate) const RESTART: &[Figure] = &[
    plotted("ms to the first read", Better::Less, |report| at(report, "/start_ms/0")),
    ON_DISK,
    plotted("RSS MiB before", Better::Less, |report| mib(report, "/resident_bytes")),
];
/// Figures for repeated restarts. The report's start times must be sorted.
pub(crate) const KILLS: &[Figure] = &[
    plotted("ms to the first read, median", Better::Less, |report| {
        let times = report["start_ms"].as_array()?;
        Some(times.get(times.len() / 2)?.as_f64()?.midpoint(times[(times.len() - 1) / 2].as_f64()?))
    }),
    figure("ms to the first read, slowest", Better::Less, |report| {
        report["start_ms"].as_array()?.last()?.as_f64()
    }),
    ON_DISK,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_read_in_their_units() {
        let report = serde_json::json!({
            "start_ms": [1.0, 2.0, 4.0, 9.0],
            "operations": 100, "operations_per_second": 50.0, "latency_us": {"p50": 2500.0, "p99": 9000.0},
            "client_cpu_us_per_operation": 7.0, "row_bytes": 1000, "device_written_bytes": 400_000,
            "server": {"cpu_us_per_operation": 30.0, "written_bytes": 1,
                "resident_bytes_before": 1 << 20, "resident_bytes_peak": 5 << 20, "resident_bytes_after": 3 << 20},
        });
        let read = |figures: &[Figure]| -> Vec<f64> {
            figures.iter().map(|figure| (figure.read)(&report).expect(figure.name)).collect()
        };
        assert_eq!(read(WRITES), [50.0, 2.5, 9.0, 30.0, 7.0]);
        assert_eq!(read(&KILLS[..2]), [3.0, 9.0]);
        assert_eq!(read(&[WRITTEN]), [4.0]);
        assert_eq!(read(&[GROWTH, RESIDENT]), [4.0, 3.0]);
        assert_eq!((CPU.read)(&serde_json::json!({"server": null})), None, "no server was watched");
    }

    #[test]
    fn the_time_to_clear_an_alarm_is_reported_only_if_one_was_raised() {
        let cleared = STORM.iter().find(|figure| figure.name == "s from delete to no alarm").expect("listed");
        for (raised, expected) in [(1, Some(2.5)), (0, None)] {
            let report = serde_json::json!({"alarm_raised": raised, "cleanup_seconds": 2.5});
            assert_eq!((cleared.read)(&report), expected, "alarm_raised: {raised}");
        }
    }
}
