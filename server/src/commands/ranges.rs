//! `keelson ranges`: which raft group owns which keys, and changes of that by hand.

use std::ffi::OsString;

use bytes::Bytes;
use clap::{Parser, Subcommand};
use serde_json::json;
use server::client::Client;
use server::pb::keelsonpb::{
    OwnedRange, RangeListRequest, RangeMergeRequest, RangeMoveRequest, RangeSplitRequest,
};

use super::Failure;
use super::flags::{StoreFlags, parse};
use super::table::table;

/// Show which raft group owns which keys, or split, merge and move ranges online
#[derive(Debug, Parser)]
#[command(name = "keelson ranges", bin_name = "keelson ranges", after_help = EXAMPLES)]
struct Flags {
    #[command(subcommand)]
    change: Option<Change>,
    /// Print one JSON object per range
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    store: StoreFlags,
}

const EXAMPLES: &str = "\
Move Kubernetes events to group 2:
  keelson ranges split --at /registry/events/
  keelson ranges split --at /registry/events0
  keelson ranges move /registry/events/ --to 2";

#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
enum Change {
    /// Split a range at a key
    Split {
        /// First key of the new range
        #[arg(long, value_name = "KEY")]
        at: String,
    },
    /// Merge the range that starts at a key into the preceding range, which must belong to the same group
    Merge {
        /// First key of the range to merge
        #[arg(long, value_name = "KEY")]
        at: String,
    },
    /// Move the range that contains a key to another group
    Move {
        /// Any key in the range
        #[arg(value_name = "KEY")]
        range: String,
        /// Number of the target group; 0 is the home group
        #[arg(long, value_name = "GROUP")]
        to: u32,
    },
}

/// Runs the command with the words after it.
pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    let ranges = super::block_on(ask(&flags))??;
    if flags.json {
        return Ok(ranges.iter().map(as_json).collect());
    }
    let rows = ranges.iter().map(|range| {
        let end = if range.range_end.is_empty() { "the end".to_owned() } else { readable(&range.range_end) };
        [readable(&range.key), end, range.group.to_string(), range.keys.to_string()]
    });
    Ok(table(["FROM", "TO", "GROUP", "KEYS"], rows))
}

async fn ask(flags: &Flags) -> Result<Vec<OwnedRange>, Failure> {
    let client = Client::connect(&flags.store.store()).await?;
    let mut groups = client.groups();
    let answer = match flags.change.clone() {
        None => groups.range_list(RangeListRequest {}).await,
        Some(Change::Split { at }) => groups.range_split(RangeSplitRequest { key: at.into() }).await,
        Some(Change::Merge { at }) => groups.range_merge(RangeMergeRequest { key: at.into() }).await,
        Some(Change::Move { range, to }) => {
            groups.range_move(RangeMoveRequest { key: range.into(), group: to }).await
        }
    };
    Ok(answer.map_err(|status| Failure::failed(&client.explain(status).message()))?.into_inner().ranges)
}

/// A key for people. The empty one is before all others.
fn readable(key: &Bytes) -> String {
    if key.is_empty() { "the beginning".to_owned() } else { key.escape_ascii().to_string() }
}

fn as_json(range: &OwnedRange) -> String {
    let key = |key: &Bytes| key.escape_ascii().to_string();
    let OwnedRange { key: start, range_end, group, keys } = range;
    format!("{}\n", json!({"key": key(start), "range_end": key(range_end), "group": group, "keys": keys}))
}
