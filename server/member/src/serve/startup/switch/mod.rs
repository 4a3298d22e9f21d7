//! Switches a stopped etcd cluster to Keelson with `--import-etcd-data`. The members vote on which member's
//! etcd log to keep. The chosen member imports its data, and the others copy the resulting store.
//!
//! The logs differ, since leases keep expiring while the etcd members stop one by one. Each member votes
//! once, for the member with the newest log among a majority, compared as in a raft election. If A votes for
//! B and B votes for C, both votes count for C, so votes cannot split. A member votes for itself only if that
//! completes a majority, and is then chosen. `simtest/models/src/switch.rs` checks the rule exhaustively.
//!
//! The winner needs a majority of etcd's voters as of its commit index, and also as of each later membership
//! change in its log. Any of these configurations may have been in force when etcd stopped.
//!
//! If etcd was started again after the vote and committed an entry, the import is outdated, and must get no
//! quorum. So a member whose etcd log has changed since its vote does not start, and one whose log is newer
//! than the chosen one joins only after the new cluster has had a quorum without it.
//!
//! READING ORDER
//! 1. `protocol` defines the status that each member reports, and `peers` polls those statuses.
//! 2. `decision` derives this member's next step from them.
//! 3. This file opens etcd's files, stores the vote and runs the voting loop. It reads those files on other
//!    threads, so that probes are served meanwhile.
//!
//! INVARIANTS
//! * A vote is durable before any peer sees it, and is valid only while the voter's etcd log is unchanged.
//! * At most one log is chosen, and it has every entry that etcd has committed.
//! * etcd's files are only read, and stay locked until the member has a store.

mod decision;
mod peers;
mod protocol;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use engine::disk::{DirDisk, Disk};
use parking_lot::Mutex;
use raft::{Identity, Origin, Store, sealed_json};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::first_start;
use super::polling::{RETRY_PAUSE, WaitLog};
use crate::config::Config;
use crate::data_dir::ETCD_VOTE;
use crate::errors::ServeError;
use crate::import::in_place::{self, EntryId, EtcdMember};
use crate::runtime::thread;
use crate::settings::Settings;
use crate::util::clock;
use decision::{Decision, START_OVER, decide};
use peers::Peers;
use protocol::{Ballot, Responder, Switched};

/// The term of the entries that `etcdutl snapshot restore` writes. Every leader's term is higher.
const RESTORED_TERM: u64 = 1;

/// The switch from etcd of a member that has etcd's data, and no store yet.
pub(in crate::serve) struct Switch {
    source: PathBuf,
    config: Box<Config>,
    responder: Responder,
}

/// A switch that needs the peers: the members vote on the etcd log to import.
struct Voter {
    etcd: EtcdMember,
    /// The identity that this member takes if the vote chooses its etcd log.
    identity: Identity,
    disk: Arc<DirDisk>,
    ballot: Arc<Mutex<Ballot>>,
}

/// This member's durable vote on which etcd log to import, stored in the file [`ETCD_VOTE`].
#[derive(Serialize, Deserialize)]
struct Vote {
    member: u64,
    /// The end of this member's own log.
    last: EntryId,
}

impl Switch {
    /// `source` is etcd's data directory. Nothing is read yet.
    pub(in crate::serve) fn new(source: &Path, config: &Config) -> Switch {
        Switch {
            source: source.to_owned(),
            config: config.clone().into(),
            responder: Responder(Arc::new(OnceLock::new())),
        }
    }

    pub(in crate::serve) fn responder(&self) -> Responder {
        self.responder.clone()
    }

    /// Checks that no etcd runs on the directory, and that its data can be imported. Changes nothing.
    ///
    /// # Errors
    /// [`ServeError::Config`] with the reason.
    pub(in crate::serve) fn check(&self, settings: &Settings) -> Result<(), ServeError> {
        EtcdMember::open(&self.source, &self.config, settings).map(drop)
    }

    /// Imports this member's etcd data, or copies a peer's store. Returns the member's origin. Cancelling it is as
    /// safe as a crash.
    ///
    /// # Errors
    /// [`ServeError::Config`] if the data cannot be imported, does not fit the flags, or has changed since the
    /// member voted, or if the member cannot take part in the new cluster; those of the import and the copy.
    pub(in crate::serve) async fn run(self, settings: &Settings) -> Result<Origin, ServeError> {
        let (Switch { source, config, responder }, own) = (self, settings.clone());
        match on_thread(move || Voter::begin(&source, &config, &own)).await? {
            Begun::Imported(origin) => Ok(origin),
            Begun::Voting(voter) => {
                responder.0.get_or_init(|| Arc::clone(&voter.ballot));
                voter.run(settings).await
            }
        }
    }
}

/// The result of [`Voter::begin`].
enum Begun {
    Imported(Origin),
    Voting(Box<Voter>),
}

impl Voter {
    /// Opens etcd's data directory `source`, and prepares the vote on which log to import. If no vote is
    /// needed, imports the directory at once: for example if the member is alone, or all members were restored
    /// from a snapshot (they then reject a peer with other data).
    fn begin(source: &Path, config: &Config, settings: &Settings) -> Result<Begun, ServeError> {
        let mut etcd = EtcdMember::open(source, config, settings)?;
        config.apply_raft_groups(&mut etcd.origin);
        let adopted = first_start::adopted_by_etcd_data(config, &etcd.origin, etcd.has_run)?;
        let is_alone = etcd.origin.members.len() == 1 && etcd.voter_sets.len() == 1;
        let is_restored = !etcd.has_run && etcd.last.term <= RESTORED_TERM;
        let votes = !(is_alone || is_restored || adopted.is_some() || config.force_new_cluster);
        if votes && etcd.is_corrupt {
            return Err(rejected(
                "etcd has a CORRUPT alarm for this member; switch the others, then replace it",
            ));
        }
        let identity =
            settings.undivided_identity(adopted.unwrap_or_else(|| etcd.origin.clone()), clock::seed())?;
        let disk = etcd.create_store_dir(settings)?;
        if !config.import_etcd_data {
            tracing::warn!(
                data_dir = %source.display(),
                disable_with = config.remedies.import.set("import-etcd-data", "false"),
                "Keelson is taking over a directory that etcdutl has restored, and etcd will not start on it any more. If etcd was \
                 meant to run here, stop this server, and restore again into an empty directory"
            );
        }
        if !votes {
            etcd.record(&disk, None)?;
            let origin = identity.origin.clone();
            return etcd.import(disk, identity, settings).map(|()| Begun::Imported(origin));
        }
        let vote: Option<Vote> = sealed_json::load(&*disk, ETCD_VOTE)?;
        if vote.as_ref().is_some_and(|vote| vote.last != etcd.last) {
            return Err(rejected(&format!(
                "etcd's log has changed since this member voted. {START_OVER}. Otherwise replace this member"
            )));
        }
        let Origin { cluster_id, member_id, members, .. } = etcd.origin.clone();
        let (voter_sets, vote) = (etcd.voter_sets.clone(), vote.map(|vote| vote.member));
        let ballot = Ballot { cluster_id, member_id, last: etcd.last, members, voter_sets, vote };
        Ok(Begun::Voting(Box::new(Voter { etcd, identity, disk, ballot: Arc::new(Mutex::new(ballot)) })))
    }

    /// Waits for the vote's result, then imports this member's etcd data or copies a peer's store.
    async fn run(self, settings: &Settings) -> Result<Origin, ServeError> {
        let (mut peers, mut log) = (Peers::default(), WaitLog::default());
        peers.learn(&self.etcd.origin.members);
        loop {
            let own = self.ballot.lock().clone();
            if own.vote == Some(own.member_id) {
                return self.import(settings.clone()).await;
            }
            let (voting, switched) = peers.poll(&own, settings).await;
            match decide(&own, self.etcd.committed, &voting, &switched) {
                Decision::Vote(member) => {
                    sealed_json::store(&*self.disk, ETCD_VOTE, &Vote { member, last: own.last })?;
                    self.ballot.lock().vote = Some(member);
                    let EntryId { term, index } = own.last;
                    tracing::info!(member = %format_args!("{member:x}"), own_term = term, own_index = index, "voted for the newest etcd log");
                }
                Decision::Copy(cluster) => return self.copy(cluster, settings).await,
                Decision::Reject(reason) => return Err(rejected(&reason)),
                Decision::Wait(reason) => {
                    log.waiting("waiting for peers to switch from etcd", reason);
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn import(self, settings: Settings) -> Result<Origin, ServeError> {
        let Voter { etcd, identity, disk, .. } = self;
        etcd.record(&disk, Some(etcd.last))?;
        let origin = identity.origin.clone();
        on_thread(move || etcd.import(disk, identity, &settings)).await.map(|()| origin)
    }

    /// Copies the store from a peer. Once this has begun, the directory is like that of any member that
    /// installs a snapshot, and a restart continues from there.
    async fn copy(self, cluster: &Switched, settings: &Settings) -> Result<Origin, ServeError> {
        let Switched { cluster_id, chosen, members } = cluster.clone();
        tracing::info!(term = chosen.term, index = chosen.index, "copying the store of the chosen etcd log");
        self.etcd.record(&self.disk, Some(chosen))?;
        let origin = Origin { cluster_id, members, founds: !cluster.has_served(), ..self.identity.origin };
        let identity = Identity::new(origin, self.identity.store_id);
        let mut options = settings.engine.clone();
        options.log.seed = clock::seed();
        let (dialer, election_ms) = (settings.dialer.clone(), settings.election_ms);
        raft::Rebuild::open(self.disk, options, &identity, dialer, election_ms, &[]).await?.run().await?;
        Ok(identity.origin)
    }
}

/// The route that tells late members which etcd log was chosen; empty if the store on `disk` was not created
/// by such a vote.
pub(in crate::serve) fn router(store: &Store, disk: &dyn Disk) -> axum::Router {
    match in_place::chosen(disk) {
        Ok(chosen) => chosen.map(|chosen| protocol::router(store.clone(), chosen)).unwrap_or_default(),
        Err(error) => {
            tracing::warn!(%error, "cannot report the chosen etcd log to members that have yet to switch");
            axum::Router::new()
        }
    }
}

/// Runs `work` on a thread of its own, so that probes, peers and signals are served meanwhile.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ServeError> + Send + 'static,
) -> Result<T, ServeError> {
    let (running, ended) = oneshot::channel::<()>();
    let worker = thread::start("keelson-import", move || {
        let _running = running;
        work()
    })?;
    _ = ended.await;
    worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn rejected(reason: &str) -> ServeError {
    ServeError::Config(format!("--import-etcd-data: {reason}"))
}
