//! Opens a member's store. If the member is joining a cluster, or its store is marked as outdated or corrupt,
//! the store is first rebuilt from a peer. During the rebuild, the member serves its peers but no clients.

use std::sync::Arc;

use engine::disk::Disk;
use engine::{Engine, Opened, Options};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use raft::request::Member as MemberFacts;
use raft::{Budget, Committer, Identity, LogReads, Rebuild, Spawner, StoppedMember, Store, StoreConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;

use crate::data_dir::{MANIFEST_POINTER, REBUILD};
use crate::errors::ServeError;
use crate::peers;
use crate::runtime::executor::Executor;
use crate::serve::connection::Connections;
use crate::serve::request::unread;
use crate::serve::startup::decision::{Flags, Question, Refusal, Responses, Step, decide};
use crate::serve::startup::facts::{self, has_file};
use crate::serve::startup::{first_start, sets};
use crate::settings::Settings;
use crate::util::flag::{Flag, FlagPole};

/// Serves a member's peer connections while it rebuilds its store. Cheap to clone.
#[derive(Clone)]
pub struct RepairPort {
    port: raft::RebuildPort,
    connections: Connections,
    ended: Flag,
}

impl RepairPort {
    /// Serves one connection.
    pub async fn serve<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(self, stream: S) {
        let (connections, ended) = (self.connections.clone(), self.ended.clone());
        let respond = move |mut request| unread::respond(self.respond(&mut request), request);
        connections.serve_stream(stream, service_fn(respond), ended).await;
    }

    pub(in crate::serve) fn respond(&self, request: &mut Request<Incoming>) -> Response<Body> {
        if request.uri().path() != peers::PATH {
            return crate::http::without_store(request.uri().path()).map(Body::new);
        }
        let port = self.port.clone();
        peers::upgrade(
            request,
            |connection, admitted| async move { port.serve_peer(connection, admitted).await },
        )
    }
}

/// A member's open engine.
pub(super) struct OpenEngine {
    opened: Opened,
    /// The member's stored identity; `None` at the first start of a founder.
    known: Option<Identity>,
    /// Whether the member had no store before this start.
    is_newcomer: bool,
    is_rebuilt: bool,
    has_force_flag: bool,
    is_forced: bool,
}

/// Opens the engine in `disk`, or creates one. During a rebuild, the guard that `accept` returns keeps
/// accepting peers. `seed` must differ from one start to the next.
///
/// # Errors
/// [`ServeError::Config`] if identity and data do not belong together; [`ServeError::Open`] and
/// [`ServeError::Store`].
pub(super) async fn open_engine<G>(
    settings: &Settings,
    disk: &Arc<dyn Disk>,
    seed: u64,
    has_force_flag: bool,
    accept: impl FnOnce(RepairPort) -> G,
) -> Result<OpenEngine, ServeError> {
    let options = engine_options(settings, seed);
    let step = choose_step(settings, disk, has_force_flag).await?;
    let is_forced = step == Step::Force;
    if is_forced {
        raft::cancel_rebuild(&**disk)?;
    }
    let identity = match step {
        Step::Ask(_) | Step::Switch | Step::Recover => unreachable!("{step:?} precedes opening the store"),
        Step::Refuse(refusal) => return Err(facts::refused(refusal, settings)),
        Step::Join => Identity::new(settings.bootstrap.clone().map_err(ServeError::Config)?, seed),
        Step::Rebuild => {
            Identity::load(&**disk)?.ok_or_else(|| facts::refused(Refusal::NoIdentity, settings))?
        }
        Step::Found | Step::Resume | Step::Force => {
            let known = Identity::load(&**disk)?;
            // A member that has lost all data may have voted, and must not start empty.
            let opened = if known.is_some() && !has_file(&**disk, MANIFEST_POINTER)? {
                Err(engine::Error::Corrupt {
                    file: MANIFEST_POINTER.to_owned(),
                    offset: 0,
                    reason: "file is missing",
                })
            } else {
                Engine::open(Arc::clone(disk), options.clone())
            };
            match (opened, known) {
                (Ok(opened), known) => {
                    if let Some(tail) = opened.engine.log().torn_tail() {
                        tracing::warn!(
                            file = tail.file,
                            offset = tail.offset,
                            bytes = tail.bytes,
                            "discarded a torn or corrupt write at the end of the log; it was never acknowledged if a \
                             crash interrupted it, but this member has lost it if the disk corrupted it"
                        );
                    }
                    return Ok(OpenEngine {
                        opened,
                        known,
                        is_newcomer: false,
                        is_rebuilt: false,
                        has_force_flag,
                        is_forced,
                    });
                }
                (Err(error), _) if is_forced && error.is_corruption() => {
                    let text = format!(
                        "{error}; remove --force-new-cluster to repair it from peers, force the new cluster on another member, or use \
                         `keelson salvage`"
                    );
                    return Err(raft::Error::Storage(text).into());
                }
                (Err(error), Some(identity)) if raft::mark_corrupt(&**disk, &error)? => identity,
                (Err(error), _) => return Err(ServeError::Open(error)),
            }
        }
    };
    let is_newcomer = !has_file(&**disk, REBUILD)?;
    let (dialer, election_ms) = (settings.dialer.clone(), settings.election_ms);
    let rebuild =
        Rebuild::open(Arc::clone(disk), options.clone(), &identity, dialer, election_ms, listed(settings))
            .await?;
    let (ended, connections) = (FlagPole::new(), Connections::new(&settings.listen, Executor::default()));
    let _accepting = accept(RepairPort { port: rebuild.port(), connections, ended: ended.flag() });
    rebuild.run().await?;
    let opened = Engine::open(Arc::clone(disk), options).map_err(ServeError::Open)?;
    Ok(OpenEngine {
        opened,
        known: Identity::load(&**disk)?,
        is_newcomer,
        is_rebuilt: true,
        has_force_flag,
        is_forced,
    })
}

/// Opens the store in the runtime of the calling task, which becomes the home shard. `spawners`, `wake` and
/// `keep` are those of [`Store::open`].
///
/// # Errors
/// As [`open_engine`].
pub(super) async fn open_store(
    settings: &Settings,
    OpenEngine { opened, known, is_newcomer, is_rebuilt, has_force_flag, is_forced }: OpenEngine,
    seed: u64,
    spawners: Vec<Spawner>,
    wake: Arc<dyn Fn() + Send + Sync>,
    keep: impl FnOnce(Arc<Committer>, LogReads),
) -> Result<Store, ServeError> {
    let (options, disk) = (engine_options(settings, seed), Arc::clone(opened.engine.disk()));
    let (opened, identity) = match known {
        Some(identity) if is_newcomer => (opened, identity),
        Some(identity) => first_start::check(settings, &options, opened, identity, is_forced)?,
        None => new_identity(settings, disk.as_ref(), seed).map(|identity| (opened, identity))?,
    };
    if has_force_flag && !is_forced {
        raft::record_force_flag(&*disk)?;
    }
    sets::check_founded(settings, &identity)?;
    let config = StoreConfig {
        member: MemberFacts {
            id: identity.origin.member_id,
            name: settings.name.clone(),
            peer_urls: settings.peer_urls.clone(),
            client_urls: settings.client_urls.clone(),
            is_learner: false,
        },
        identity,
        dialer: settings.dialer.clone(),
        compression: settings.compression.clone(),
        member_rules: settings.member_rules,
        forces_new_cluster: is_forced,
        heartbeat_ms: settings.heartbeat_ms,
        election_ms: settings.election_ms,
        max_txn_ops: settings.max_txn_ops,
        max_request_bytes: settings.max_request_bytes,
        part_keys: settings.part_keys,
        narrow_changes_max: settings.narrow_changes_max,
        quota_bytes: settings.quota_bytes,
        kept_log_bytes: settings.kept_log_bytes,
        compare_ms: settings.compare_ms,
        clears_alarms: settings.clears_alarms,
        progress_interval_ms: settings.progress_interval_ms,
        wall_clock: settings.wall_clock,
        answers: Budget::new(settings.answer_bytes),
        seed,
    };
    // Backups identify a segment by its random incarnation and its length. The directory may be an older copy, so
    // they may already hold another continuation of its last segment.
    opened.engine.log().end_segment();
    let store = Store::open(opened, config, spawners, wake, keep).await?;
    if is_rebuilt {
        store.record_snapshot_install();
    }
    Ok(store)
}

/// Decides how to open the store. The caller has settled this member's admission.
async fn choose_step(settings: &Settings, disk: &Arc<dyn Disk>, force: bool) -> Result<Step, ServeError> {
    let flags = Flags { describe_cluster: settings.bootstrap.is_ok(), force, recover: false };
    let directory = facts::directory(settings, disk, force).await?;
    let mut responses = Responses { admission: Some(facts::admission(settings)), ..Responses::default() };
    if decide(flags, directory, responses) == Step::Ask(Question::HaveQuorum) {
        let member = StoppedMember::read(disk).await?.expect("only a member with a store asks");
        let polled =
            member.has_running_cluster(settings.dialer.clone(), settings.election_ms, listed(settings));
        responses.have_quorum = Some(polled.await?);
    }
    let step = decide(flags, directory, responses);
    if responses.have_quorum == Some(true) {
        tracing::warn!(
            "ignoring --force-new-cluster: it was also set at an earlier start, and the other members are running; remove the \
             flag. To force a new cluster, stop them first"
        );
    } else if step == Step::Force && !force {
        tracing::warn!("finishing an interrupted --force-new-cluster");
    }
    Ok(step)
}

/// The members that the flags list.
fn listed(settings: &Settings) -> &[MemberFacts] {
    settings.bootstrap.as_ref().map_or(&[][..], |origin| &origin.members)
}

fn engine_options(settings: &Settings, seed: u64) -> Options {
    let mut options = settings.engine.clone();
    options.log.seed = seed;
    options
}

/// Stores a founder's identity, before it sends any message.
fn new_identity(settings: &Settings, disk: &dyn Disk, store_id: u64) -> Result<Identity, ServeError> {
    let origin = settings.bootstrap.clone().map_err(ServeError::Config)?;
    let identity = settings.new_identity(origin, store_id)?;
    identity.store(disk)?;
    Ok(identity)
}
