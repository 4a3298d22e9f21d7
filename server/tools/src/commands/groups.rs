//! `keelson groups`: lists a cluster's raft groups, adds or retires one, or sets its preferred leader.

use std::ffi::OsString;

use clap::{Parser, Subcommand};
use serde_json::json;
use tonic::{Response, Status};

use super::flags::{StoreFlags, parse};
use super::table::table;
use super::{Failure, block_on, endpoints};
use crate::client::rpc::keelsonpb::groups_client::GroupsClient;
use crate::client::{Client, ClientError, Connection};
use crate::protocol::pb::keelsonpb::{
    GroupAddRequest, GroupLeadRequest, GroupListRequest, GroupRetireRequest, GroupStatus,
};

/// Show the raft groups as seen by one member, add or retire a group, or set a group's leader
#[derive(Debug, Parser)]
#[command(name = "keelson groups", bin_name = "keelson groups")]
struct Flags {
    #[command(subcommand)]
    change: Option<Change>,
    /// Print one JSON object per group
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    store: StoreFlags,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Subcommand)]
enum Change {
    /// Add a group. It owns no keys until the reconciler or `keelson ranges move` gives it ranges
    Add,
    /// Set the preferred leader of a group. For the home group, 0, use `etcdctl move-leader`
    Lead {
        /// Group number
        #[arg(long)]
        group: u32,
        /// Member ID, as shown by `etcdctl member list`; 0 restores the default, which is chosen by group
        /// number
        #[arg(long, value_name = "MEMBER", value_parser = member)]
        to: u64,
    },
    /// Move a group's ranges to the remaining groups, and end it. While a member is down, the group stays
    /// listed without ranges
    Retire {
        /// Group number
        group: u32,
    },
}

/// Parses a member ID in hexadecimal.
fn member(text: &str) -> Result<u64, String> {
    u64::from_str_radix(text, 16)
        .map_err(|_| "expected a hexadecimal member ID, as shown by `etcdctl member list`".to_owned())
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    if let Some(Change::Lead { group: 0, .. }) = flags.change {
        return Err(Failure::failed(
            &"group 0 is the home group; move its leader with `etcdctl move-leader`",
        ));
    }
    let groups = ask(&flags)?;
    if let Some(Change::Retire { group }) = flags.change
        && groups.iter().any(|status| status.group == group)
    {
        eprintln!(
            "group {group} is still draining; it is retired once its ranges have moved and every member has its log"
        );
    }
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
    Ok(table(["GROUP", "LEADER", "TERM", "VOTERS", "RANGES", "KEYS", "REVISIONS", "WITHOUT REVISION"], rows))
}

fn ask(Flags { change, store, .. }: &Flags) -> Result<Vec<GroupStatus>, Failure> {
    Ok(match *change {
        None => read(store, async |it| it.group_list(GroupListRequest {}).await)?.groups,
        Some(Change::Add) => call(store, async |it| it.group_add(GroupAddRequest {}).await)?.groups,
        Some(Change::Lead { group, to }) => {
            call(store, async |it| it.group_lead(GroupLeadRequest { group, member: to }).await)?.groups
        }
        Some(Change::Retire { group }) => {
            call(store, async |it| it.group_retire(GroupRetireRequest { group }).await)?.groups
        }
    })
}

/// Sends a request of the Groups service that changes nothing, to one endpoint after another.
pub(super) fn read<T>(
    flags: &StoreFlags,
    mut request: impl AsyncFnMut(&mut GroupsClient<Connection>) -> Result<Response<T>, Status>,
) -> Result<T, Failure> {
    let request = async |client: &Client| request(&mut client.groups()).await;
    let (client, response) = block_on(endpoints::read(&flags.store(), request))??;
    received(&client, response)
}

/// Connects and sends one change.
pub(super) fn call<T>(
    flags: &StoreFlags,
    request: impl AsyncFnOnce(&mut GroupsClient<Connection>) -> Result<Response<T>, Status>,
) -> Result<T, Failure> {
    block_on(async {
        let client = Client::connect(&flags.store()).await?;
        received(&client, request(&mut client.groups()).await)
    })?
}

pub(super) fn received<T>(client: &Client, response: Result<Response<T>, Status>) -> Result<T, Failure> {
    match response {
        Ok(response) => Ok(response.into_inner()),
        Err(status) => Err(ClientError::from(client.explain(status)).into()),
    }
}

/// The IDs of the voters, in hexadecimal.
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
