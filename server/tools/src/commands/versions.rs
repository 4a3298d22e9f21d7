//! `keelson versions`: shows the cluster version, and the release that each member runs.

use std::ffi::OsString;

use clap::Parser;
use serde_json::json;

use super::flags::{StoreFlags, parse};
use super::table::table;
use super::{Failure, endpoints};
use crate::client::Client;
use crate::protocol::pb::keelsonpb::{MemberVersion, VersionListRequest, VersionListResponse};

/// Show the cluster version and the release of each member, as seen by one member
#[derive(Debug, Parser)]
#[command(name = "keelson versions", bin_name = "keelson versions")]
struct Flags {
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreFlags,
}

pub(super) fn run(words: &[OsString]) -> Result<String, Failure> {
    let flags: Flags = parse(words)?;
    let list = async |client: &Client| client.versions().version_list(VersionListRequest {}).await;
    let (_, response) = super::block_on(endpoints::read(&flags.store.store(), list))??;
    let VersionListResponse { cluster_version, members, .. } =
        endpoints::received(response, "reports no versions")?;
    if flags.json {
        let members: Vec<_> = members.iter().map(as_json).collect();
        return Ok(format!("{}\n", json!({"cluster_version": cluster_version, "members": members})));
    }
    let head = ["MEMBER", "NAME", "CONNECTED", "VERSION", "COMMIT", "MAX CLUSTER VERSION"];
    Ok(format!("Cluster version: {cluster_version}\n{}", table(head, members.iter().map(row))))
}

fn row(member: &MemberVersion) -> [String; 6] {
    let [version, commit, max] = match &member.build {
        Some(build) => {
            let (max, newest) = (build.max_cluster_version, build.newest_cluster_version);
            let max = if max < newest { format!("{max} (held; supports {newest})") } else { max.to_string() };
            [build.version.clone(), build.commit.clone(), max]
        }
        None => ["-", "-", "not reported"].map(str::to_owned),
    };
    let connected = if member.connected { "yes" } else { "no" }.to_owned();
    let [name, version, commit] =
        [&member.name, &version, &commit].map(|text| text.escape_debug().to_string());
    [format!("{:x}", member.id), name, connected, version, commit, max]
}

fn as_json(member: &MemberVersion) -> serde_json::Value {
    let build = member.build.as_ref();
    json!({
        "id": format!("{:x}", member.id),
        "name": member.name,
        "connected": member.connected,
        "version": build.map(|build| &build.version),
        "commit": build.map(|build| &build.commit),
        "max_cluster_version": build.map(|build| build.max_cluster_version),
        "newest_cluster_version": build.map(|build| build.newest_cluster_version),
    })
}
