//! Builds a member's new store while its raft is stopped, and swaps it in. It retries for as long as peers
//! may still supply the missing data.

use std::sync::Arc;
use std::time::Duration;

use engine::Options;
use engine::disk::Disk;
use engine::log::RESERVE;
use tokio::time::{Instant, sleep};

use super::advice::{RESTORE, WaitLog};
use super::backoff::{back_off, until_needed};
use super::consent::Verifiers;
use super::copy::{Base, Bases};
use super::io::{Io, STEP_BYTES};
use super::old_store::OldStore;
use super::peers::{Directory, RebuildPort};
use super::plan::{Mark, Plan, REBUILD, Reach, Swap};
use super::promises::Promises;
use super::room::Shortage;
use super::sources::{Local, Sources};
use super::tail::{NewStore, groups_of, vote_of};
use super::{Attempt, Failure, PAUSE, POLL_INTERVAL, Want, ends, failed, files, kept, target};
use crate::local::identity::Identity;
use crate::local::{COPY_SUFFIX, DIVERGED_SUFFIX, Lineage, Versions};
use crate::replica::Replacement;
use crate::state::HomeState;
use crate::types::request::Member;
use crate::types::{Boxed, Dialer, Error, HOME, Result, boxed};

/// Pause after an attempt that has filled the disk.
const PAUSE_WITHOUT_SPACE: Duration = Duration::from_secs(5);
/// Number of election timeouts within which a running voter leads or campaigns, and so dials every other
/// voter.
const DIAL_ELECTIONS: u32 = 2;

/// Whether the directory still holds the old store during a rebuild.
enum Stage {
    /// The old store is still present, and the new one is built beside it.
    Beside(Replacement),
    /// No old store, only the plan with this member's votes and acknowledged positions.
    Empty(Plan),
}

/// The replacement of a stopped member's store.
pub struct Rebuild {
    disk: Arc<dyn Disk>,
    options: Options,
    identity: Identity,
    port: RebuildPort,
    stage: Stage,
    /// Whether the new store has a complete raft snapshot.
    has_image: bool,
    /// Set if the last copy has filled the disk.
    shortage: Option<Shortage>,
}

impl Drop for Rebuild {
    fn drop(&mut self) {
        // Its inventory is outdated once raft runs, and open files keep their space.
        self.port.close();
        self.forget_old_store(&Plan::default());
    }
}

impl Rebuild {
    /// Reads the old store's log, if there is one. `disk` is empty, or [`crate::unfinished`]. Peers are also
    /// dialled at the URLs that `listed` has under their ID or name, since they may have moved.
    ///
    /// # Errors
    /// [`Error::Storage`]; [`Error::Version`] if the directory's format version is too high.
    pub fn open<'a>(
        disk: Arc<dyn Disk>,
        options: Options,
        identity: &'a Identity,
        dialer: Dialer,
        election_ms: u64,
        listed: &'a [Member],
    ) -> Boxed<'a, Result<Rebuild>> {
        boxed(async move {
            let versions = Versions::open(&*disk, dialer.build())?;
            let identity = Identity::load(&*disk)?.unwrap_or_else(|| identity.clone());
            let mut directory = Directory::default();
            let (stage, old) = match (Plan::load(&*disk)?, Mark::load(&*disk)?) {
                (None, Some(Mark { members, replacement })) => {
                    let old = OldStore::read(&disk, &identity, replacement.has_diverged).await?;
                    let known = &old.inventory;
                    let met = known.stores.keys().map(|id| Member { id: *id, ..Member::default() });
                    let all = [&identity.origin.members[..], &known.members, &members].concat();
                    directory.learn(all.into_iter().chain(met), known.departed.iter().copied());
                    (Stage::Beside(replacement), old)
                }
                (plan, _) => {
                    let plan = plan.map_or_else(|| Plan::begin(&*disk, &identity), Ok)?;
                    directory.learn(plan.members.clone(), []);
                    let old = OldStore::none(&identity, &plan);
                    (Stage::Empty(plan), old)
                }
            };
            directory.learn_urls(identity.origin.member_id, listed);
            let lineage = Lineage::load(&*disk)?;
            let port =
                RebuildPort::new((&identity, lineage), (directory, old), (dialer, versions), election_ms);
            let has_image = matches!(&stage, Stage::Beside(replacement) if replacement.has_image);
            Ok(Rebuild { disk, options, identity, port, stage, has_image, shortage: None })
        })
    }

    /// Returns the handle that serves peers, which may need this member's intact data for their own repair.
    #[must_use]
    pub fn port(&self) -> RebuildPort {
        self.port.clone()
    }

    /// Returns once the directory has a verified new store. Waits for peers, and for space.
    ///
    /// # Errors
    /// [`Error::Removed`]; [`Error::Wiped`]; [`Error::Version`] if this member does not allow the cluster
    /// version; [`Error::Storage`] from the disk, or if a single member has lost data.
    pub fn run(mut self) -> Boxed<'static, Result<()>> {
        boxed(async move {
            let (links, me) = (Arc::clone(&self.port.links), self.identity.origin.member_id);
            let (mut log, lifecycle) = (WaitLog::default(), Arc::clone(&self.port.lifecycle));
            let mut is_outrun = matches!(&self.stage, Stage::Beside(it) if it.is_behind() && !it.has_image);
            loop {
                if let Stage::Empty(plan) = &self.stage {
                    if let Some(swap) = plan.swap {
                        files::swap(&*self.disk, swap).map_err(failed)?;
                        return files::remove(&*self.disk, kept::FILE).map_err(failed);
                    }
                    files::remove_store(&*self.disk, "")
                        .and_then(|()| files::remove(&*self.disk, REBUILD))
                        .map_err(failed)?;
                }
                let (peers, old) = (self.port.peers(), self.port.old());
                let sources = Sources::survey(&links, Local::Stopped(&old), &peers).await;
                if std::mem::take(&mut is_outrun) && back_off(&self.port, &sources).await {
                    continue;
                }
                let attempt = tokio::select! {
                    biased;
                    attempt = self.attempt(&sources, &old) => attempt,
                    error = lifecycle.until_failed() => return Err(error),
                };
                let Err(failure) = attempt else { continue };
                is_outrun = sources.faults.lock().is_hold_revoked;
                if matches!(failure, Failure::Here(Error::NoSpace)) && self.make_room(&sources, &old).await? {
                    self.shortage = None;
                    continue;
                }
                let outdated = peers.iter().find_map(|peer| links.us.versions.outdated(me, *peer));
                match (&failure, lifecycle.failure().or(outdated.map(Error::Version))) {
                    (_, Some(error)) => return Err(error),
                    (Failure::NewPeers, _) => continue,
                    // The image may have the last copy of a deleted file, so it stays for the next start.
                    (Failure::Here(error), _) if *error != Error::NoSpace => return Err(error.clone()),
                    _ if peers.is_empty() && self.is_dialled().await => continue,
                    _ if peers.is_empty() => return Err(self.cancel(&failure)),
                    _ => {}
                }
                let failure = sources.explain(failure).await;
                log.report(&failure, &sources);
                // A complete snapshot still needs the log that follows it.
                if !(self.has_image && matches!(failure, Failure::Interrupted)) {
                    sources.release().await;
                }
                match failure {
                    Failure::Missing(_) => tokio::select! {
                        biased;
                        () = sources.pause(POLL_INTERVAL) => {}
                        () = until_needed(&self.port, false) => {}
                    },
                    // Members that both lack room must not keep splitting the consents.
                    Failure::Here(_) => sleep(PAUSE_WITHOUT_SPACE + Duration::from_millis(me % 1000)).await,
                    _ => sleep(PAUSE).await,
                }
            }
        })
    }

    /// Waits briefly for any peer to connect, and returns whether a peer is known. A member that founded its
    /// cluster alone may have lost every record of the members added later.
    async fn is_dialled(&self) -> bool {
        // The interval exceeds a peer's maximum redial backoff.
        let deadline = Instant::now() + DIAL_ELECTIONS * self.port.links.silence + POLL_INTERVAL;
        while self.port.peers().is_empty() && Instant::now() < deadline {
            sleep(PAUSE).await;
        }
        !self.port.peers().is_empty()
    }

    /// Makes one attempt to build the store. It tries the raft snapshot that is already on disk, then each
    /// member's state, and last a replay of the whole log. An interrupted attempt leaves its copy for the next.
    async fn attempt(&mut self, sources: &Sources<'_>, old: &OldStore) -> Attempt<()> {
        let all = || sources.inventories.values();
        let departed = all().flat_map(|it| it.departed.clone()).collect();
        self.learn(all().flat_map(|it| it.members.clone()).collect(), departed)?;
        let promises = Promises { me: sources.me(), group: HOME, inventories: &sources.inventories };
        promises.ends().map_err(Failure::Uncertain)?;
        self.shortage.take_if(|shortage| !shortage.lasts(&*self.disk));
        if self.shortage.is_some() {
            return Err(Failure::Here(Error::NoSpace));
        }
        let mut failure = Failure::There(Error::NoLeader);
        if self.has_image {
            let Err(next) = self.finish(sources, old).await else { return Ok(()) };
            failure = failure.or_next(next)?;
            // No peer could supply it again, and a salvage can read it.
            if sources.members.len() == 1 && !sources.silent.is_empty() {
                return Err(failure);
            }
            if sources.has_lost_contact().await {
                return Err(Failure::Interrupted);
            }
        }
        let identity = self.identity.clone();
        let mut bases = Bases::new(sources, &identity);
        while let Some(base) = bases.next().await {
            let built = async {
                let base = base?;
                // The state may be newer than the inventories.
                self.learn(base.stored.home.members.values().cloned().collect(), Vec::new())?;
                self.check_divergence(&base.stored.home, old).map_err(Failure::Here)?;
                bases.check(&base, &self.floor())?;
                self.copy(base, sources).await?;
                self.finish(sources, old).await
            };
            let Err(next) = built.await else { return Ok(()) };
            failure = failure.or_next(next)?;
            if self.has_image && sources.has_lost_contact().await {
                return Err(Failure::Interrupted);
            }
        }
        failure = sources.explain(failure).await;
        if matches!(failure, Failure::Interrupted) {
            return Err(failure);
        }
        if identity.origin.founds
            && matches!(&self.stage, Stage::Beside(it) if it.floor.is_empty() && !it.has_diverged)
        {
            self.remove_image().map_err(Failure::Here)?;
            let Err(next) = self.finish(sources, old).await else { return Ok(()) };
            failure = failure.or_next(next)?;
        }
        // While no source responds, a partial copy waits for one.
        if self.has_image || !matches!(failure, Failure::There(Error::NoLeader)) {
            self.remove_image().map_err(Failure::Here)?;
        }
        Err(failure)
    }

    /// Detects a divergence of the old store that no append has revealed, because the leader had purged that
    /// part of the log or the store did not open.
    fn check_divergence(&mut self, image: &HomeState, old: &OldStore) -> Result<()> {
        match &mut self.stage {
            Stage::Beside(replacement) if !replacement.has_diverged && image.has_dropped(old.applied) => {
                *replacement = Replacement::contradicted(HOME, old.applied);
                replacement.log_divergence();
                old.has_diverged.store(true, std::sync::atomic::Ordering::Relaxed);
                self.save()
            }
            _ => Ok(()),
        }
    }

    async fn copy(&mut self, base: Base, sources: &Sources<'_>) -> Attempt<()> {
        let (home, disk) = (&base.stored.home, &*self.disk);
        let versions = &self.port.links.us.versions;
        versions.advance(disk, &self.identity, home.cluster_version).map_err(Failure::Here)?;
        self.identity.record_set(disk, home.own_set).map_err(Failure::Here)?;
        if self.has_image {
            self.remove_image().map_err(Failure::Here)?;
        }
        base.copy(sources, &self.disk, &self.options(), Io::Inline).await?;
        self.has_image = true;
        // Its sources may be gone at the next start.
        if let Stage::Beside(replacement) = &mut self.stage {
            replacement.has_image = true;
            self.save().map_err(Failure::Here)?;
        }
        Ok(())
    }

    /// Completes and verifies the new store, and commits to the swap.
    async fn finish(&mut self, sources: &Sources<'_>, old: &OldStore) -> Attempt<()> {
        let set = self.identity.stored_set(&*self.disk).map_err(Failure::Here)?;
        let new = NewStore::open(&self.disk, &self.options(), set)?;
        if self.has_image && new.home.index == 0 {
            return Err(Failure::There(Error::NoLeader));
        }
        self.check_divergence(&new.home, old).map_err(Failure::Here)?;
        if let Stage::Empty(Plan { kept: Some(kept), .. }) = &self.stage
            && let Err(failure) = new.append_kept(&*self.disk, kept)
        {
            tracing::error!(file = kept::FILE, %failure, "failed to read the saved log entries; fetching them from peers");
        }
        sources.holding(Want::Hold { behind: ends(&new.home) }, new.complete(sources, old)).await?;
        let keeps_old = matches!(&self.stage, Stage::Beside(replacement) if replacement.has_diverged);
        if keeps_old {
            files::remove_store(&*self.disk, DIVERGED_SUFFIX).map_err(failed).map_err(Failure::Here)?;
            tracing::warn!(
                "keeping the diverged store in the files *{DIVERGED_SUFFIX}; `keelson salvage --diverged` reads them"
            );
        }
        let swap = Some(if keeps_old { Swap::KeepOld } else { Swap::RemoveOld });
        let plan = Plan { swap, ..Plan::keeping_to(new.engine.log(), self.port.directory.lock().members()) };
        self.commit(plan).map_err(Failure::Here)?;
        tracing::info!(revision = new.home.revision, "snapshot installed");
        Ok(())
    }

    /// Frees disk space after an attempt has filled the disk: removes the partial copy, and then the
    /// `RESERVE` file or, if the new store would fit in its place and peers consent, the old store. Returns
    /// whether the next attempt has more space.
    async fn make_room(&mut self, sources: &Sources<'_>, old: &OldStore) -> Result<bool> {
        let written_bytes = files::store_bytes(&*self.disk, COPY_SUFFIX).map_err(failed)?;
        self.remove_image()?;
        let step_bytes = u64::from(self.options.log.segment_bytes) + STEP_BYTES;
        self.shortage.get_or_insert_with(|| Shortage::new(&*self.disk, written_bytes, step_bytes));
        if files::exists(&*self.disk, RESERVE).map_err(failed)? {
            return files::remove(&*self.disk, RESERVE).map(|()| true).map_err(failed);
        }
        // No peer has the writes that a diverged store has acknowledged.
        if !matches!(&self.stage, Stage::Beside(replacement) if !replacement.has_diverged) {
            return Ok(false);
        }
        let mut plan =
            Plan { members: self.port.directory.lock().members(), floor: self.floor(), ..Plan::default() };
        for &group in groups_of(sources, old).difference(&old.ended) {
            let promises = Promises { me: sources.me(), group, inventories: &sources.inventories };
            let (Ok(ends), Ok(vote)) = (promises.ends(), vote_of(&promises, old)) else { return Ok(false) };
            plan.reach.insert(group, ends[0]);
            plan.votes.extend(vote.map(|vote| (group, vote)));
        }
        let Some(verifiers) = Verifiers::find(sources, &plan.reach, &old.promised) else { return Ok(false) };
        let shortage = self.shortage.as_mut().expect("it was recorded above");
        if !shortage.is_eased_by_discarding(&*self.disk, sources, &self.identity, &plan.floor).await? {
            return Ok(false);
        }
        if verifiers.consent().await {
            tracing::warn!(
                "no room for a second store; discarding this one, since a majority has verified its data"
            );
        } else if let Some(keeper) = verifiers.promise().await {
            let keeper = format_args!("{keeper:x}");
            tracing::warn!(%keeper, "no room for a second store; discarding this one, since a peer has verified its data and keeps it");
        } else {
            return Ok(false);
        }
        match self.commit(plan) {
            Err(Error::NoSpace) => Ok(false),
            committed => committed.map(|()| true),
        }
    }

    /// Durably stores `plan`, which replaces the old store from here on.
    fn commit(&mut self, plan: Plan) -> Result<()> {
        plan.store(&*self.disk)?;
        self.forget_old_store(&plan);
        self.stage = Stage::Empty(plan);
        Ok(())
    }

    fn forget_old_store(&self, plan: &Plan) {
        *self.port.old.lock() = Arc::new(OldStore::none(&self.identity, plan));
    }

    /// Removes the new store, and clears the record that it is complete, so that a restart does not mistake
    /// the next, partial copy for a complete one.
    fn remove_image(&mut self) -> Result<()> {
        self.has_image = false;
        files::remove_store(&*self.disk, COPY_SUFFIX).map_err(failed)?;
        let Stage::Beside(replacement) = &mut self.stage else { return Ok(()) };
        if std::mem::take(&mut replacement.has_image) { self.save() } else { Ok(()) }
    }

    /// Updates the known members. Fails with `Failure::NewPeers` if a member or URL is new: any member may be
    /// the leader, and must be asked to retain its log.
    fn learn(&mut self, members: Vec<Member>, departed: Vec<u64>) -> Attempt<()> {
        if !self.port.directory.lock().learn(members, departed) {
            return Ok(());
        }
        if let Err(error) = self.save() {
            // The next start would learn of them again.
            tracing::warn!(%error, "failed to persist cluster membership");
        }
        // A link that pauses after a failure would not dial the new URL in time for the next survey.
        self.port.links.close();
        Err(Failure::NewPeers)
    }

    fn save(&self) -> Result<()> {
        let members = self.port.directory.lock().members();
        match &self.stage {
            Stage::Beside(replacement) => {
                Mark { members, replacement: replacement.clone() }.store(&*self.disk)
            }
            Stage::Empty(plan) => Plan { members, ..plan.clone() }.store(&*self.disk),
        }
    }

    /// Leaves a single member's directory as it was, and returns the error to exit with.
    fn cancel(&self, failure: &Failure) -> Error {
        let Stage::Beside(Replacement { reason, .. }) = &self.stage else {
            return Error::Storage(failure.to_string());
        };
        let unmarked = files::remove(&*self.disk, REBUILD);
        if let Err(error) = unmarked.and_then(|()| files::remove_store(&*self.disk, COPY_SUFFIX)) {
            tracing::warn!(%error, "failed to remove the files of a rebuild");
        }
        Error::Storage(format!(
            "{reason}; this member has no peer to repair it from ({failure}). If the cluster has other members, start them and then this \
             one; otherwise {RESTORE}"
        ))
    }

    /// The minimum log positions that the new raft snapshot must have applied.
    fn floor(&self) -> Reach {
        match &self.stage {
            Stage::Beside(replacement) => replacement.floor.clone(),
            Stage::Empty(Plan { kept: Some(kept), .. }) => [(HOME, kept.reach)].into(),
            Stage::Empty(plan) => plan.floor.clone(),
        }
    }

    fn options(&self) -> Options {
        let is_beside = matches!(self.stage, Stage::Beside(_));
        if is_beside { target::options_beside(&self.options) } else { self.options.clone() }
    }
}
