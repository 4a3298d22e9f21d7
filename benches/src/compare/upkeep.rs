//! Keelson's background maintenance, read from its metrics. A write benchmark means little if no maintenance
//! ran during it.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde::Serialize;

const PATIENCE: Duration = Duration::from_secs(5);

/// Maintenance counters since the server's start.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(super) struct Upkeep {
    /// The number of memtables flushed to tables.
    flushes: f64,
    merges: f64,
    /// The MiB of values that were moved to reclaim space.
    moved_mib: f64,
}

impl Upkeep {
    /// Scrapes the server at `port`. Returns `None` if it lacks these metrics.
    pub(super) fn of(port: u16) -> Option<Upkeep> {
        Upkeep::read(&scrape(port)?)
    }

    fn read(metrics: &str) -> Option<Upkeep> {
        let value = |name| metric_sum(metrics, name);
        Some(Upkeep {
            flushes: value("keelson_engine_flushes_total")?,
            merges: value("keelson_engine_merges_total")?,
            moved_mib: value("keelson_engine_moved_bytes_total")? / f64::from(1 << 20),
        })
    }

    /// The maintenance done since `before`.
    pub(super) fn since(self, before: Upkeep) -> Upkeep {
        Upkeep {
            flushes: self.flushes - before.flushes,
            merges: self.merges - before.merges,
            moved_mib: self.moved_mib - before.moved_mib,
        }
    }
}

/// The response to `GET /metrics` at a port of this machine.
pub(crate) fn scrape(port: u16) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).ok()?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    Some(text)
}

/// The sum over all series of a metric, or one series if `name` has labels; `None` if there is none.
pub(crate) fn metric_sum(metrics: &str, name: &str) -> Option<f64> {
    let value = |line: &str| {
        let rest = line.strip_prefix(name).filter(|rest| rest.starts_with([' ', '{']))?;
        rest.rsplit(' ').next()?.parse::<f64>().ok()
    };
    metrics.lines().filter_map(value).reduce(|sum, value| sum + value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_read_by_their_whole_names() {
        let text = "# TYPE keelson_engine_flushes_total counter\nkeelson_engine_flushes_total_more 9\n\
                    keelson_engine_flushes_total 3\nkeelson_engine_merges_total 2\n\
                    keelson_engine_moved_bytes_total 1048576\n";
        let read = Upkeep::read(text).expect("all are there");
        assert_eq!(read, Upkeep { flushes: 3.0, merges: 2.0, moved_mib: 1.0 });
        assert_eq!(read.since(read).flushes, 0.0);
        assert_eq!(Upkeep::read("etcd_server_has_leader 1\n"), None);
    }

    #[test]
    fn a_metric_is_summed_over_its_labels() {
        let metrics =
            "# TYPE sent counter\nsent{To=\"a\"} 1.5e+03\nsent{To=\"b\"} 2\nsent_failures 9\nlogged 4\n";
        assert_eq!(
            ["sent", "logged", "log"].map(|name| metric_sum(metrics, name)),
            [Some(1502.0), Some(4.0), None]
        );
    }
}
