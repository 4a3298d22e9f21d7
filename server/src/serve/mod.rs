//! The process: sockets, shards, threads, start and end.
//!
//! READING ORDER
//! 1. `settings`: what a server is started with.
//! 2. `data_dir`: whose the directory is; `listener`: where it listens; `room`: for how many; `notify`: whom it tells that it is ready;
//!    `mlock`: keeping memory out of swap; `conversion`: a directory of format 1;
//!    `first_start`: which cluster restored or imported data starts as; `auto_join`: whether an empty member founds or joins.
//! 3. `front`: one request of one connection: to a gRPC service or to HTTP; `metadata`: what is kept of its headers;
//!    `deadline`: when it must have ended; `unread`: what is left of its body; `slow`: whether it took too long,
//!    with `tap`, `rows` and `describe`: what passed, in words; `traced`: its span, if somebody traces it; `audit`: whether it
//!    administers, which is told of.
//! 4. `connection`: one connection; `pings`: whether its client pings too often; `probe`: which ping can wait; `intake` and
//!    `streams`: its share of the thread; `shard`: a share of the connections; `placement` and `executor`: on which thread that runs.
//! 5. `peers`: how other members are reached, and asked who they are, before and after a first start. `keepers`: what
//!    writes and tidies the log and the tables; `scrubber`: what reads all again; `storage`: all three under a store, and what
//!    they run on.
//! 6. `compactor`: compaction by itself; `leader`: whether there is one. [`Member`]: opening the store, and what serves
//!    its connections; it needs no socket and no thread. [`live`]: its life from the opening to the end.
//! 7. `thread`: the process's threads; `home`: the shard that opens the store and accepts for all.
//! 8. [`Server`]: start and stop from outside; [`run`]: the whole life of the program.
//!
//! THREADS
//! * `keelson-shard-N`: one current-thread tokio runtime each, at most one per core. Shard 0 is the home shard; while it has time
//!   to spare, its thread runs the others too.
//! * `keelson-log`: writes and syncs what the log has gathered, one frame for all that waits.
//! * `keelson-reads`: reads the log where it is no longer in memory, for members that catch up and for a start.
//! * `keelson-maintain`: flushes, merges, frees space, one bounded step at a time.
//! * `keelson-scrub`: reads everything again now and then (`scrubber`).
//! * `keelson-history`: reads all of it, for snapshots and hashes, and makes answers that take long.
//! * `keelson-backup`: copies files for backups, behind all others.
//! * `keelson-hash`: hashes passwords, behind all others. `keelson-traces`: sends traces, if they are wanted; `keelson-profile`: writes a
//!   profile.

mod audit;
mod auto_join;
mod compactor;
mod connection;
mod conversion;
mod data_dir;
mod deadline;
mod describe;
mod executor;
mod first_start;
mod front;
#[cfg(test)]
mod fuzz;
mod gather;
mod home;
mod intake;
mod keepers;
mod leader;
mod life;
mod listener;
mod member;
mod metadata;
mod mlock;
mod notify;
mod peers;
mod permissions;
mod pings;
mod placement;
mod probe;
mod room;
mod rows;
mod scrubber;
mod settings;
mod shard;
mod slow;
mod socket;
mod storage;
mod streams;
mod tap;
mod thread;
mod traced;
mod unread;

use std::net::SocketAddr;
use std::sync::mpsc::RecvTimeoutError;

use crate::config::{ClusterState, Config, ids};
use crate::discovery::Discovery;
use crate::flag::FlagPole;
use crate::import::in_place;
use crate::tls::FileError;

use auto_join::AutoJoin;
pub(crate) use data_dir::{ETCD_SOURCE, IMPORTED_STORE, MIGRATING, UNPACKING};
pub(crate) use data_dir::{clear, finish_new, has_store, make_new as new_data_dir};
pub(crate) use deadline::duration as timeout_of_header;
pub(crate) use executor::Executor;
pub use life::{End, Start, live};
pub use member::{Member, Port};
pub use peers::dialer_over;
pub use settings::{ListenSettings, Observation, Settings};
pub use slow::SlowLimits;
pub use storage::{Host, Keeper, Urgency};
pub(crate) use thread::start as start_thread;

/// Why the server does not start, or ended by itself.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The configuration does not fit what is stored, or a first start.
    #[error("{0}")]
    Config(String),
    /// The data directory cannot be made.
    #[error("data directory {path}: {reason}")]
    DataDir {
        /// The directory.
        path: String,
        /// Why.
        reason: String,
    },
    /// What is in the data directory cannot be used.
    #[error("{0}")]
    Open(engine::Error),
    /// A file of TLS is not what it should be.
    #[error("TLS: {0}")]
    Tls(#[from] FileError),
    /// An address cannot be listened on.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: String,
        /// The system's reason.
        source: std::io::Error,
    },
    /// The system gives no thread or no runtime.
    #[error("cannot start {what}: {source}")]
    Thread {
        /// What was to start.
        what: String,
        /// The system's reason.
        source: std::io::Error,
    },
    /// The store cannot open, or failed while it served.
    #[error("{0}")]
    Store(#[from] raft::Error),
    /// The disk failed while the server ran; nothing more can be promised.
    #[error("storage failed: {0}")]
    Storage(#[from] engine::Error),
}

/// A server that accepts and answers.
#[derive(Debug)]
pub struct Server {
    stop: FlagPole,
    home: std::thread::JoinHandle<Result<(), ServeError>>,
    addresses: Vec<SocketAddr>,
}

impl Server {
    /// Starts a server; it is ready when this returns. Discovery, `--import-etcd-data` and `--auto-join` are not part of the settings:
    /// they need [`run`].
    ///
    /// # Errors
    /// Any of [`ServeError`]; nothing runs on then.
    pub fn start(settings: Settings) -> Result<Server, ServeError> {
        Server::start_with(settings, None)
    }

    fn start_with(settings: Settings, auto_join: Option<AutoJoin>) -> Result<Server, ServeError> {
        let stop = FlagPole::new();
        let (ready, started) = std::sync::mpsc::channel();
        let home = {
            let stop = stop.clone();
            thread::start("keelson-shard-0", move || home::run(settings, auto_join.as_ref(), stop, &ready))?
        };
        let addresses = loop {
            match started.recv_timeout(notify::START_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => notify::starting(),
                addresses => break addresses,
            }
        };
        match addresses {
            Ok(addresses) => Ok(Server { stop, home, addresses }),
            // It ended before it was ready.
            Err(_) => match join(home) {
                Err(error) => Err(error),
                Ok(()) => Err(ServeError::Config("the server was stopped during startup".to_owned())),
            },
        }
    }

    /// TCP addresses that it listens on: for clients, HTTP clients, metrics, peers, each in the order given.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Asks it to end.
    pub fn stop(&self) {
        self.stop.set(true);
    }

    /// Waits for its end.
    ///
    /// # Errors
    /// [`ServeError::Store`] or [`ServeError::Storage`] if it failed rather than being asked to end.
    pub fn wait(self) -> Result<(), ServeError> {
        join(self.home)
    }
}

fn join(thread: std::thread::JoinHandle<Result<(), ServeError>>) -> Result<(), ServeError> {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// The whole life of the program: starts a server, tells the service manager, waits for SIGTERM or SIGINT.
/// `release_memory` is [`Settings::release_memory`].
///
/// # Errors
/// As [`Server::start`] and [`Server::wait`].
pub fn run(config: &Config, release_memory: fn()) -> Result<(), ServeError> {
    room::open_all_files();
    if config.memory_mlock {
        mlock::lock_memory();
    }
    let auto_join = AutoJoin::from_config(config)?;
    let data_dir = &config.data_dir;
    let store = in_place::locate(data_dir, config.import_etcd_data)?;
    let config = &Config { data_dir: store.path, ..config.clone() };
    let found = if store.needs_import { None } else { discover(config)? };
    let mut settings = Settings::from_config(found.as_ref().unwrap_or(config))?;
    if store.needs_import {
        first_start::import_etcd_data(data_dir, config, &settings)?;
    }
    first_start::describe(config, &mut settings);
    let traces = settings.traces.clone();
    let server = Server::start_with(Settings { release_memory, ..settings }, auto_join)?;
    notify::ready();
    let ended = server.wait();
    if let Some(traces) = traces {
        traces.close();
    }
    ended
}

/// The configuration with the members that founded the cluster, if they are to be discovered and this one has no data yet.
fn discover(config: &Config) -> Result<Option<Config>, ServeError> {
    let Some(discovery) = &config.discovery else { return Ok(None) };
    if data_dir::has_member(&config.data_dir) {
        tracing::warn!("discovery is ignored since the cluster is already initialized");
        return Ok(None);
    }
    if config.initial_cluster_state == ClusterState::Existing && matches!(discovery, Discovery::Registry(_)) {
        let reason = "discovery URL should not be set when joining existing initial cluster";
        return Err(ServeError::Config(reason.to_owned()));
    }
    let id = ids::member_id(&config.initial_advertise_peer_urls, &config.initial_cluster_token);
    let runtime = shard::runtime()?;
    let members = runtime.block_on(discovery.members(&config.myself(), id));
    let members = members.map_err(|error| ServeError::Config(error.to_string()))?;
    Ok(Some(config.founded_by(members)))
}
