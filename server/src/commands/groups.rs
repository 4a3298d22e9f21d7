//! `keelson groups`: the raft groups of a cluster, and who leads them.

use std::ffi::OsString;

use clap::{Parser, Subcommand};
use serde_json::json;
use server::client::Client;
use server::pb::keelsonpb::{
    GroupAddRequest, GroupAddResponse, GroupLeadRequest, GroupListRequest, GroupListResponse, GroupStatus,
};

use super::Failure;
use super::flags::{StoreFlags, parse};
use super::table::table;

/// Shows the raft groups as the member that is asked knows them
#[derive(Debug, Parser)]
#[command(name = "keelson groups", bin_name = "keelson groups")]
struct Flags {
    #[command(subcommand)]
    change: Option<Change>,
    /// A JSON object a group
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    store: StoreFlags,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Subcommand)]
enum Change {
    /// Begins another group. It owns nothing until ranges are moved to it, with `keelson ranges move`
    Add,
    /// Has a group led by a member, whenever that one can. The home group, 0, is moved with `etcdctl move-leader`
    Lead {
        /// The group's number
        #[arg(long)]
        group: u32,
        /// The member's id, as `etcdctl member list` shows it; 0: the one that the group's number says
        #[arg(long, value_name = "MEMBER", value_parser = member)]
        to: u64,
    },
}

/// Reads a member's id, which is shown in hexadecimal.
fn member(text: &str) -> Result<u64, String> {
    u64::from_str_radix(text, 16).map_err(|_| "a member's id is a hexadecimal number".to_owned())
}

/// Runs the command with the words after it.
pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    let groups = super::block_on(ask(&flags))??;
    if flags.json {
        return Ok(groups.iter().map(as_json).collect());
    }
    let rows = groups.iter().map(|status| {
        let leader = if status.leader == 0 { "none".to_owned() } else { format!("{:x}", status.leader) };
        let voters = voters(status).join(",");
        let numbers = [status.term, status.ranges, status.keys, status.txns, status.waiting];
        let [term, ranges, keys, txns, waiting] = numbers.map(|number| number.to_string());
        [status.group.to_string(), leader, term, voters, ranges, keys, txns, waiting]
    });
    Ok(table(
        ["GROUP", "LEADER", "TERM", "VOTERS", "RANGES", "KEYS", "TRANSACTIONS", "WITHOUT REVISION"],
        rows,
    ))
}

async fn ask(flags: &Flags) -> Result<Vec<GroupStatus>, Failure> {
    let client = Client::connect(&flags.store.store()).await?;
    let mut groups = client.groups();
    let answer = match flags.change {
        None => groups.group_list(GroupListRequest {}).await,
        Some(Change::Add) => groups.group_add(GroupAddRequest {}).await.map(|added| {
            added.map(|GroupAddResponse { header, groups, .. }| GroupListResponse { header, groups })
        }),
        Some(Change::Lead { group, to }) => groups.group_lead(GroupLeadRequest { group, member: to }).await,
    };
    Ok(answer.map_err(|status| Failure::failed(&client.explain(status).message()))?.into_inner().groups)
}

/// The ids of the members that decide, as people read them.
fn voters(status: &GroupStatus) -> Vec<String> {
    status.voters.iter().map(|voter| format!("{voter:x}")).collect()
}

fn as_json(status: &GroupStatus) -> String {
    let GroupStatus { group, leader, term, ranges, keys, txns, waiting, .. } = status;
    let line = json!({
        "group": group, "leader": format!("{leader:x}"), "term": term, "voters": voters(status), "ranges": ranges,
        "keys": keys, "transactions": txns, "without_revision": waiting,
    });
    format!("{line}\n")
}
