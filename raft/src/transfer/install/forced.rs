//! Detects a `--force-new-cluster` that was left in a member's flags after it had done its work.
//!
//! The flag is OUTDATED if the store's history includes a forced new cluster, and the members that the
//! cluster has gained since are running: with this member they are a majority of the voters. Another force
//! would drop them, and every write that only they have. Members that a force has dropped never count.

use std::sync::Arc;
use std::time::Duration;

use engine::disk::Disk;
use tokio::time::Instant;

use super::files;
use super::inventory::Inventory;
use super::old_store::OldStore;
use super::peers::{Directory, RebuildPort};
use super::plan::JOINING;
use super::sources::{Local, Sources};
use crate::consensus::Voters;
use crate::local::Versions;
use crate::local::identity::Identity;
use crate::types::request::Member;
use crate::types::{Dialer, HOME, Result, is_majority};

/// Number of election timeouts for which peers are polled, so that one failed connection does not make the
/// cluster appear down.
const PATIENCE: u32 = 3;
/// Pause between two surveys.
const PAUSE: Duration = Duration::from_millis(100);

/// Whether the stopped member in `disk` should start as a member of its cluster instead of forcing a new one.
/// Reads its whole log. `listed` is as in [`crate::Rebuild::open`].
///
/// # Errors
/// [`crate::Error::Storage`]; [`crate::Error::Version`] if the directory's format version is too high.
pub async fn is_force_outdated(
    disk: &Arc<dyn Disk>,
    dialer: Dialer,
    election_ms: u64,
    listed: &[Member],
) -> Result<bool> {
    let versions = Versions::open(&**disk, dialer.build())?;
    let has_store = !files::exists(&**disk, JOINING).map_err(super::failed)?;
    let Some(identity) = Identity::load(&**disk)?.filter(|_| has_store) else { return Ok(false) };
    let old = OldStore::read(disk, &identity, false).await?;
    if !old.was_forced {
        return Ok(false);
    }
    let mut directory = Directory::default();
    directory.learn(old.inventory.members.clone(), old.inventory.departed.iter().copied());
    directory.learn_urls(identity.origin.member_id, listed);
    let port = RebuildPort::new(&identity, (directory, old), (dialer, versions), election_ms);
    let is_outdated = has_running_cluster(&port).await;
    port.close();
    Ok(is_outdated)
}

async fn has_running_cluster(port: &RebuildPort) -> bool {
    let (me, old) = (port.links.us.member_id, port.old());
    let voters =
        |inventory: &Inventory| inventory.groups.get(&HOME).map(|it| it.voters.clone()).unwrap_or_default();
    let is_only_me = |voters: &Voters| voters.configs.iter().flatten().eq([&me]);
    // After a force, the log names this member as the only voter before it records the removal of the others.
    let votes_alone = is_only_me(&voters(&old.inventory));
    let deadline = Instant::now() + PATIENCE * port.links.silence;
    loop {
        let peers = port.peers();
        if peers.is_empty() {
            return false;
        }
        let sources = Sources::survey(&port.links, Local::Stopped(&old), &peers).await;
        // Its cluster has removed this member, and continues without it.
        if port.lifecycle.failure().is_some() && !votes_alone {
            return true;
        }
        // A release below format 6 has no inventory, and responds only while it runs.
        let counts = |member: &u64| {
            let runs = |it: &Inventory| it.is_running && (!votes_alone || is_only_me(&voters(it)));
            *member == me || sources.inventories.get(member).map_or(!votes_alone, runs)
        };
        let counted: Vec<u64> = sources.members.iter().copied().filter(counts).collect();
        let reports = || counted.iter().filter_map(|member| sources.inventories.get(member));
        let newest = reports().map(voters).max().unwrap_or_default();
        let has_majority =
            newest.configs.iter().all(|config| is_majority(config, |member| counted.contains(&member)));
        if counted.len() > 1 && has_majority {
            return true;
        }
        let has_new_peers = port.directory.lock().learn(reports().flat_map(|it| it.members.clone()), []);
        if !has_new_peers && Instant::now() >= deadline {
            let silent = format_args!("{:x?}", sources.silent);
            tracing::warn!(%silent, "too few members of this forced cluster respond; forcing a new cluster again");
            return false;
        }
        tokio::time::sleep(PAUSE).await;
    }
}
