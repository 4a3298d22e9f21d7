//! `keelson ranges`: lists the key ranges with their raft groups, splits, merges or moves them, and shows the
//! range reconciler's plan and policy.
//!
//! `report` prints ranges and the plan, `moving` moves one, `policy` shows and sets the policy, and `file`
//! parses it.

mod file;
mod moving;
mod policy;
mod report;

use std::ffi::OsString;

use clap::{Parser, Subcommand};
use tonic::Code;

use super::flags::{StoreFlags, parse};
use super::groups::{call, read};
use super::{Failure, block_on, output};
use crate::client::ClientError;
use crate::protocol::pb::keelsonpb::{
    RangeListRequest, RangeMergeRequest, RangePlanRequest, RangeSplitRequest, RangeStatsRequest,
};

/// Show the ranges with their raft group, size and load; change them online, or the policy that manages them
#[derive(Debug, Parser)]
#[command(name = "keelson ranges", bin_name = "keelson ranges", after_help = EXAMPLES)]
struct Flags {
    #[command(subcommand)]
    action: Option<Action>,
    /// Print JSON; for ranges, one object per line
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    store: StoreFlags,
}

const EXAMPLES: &str = "\
Move Kubernetes events to group 2:
  keelson ranges split --at /registry/events/
  keelson ranges split --at /registry/events0
  keelson ranges move /registry/events/ --to 2

Edit the policy:
  keelson ranges policy > ranges.yaml
  $EDITOR ranges.yaml
  keelson ranges policy set ranges.yaml";

#[derive(Debug, Subcommand)]
enum Action {
    /// Split a range at a key. The reconciler never merges this boundary away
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
    /// Move the range that contains a key to another group. A move to another replica set goes on in the
    /// background
    Move {
        /// Any key in the range
        #[arg(value_name = "KEY")]
        range: String,
        /// Number of the target group; 0 is the home group
        #[arg(long, value_name = "GROUP")]
        to: u32,
        /// Report the progress of a move to another replica set until it has ended
        #[arg(long)]
        wait: bool,
    },
    /// Show what the reconciler would do now, and why, without doing it
    Plan,
    /// Show or change the policy by which ranges split, merge and move
    Policy {
        #[command(subcommand)]
        action: Option<policy::Action>,
    },
    /// Stop automatic splits, merges, moves and leader changes
    Pause,
    /// Start them again
    Resume,
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    let Some(action) = &flags.action else { return list(&flags) };
    let changed = match action {
        Action::Plan => {
            let plan = read(&flags.store, async |groups| groups.range_plan(RangePlanRequest {}).await)?;
            return Ok(report::plan(&plan, flags.json));
        }
        Action::Policy { action } => {
            return policy::run(&flags, action.as_ref().unwrap_or(&policy::Action::Show));
        }
        Action::Pause => return policy::set_paused(&flags, true),
        Action::Resume => return policy::set_paused(&flags, false),
        Action::Split { at } => call(&flags.store, async |groups| {
            groups.range_split(RangeSplitRequest { key: at.clone().into() }).await
        }),
        Action::Merge { at } => call(&flags.store, async |groups| {
            groups.range_merge(RangeMergeRequest { key: at.clone().into() }).await
        }),
        Action::Move { range, to, wait } => {
            let ranges = block_on(moving::run(&flags.store.store(), range, *to, *wait))??;
            return Ok(report::owners(&ranges, flags.json));
        }
    };
    Ok(report::owners(&changed?.ranges, flags.json))
}

fn list(flags: &Flags) -> Result<String, Failure> {
    read(&flags.store, async |groups| match groups.range_stats(RangeStatsRequest {}).await {
        // The owners are known even while a replica set is unavailable.
        Err(status) if status.code() == Code::Unavailable => {
            let listed = groups.range_list(RangeListRequest {}).await?;
            let reason = ClientError::from(status);
            output::report(&format!(
                "keelson: warning: no sizes or load: {reason}; keys that cannot be counted show as 0"
            ));
            Ok(listed.map(|listed| report::owners(&listed.ranges, flags.json)))
        }
        stats => Ok(stats?.map(|stats| report::stats(&stats, flags.json))),
    })
}
