//! The checks of a life: bounds on when members serve, and what they serve against what the clients have
//! seen.
//!
//! The bounds are generous, since lives share their cores. They tell a stranded cluster from a slow one; the
//! simulator times requests.

use std::cell::RefCell;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::Result;
use super::cluster::{Cluster, State};
use super::history::History;
use super::history::check::{self, InDoubt};
use super::history::names::{Listing, list};
use super::history::record::Finding;
use super::watcher::Watcher;
use super::workload::{RANGE_STARTS, REQUEST_TIMEOUT, RETRY_PAUSE, VALUE_BYTES, Workload, until_some};

/// An intact majority acknowledges writes within this time of a fault.
pub(super) const MAJORITY_BOUND: Duration = Duration::from_secs(20);
/// A member serves within this time of its start or the end of its fault, even if it must copy a store.
pub(super) const MEMBER_BOUND: Duration = Duration::from_secs(60);

/// Checks that each intact member acknowledges a put, and that each range accepts one.
pub(super) async fn intact_members_serve(
    cluster: &mut Cluster,
    workload: &Workload,
    bound: Duration,
) -> Result {
    let intact = cluster.intact();
    let endpoints = cluster.endpoints(&intact);
    let puts = async {
        let count = endpoints.len().max(RANGE_STARTS.len());
        for (endpoint, key) in endpoints.chunks(1).cycle().zip(RANGE_STARTS.iter().cycle()).take(count) {
            workload.put(endpoint, *key, VALUE_BYTES).await;
        }
    };
    cluster.wait(&format!("the intact members {intact:?} acknowledge writes"), bound, puts).await
}

/// Waits until a member serves a linearizable list, and returns it unchecked.
pub(super) async fn first_list(cluster: &mut Cluster, number: u16) -> Result<Listing> {
    let (endpoint, last_failure) = (cluster.network.endpoint(number), RefCell::new(String::new()));
    let retried = until_some(async || {
        let response = timeout(REQUEST_TIMEOUT, list(&endpoint, 0, false)).await;
        let listed =
            response.map_or(Err("no response".to_owned()), |it| it.map_err(|failure| failure.to_string()));
        listed.map_err(|failure| last_failure.replace(failure)).ok()
    });
    let listed = cluster.wait(&format!("m{number} serves"), MEMBER_BOUND, retried).await;
    let listing = listed.map_err(|found| match found.rule {
        "timeout" => Finding::new(found.rule, format!("{} ({})", found.detail, last_failure.borrow())),
        _ => found,
    })??;
    // A member with an outage stays unconfirmed: it may have responded just before the fault.
    if cluster.outage.is_none_or(|outage| outage.member != number) {
        cluster.member(number).state = State::Serving;
    }
    Ok(listing)
}

/// Checks that a member serves every acknowledged write, and the keys that the watcher's events add up to.
/// Returns its revision.
pub(super) async fn member_serves(cluster: &mut Cluster, workload: &Workload, number: u16) -> Result<i64> {
    let acknowledged = workload.highest_seen();
    let (revision, rows) = first_list(cluster, number).await?;
    if revision < acknowledged {
        let detail = format!("m{number} serves revision {revision} after clients saw {acknowledged}");
        return Err(Finding::new("lost", detail));
    }
    watcher_reaches(cluster, workload, revision).await?;
    let difference = check::listed(&history(workload), revision, &rows);
    difference
        .map_or(Ok(revision), |found| Err(Finding::new(found.rule, format!("m{number} {}", found.detail))))
}

/// Runs [`member_serves`] on all members. Returns the last one's revision.
pub(super) async fn all_serve(cluster: &mut Cluster, workload: &Workload) -> Result<i64> {
    let mut revision = 0;
    for number in cluster.numbers() {
        revision = member_serves(cluster, workload, number).await?;
    }
    Ok(revision)
}

/// Checks that each standby reaches every write that clients have seen, with the keys that the watcher's events
/// add up to. Returns a revision that all have served.
pub(super) async fn standbys_follow(cluster: &mut Cluster, workload: &Workload) -> Result<i64> {
    let seen = workload.highest_seen();
    for number in Vec::from_iter(cluster.standbys.keys().copied()) {
        let endpoint = cluster.network.endpoint(number);
        let reached = until_some(async || {
            let listing = timeout(REQUEST_TIMEOUT, list(&endpoint, 0, true)).await.ok()?.ok();
            listing.filter(|listing| !listing.as_ref().is_ok_and(|it| it.0 < seen))
        });
        let what = format!("the standby m{number} reaches revision {seen}");
        let (revision, rows) = cluster.wait(&what, MEMBER_BOUND, reached).await??;
        watcher_reaches(cluster, workload, revision).await?;
        if let Some(found) = check::listed(&history(workload), revision, &rows) {
            return Err(Finding::new(found.rule, format!("the standby m{number} {}", found.detail)));
        }
    }
    Ok(seen)
}

/// Stops the writers, and checks the whole history: it is linearizable, and each member's watch repeats what
/// is not compacted.
pub(super) async fn whole_history(cluster: &mut Cluster, workload: &Workload) -> Result {
    workload.recorder.stop.set(true);
    let mut head = all_serve(cluster, workload).await?;
    // A request that was in flight may have been acknowledged meanwhile.
    while head < workload.recorder.newest_revision() {
        head = all_serve(cluster, workload).await?;
    }
    linearizable(workload, head)?;
    for number in cluster.numbers() {
        let watcher = Watcher::new(workload.compacted.get() + 1);
        watch_repeats(cluster, workload, number, watcher, head, MEMBER_BOUND).await?;
    }
    Ok(())
}

/// Checks that `watcher` gets to `head` at a member within `bound`, and has the events of the clients' watcher.
pub(super) async fn watch_repeats(
    cluster: &mut Cluster,
    workload: &Workload,
    number: u16,
    mut watcher: Watcher,
    head: i64,
    bound: Duration,
) -> Result {
    let endpoint = cluster.network.endpoint(number);
    let what = format!("a watch at m{number} gets from {} to {head}", watcher.next);
    let followed = async {
        while watcher.findings.is_empty() && watcher.follow(&endpoint, head).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    };
    cluster.wait(&what, bound, followed).await?;
    first(watcher.findings)?;
    // A request without a response may have taken effect after `head`.
    let last = watcher.next - 1;
    watcher_reaches(cluster, workload, last).await?;
    first(check::followed(&history(workload), watcher.from, last, &watcher.events))
}

/// Checks the clients' requests since the last checkpoint against the watcher's events, which must reach `head`.
pub(super) fn linearizable(workload: &Workload, head: i64) -> Result<InDoubt> {
    first(workload.recorder.findings.take())?;
    let (mut checked, watcher) = (workload.checked.borrow().clone(), workload.watcher.borrow());
    first(watcher.findings.clone())?;
    let events = &watcher.events[..watcher.events.partition_point(|event| event.revision <= head)];
    let (findings, in_doubt) = check::round(&mut checked, head, events, &workload.recorder.calls());
    first(findings).map(|()| in_doubt)
}

/// Checks that a watch from the revision `from` gets no event, and is cancelled as compacted at `compacted`.
pub(super) async fn watch_is_compacted(
    cluster: &mut Cluster,
    number: u16,
    from: i64,
    compacted: i64,
) -> Result {
    let endpoint = cluster.network.endpoint(number);
    let retried = until_some(async || {
        let mut watch = endpoint.watch(from).await.ok()?;
        match watch.next().await.ok()? {
            response if response.created && !response.canceled => watch.next().await.ok(),
            response => Some(response),
        }
    });
    let response = cluster.wait(&format!("a watch from {from} is cancelled"), MEMBER_BOUND, retried).await?;
    if response.canceled && response.compact_revision == compacted && response.events.is_empty() {
        return Ok(());
    }
    Err(Finding::new("watch", format!("from {from}, with a compaction at {compacted}: {response:?}")))
}

/// What the watcher has seen.
pub(super) fn history(workload: &Workload) -> History {
    let mut history = workload.checked.borrow().clone();
    history.append(&workload.watcher.borrow().events);
    history
}

/// Waits for the watcher, and reports what the clients have found by themselves.
pub(super) async fn watcher_reaches(cluster: &mut Cluster, workload: &Workload, revision: i64) -> Result {
    let reached = async {
        loop {
            first(workload.recorder.findings.take())?;
            first(workload.watcher.borrow().findings.clone())?;
            if workload.watcher.borrow().next > revision {
                return Ok(());
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    cluster.wait(&format!("the watcher reaches revision {revision}"), MEMBER_BOUND, reached).await?
}

fn first(findings: impl IntoIterator<Item = Finding>) -> Result {
    findings.into_iter().next().map_or(Ok(()), Err)
}
