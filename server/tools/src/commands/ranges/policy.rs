//! `keelson ranges policy`, `pause` and `resume`: show and change the range policy.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use raft::ranges::RangePolicy;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::{Flags, file};
use crate::commands::Failure;
use crate::commands::document::{self, Seconds, Size, from_json, text, to_json};
use crate::commands::groups::{call, read};
use crate::protocol::pb::keelsonpb::{RangePolicyGetRequest, RangePolicySetRequest};

#[derive(Debug, Subcommand)]
pub(super) enum Action {
    /// Print the policy as YAML that `set` accepts (the default)
    Show,
    /// Replace the policy with a file, or change single thresholds
    ///
    /// A field that the file omits gets its default, but only `resume` ends a pause. Flags override the file.
    /// Without a file, only the flags' fields change.
    #[command(group = ArgGroup::new("change").required(true).multiple(true))]
    Set {
        /// The policy as YAML or JSON; - reads stdin
        #[arg(group = "change")]
        file: Option<PathBuf>,
        #[command(flatten)]
        thresholds: Thresholds,
        /// Validate the policy and print what would change, without changing it
        #[arg(long)]
        dry_run: bool,
    },
    /// Restore the default policy. A paused reconciler stays paused
    Reset {
        /// Print what would change, without changing it
        #[arg(long)]
        dry_run: bool,
    },
}

/// The fields of the policy that have flags.
#[derive(Debug, Args, Serialize)]
pub(super) struct Thresholds {
    /// Split ranges above this size, such as 256MiB
    #[arg(long, value_name = "SIZE", group = "change")]
    split_bytes: Option<Size>,
    /// Split ranges with more writes per second
    #[arg(long, value_name = "RATE", group = "change")]
    split_writes_per_second: Option<u64>,
    /// Merge neighbours that together are below this size; at most half of --split-bytes. 0 turns merges off
    #[arg(long, value_name = "SIZE", group = "change")]
    merge_bytes: Option<Size>,
    /// Merge only neighbours that together have fewer writes per second; at most half of
    /// --split-writes-per-second
    #[arg(long, value_name = "RATE", group = "change")]
    merge_writes_per_second: Option<u64>,
    /// Move ranges only out of groups with more writes per second
    #[arg(long, value_name = "RATE", group = "change")]
    move_writes_per_second: Option<u64>,
    /// Neither move nor merge a range for this long after it has changed, such as 30m
    #[arg(long, value_name = "DURATION", group = "change")]
    rest_seconds: Option<Seconds>,
}

pub(super) fn run(flags: &Flags, action: &Action) -> Result<String, Failure> {
    match action {
        Action::Show => {
            let response =
                read(&flags.store, async |groups| groups.range_policy_get(RangePolicyGetRequest {}).await)?;
            let policy: RangePolicy = from_json(&response.policy)?;
            Ok(if flags.json { format!("{}\n", to_json(&policy)) } else { text::yaml(&policy) })
        }
        Action::Set { file, thresholds, dry_run } => {
            let mut fields = match file {
                Some(path) => document::read(path, file::parse)?,
                None => Map::new(),
            };
            // A file that was exported before a pause has `paused: false`, and is set to preview it.
            fields.retain(|name, value| name != "paused" || *value != Value::Bool(false));
            fields.extend(document::given(thresholds));
            set(flags, &fields.into(), file.is_none(), *dry_run)
        }
        Action::Reset { dry_run } => set(flags, &json!({}), false, *dry_run),
    }
}

pub(super) fn set_paused(flags: &Flags, is_paused: bool) -> Result<String, Failure> {
    set(flags, &json!({"paused": is_paused}), true, false)
}

fn set(flags: &Flags, fields: &Value, partial: bool, dry_run: bool) -> Result<String, Failure> {
    let request = RangePolicySetRequest { policy: fields.to_string(), partial, dry_run };
    let response = call(&flags.store, async |groups| groups.range_policy_set(request).await)?;
    let changes =
        text::changes::<RangePolicy>(&from_json(&response.previous_policy)?, &from_json(&response.policy)?);
    if flags.json {
        return Ok(format!("{}\n", json!({"dry_run": dry_run, "changes": changes})));
    }
    Ok(text::outcome(&changes, dry_run))
}
