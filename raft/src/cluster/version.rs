//! Raises the cluster version to the highest format version that all members support. The home group's leader
//! does it. Its fence has raised the version to [`FormatVersion::OLDEST`] before, without these steps.
//! So they are taken only in a release that adds a format.
//!
//! 1. Every member, learners included, must be connected and have announced a higher maximum. A disconnected
//!    member counts as too old. The exception is a founder that has never served, and does not connect within
//!    an election timeout: like a member that joins later, it must support the version that it finds.
//! 2. Each is asked to record the new version in its data directory ([`kinds::PREPARE_VERSION`]). An
//!    announcement alone is not enough: the member could be restarted with an older binary a moment later.
//! 3. The evaluator proposes the new version, unless a member was added or has started meanwhile.
//!
//! Every step can be repeated, so a new leader simply starts over. If an attempt ends between steps 2 and 3,
//! the cluster stays at its old version, and the members that have not recorded the new one can still run an
//! older binary.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use engine::disk::Disk;
use futures_util::future;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::router::Router;
use crate::consensus::{Group, GroupSet};
use crate::local::{StoreConfig, Versions};
use crate::replica::{AppliedState, Availability};
use crate::transport::{Lane, Links, kinds};
use crate::types::{Error, FormatVersion, Internal, Result, codec};

/// Pause after an attempt that failed.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// How often a member logs that it waits for a cluster version that it can run at.
const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Raises the cluster version once all members support a higher one.
pub(crate) struct VersionRaiser {
    pub(crate) config: Arc<StoreConfig>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) versions: Arc<Versions>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) availability: Arc<Availability>,
    pub(crate) groups: Arc<GroupSet>,
    pub(crate) links: Arc<Links>,
    pub(crate) router: Arc<Router>,
}

impl VersionRaiser {
    /// Logs changes of the cluster version, and raises the version when possible while this member leads.
    /// Never returns.
    pub(crate) async fn run(&self) {
        future::join(self.log_changes(), self.raise()).await;
    }

    /// Raises the cluster version if this member leads and all members allow a higher one; otherwise does
    /// nothing. Unless it `awaits_founders`, it leaves out those that have never started.
    ///
    /// # Errors
    /// [`Error::Version`] if a member failed to record the new version in its data directory; [`Error::Stopped`]
    /// if one stops or disconnects; any error from the home evaluator.
    pub(crate) async fn try_raise(&self, awaits_founders: bool) -> Result<()> {
        if self.next_version(awaits_founders).is_none() {
            return Ok(());
        }
        // Marks cannot be undone, so they must not be based on an outdated member list.
        self.groups.home.confirm().await?;
        let Some((version, members)) = self.next_version(awaits_founders) else { return Ok(()) };
        let marks = members.iter().map(|&member| async move {
            let marked = self.request_mark(member, version).await;
            marked.map_err(|error| unprepared(member, version, error))
        });
        join_all(marks).await.into_iter().collect::<Result<()>>()?;
        self.router.submit_internal(Internal::RaiseVersion { version, prepared: members }).await.map(drop)
    }

    /// Waits for a new cluster's first raise, so that its first request finds every feature. Gives up once the
    /// leader has had the time for it.
    pub(crate) async fn until_first_raise(&self) {
        let mut cluster = self.versions.subscribe();
        let raised = cluster.wait_for(|version| *version >= self.highest_known(&self.applied.member_ids()));
        _ = tokio::time::timeout(2 * self.founders_wait(), raised).await;
    }

    /// Records `version` in this member's data directory, before the leader raises the cluster version to it.
    /// The disk sync runs on another thread.
    ///
    /// # Errors
    /// [`Error::Version`] if this member does not allow `version`; [`Error::Storage`].
    pub(super) async fn prepare(&self, version: FormatVersion) -> Result<()> {
        let (versions, disk, config) = (self.versions.clone(), self.disk.clone(), self.config.clone());
        self.groups.home.run_blocking(move || versions.mark(&*disk, &config.identity, version)).await?
    }

    async fn log_changes(&self) {
        while tokio::time::timeout(WAIT_LOG_INTERVAL, self.versions.until_supported()).await.is_err() {
            if let Err(error) = self.availability.check_version() {
                tracing::warn!(%error, "waiting for the cluster version to be raised");
            }
        }
        let mut cluster = self.versions.subscribe();
        loop {
            let cluster_version = cluster.borrow_and_update().number();
            tracing::info!(cluster_version, "cluster version in use");
            if cluster.changed().await.is_err() {
                return;
            }
        }
    }

    async fn raise(&self) {
        self.versions.until_supported().await;
        let (mut group, mut pause_ms) = (Group::clone(&self.groups.home), 1);
        let mut first_led = None;
        while !self.versions.allows(self.versions.build().max_version()) {
            group.until_leader().await;
            let awaits_founders = first_led.get_or_insert_with(Instant::now).elapsed() < self.founders_wait();
            let pause = match self.try_raise(awaits_founders).await {
                // A member has stopped, or the quorum is lost. This leader or the next one continues later.
                Ok(()) | Err(Error::NoLeader | Error::LeaderChanged | Error::Stopped | Error::Timeout) => {
                    // The members of a new cluster connect within moments, and one may be stopped soon after.
                    pause_ms = self.config.heartbeat_ms.min(2 * pause_ms);
                    Duration::from_millis(pause_ms)
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to raise the cluster version; retrying");
                    RETRY_AFTER
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// How long a leader waits for founders that have never started.
    fn founders_wait(&self) -> Duration {
        Duration::from_millis(self.config.election_ms)
    }

    /// The highest version that this member allows, and those of `members` that have announced theirs.
    fn highest_known(&self, members: &BTreeSet<u64>) -> FormatVersion {
        let builds = members.iter().filter_map(|member| self.versions.build_of(*member));
        builds.map(|build| build.max_version()).fold(self.versions.build().max_version(), Ord::min)
    }

    /// The version to raise the cluster to, if there is one, and the members that must record it first.
    fn next_version(&self, awaits_founders: bool) -> Option<(FormatVersion, BTreeSet<u64>)> {
        let (me, mut members) = (self.config.member.id, self.applied.member_ids());
        if !members.contains(&me) {
            return None;
        }
        members.extend(self.groups.all().iter().flat_map(|group| group.configuration().members()));
        let (version, mut present) = (self.highest_known(&members), BTreeSet::from([me]));
        for member in members.into_iter().filter(|member| *member != me) {
            if self.links.connected_since(member).is_some() {
                present.insert(member);
            } else if awaits_founders
                || !self.applied.is_unstarted_founder(&self.config.identity.origin, member)
            {
                return None;
            }
        }
        (!self.versions.allows(version)).then_some((version, present))
    }

    async fn request_mark(&self, member: u64, version: FormatVersion) -> Result<()> {
        if member == self.config.member.id {
            return self.prepare(version).await;
        }
        let link = self.links.to(member, Lane::Control);
        let time = self.config.request_timeout();
        let response =
            tokio::time::timeout(time, link.call(kinds::PREPARE_VERSION, vec![codec::encode(&version)]))
                .await;
        // The link logs why its connection has ended.
        let response = response.map_err(|_| Error::Timeout)?.map_err(|_| Error::Stopped)?;
        codec::decode(&response).unwrap_or(Err(Error::Timeout))
    }
}

/// Names the member that failed to record `version`, unless it has merely stopped.
fn unprepared(member: u64, version: FormatVersion, error: Error) -> Error {
    match error {
        Error::Stopped => error,
        _ => Error::Version(format!("member {member:x} is not prepared for version {version}: {error}")),
    }
}
