//! `keelson history`: lists the uncompacted versions of a key, with their revisions, times and sizes.

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::Parser;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::flags::{StoreFlags, parse};
use super::space::{ListFlags, failure};
use super::table::table;
use super::{Failure, bytes};
use crate::client::Client;
use crate::protocol::pb::keelsonpb::{KeyHistoryRequest, KeyHistoryResponse, KeyVersion};
use crate::protocol::space::{printable, readable};

/// List the versions of a key that are not compacted, newest first, with revision, time and size
#[derive(Debug, Parser)]
#[command(name = "keelson history", bin_name = "keelson history")]
struct Flags {
    /// The key
    #[arg(value_name = "KEY")]
    key_name: OsString,
    /// Only versions up to this revision
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
    rev: Option<i64>,
    #[command(flatten)]
    list: ListFlags,
    #[command(flatten)]
    store: StoreFlags,
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    let key = flags.list.key(&flags.key_name)?;
    if key.is_empty() {
        return Err(Failure::failed(&"KEY must not be empty"));
    }
    let request =
        KeyHistoryRequest { key: key.clone(), limit: flags.list.limit, revision: flags.rev.unwrap_or(0) };
    let KeyHistoryResponse { header, compact_revision, versions, more } = super::block_on(async {
        let history = async |client: &Client| client.space().key_history(request.clone()).await;
        super::endpoints::read(&flags.store.store(), history).await?.1.map_err(|status| match flags.rev {
            Some(rev) if status.message().contains("future revision") => Failure::failed(&format!(
                "--rev {rev} is a future revision; omit it to list the newest versions"
            )),
            _ => failure(&status),
        })
    })??
    .into_inner();
    if flags.list.json {
        let report = json!({
            "key": printable(&key),
            "revision": header.map_or(0, |header| header.revision),
            "compact_revision": compact_revision,
            "versions": versions.iter().map(as_json).collect::<Vec<_>>(),
            "more": more,
        });
        return Ok(format!("{report}\n"));
    }
    let mut text = match versions.is_empty() {
        true => {
            let up_to = flags.rev.map(|rev| format!(" up to revision {rev}")).unwrap_or_default();
            let hint =
                if key.contains(&b'\\') { "; to give a key as it is printed, add --escaped" } else { "" };
            format!("No versions of {}{up_to}{hint}\n", readable(printable(&key)))
        }
        false => table(["REVISION", "TIME", "CHANGE", "VERSION", "SIZE", "LEASE"], versions.iter().map(row)),
    };
    // Writing to a String cannot fail.
    if let Some(oldest) = versions.last().filter(|_| more) {
        let _ = writeln!(text, "(there are older versions; continue with --rev {})", oldest.revision - 1);
    } else if compact_revision > 0 {
        let _ = writeln!(text, "(history is compacted at revision {compact_revision})");
    }
    Ok(text)
}

fn row(version: &KeyVersion) -> [String; 6] {
    let put = |text: String| (!version.deleted).then_some(text);
    [
        Some(version.revision.to_string()),
        time(version),
        Some(change(version).to_owned()),
        put(version.version.to_string()),
        put(bytes(version.value_bytes)),
        lease(version),
    ]
    .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
}

fn as_json(version: &KeyVersion) -> Value {
    json!({
        "revision": version.revision,
        "time": time(version),
        "change": change(version),
        "version": version.version,
        "value_bytes": version.value_bytes,
        "lease": lease(version),
    })
}

fn change(version: &KeyVersion) -> &'static str {
    match version {
        KeyVersion { deleted: true, .. } => "delete",
        KeyVersion { version: 1, .. } => "create",
        _ => "update",
    }
}

fn time(version: &KeyVersion) -> Option<String> {
    let time_ms = i64::try_from(version.time_ms).ok().filter(|time_ms| *time_ms > 0)?;
    Timestamp::from_millisecond(time_ms).ok().map(|time| format!("{time:.3}"))
}

/// The lease ID in hexadecimal, as etcdctl takes it.
fn lease(version: &KeyVersion) -> Option<String> {
    (version.lease != 0).then(|| format!("{:x}", version.lease))
}
