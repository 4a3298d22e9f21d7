//! `keelson sets`: lists, adds, drains and removes replica sets, and controls the moves of ranges between
//! them.
//!
//! `add` reads new members and prints their flags, `report` prints sets and moves, and `follow` waits for
//! moves to end.

mod add;
pub(super) mod follow;
mod report;

use std::ffi::OsString;

use clap::{Parser, Subcommand};
use serde_json::json;
use tonic::{Response, Status};

use super::flags::{StoreFlags, parse};
use super::{Failure, block_on, output};
use crate::client::Client;
use crate::config::parse_size;
use crate::protocol::pb::keelsonpb::{
    MoveCancelRequest, MovePaceRequest, RangeListRequest, SetAddRequest, SetDrainRequest, SetGroupAddRequest,
    SetListRequest, SetListResponse, SetMemberAddRequest, SetRemoveRequest,
};
use add::Named;

/// Show the replica sets; add, drain or remove one; follow and control the moves of ranges between them
#[derive(Debug, Parser)]
#[command(name = "keelson sets", bin_name = "keelson sets", after_help = EXAMPLES)]
struct Flags {
    #[command(subcommand)]
    action: Option<Action>,
    /// Print JSON; for sets, one object per line
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    store: StoreFlags,
}

const EXAMPLES: &str = "\
Grow by three members, and give their group a range:
  keelson sets add d=https://10.0.0.4:2380 e=https://10.0.0.5:2380 f=https://10.0.0.6:2380
  (start the members with the printed flags)
  keelson ranges move /registry/events/ --to 2 --wait

Shrink again:
  keelson sets drain 1 --wait
  (compact past the last move)
  keelson sets remove 1";

#[derive(Debug, Subcommand)]
enum Action {
    /// Show each set with its members, groups, size and state. This is the default
    List,
    /// Add a set of 3 or 5 new members, and print the flags to start them with
    Add {
        /// A new member. Separate several peer URLs of one member with commas
        #[arg(value_name = "NAME=PEER_URL", required = true)]
        members: Vec<Named>,
    },
    /// Add a member to a set, and print the flags to start it with
    AddMember {
        /// Set number
        set: u32,
        /// The new member. Separate several peer URLs with commas
        #[arg(value_name = "NAME=PEER_URL")]
        member: Named,
        /// Add it without a vote, until `etcdctl member promote`
        #[arg(long)]
        learner: bool,
        /// Add it as a standby: a learner at another site that is never promoted. A cluster without further
        /// sets is set 0
        #[arg(long, conflicts_with = "learner")]
        standby: bool,
    },
    /// Add a raft group to a set
    AddGroup {
        /// Set number
        set: u32,
    },
    /// Show the moves of ranges between sets
    Moves {
        /// Report progress until no move is left
        #[arg(long)]
        wait: bool,
    },
    /// Pause all moves between sets, after the current slice
    Pause,
    /// Resume them
    Resume,
    /// Limit the rate of moves between sets
    Rate {
        /// Bytes of keys and values per second, such as 8MiB; at least 1KiB. A new cluster has 32MiB
        #[arg(value_parser = parse_size)]
        size: u64,
    },
    /// Cancel all moves between sets. Keys that have moved stay in their new set
    Cancel,
    /// Move all ranges of a set to the other sets
    Drain {
        /// Set number
        set: u32,
        /// Stop draining. Queued moves go on; `keelson sets cancel` ends them
        #[arg(long)]
        stop: bool,
        /// Report progress until the set has no range left
        #[arg(long, conflicts_with = "stop")]
        wait: bool,
    },
    /// Remove a drained set with its members, once a compaction has passed its last move
    Remove {
        /// Set number
        set: u32,
    },
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    block_on(act(&flags, flags.action.as_ref().unwrap_or(&Action::List)))?
}

async fn act(flags: &Flags, action: &Action) -> Result<String, Failure> {
    let (options, as_json) = (flags.store.store(), flags.json);
    let connect = async || Client::connect(&options).await;
    let sets = async || connect().await.map(|client| client.sets());
    let list = async |with_figures| {
        let list = async |client: &Client| client.sets().set_list(SetListRequest { with_figures }).await;
        received(super::endpoints::read(&options, list).await?.1)
    };
    let pace = async |paused, bytes_per_second| {
        let status = received(sets().await?.move_pace(MovePaceRequest { paused, bytes_per_second }).await)?;
        Ok(report::moves(&status, as_json))
    };
    // The change is made, so figures that are missing are no failure.
    let with_figures = async |status: SetListResponse| match list(true).await {
        Ok(status) => report::sets(&status, true, as_json),
        Err(_) => report::sets(&status, false, as_json),
    };
    match action {
        Action::List => Ok(report::sets(&list(true).await?, true, as_json)),
        Action::Add { members } => {
            add::check_names(members, &list(false).await?)?;
            let request = SetAddRequest { members: members.iter().map(Named::member).collect() };
            Ok(add::report(members, &received(sets().await?.set_add(request).await)?, as_json))
        }
        Action::AddMember { set, member, learner, standby } => {
            let members = std::slice::from_ref(member);
            add::check_names(members, &list(false).await?)?;
            let response = if *standby {
                connect().await?.add_standby(*set, member.member()).await
            } else {
                let request =
                    SetMemberAddRequest { set: *set, member: Some(member.member()), is_learner: *learner };
                sets().await?.set_member_add(request).await
            };
            Ok(add::report(members, &received(response)?, as_json))
        }
        &Action::AddGroup { set } => {
            let group = received(sets().await?.set_group_add(SetGroupAddRequest { set }).await)?.group;
            if as_json {
                return Ok(format!("{}\n", json!({"set": set, "group": group})));
            }
            Ok(format!("Group {group} added to set {set}.\n"))
        }
        Action::Moves { wait } => {
            let mut status = list(false).await?;
            if *wait && !status.moves.is_empty() {
                let queued = status.moves;
                status = follow::until(&options, |status| Ok(status.moves.is_empty())).await?;
                let ranges = async |client: &Client| client.groups().range_list(RangeListRequest {}).await;
                let (_, listed) = super::endpoints::read(&options, ranges).await?;
                follow::check_completed(&queued, &received(listed)?.ranges)?;
            }
            Ok(report::moves(&status, as_json))
        }
        Action::Pause => pace(Some(true), None).await,
        Action::Resume => pace(Some(false), None).await,
        Action::Rate { size } => pace(None, Some(*size)).await,
        Action::Cancel => {
            let status = received(sets().await?.move_cancel(MoveCancelRequest {}).await)?;
            for set in status.sets.iter().filter(|set| set.draining && set.ranges > 0).map(|set| set.id) {
                output::report(&format!(
                    "set {set} is draining, so its ranges will move again; to stop that: keelson sets drain {set} --stop"
                ));
            }
            Ok(report::moves(&status, as_json))
        }
        &Action::Drain { set, stop, wait } => {
            let mut status = received(sets().await?.set_drain(SetDrainRequest { set, stop }).await)?;
            if wait {
                status = follow::until(&options, |status| is_drained(status, set)).await?;
            }
            Ok(with_figures(status).await)
        }
        &Action::Remove { set } => {
            Ok(with_figures(received(sets().await?.set_remove(SetRemoveRequest { set }).await)?).await)
        }
    }
}

fn is_drained(status: &SetListResponse, id: u32) -> Result<bool, Failure> {
    match status.sets.iter().find(|set| set.id == id) {
        Some(set) if !set.draining => Err(Failure::failed(&format!("the draining of set {id} was stopped"))),
        set => Ok(set.is_none_or(|set| set.ranges == 0)),
    }
}

fn received<T>(response: Result<Response<T>, Status>) -> Result<T, Failure> {
    super::endpoints::received(response, "knows no replica sets")
}
