//! `keelson sets add`: parses the new members, and prints the flags that each must start with. The cluster
//! learns a member's name only once that member runs.

use std::str::FromStr;

use serde_json::json;
use sorted::VecSet;

use crate::commands::Failure;
use crate::config::Url;
use crate::protocol::pb::etcdserverpb::Member;
use crate::protocol::pb::keelsonpb::{NewMember, SetAddResponse, SetListResponse};

/// A member on the command line: `NAME=PEER_URL[,PEER_URL...]`.
#[derive(Debug, Clone)]
pub(super) struct Named {
    name: String,
    peer_urls: Vec<String>,
}

impl Named {
    pub(super) fn member(&self) -> NewMember {
        NewMember { peer_urls: self.peer_urls.clone() }
    }
}

impl FromStr for Named {
    type Err = String;

    fn from_str(text: &str) -> Result<Named, String> {
        let Some((name, urls)) = text.split_once('=').filter(|(name, _)| is_plain(name)) else {
            return Err(
                "expected a name of letters, digits, '-', '_' and '.', then '=' and a peer URL, such as \
                        d=https://10.0.0.4:2380"
                    .to_owned(),
            );
        };
        if urls.contains('=') {
            return Err("separate members with spaces, not commas".to_owned());
        }
        let url = |url: &str| url.parse::<Url>().map(|url| url.as_str().to_owned());
        let peer_urls =
            urls.split(',').map(url).collect::<Result<_, _>>().map_err(|error| error.to_string())?;
        Ok(Named { name: name.to_owned(), peer_urls })
    }
}

/// Rejects duplicate member names, which `--initial-cluster` would treat as a single member.
pub(super) fn check_names(new: &[Named], status: &SetListResponse) -> Result<(), Failure> {
    let known = status.sets.iter().flat_map(|set| &set.members);
    let mut names: VecSet<&str> = known.map(|member| member.name.as_str()).collect();
    match new.iter().find(|member| !names.insert(&member.name)) {
        Some(Named { name, .. }) => {
            Err(Failure::failed(&format!("two members would be named {name}; choose another name")))
        }
        None => Ok(()),
    }
}

/// Formats the flags with which each new member must be started.
pub(super) fn report(new: &[Named], response: &SetAddResponse, as_json: bool) -> String {
    let added = || response.added.iter().zip(new);
    // A joining member matches the others by their peer URLs, so an ID serves where a name is missing or
    // would need quoting.
    let name = |member: &Member| match added().find(|(id, _)| **id == member.id) {
        Some((_, named)) => named.name.clone(),
        None if is_plain(&member.name) => member.name.clone(),
        None => format!("{:x}", member.id),
    };
    let entries = response.members.iter().flat_map(|member| {
        let name = name(member);
        member.peer_ur_ls.iter().map(move |url| format!("{name}={}", url.escape_debug()))
    });
    let (cluster, set) = (entries.collect::<Vec<_>>().join(","), response.set);
    let flags = |named: &Named| {
        [
            format!("--name={}", named.name),
            format!("--initial-advertise-peer-urls={}", named.peer_urls.join(",")),
            format!("--initial-cluster={cluster}"),
            "--initial-cluster-state=existing".to_owned(),
        ]
    };
    if as_json {
        let member = |(id, named): (&u64, &Named)| json!({"id": format!("{id:x}"), "name": named.name, "flags": flags(named)});
        return format!("{}\n", json!({"set": set, "members": added().map(member).collect::<Vec<_>>()}));
    }
    let member = |(id, named): (&u64, &Named)| {
        let flags = flags(named).map(|flag| format!("  {}", quoted(&flag))).join(" \\\n");
        format!("Member {id:x} added to set {set}. Start it on an empty data directory with:\n{flags}\n")
    };
    added().map(member).collect::<Vec<_>>().join("\n")
}

fn is_plain(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter))
}

/// Quotes an argument for a shell.
fn quoted(word: &str) -> String {
    if word.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.=:/,".contains(letter)) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
