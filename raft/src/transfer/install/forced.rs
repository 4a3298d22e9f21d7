//! Checks whether a forced start or a recovery would abandon a cluster that still has a quorum.
//!
//! The cluster is RUNNING if the members that respond are, with this member, a majority of the voters. Leaving
//! it would drop every write that only they have. Members that an earlier force has dropped never count.

use std::sync::Arc;

use engine::disk::Disk;
use tokio::time::Instant;

use super::inventory::Inventory;
use super::old_store::OldStore;
use super::peers::{Directory, RebuildPort};
use super::plan::JOINING;
use super::sources::{Local, Sources};
use super::{PAUSE, files};
use crate::consensus::Voters;
use crate::local::{Identity, Lineage, Versions};
use crate::types::request::Member;
use crate::types::{Boxed, Dialer, HOME, Result, boxed, is_majority};

/// Number of election timeouts for which peers are polled, so that one failed connection does not make the
/// cluster appear down.
const PATIENCE: u32 = 3;

/// What the peers of a stopped member report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerSurvey {
    /// Too few respond to have a quorum with the member.
    NoQuorum,
    /// These peers run, and would have a quorum with the member.
    Quorum(Vec<Member>),
    /// This peer reports that the member was removed. So does one that was forced.
    Removed(Member),
    /// This peer was recovered from the member's cluster.
    Recovered(Member),
    /// A peer knows the member with another data directory.
    Wiped,
}

/// The membership that a stopped member's directory records.
pub struct StoppedMember {
    disk: Arc<dyn Disk>,
    identity: Identity,
    lineage: Lineage,
    old: OldStore,
}

impl StoppedMember {
    /// Reads the log in `disk` since the last flush, or all of a corrupt one; `None` if the directory has no store.
    ///
    /// # Errors
    /// [`crate::Error::Storage`]; [`crate::Error::Version`] if the directory's format version is too high.
    pub async fn read(disk: &Arc<dyn Disk>) -> Result<Option<StoppedMember>> {
        let has_store = !files::exists(&**disk, JOINING).map_err(super::failed)?;
        let Some(identity) = Identity::load(&**disk)?.filter(|_| has_store) else { return Ok(None) };
        let (old, lineage) = (OldStore::read_inventory(disk, &identity).await?, Lineage::load(&**disk)?);
        Ok(Some(StoppedMember { disk: Arc::clone(disk), identity, lineage, old }))
    }

    /// Whether a forced start on `disk` made its member the only voter of a group, and ended before the
    /// removal of the others was certain. Reads the log only after an interrupted forced start.
    ///
    /// # Errors
    /// As [`StoppedMember::read`].
    pub async fn is_force_unfinished(disk: &Arc<dyn Disk>) -> Result<bool> {
        let has_left = |member: StoppedMember| {
            let me = member.identity.origin.member_id;
            member.old.inventory.groups.values().any(|it| it.voters.configs.iter().flatten().eq([&me]))
        };
        Ok(Lineage::load(&**disk)?.is_forcing && Self::read(disk).await?.is_some_and(has_left))
    }

    /// Whether its cluster was forced before, or the member was created with `--force-new-cluster`.
    #[must_use]
    pub fn had_force_flag(&self) -> bool {
        self.old.fork_digest != 0 || self.lineage.had_force_flag
    }

    /// Whether a recovery wrote the store, and the member has not run since.
    #[must_use]
    pub fn is_freshly_recovered(&self) -> bool {
        !self.lineage.former_clusters.is_empty() && self.old.votes.is_empty() && self.votes_alone()
    }

    /// Whether the member is the only voter, and so has a quorum by itself.
    #[must_use]
    pub fn votes_alone(&self) -> bool {
        voters(&self.old.inventory).configs.iter().flatten().eq([&self.identity.origin.member_id])
    }

    /// The other members.
    #[must_use]
    pub fn peers(&self) -> Vec<Member> {
        let me = self.identity.origin.member_id;
        self.old.inventory.members.iter().filter(|it| it.id != me).cloned().collect()
    }

    /// Whether this member and `peers` are a majority of the voters.
    #[must_use]
    pub fn is_quorum_with(&self, peers: &[u64]) -> bool {
        let counts = |member: u64| member == self.identity.origin.member_id || peers.contains(&member);
        voters(&self.old.inventory).configs.iter().all(|config| is_majority(config, counts))
    }

    /// Polls the peers for up to three election timeouts, and returns whether they would have a quorum with
    /// this member. `listed` is as in [`crate::Rebuild::open`].
    ///
    /// # Errors
    /// As [`StoppedMember::read`].
    pub async fn has_running_cluster(
        self,
        dialer: Dialer,
        election_ms: u64,
        listed: &[Member],
    ) -> Result<bool> {
        let votes_alone = self.votes_alone();
        Ok(match self.survey(dialer, election_ms, listed).await? {
            PeerSurvey::NoQuorum => false,
            PeerSurvey::Recovered(_) => !votes_alone,
            PeerSurvey::Quorum(_) | PeerSurvey::Removed(_) | PeerSurvey::Wiped => true,
        })
    }

    /// Polls the peers like [`StoppedMember::has_running_cluster`], and returns what they report.
    ///
    /// # Errors
    /// As [`StoppedMember::read`].
    pub async fn survey(self, dialer: Dialer, election_ms: u64, listed: &[Member]) -> Result<PeerSurvey> {
        let StoppedMember { disk, identity, lineage, old } = self;
        let versions = Versions::load(&*disk, dialer.build())?;
        let mut directory = Directory::default();
        directory.learn(old.inventory.members.clone(), old.inventory.departed.iter().copied());
        directory.learn_urls(identity.origin.member_id, listed);
        let port = RebuildPort::new((&identity, lineage), (directory, old), (dialer, versions), election_ms);
        let found = survey(&port).await;
        port.close();
        Ok(found)
    }
}

fn voters(inventory: &Inventory) -> Voters {
    inventory.groups.get(&HOME).map(|it| it.voters.clone()).unwrap_or_default()
}

fn survey(port: &RebuildPort) -> Boxed<'_, PeerSurvey> {
    boxed(async move {
        let (me, old) = (port.links.us.member_id, port.old());
        let is_only_me = |voters: &Voters| voters.configs.iter().flatten().eq([&me]);
        // After a force, the log names this member as the only voter before it records the removal of the others.
        let votes_alone = is_only_me(&voters(&old.inventory));
        let deadline = Instant::now() + PATIENCE * port.links.silence;
        loop {
            let peers = port.peers();
            if peers.is_empty() {
                return PeerSurvey::NoQuorum;
            }
            let sources = Sources::survey(&port.links, Local::Stopped(&old), &peers).await;
            let (removal, mut members) = {
                let directory = port.directory.lock();
                (directory.removal, directory.members())
            };
            match removal {
                Some(it) if it.is_recovery => return PeerSurvey::Recovered(it.peer_among(members)),
                _ if votes_alone => {}
                // Its cluster has removed this member, and continues without it.
                Some(it) => return PeerSurvey::Removed(it.peer_among(members)),
                None if port.lifecycle.failure().is_some() => return PeerSurvey::Wiped,
                None => {}
            }
            let runs = |it: &Inventory| it.is_running && (!votes_alone || is_only_me(&voters(it)));
            let mut counted = sources.members.clone();
            counted.retain(|member| *member == me || runs(&sources.inventories[member]));
            // A peer that is rejected for its version reports nothing, but it runs.
            let is_rejected =
                |peer: &&u64| !votes_alone && port.links.us.versions.conflict(me, **peer).is_some();
            counted.extend(sources.silent.iter().filter(is_rejected));
            let reports = || counted.iter().filter_map(|member| sources.inventories.get(member));
            let newest = reports().map(voters).max().unwrap_or_default();
            let has_majority =
                newest.configs.iter().all(|config| is_majority(config, |member| counted.contains(&member)));
            if counted.len() > 1 && has_majority {
                members.retain(|it| it.id != me && counted.contains(&it.id));
                return PeerSurvey::Quorum(members);
            }
            let has_new_peers = port.directory.lock().learn(reports().flat_map(|it| it.members.clone()), []);
            if !has_new_peers && Instant::now() >= deadline {
                let silent = format_args!("{:x?}", sources.silent);
                tracing::warn!(%silent, "too few members respond to form a quorum");
                return PeerSurvey::NoQuorum;
            }
            tokio::time::sleep(PAUSE).await;
        }
    })
}
