//! The member that gets a store: it tries each peer in turn, and has all of them keep their logs meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use engine::Options;
use engine::disk::Disk;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::copy::{Failure, Source, copy};
use super::plan::{self, Plan, Reach};
use super::{Want, kept};
use crate::local::identity::Identity;
use crate::local::{Versions, identity, is_store_file};
use crate::replica::Indexes;
use crate::transport::{Known, Lane, Links, Us, kinds};
use crate::types::request::Member;
use crate::types::{Dialer, Error, Result, Spawners, codec};

/// The file that a process holds the lock of.
const LOCK: &str = "LOCK";
/// Pause before another member is asked, or the same again.
const PAUSE: Duration = Duration::from_millis(100);
/// Pause before it is tried again to fit into the disk.
const PAUSE_WITHOUT_SPACE: Duration = Duration::from_secs(5);
/// How often the others are told what to keep of the log; they mind it for a few times as long.
pub(super) const HOLD_INTERVAL: Duration = Duration::from_secs(2);

/// The member whose store in `disk` is unfinished, if there is one: [`join`] is due.
///
/// # Errors
/// [`Error::Storage`] if the directory cannot be read, or written.
pub fn unfinished(disk: &dyn Disk) -> Result<Option<Identity>> {
    if !disk.list().map_err(failed)?.iter().any(|name| name == plan::FILE) {
        // A crash may have left it, before the store was marked or after it was complete.
        kept::remove(disk).map_err(failed)?;
        return Ok(None);
    }
    let identity = Identity::load(disk)?;
    if identity.is_none() {
        // It had not begun to be anybody's.
        disk.remove(plan::FILE).and_then(|()| disk.sync_dir()).map_err(failed)?;
    }
    Ok(identity)
}

/// Makes the store of a member that joins a cluster, or was too far behind the others, from what another member has; ends once that
/// is done. `disk` is empty, or [`unfinished`]. Waits for as long as no member answers.
///
/// # Errors
/// [`Error::Removed`] if the member was removed before it came; [`Error::Version`] if it does not allow the cluster version;
/// [`Error::Storage`] from the disk. On a full one it waits for space.
pub async fn join(
    disk: Arc<dyn Disk>,
    options: Options,
    identity: &Identity,
    dialer: Dialer,
    election_ms: u64,
) -> Result<()> {
    join_with_urls(disk, options, identity, dialer, election_ms, &[]).await
}

/// As [`join`], but also dials each peer at the URLs that `listed` has under its id or name: it may have moved since the copy began.
///
/// # Errors
/// As [`join`].
pub async fn join_with_urls(
    disk: Arc<dyn Disk>,
    options: Options,
    identity: &Identity,
    dialer: Dialer,
    election_ms: u64,
    listed: &[Member],
) -> Result<()> {
    let versions = Arc::new(Versions::open(&*disk, dialer.build())?);
    let mut plan = begin(&*disk, identity)?;
    let removed = Arc::new(AtomicBool::new(false));
    let me = identity.origin.member_id;
    for peer in plan.members.iter_mut().filter(|member| member.id != me) {
        let by_name = listed.iter().find(|listed| listed.name == peer.name);
        if let Some(listed) = listed.iter().find(|listed| listed.id == peer.id).or(by_name) {
            plan::add_urls(peer, &listed.peer_urls);
        }
    }
    // Members of other sets, to be skipped once. They are asked again later, since only they may know of new peers.
    let mut foreign = BTreeSet::new();
    loop {
        let links = join_links(
            identity,
            &plan,
            (dialer.clone(), Arc::clone(&versions)),
            election_ms,
            Arc::clone(&removed),
        );
        let others: Vec<u64> = plan.members.iter().map(|member| member.id).filter(|id| *id != me).collect();
        // The links last until the members change, so each backs off, and logs a failure once.
        for other in others.iter().cycle() {
            if foreign.remove(other) {
                continue;
            }
            let source = Source { member: *other, link: links.to(*other, Lane::Data) };
            clear(&*disk).map_err(failed)?;
            let reaches = Mutex::default();
            // Before it is said what there is, so that the logs go on from there.
            hold(&links, &others, Indexes::new()).await;
            let copied = tokio::select! {
                biased;
                copied = copy(&source, Arc::clone(&disk), options.clone(), (identity, &plan, &versions), &reaches) => copied,
                () = keep_held(&links, &others, &reaches) => unreachable!("it never ends"),
            };
            match copied {
                Ok(revision) => {
                    disk.remove(plan::FILE).and_then(|()| disk.sync_dir()).map_err(failed)?;
                    kept::remove(&*disk).map_err(failed)?;
                    tracing::info!(from = %format_args!("{other:x}"), revision, "snapshot installed");
                    return Ok(());
                }
                Err(Failure::Here(Error::NoSpace)) => {
                    // What is there is of no use to anybody, and others may need the room.
                    clear(&*disk).map_err(failed)?;
                    tracing::warn!("not enough disk space to install a snapshot; retrying");
                    // The next attempt copies a later image. Otherwise the others would keep their logs for as long as this one fails.
                    let nothing = reaches.into_inner().into_keys().map(|group| (group, u64::MAX));
                    hold(&links, &others, nothing.collect()).await;
                    tokio::time::sleep(PAUSE_WITHOUT_SPACE).await;
                }
                Err(Failure::Here(error)) => return Err(error),
                Err(Failure::Kept(reason)) => {
                    tracing::error!(
                        file = kept::FILE,
                        reason,
                        "the saved log entries are corrupt; waiting for a snapshot that includes them"
                    );
                    plan.kept = None;
                }
                Err(Failure::Members(members)) => {
                    // Whoever leads has to keep the log for this one, so all have to be told.
                    plan.members = members;
                    if let Err(error) = plan.store(&*disk) {
                        // The next start would hear of them again.
                        tracing::warn!(%error, "failed to persist cluster membership");
                    }
                    break;
                }
                Err(Failure::OtherSet(members)) => {
                    foreign.extend(members.into_iter().filter(|member| member != other));
                }
                Err(Failure::There(error @ Error::Compacted)) => {
                    tracing::warn!(from = %format_args!("{other:x}"), %error, "snapshot is no longer available on the peer; restarting the transfer");
                }
                Err(Failure::There(error)) => {
                    tracing::debug!(from = %format_args!("{other:x}"), %error, "failed to fetch a snapshot from peer");
                }
            }
            if removed.load(Ordering::SeqCst) {
                return Err(Error::Removed);
            }
            if let Some(reason) = versions.outdated(me, *other) {
                return Err(Error::Version(reason));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

fn failed(error: std::io::Error) -> Error {
    Error::Storage(format!("failed to install snapshot: {error}"))
}

/// Marks the store as unfinished, unless it is, then says whose it is; gives what it must keep to.
fn begin(disk: &dyn Disk, identity: &Identity) -> Result<Plan> {
    if let Some(plan) = Plan::load(disk)? {
        return Ok(plan);
    }
    let members = identity.origin.members.clone();
    let plan = Plan { members, votes: BTreeMap::new(), reach: Reach::new(), kept: None };
    plan.store(disk)?;
    identity.store(disk)?;
    Ok(plan)
}

/// Tells the others to keep the logs behind these places. Who does not answer at once may be gone, or leads nobody.
async fn hold(links: &Links, others: &[u64], behind: Indexes) {
    let want = codec::encode(&Want::Hold { behind });
    let tell = |other: &u64| {
        let (link, want) = (links.to(*other, Lane::Control), want.clone());
        async move { link.call(kinds::IMAGE, vec![want]).await }
    };
    let _ = tokio::time::timeout(HOLD_INTERVAL, join_all(others.iter().map(tell))).await;
}

/// Has the logs kept behind where the store will end.
async fn keep_held(links: &Links, others: &[u64], reaches: &Mutex<Indexes>) {
    loop {
        tokio::time::sleep(HOLD_INTERVAL).await;
        let behind = reaches.lock().clone();
        hold(links, others, behind).await;
    }
}

/// Removes what an attempt has left.
fn clear(disk: &dyn Disk) -> std::io::Result<()> {
    for name in disk.list()? {
        if is_store_file(&name) && ![plan::FILE, kept::FILE, LOCK, identity::FILE].contains(&name.as_str()) {
            disk.remove(&name)?;
        }
    }
    disk.sync_dir()
}

/// The links of a member without a store.
pub(super) fn join_links(
    identity: &Identity,
    plan: &Plan,
    (dialer, versions): (Dialer, Arc<Versions>),
    election_ms: u64,
    removed: Arc<AtomicBool>,
) -> Links {
    let members: BTreeMap<u64, Vec<String>> =
        plan.members.iter().map(|member| (member.id, member.peer_urls.clone())).collect();
    let ours = members.get(&identity.origin.member_id).cloned().unwrap_or_default();
    let members = Mutex::new(members);
    // Each attempt starts with another URL, since an outdated one may lead to a different member by now.
    let urls = move |id| match members.lock().get_mut(&id) {
        Some(urls) if !urls.is_empty() => {
            let now = urls.clone();
            urls.rotate_left(1);
            now
        }
        _ => Vec::new(),
    };
    Links {
        us: Us {
            cluster_id: identity.origin.cluster_id,
            member_id: identity.origin.member_id,
            store_id: identity.store_id,
            traffic: Arc::default(),
            versions,
            // It has not met any of them before.
            known: Arc::new(|_, store| Known::Member(store)),
            met: Arc::new(|_| None),
            urls: Arc::new(move || ours.clone()),
            reached_at: Arc::new(|_, _| {}),
            // It has only just got its id, or kept its store's.
            shut_out: Arc::new(move |_| removed.store(true, Ordering::SeqCst)),
        },
        dialer,
        urls: Arc::new(urls),
        silence: Duration::from_millis(election_ms),
        seed: identity.store_id,
        runtime: Handle::current(),
        spawners: Spawners::default(),
        made: Mutex::default(),
    }
}
