//! Switches a stopped etcd cluster to Keelson with `--import-etcd-data`. The members vote on which member's
//! etcd log to keep. The chosen member imports its data, and the others copy the resulting store.
//!
//! The logs differ, since leases keep expiring while the etcd members stop one by one. Each member votes
//! once, for the member with the newest log among a majority, compared as in a raft election. If A votes for
//! B and B votes for C, both votes count for C, so votes cannot split. A member votes for itself only if that
//! completes a majority, and is then chosen. `simtest/models/src/switch.rs` checks the rule exhaustively.
//!
//! READING ORDER
//! 1. `protocol` defines the status that each member reports, and `peers` polls those statuses.
//! 2. `decision` derives this member's next step from them.
//! 3. This file opens etcd's files, stores the vote and runs the voting loop.
//!
//! INVARIANTS
//! * A vote is durable before any peer sees it, and is valid only while the voter's etcd log is unchanged.
//! * At most one log is chosen, and it has every entry that etcd has committed.
//! * etcd's files are only read, and stay locked until the member has a store.

mod decision;
mod peers;
mod protocol;

use std::path::Path;
use std::sync::Arc;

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
use crate::runtime::thread;
use crate::settings::Settings;
use crate::tools::import::in_place::{self, EntryId, EtcdMember};
use crate::util::clock;
use decision::{Decision, START_OVER, decide};
use peers::Peers;
use protocol::{Ballot, Responder, Switched};

/// The term of the entries that `etcdutl snapshot restore` writes. Every leader's term is higher.
const RESTORED_TERM: u64 = 1;

/// The switch from etcd of a member that has etcd's data, and needs its peers to get a store: the members
/// vote on the etcd log to import.
pub(in crate::serve) struct Switch {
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
    /// Opens etcd's data directory `source`, and prepares the vote on which log to import. If no vote is
    /// needed, imports the directory at once and returns `None`: for example if the member is alone, or all
    /// members were restored from a snapshot (they then reject a peer with other data).
    ///
    /// # Errors
    /// [`ServeError::Config`] if it cannot be imported, does not fit the flags, or has changed since the
    /// member voted.
    pub(in crate::serve) fn begin(
        source: &Path,
        config: &Config,
        settings: &Settings,
    ) -> Result<Option<Switch>, ServeError> {
        let mut etcd = EtcdMember::open(source, config.etcd_wal_dir.as_deref(), settings)?;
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
        if !votes {
            etcd.record(&disk, None)?;
            return etcd.import(disk, identity, settings).map(|()| None);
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
        Ok(Some(Switch { etcd, identity, disk, ballot: Arc::new(Mutex::new(ballot)) }))
    }

    pub(in crate::serve) fn responder(&self) -> Responder {
        Responder(Arc::clone(&self.ballot))
    }

    /// Waits for the vote's result, then imports this member's etcd data or copies a peer's store. Returns
    /// the member's origin. Cancelling it is as safe as a crash.
    ///
    /// # Errors
    /// [`ServeError::Config`] if the member cannot take part in the new cluster; those of the import and the
    /// copy.
    pub(in crate::serve) async fn run(self, settings: &Settings) -> Result<Origin, ServeError> {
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

    /// Imports this member's etcd data on a thread of its own, so that probes, peers and signals are served
    /// meanwhile.
    async fn import(self, settings: Settings) -> Result<Origin, ServeError> {
        let Switch { etcd, identity, disk, .. } = self;
        etcd.record(&disk, Some(etcd.last))?;
        let (origin, (running, ended)) = (identity.origin.clone(), oneshot::channel::<()>());
        let importer = thread::start("keelson-import", move || {
            let _running = running;
            etcd.import(disk, identity, &settings)
        })?;
        _ = ended.await;
        importer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map(|()| origin)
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
        raft::join(self.disk, options, &identity, settings.dialer.clone(), settings.election_ms).await?;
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

fn rejected(reason: &str) -> ServeError {
    ServeError::Config(format!("--import-etcd-data: {reason}"))
}
