//! Process metrics, read from `/proc/self` at each scrape.

use procfs_core::process::{Limit, LimitValue, Limits, Stat, Status};
use procfs_core::{ExplicitSystemInfo, FromRead as _, FromReadSI as _, KernelStats};
use prometheus::proto::MetricType;

use super::family::{OnScrape, Table, descriptions, families};

const TABLE: &Table = &[
    ("process_cpu_seconds_total", MetricType::COUNTER, "Total user and system CPU time spent in seconds."),
    ("process_open_fds", MetricType::GAUGE, "Number of open file descriptors."),
    ("process_max_fds", MetricType::GAUGE, "Maximum number of open file descriptors."),
    ("process_virtual_memory_bytes", MetricType::GAUGE, "Virtual memory size in bytes."),
    (
        "process_virtual_memory_max_bytes",
        MetricType::GAUGE,
        "Maximum amount of virtual memory available in bytes.",
    ),
    ("process_resident_memory_bytes", MetricType::GAUGE, "Resident memory size in bytes."),
    (
        "process_start_time_seconds",
        MetricType::GAUGE,
        "Start time of the process since unix epoch in seconds.",
    ),
    (
        "process_network_receive_bytes_total",
        MetricType::COUNTER,
        "Number of bytes received by the process over the network.",
    ),
    (
        "process_network_transmit_bytes_total",
        MetricType::COUNTER,
        "Number of bytes sent by the process over the network.",
    ),
    ("os_fd_used", MetricType::GAUGE, "The number of used file descriptors."),
    ("os_fd_limit", MetricType::GAUGE, "The file descriptor limit."),
];

/// The kernel's unit of CPU time in `/proc`, which is the same on all supported platforms.
const TICKS_PER_SECOND: u64 = 100;

/// Collects the process metrics from `/proc/self`.
pub(super) fn collector() -> OnScrape {
    OnScrape::new(descriptions(TABLE), || {
        let (stat, status) =
            (Stat::from_file("/proc/self/stat").ok(), Status::from_file("/proc/self/status").ok());
        let limits = Limits::from_file("/proc/self/limits").ok();
        let network = std::fs::read_to_string("/proc/self/net/netstat").unwrap_or_default();
        let open = std::fs::read_dir("/proc/self/fd").map(|files| files.count());
        families(TABLE, |name| {
            Some(match name {
                // Exclude the descriptor that reads the directory.
                "process_open_fds" | "os_fd_used" => open.as_ref().ok()?.saturating_sub(1) as f64,
                "process_max_fds" | "os_fd_limit" => soft(&limits.as_ref()?.max_open_files),
                "process_virtual_memory_max_bytes" => soft(&limits.as_ref()?.max_address_space),
                "process_network_receive_bytes_total" => network_bytes(&network, "InOctets")?,
                "process_network_transmit_bytes_total" => network_bytes(&network, "OutOctets")?,
                "process_cpu_seconds_total" => seconds(stat.as_ref().map(|it| it.utime + it.stime)?),
                "process_virtual_memory_bytes" => stat.as_ref()?.vsize as f64,
                "process_resident_memory_bytes" => (status.as_ref()?.vmrss? * 1024) as f64,
                "process_start_time_seconds" => boot_seconds()? + seconds(stat.as_ref()?.starttime),
                _ => return None,
            })
        })
    })
}

fn seconds(ticks: u64) -> f64 {
    ticks as f64 / TICKS_PER_SECOND as f64
}

fn boot_seconds() -> Option<f64> {
    // The boot time depends on none of these.
    let system = ExplicitSystemInfo {
        boot_time_secs: 0,
        ticks_per_second: TICKS_PER_SECOND,
        page_size: 0,
        is_little_endian: true,
    };
    Some(KernelStats::from_file("/proc/stat", &system).ok()?.btime as f64)
}

fn soft(limit: &Limit) -> f64 {
    match limit.soft_limit {
        LimitValue::Unlimited => u64::MAX as f64,
        LimitValue::Value(value) => value as f64,
    }
}

/// The `IpExt` counter `name` of `netstat`, a file that procfs-core does not parse. One line has the names, and
/// the next has the values. It covers the whole network namespace, as in etcd.
fn network_bytes(netstat: &str, name: &str) -> Option<f64> {
    let mut lines = netstat.lines().filter_map(|line| line.strip_prefix("IpExt:"));
    let (names, values) = (lines.next()?, lines.next()?);
    let position = names.split_whitespace().position(|other| other == name)?;
    values.split_whitespace().nth(position)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use prometheus::core::Collector as _;

    use super::*;

    #[test]
    fn this_process_is_read() {
        let families = collector().collect();
        assert_eq!(families.len(), TABLE.len(), "every family has a value");
        for family in families {
            let metric = &family.get_metric()[0];
            let value = metric.get_gauge().get_value() + metric.get_counter().get_value();
            let may_be_zero = family.name() == "process_cpu_seconds_total";
            assert!(value > 0.0 || may_be_zero, "{} is {value}", family.name());
        }
    }

    #[test]
    fn network_bytes_are_those_of_ip() {
        let netstat = "TcpExt: A InOctets\nTcpExt: 1 2\nIpExt: A InOctets OutOctets\nIpExt: 1 5 6\n";
        assert_eq!(
            ["InOctets", "OutOctets"].map(|name| network_bytes(netstat, name)),
            [Some(5.0), Some(6.0)]
        );
    }
}
