//! `keelson top`: shows the cluster's load by client and key, its lagging watchers and its recent events.
//!
//! In a terminal it redraws the screen until it is interrupted, even if the member that it queries fails.
//! Without a terminal it prints one report. `text` lays out the tables.

mod text;

use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use clap::{Parser, ValueEnum, value_parser};
use console::Term;
use raft::activity::{DEPTH_MAX, KEY_BYTES_MAX, Query, ROWS_MAX, Report};
use tonic::{Code, Status};

use super::flags::{StoreFlags, parse};
use super::{Failure, output, space};
use crate::client::{Client, ClientError, ClientOptions};
use crate::protocol::pb::keelsonpb::{TopRequest, top_request};

/// The timeout of a report request. The serving member itself waits up to 2 s for its peers.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Show the busiest prefixes, keys and clients, the slowest requests, lagging watchers and recent events of
/// the whole cluster
#[derive(Debug, Parser)]
#[command(name = "keelson top", bin_name = "keelson top")]
struct Flags {
    /// Only requests and watchers under this prefix
    prefix: Option<OsString>,
    /// Decode \xNN and \\ in PREFIX, as they are printed in keys
    #[arg(long)]
    escaped: bool,
    /// Print one report and exit; the default if stdout is not a terminal
    #[arg(long)]
    once: bool,
    /// Print one report as a JSON object and exit
    #[arg(long)]
    json: bool,
    /// Rows of each table, up to 100 [default: 10, or as many as fit the terminal]
    #[arg(long, value_name = "ROWS", value_parser = value_parser!(u32).range(1..=i64::from(ROWS_MAX)))]
    limit: Option<u32>,
    /// Group keys by this many path segments after PREFIX, up to 16
    /// [default: 1 after a prefix; otherwise the Kubernetes resource, or 2]
    #[arg(long, value_name = "SEGMENTS", value_parser = value_parser!(u32).range(1..=i64::from(DEPTH_MAX)))]
    depth: Option<u32>,
    /// The order of prefixes, keys and clients
    #[arg(long, value_enum, default_value = "requests")]
    sort: Sort,
    /// Seconds between two updates of the terminal, up to 3600
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = value_parser!(u64).range(1..=3600))]
    interval: u64,
    #[command(flatten)]
    store: StoreFlags,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Sort {
    Requests,
    Writes,
    Reads,
    Bytes,
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    let prefix = space::key(flags.prefix.as_deref().unwrap_or_default(), flags.escaped)?;
    if prefix.len() > KEY_BYTES_MAX {
        return Err(Failure {
            text: format!("error: PREFIX must be at most {KEY_BYTES_MAX} bytes long"),
            code: 2,
        });
    }
    let mut source = Source { options: flags.store.store(), client: None };
    let terminal = Term::stdout();
    if !flags.once && !flags.json && terminal.is_term() {
        return super::block_on(live(&flags, &prefix, source, &terminal))?;
    }
    let report = super::block_on(source.report(request(&flags, &prefix, Query::default().limit)))??;
    for line in text::missing(&report).filter(|_| flags.json) {
        output::report(&line);
    }
    Ok(if flags.json {
        serde_json::to_string(&report).expect("plain data") + "\n"
    } else {
        text::report(&report)
    })
}

/// Redraws the terminal until the process is interrupted. It changes no mode of the terminal, so there is
/// none to restore.
async fn live(flags: &Flags, prefix: &Bytes, mut source: Source, terminal: &Term) -> Result<String, Failure> {
    let mut has_drawn = false;
    loop {
        let (height, width) = terminal.size();
        let text = match source.report(request(flags, prefix, text::rows_that_fit(height))).await {
            Ok(report) => text::report(&report),
            Err(error) if has_drawn && error.is_retryable() => {
                format!("{}; retrying", error.to_string().escape_debug())
            }
            Err(error) => return Err(error.into()),
        };
        let frame = text::frame(&text, height, width, has_drawn);
        output::print(&frame)
            .map_err(|error| Failure::failed(&format!("cannot write to stdout: {error}")))?;
        has_drawn = true;
        tokio::time::sleep(Duration::from_secs(flags.interval)).await;
    }
}

fn request(flags: &Flags, prefix: &Bytes, default_limit: u32) -> TopRequest {
    let sort = match flags.sort {
        Sort::Requests => top_request::Sort::Requests,
        Sort::Writes => top_request::Sort::Writes,
        Sort::Reads => top_request::Sort::Reads,
        Sort::Bytes => top_request::Sort::Bytes,
    };
    TopRequest {
        limit: flags.limit.unwrap_or(default_limit),
        prefix: prefix.clone(),
        depth: flags.depth.unwrap_or(0),
        sort: sort.into(),
    }
}

/// The connection from which reports are fetched. It reconnects after an error.
struct Source {
    options: ClientOptions,
    client: Option<Client>,
}

impl Source {
    async fn report(&mut self, request: TopRequest) -> Result<Report, ClientError> {
        let attempt = async |client: &Client, _: &ClientOptions| fetch(client, request.clone()).await;
        let (client, report) = match self.client.take() {
            Some(client) => {
                let report = attempt(&client, &self.options).await;
                (client, report)
            }
            None => super::endpoints::try_each(&self.options, ClientError::is_retryable, attempt).await?,
        };
        self.options.demote(client.endpoint());
        self.client = report.is_ok().then_some(client);
        report
    }
}

async fn fetch(client: &Client, request: TopRequest) -> Result<Report, ClientError> {
    let response = match tokio::time::timeout(TIMEOUT, client.activity().top(request)).await {
        Ok(Err(status)) if status.code() == Code::Unimplemented => Err(Status::unimplemented(
            "the endpoint reports no activity: it is an etcd, or a Keelson before 0.1.6",
        )),
        Ok(response) => response,
        Err(_) => Err(Status::deadline_exceeded(format!("no response within {} s", TIMEOUT.as_secs()))),
    };
    Ok(serde_json::from_str(&response?.into_inner().report).map_err(|error| {
        Status::data_loss(format!("cannot read the report: {error}; use the member's release of keelson"))
    })?)
}
