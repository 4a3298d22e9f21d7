//! Members in this process, and the clocks of the members and of the backup host.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

use server_base::client::{Client, ClientError, ClientOptions};
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::settings::Settings;
use server_member::serve::Server;
use tokio::sync::oneshot;

use crate::common::hosts::Hosts;
use crate::common::within;

/// Segment files that a member keeps for reuse.
pub(super) const SPARE_SEGMENTS: usize = 2;
/// The timeout for any single step.
const DEADLINE: Duration = Duration::from_secs(90);

/// The error of the members' clocks.
pub(super) static MEMBER_SKEW_MS: AtomicI64 = AtomicI64::new(0);
/// The error of the backup host's clock.
pub(super) static HOST_SKEW_MS: AtomicI64 = AtomicI64::new(0);

pub(super) fn now_ms(skew_ms: &AtomicI64) -> u64 {
    (SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64)
        .strict_add_signed(skew_ms.load(Ordering::Relaxed))
}

/// Retries `attempt` until it succeeds, to outlast elections and repairs.
pub(super) async fn eventually<T, E: Display>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    // Unboxed, a backup's future is copied in each frame above it, and overflows the stack of a debug build.
    let attempt = async || {
        let result = tokio::time::timeout(DEADLINE, Box::pin(attempt())).await.expect(what);
        result.map_err(|error| format!("{what}: {error}"))
    };
    within(DEADLINE, attempt).await
}

enum State {
    Stopped,
    /// The member serves, but has not seen a quorum yet.
    Starting(oneshot::Receiver<Server>),
    Ready(Server),
}

pub(super) struct Cluster {
    pub(super) segment_bytes: u32,
    states: Vec<State>,
    hosts: Hosts,
}

impl Cluster {
    pub(super) fn new(root: &Path, size: usize, groups: usize, segment_bytes: u32) -> Cluster {
        let groups = if groups > 1 { "--raft-groups=3 --raft-boundaries=k2,k5" } else { "" };
        let flags =
            format!("--heartbeat-interval=100 --election-timeout=500 --strict-reconfig-check=false {groups}");
        let states = (0..size).map(|_| State::Stopped).collect();
        Cluster { hosts: Hosts::in_dir(tempfile::tempdir_in(root).unwrap(), &flags), segment_bytes, states }
    }

    pub(super) fn all(&self) -> Vec<usize> {
        (0..self.states.len()).collect()
    }

    pub(super) fn ready(&self) -> Vec<usize> {
        self.all().into_iter().filter(|n| matches!(self.states[*n], State::Ready(_))).collect()
    }

    pub(super) fn dir(&self, n: usize) -> PathBuf {
        self.hosts.dir(n)
    }

    /// The settings of member `n` in a cluster of `members`.
    pub(super) fn settings(&self, n: usize, members: &[usize], flags: &str) -> Settings {
        let mut settings =
            self.hosts.settings(n, 0, &format!("{} {flags}", self.hosts.initial_cluster(members)));
        settings.shards_max = 1;
        settings.wall_clock = || now_ms(&MEMBER_SKEW_MS);
        let log = &mut settings.engine.log;
        (log.segment_bytes, log.prepare_after_bytes, log.reserve_bytes) = (self.segment_bytes, 0, 0);
        log.pool_files = SPARE_SEGMENTS;
        settings
    }

    pub(super) fn begin(&mut self, n: usize, members: &[usize], flags: &str) {
        let (settings, (started, starting)) = (self.settings(n, members, flags), oneshot::channel());
        std::thread::spawn(move || started.send(Server::start(settings).unwrap()));
        self.states[n] = State::Starting(starting);
    }

    pub(super) async fn until_ready(&mut self) {
        for state in &mut self.states {
            if let State::Starting(starting) = state {
                *state = State::Ready(
                    tokio::time::timeout(DEADLINE, starting).await.expect("it gets ready").unwrap(),
                );
            }
        }
    }

    pub(super) async fn start_all(&mut self) {
        for n in self.all() {
            if let State::Stopped = self.states[n] {
                self.begin(n, &self.all(), "");
            }
        }
        self.until_ready().await;
    }

    pub(super) async fn stop(&mut self, n: usize) {
        if let State::Ready(server) = std::mem::replace(&mut self.states[n], State::Stopped) {
            server.stop();
            tokio::task::spawn_blocking(|| server.wait()).await.unwrap().unwrap();
        }
    }

    pub(super) async fn stop_all(&mut self) {
        for n in self.all() {
            self.stop(n).await;
        }
    }

    /// Replaces the stopped member `n` by an empty one.
    pub(super) async fn replace(&mut self, n: usize) {
        std::fs::remove_dir_all(self.dir(n)).unwrap();
        let (mut members, peer_ur_ls) = (self.ready(), vec![self.hosts.peer_url(n)]);
        eventually("replace a member", async || {
            let mut client = self.hosts.connect(members[0]).await.cluster();
            let listed = client.member_list(pb::MemberListRequest { linearizable: true }).await?.into_inner();
            match listed.members.iter().find(|member| member.peer_ur_ls == peer_ur_ls) {
                Some(added) if added.name.is_empty() => return Ok(()),
                Some(old) => _ = client.member_remove(pb::MemberRemoveRequest { id: old.id }).await?,
                None => {}
            }
            client
                .member_add(pb::MemberAddRequest { peer_ur_ls: peer_ur_ls.clone(), is_learner: false })
                .await
                .map(drop)
        })
        .await;
        members.push(n);
        self.begin(n, &members, "--initial-cluster-state=existing");
        self.until_ready().await;
    }

    pub(super) async fn connect(&self, n: usize) -> Result<Client, ClientError> {
        let endpoints = vec![self.hosts.address(n).to_string()];
        Client::connect(&ClientOptions { endpoints, ..ClientOptions::default() }).await
    }

    /// Sends an idempotent request to member `n`, until it succeeds.
    pub(super) async fn call<T>(
        &self,
        n: usize,
        request: impl AsyncFn(Client) -> tonic::Result<tonic::Response<T>>,
    ) -> T {
        let attempt = async || Ok::<_, ClientError>(request(self.connect(n).await?).await?.into_inner());
        eventually(std::any::type_name::<T>(), attempt).await
    }
}
