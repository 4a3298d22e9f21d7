//! `unread`: what streams cost a server whose clients have stopped reading.
//!
//! The flow-control windows match those of etcd's client: 64 KiB per stream, and a connection window larger
//! than all its streams need.

use std::time::Duration;

use clap::Args;
use serde::Serialize;

use super::{positive, print};
use crate::client::stream::{self, Answers, Requests};
use crate::client::wire::{self, RangeRequest, frame, path};
use crate::client::{Connection, Endpoint, Failure};
use crate::load::process::Processes;

/// Receive window of a stream, bytes.
const WINDOW_BYTES: u32 = 65_535;

/// Options of `unread`.
#[derive(Debug, Clone, Args)]
pub(crate) struct UnreadArgs {
    /// Client URL of the server.
    #[arg(long, default_value = "http://127.0.0.1:2379")]
    pub(crate) endpoint: Endpoint,
    /// PID of the server, whose memory is reported.
    #[arg(long)]
    pub(crate) server_pid: Processes,
    /// Number of streams of each type.
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) streams: u32,
    /// Number of TCP connections that the streams share.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) connections: u16,
    /// Start revision of the watches. 0 means the current revision, which requires a concurrent writer.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(i64).range(0..))]
    pub(crate) from: i64,
    /// Delay in seconds before each memory sample.
    #[arg(long, default_value_t = 5.0, value_parser = positive)]
    pub(crate) seconds: f64,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

/// The server's resident memory, bytes.
#[derive(Debug, Serialize)]
struct Report {
    streams: u32,
    before: u64,
    /// With the unread RangeStream responses.
    ranges: u64,
    /// With the unread watches in addition.
    watches: u64,
    /// After the clients have disconnected.
    after: u64,
}

impl Report {
    fn text(&self) -> String {
        let mb = |bytes: u64| bytes as f64 / 1e6;
        format!(
            "unread {} RangeStreams and as many watches: resident MB {:.0} before, {:.0} with the ranges, {:.0} with the watches, \
             {:.0} after they have gone",
            self.streams,
            mb(self.before),
            mb(self.ranges),
            mb(self.watches),
            mb(self.after)
        )
    }
}

pub(super) async fn unread(args: &UnreadArgs) -> Result<bool, Failure> {
    let resident = || args.server_pid.sample().map(|sample| sample.resident_bytes);
    let pause = || tokio::time::sleep(Duration::from_secs_f64(args.seconds));
    let before = resident()?;
    let mut connections = Vec::new();
    for _ in 0..args.connections {
        connections.push(Connection::with_window(&args.endpoint, WINDOW_BYTES).await?);
    }
    let streams = args.streams as usize;
    let mut ranges: Vec<Answers> = Vec::new();
    let everything =
        RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..RangeRequest::default() };
    for n in 0..streams {
        let connection = &mut connections[n % usize::from(args.connections)];
        ranges.push(stream::answers(connection, path::RANGE_STREAM, frame(&everything)).await?);
    }
    pause().await;
    let with_ranges = resident()?;
    let mut watches: Vec<(Requests, Answers)> = Vec::new();
    for n in 0..streams {
        let connection = &mut connections[n % usize::from(args.connections)];
        watches.push(stream::watch(connection, wire::watch_all(args.from)).await?);
    }
    pause().await;
    let with_watches = resident()?;
    drop((ranges, watches, connections));
    pause().await;
    let after = resident()?;
    let report = Report { streams: args.streams, before, ranges: with_ranges, watches: with_watches, after };
    print(&report, args.json, Report::text)?;
    Ok(true)
}
