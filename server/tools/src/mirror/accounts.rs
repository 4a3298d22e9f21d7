//! Compares the users and roles of source and target. They cannot be mirrored, because only a snapshot has
//! the password hashes, so the operator repeats each change on the target.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use sorted::VecSet;

use super::{Result, source_error, target_error};
use crate::accounts::{self, Status};
use crate::client::Failover;

/// How often the auth revisions are read.
const POLL_EVERY: Duration = Duration::from_secs(10);
/// Maximum number of differences that a message names.
const NAMED_MAX: usize = 10;

/// Logs a warning after each change that leaves the clusters different, so that the operator knows before
/// the cutover.
pub(super) async fn monitor((source, target): (Failover, Failover)) -> Result<Infallible> {
    let mut compared = None;
    loop {
        let current = statuses(&source, &target).await?;
        if compared.replace(current) != Some(current)
            && let Some(differences) = compare(&source, &target).await?
        {
            tracing::warn!(%differences, "users or roles differ; change them on the target before the cutover");
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// Describes how the users and roles differ; `None` if no difference can be seen.
pub(super) async fn compare(source: &Failover, target: &Failover) -> Result<Option<String>> {
    let (ours, theirs) = statuses(source, target).await?;
    let mut found = Vec::new();
    if ours.enabled != theirs.enabled {
        let side = if ours.enabled { "source" } else { "target" };
        found.push(format!("authentication is enabled only on the {side}"));
    }
    let users = [
        accounts::users(source).await.map_err(source_error)?,
        accounts::users(target).await.map_err(target_error)?,
    ];
    found.extend(differences("user", "roles", &users));
    let mut roles = [
        accounts::roles(source).await.map_err(source_error)?,
        accounts::roles(target).await.map_err(target_error)?,
    ];
    // The role `root` permits everything, whichever permissions are listed, and works without being added.
    for roles in &mut roles {
        roles.remove("root");
    }
    found.extend(differences("role", "permissions", &roles));
    if found.is_empty()
        && !users[0].is_empty()
        && let Some((ours, theirs)) = ours.revision.zip(theirs.revision)
        && ours > theirs
    {
        found.push(format!(
            "a password may have changed, since the auth revision is {ours} on the source and {theirs} on the target"
        ));
    }
    if found.len() > NAMED_MAX {
        let more = found.split_off(NAMED_MAX).len();
        found.push(format!("and {more} more"));
    }
    Ok((!found.is_empty()).then(|| found.join("; ")))
}

async fn statuses(source: &Failover, target: &Failover) -> Result<(Status, Status)> {
    let ours = accounts::status(source).await.map_err(source_error)?;
    Ok((ours, accounts::status(target).await.map_err(target_error)?))
}

/// Describes each user or role (`kind`) that one side lacks, or whose `grants` differ in more than order.
fn differences<T: PartialEq>(
    kind: &str,
    grants: &str,
    [source, target]: &[BTreeMap<String, Vec<T>>; 2],
) -> Vec<String> {
    let includes = |all: &[T], some: &[T]| all == some || some.iter().all(|it| all.contains(it));
    let names: VecSet<&String> = source.keys().chain(target.keys()).collect();
    let describe = |name: &String| match (source.get(name), target.get(name)) {
        (Some(ours), Some(theirs)) if includes(ours, theirs) && includes(theirs, ours) => None,
        (Some(_), Some(_)) => Some(format!("{kind} {name:?} has other {grants}")),
        (Some(_), None) => Some(format!("{kind} {name:?} is only on the source")),
        (None, _) => Some(format!("{kind} {name:?} is only on the target")),
    };
    names.into_iter().filter_map(describe).collect()
}
