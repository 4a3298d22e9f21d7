//! `keelson du`: shows the space usage under a key prefix.

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::Parser;

use super::flags::{StoreFlags, parse};
use super::space::{ListFlags, NO_SLASH, failure};
use super::table::table;
use super::{Failure, bytes, endpoints};
use crate::client::Client;
use crate::protocol::pb::keelsonpb::{SpaceUsageRequest, SpaceUsageResponse, SpaceUsageRow, SpaceUsageTable};
use crate::protocol::space::{printable, readable, usage_json};

/// Show keys, live bytes and history bytes by prefix and by Kubernetes resource and namespace, and the
/// largest keys
#[derive(Debug, Parser)]
#[command(name = "keelson du", bin_name = "keelson du")]
struct Flags {
    /// Only keys with this prefix; defaults to all keys
    prefix: Option<OsString>,
    /// Read the whole index of the prefix instead of a sample
    #[arg(long)]
    exact: bool,
    /// The --etcd-prefix of kube-apiserver
    #[arg(long, value_name = "PREFIX", default_value = "/registry")]
    kubernetes_prefix: String,
    #[command(flatten)]
    list: ListFlags,
    #[command(flatten)]
    store: StoreFlags,
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    let request = SpaceUsageRequest {
        prefix: flags.list.key(&flags.prefix.unwrap_or_default())?,
        limit: flags.list.limit,
        exact: flags.exact,
        kubernetes_prefix: flags.kubernetes_prefix.into(),
    };
    let response = super::block_on(async {
        let usage = async |client: &Client| client.space().space_usage(request.clone()).await;
        endpoints::read(&flags.store.store(), usage).await?.1.map_err(|status| failure(&status))
    })??
    .into_inner();
    Ok(if flags.list.json { format!("{}\n", usage_json(&response)) } else { report(&response) })
}

fn report(response: &SpaceUsageResponse) -> String {
    let total = response.total.clone().unwrap_or_default();
    let revision = response.header.as_ref().map_or(0, |header| header.revision);
    let mut text = format!(
        "Revision {revision}: {} keys, {} live, {} of history",
        total.keys,
        bytes(total.live_bytes),
        bytes(total.history_bytes)
    );
    // Writing to a String cannot fail.
    if response.compact_revision > 0 {
        let _ = write!(text, " since the compaction at {}", response.compact_revision);
    }
    text.push('\n');
    if response.sampled {
        let _ = writeln!(
            text,
            "Estimated from a sample, ±{}; --exact reads the whole index.",
            bytes(total.bytes_error)
        );
    }
    let shown = |name: &[u8]| readable(printable(name));
    let prefix = |name: &[u8]| match shown(name) {
        text if total.name == name => format!("{text}{NO_SLASH}"),
        text => text,
    };
    text += &section("PREFIX", response.prefixes.as_ref(), &prefix);
    text += &section("RESOURCE", response.resources.as_ref(), &shown);
    text += &section("API GROUP", response.api_groups.as_ref(), &shown);
    text += &section("NAMESPACE", response.namespaces.as_ref(), &shown);
    if let Some(last) = response.largest_keys.last() {
        let rows = response.largest_keys.iter();
        let rows = rows.map(|large| [bytes(large.bytes), large.version.to_string(), shown(&large.key)]);
        let _ = write!(text, "\n{}", table(["SIZE", "VERSION", "LARGEST KEYS"], rows));
        if response.unread_value_bytes_max > last.bytes {
            let _ =
                writeln!(text, "(values of up to {} may be missing)", bytes(response.unread_value_bytes_max));
        }
    }
    text
}

/// Formats one usage table, preceded by a blank line; empty if there are no rows. The name column comes last,
/// since names may be long.
fn section(head: &str, rows: Option<&SpaceUsageTable>, name: &dyn Fn(&[u8]) -> String) -> String {
    let Some(SpaceUsageTable { rows, more }) = rows.filter(|table| !table.rows.is_empty()) else {
        return String::new();
    };
    let line = |row: &SpaceUsageRow| {
        let keys = match row.keys_error {
            0 => row.keys.to_string(),
            error => format!("{} ±{error}", row.keys),
        };
        let error =
            if row.bytes_error == 0 { "-".to_owned() } else { format!("±{}", bytes(row.bytes_error)) };
        [keys, bytes(row.live_bytes), bytes(row.history_bytes), error, name(&row.name)]
    };
    let more = if *more { "(smaller rows may be missing; see --limit)\n" } else { "" };
    format!("\n{}{more}", table(["KEYS", "LIVE", "HISTORY", "ERROR", head], rows.iter().map(line)))
}
