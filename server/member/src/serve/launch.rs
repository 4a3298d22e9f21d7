//! Takes the steps of a start that precede opening the store: it locks the data directory, binds the ports,
//! and asks the peers. `startup::decision` chooses the steps.
//!
//! The directory and the ports are taken only when a step needs them, so that a refused first start leaves
//! no trace.

use std::sync::Arc;

use engine::disk::Disk;
use raft::StoppedMember;

use super::listeners::Listeners;
use super::startup::auto_join::{AutoJoin, Candidate};
use super::startup::decision::{Directory, Flags, Question, Responses, Step, decide};
use super::startup::switch::Switch;
use super::startup::{conversion, facts};
use crate::config::ListenUrl;
use crate::data_dir::{self, permissions::restrict_for_server};
use crate::errors::ServeError;
use crate::peers;
use crate::recover;
use crate::runtime::thread;
use crate::settings::Settings;
use crate::util::clock;
use crate::util::flag::{Flag, FlagPole};
use crate::values::spelling::Remedies;

/// A start in progress.
pub(super) struct Launch<'a> {
    /// `bootstrap` is updated with the peers' responses.
    settings: &'a mut Settings,
    status_urls: &'a [ListenUrl],
    auto_join: Option<&'a AutoJoin>,
    stop: Flag,
    listeners: Option<Listeners>,
    claimed: Option<Claimed>,
}

/// The resources with which the member opens its store.
#[derive(Clone)]
pub(super) struct Claimed {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) listeners: Listeners,
    /// Probes get an early response until this is raised.
    pub(super) probes: FlagPole,
}

/// Why a start ended before the store was opened.
pub(super) enum Halt {
    Stopped,
    Failed(ServeError),
}

impl<E: Into<ServeError>> From<E> for Halt {
    fn from(error: E) -> Self {
        Halt::Failed(error.into())
    }
}

impl<'a> Launch<'a> {
    pub(super) fn new(
        settings: &'a mut Settings,
        status_urls: &'a [ListenUrl],
        auto_join: Option<&'a AutoJoin>,
        stop: Flag,
    ) -> Self {
        Launch { settings, status_urls, auto_join, stop, listeners: None, claimed: None }
    }

    /// Takes steps until the next one is for `member::open`.
    pub(super) async fn run(mut self, mut switch: Option<Switch>, recover: bool) -> Result<Claimed, Halt> {
        // The flag lets a new process start before the old one has ended.
        if self.settings.listen.reuse_port {
            self.unless_stopped(data_dir::released(&self.settings.data_dir)).await?;
        }
        let mut flags = Flags { describe_cluster: self.settings.bootstrap.is_ok(), force: false, recover };
        let mut directory = if switch.is_some() { Directory::Etcd } else { self.inspect().await? };
        let mut responses = Responses::default();
        loop {
            match decide(flags, directory, responses) {
                Step::Switch => {
                    self.switch(switch.take().expect("the directory is etcd's only before the switch"))
                        .await?;
                    directory = self.inspect().await?;
                }
                Step::Ask(Question::Admission) => {
                    self.ask_for_admission().await?;
                    responses.admission = Some(facts::admission(self.settings));
                }
                Step::Ask(Question::AreEmpty) => {
                    let (candidate, _responding) = self.candidate(true)?;
                    responses.are_empty = Some(self.unless_stopped(candidate.is_sole_survivor()).await?);
                }
                Step::Recover => {
                    self.recover().await?;
                    (flags.recover, directory) = (false, self.inspect().await?);
                }
                Step::Refuse(refusal) => return Err(facts::refused(refusal, self.settings).into()),
                Step::Ask(Question::HaveQuorum)
                | Step::Found
                | Step::Join
                | Step::Resume
                | Step::Rebuild
                | Step::Force => {
                    return self.claim().await;
                }
            }
        }
    }

    /// Classifies the directory. One without an identity counts as empty until it is locked, unless
    /// `--auto-join` is about to report that to the peers.
    async fn inspect(&mut self) -> Result<Directory, Halt> {
        data_dir::validate(&self.settings.data_dir, Remedies::FLAGS)?;
        if !data_dir::has_member(&self.settings.data_dir) && self.auto_join.is_none() {
            return Ok(Directory::Empty);
        }
        let disk = self.claim().await?.disk;
        Ok(facts::directory(self.settings, &disk, false).await?)
    }

    /// Locks or creates the directory, binds the ports, and finishes any interrupted change of the files.
    async fn claim(&mut self) -> Result<Claimed, Halt> {
        if let Some(claimed) = &self.claimed {
            return Ok(claimed.clone());
        }
        // In this order, a second server with the same directory and ports reports the directory conflict,
        // and a server that cannot bind its ports creates no directory.
        let taken = data_dir::take_existing(&self.settings.data_dir)?;
        let (listeners, path) = (self.listen()?, &self.settings.data_dir);
        let disk = taken.map_or_else(|| data_dir::make(path), Ok)?;
        data_dir::swap::settle(path, &disk)?;
        data_dir::finish_interrupted(path, &disk)?;
        if let Some(warning) = disk.reserve_warning() {
            tracing::warn!(%warning, "disk space cannot be reserved");
        }
        let disk: Arc<dyn Disk> = Arc::new(restrict_for_server(disk));
        data_dir::remove_checkpoint(&path.join(data_dir::CHECKPOINT));
        let probes = listeners.serve_probes(&self.settings.listen);
        if conversion::run(self.settings, &disk, self.stop.clone()).await? == raft::format1::Outcome::Stopped
        {
            return Err(Halt::Stopped);
        }
        Ok(self.claimed.insert(Claimed { disk, listeners, probes }).clone())
    }

    fn listen(&mut self) -> Result<Listeners, ServeError> {
        match &self.listeners {
            Some(listeners) => Ok(listeners.clone()),
            None => {
                Ok(self.listeners.insert(Listeners::bind(&self.settings.listen, self.status_urls)?).clone())
            }
        }
    }

    /// Runs the switch from etcd, and responds to probes and peers until the new store exists.
    async fn switch(&mut self, switch: Switch) -> Result<(), Halt> {
        // If etcd still runs, it has the ports too, but the error should name the directory.
        let listeners = self.listen().or_else(|error| switch.check(self.settings).and(Err(error)))?;
        let (listen, responder) = (&self.settings.listen, switch.responder());
        let _probes = listeners.serve_probes(listen);
        let _responding = listeners.serve_only_peers(listen, move |request| {
            responder.respond(request.method(), request.uri().path())
        });
        self.settings.bootstrap = Ok(self.unless_stopped(switch.run(self.settings)).await??);
        Ok(())
    }

    /// Asks the peers how this empty member may start, and records the result in `settings.bootstrap`.
    async fn ask_for_admission(&mut self) -> Result<(), Halt> {
        if self.auto_join.is_some() {
            let (candidate, _responding) = self.candidate(false)?;
            self.settings.bootstrap = Ok(self.unless_stopped(candidate.found_or_join()).await?);
            // The founder starts alone: replica sets are formed as their members are admitted.
            self.settings.replication_factor = None;
            return Ok(());
        }
        let origin = self.settings.bootstrap.clone().map_err(ServeError::Config)?;
        let origin = self.settings.new_identity(origin, 0)?.origin;
        let agreed =
            self.unless_stopped(peers::agree(origin, self.settings.listen.peer_tls.as_ref())).await?;
        if !agreed.as_ref().is_ok_and(|origin| origin.founds) {
            self.settings.bootstrap = agreed;
        }
        Ok(())
    }

    /// Reports this member's `--auto-join` status to its peers, until the returned flags are dropped.
    fn candidate(&mut self, has_data: bool) -> Result<(Arc<Candidate>, [FlagPole; 2]), ServeError> {
        let auto_join = self.auto_join.expect("--auto-join-recover needs --auto-join");
        let (listeners, listen) = (self.listen()?, &self.settings.listen);
        let candidate = Arc::new(Candidate::new(auto_join, listen.peer_tls.clone(), has_data, clock::seed()));
        let responder = Arc::clone(&candidate);
        let responding = listeners.serve_only_peers(listen, move |request| {
            responder.respond(request.method(), request.uri().path())
        });
        Ok((candidate, responding))
    }

    /// Recovers the store on another thread, so that probes and signals are served meanwhile. A stop is as
    /// safe as a crash.
    async fn recover(&mut self) -> Result<(), Halt> {
        let (disk, _responding) = (self.claim().await?.disk, self.candidate(true)?);
        if StoppedMember::read(&disk).await?.is_some_and(|member| member.votes_alone()) {
            tracing::info!("--auto-join-recover has nothing to do, since this member is the only voter");
            return Ok(());
        }
        tracing::warn!("all other members are empty; recovering the cluster from this member's data");
        let (path, options) = (self.settings.data_dir.clone(), self.settings.engine.clone());
        let (send, result) = tokio::sync::oneshot::channel();
        thread::start("keelson-recover", move || {
            drop(send.send(recover::replace_store(&[(&*disk, &path)], &options, None, &mut |_| ())));
        })?;
        let report = self.unless_stopped(result).await?.expect("the thread sends a result")?;
        tracing::warn!(
            last_revision = report.last_revision,
            last_write = report.last_write,
            revision = report.revision,
            old_store = %report.old_store.display(),
            "recovered the cluster; any later write is lost, clients must list again, and their sessions end at the next renewal"
        );
        if report.is_bump_unreliable {
            tracing::warn!(
                "the clock is wrong or the revision too high, so another recovery of this cluster may have the same revisions; if \
                 there was one, restart all clients"
            );
        }
        Ok(())
    }

    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Result<T, Halt> {
        let mut stop = self.stop.clone();
        tokio::select! {
            biased;
            output = work => Ok(output),
            () = stop.raised() => Err(Halt::Stopped),
        }
    }
}
