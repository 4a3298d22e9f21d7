//! The server process: sockets, shards, threads, startup and shutdown.
//!
//! READING ORDER (each imports only those before it)
//! 1. `startup`: prepares the process and the data directory before the store opens.
//! 2. `request`: one request, from its headers to the end of its response.
//! 3. `connection`: listeners, sockets, HTTP/2, and a connection's share of its thread.
//! 4. `member`: the store, its services and its background work. [`Member`] and [`live`] need no socket and
//!    no thread.
//! 5. `shard`: serves one shard, a subset of the connections; `listeners`: the ports; `launch`: the steps of
//!    a start before the store opens; `home`: runs shard 0, which accepts the connections for all shards.
//! 6. [`Server`]: starts and stops an embedded server; [`run`]: runs one until it gets a signal.
//!
//! [`Settings`], [`ServeError`] and the data directory are defined in lower layers of the crate, because the
//! offline tools use them too.
//!
//! docs/internals/scheduling.md lists the threads.

mod connection;
mod directory_checks;
mod home;
mod launch;
mod listeners;
mod member;
mod request;
mod shard;
mod startup;

use std::net::SocketAddr;

use crate::config::{ClusterState, Config, ListenUrl, ids};
use crate::data_dir;
use crate::discovery::Discovery;
use crate::errors::ServeError;
use crate::import::in_place;
use crate::runtime::{shard_threads, thread};
use crate::settings::Settings;
use crate::util::flag::FlagPole;
use home::Progress;
use startup::auto_join::AutoJoin;
use startup::once::OneTime;
use startup::switch::Switch;
use startup::{first_start, mlock, notify, signals};

pub use member::life::{End, Start, live};
pub use member::open::RepairPort;
pub use member::storage::{Host, Keeper, Urgency};
pub use member::{Member, Port};

/// What a server starts with. Only [`run`] sets more than the [`Settings`].
pub struct StartOptions {
    settings: Settings,
    status_urls: Vec<ListenUrl>,
    auto_join: Option<AutoJoin>,
    switch: Option<Switch>,
}

impl From<Settings> for StartOptions {
    fn from(mut settings: Settings) -> StartOptions {
        // The calling program may change its working directory later.
        settings.data_dir = std::path::absolute(&settings.data_dir).unwrap_or(settings.data_dir);
        StartOptions { settings, status_urls: Vec::new(), auto_join: None, switch: None }
    }
}

/// A running server.
#[derive(Debug)]
pub struct Server {
    stop: FlagPole,
    home: std::thread::JoinHandle<Result<(), ServeError>>,
    addresses: Vec<SocketAddr>,
    /// Gets a message once the member serves with a quorum, and is closed when the server ends.
    has_joined: crossbeam_channel::Receiver<()>,
}

impl Server {
    /// Starts a server; it accepts clients when this returns.
    ///
    /// # Errors
    /// Any of [`ServeError`]; nothing is left running then.
    pub fn start(options: impl Into<StartOptions>) -> Result<Server, ServeError> {
        let StartOptions { mut settings, status_urls, mut auto_join, switch } = options.into();
        let once = OneTime::take(&mut settings, auto_join.as_mut(), switch);
        let stop = FlagPole::new();
        let (listening, started) = crossbeam_channel::unbounded();
        let (joined, has_joined) = crossbeam_channel::unbounded();
        let home = {
            let stop = stop.clone();
            thread::start("keelson-shard-0", move || {
                home::run(
                    settings,
                    &status_urls,
                    auto_join.as_ref(),
                    once,
                    stop,
                    &Progress { listening, joined },
                )
            })?
        };
        match started.recv() {
            Ok(addresses) => Ok(Server { stop, home, addresses, has_joined }),
            // The server exited before it was ready.
            Err(_) => join(home).and(Err(ServeError::StoppedEarly)),
        }
    }

    /// TCP addresses that it listens on: for clients, HTTP clients, metrics, peers, each in the order given.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Tells the server to stop, without waiting for it.
    pub fn stop(&self) {
        self.stop.set(true);
    }

    /// Waits until the server has stopped.
    ///
    /// # Errors
    /// [`ServeError::Store`] or [`ServeError::Storage`] if it failed instead of being stopped.
    pub fn wait(self) -> Result<(), ServeError> {
        join(self.home)
    }
}

fn join(thread: std::thread::JoinHandle<Result<(), ServeError>>) -> Result<(), ServeError> {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Starts a server, notifies the service manager once it serves with a quorum, and waits for SIGTERM or
/// SIGINT. `release_memory` is [`Settings::release_memory`].
///
/// # Errors
/// As [`Server::start`] and [`Server::wait`].
pub fn run(config: &Config, release_memory: fn()) -> Result<(), ServeError> {
    signals::ignore_signals()?;
    crate::descriptors::raise_limit();
    if config.feature_gates.set_member_local_addr {
        crate::peers::egress::set_source(&config.initial_advertise_peer_urls);
    }
    if config.memory_mlock {
        mlock::lock_memory();
    }
    let (server, traces) = notify::while_starting(|| {
        let auto_join = AutoJoin::from_config(config)?;
        let data_dir = &config.data_dir;
        let store = in_place::locate(config)?;
        let config = &mut config.clone();
        config.data_dir = store.path;
        crate::config::memory::log_limit(config);
        let found = if store.needs_import { None } else { discover(config)? };
        let mut settings = Settings::from_config(found.as_ref().unwrap_or(config))?;
        let switch = store.needs_import.then(|| Switch::new(data_dir, config));
        first_start::describe(config, &mut settings);
        let traces = settings.traces.clone();
        let settings = Settings { release_memory, ..settings };
        let status_urls = config.listen_status_urls.clone();
        let started = Server::start(StartOptions { settings, status_urls, auto_join, switch });
        let started = match started {
            Ok(server) => Some((server.has_joined.recv().is_ok(), server)),
            Err(ServeError::StoppedEarly) => None,
            Err(error) => return Err(error),
        };
        Ok((started, traces))
    })?;
    let ended = match server {
        Some((has_quorum, server)) => {
            if has_quorum {
                notify::ready();
            }
            server.wait()
        }
        None => {
            tracing::info!("{}", ServeError::StoppedEarly);
            Ok(())
        }
    };
    if let Some(traces) = traces {
        traces.close();
    }
    ended
}

/// Runs discovery if it is configured and this member has no data yet. Returns the configuration with the
/// discovered members.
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
    let runtime = shard_threads::runtime()?;
    let members = runtime.block_on(discovery.members(&config.myself(), id));
    let members = members.map_err(|error| ServeError::Config(error.to_string()))?;
    Ok(Some(config.founded_by(members)))
}
