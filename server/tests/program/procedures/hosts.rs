//! Up to five members that a test starts, stops and adds as an operator would.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use engine::disk::{DirDisk, Disk};
use server::pb::etcdserverpb as pb;

use crate::common::Connection;
use crate::common::clients::etcdserverpb::cluster_client::ClusterClient;
use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::program::{Lines, Running, keelson, port};
use crate::corruption::cluster::eventually;

pub(super) const READY: &str = "ready to serve client requests";
pub(super) const FORCE: &str = "--force-new-cluster";
const FLAGS: &str = "--log-segment-bytes=1MiB --memtable-bytes=128KiB --kept-log-bytes=1MiB --quota-backend-bytes=64MiB \
                     --log-tail-bytes=0 --strict-reconfig-check=false";

pub(super) struct Hosts {
    running: [Option<(Running, Lines)>; 5],
    /// Each member's client port and peer port.
    ports: [[u16; 2]; 5],
    root: tempfile::TempDir,
}

impl Drop for Hosts {
    /// Prints the members' unread logs if the test has failed.
    fn drop(&mut self) {
        for (n, member) in self.running.iter_mut().enumerate() {
            if let Some((running, lines)) = member.take_if(|_| std::thread::panicking()) {
                drop(running);
                println!("log of m{n}:\n{}", lines.rest().join("\n"));
            }
        }
    }
}

impl Hosts {
    /// Reserves ports and a directory, without starting a member.
    pub(super) fn new() -> Hosts {
        let ports = [(); 5].map(|()| [port(), port()]);
        Hosts { running: Default::default(), ports, root: tempfile::tempdir().unwrap() }
    }

    /// A new cluster of the first `count` members.
    pub(super) fn found(count: usize) -> Hosts {
        let mut hosts = Hosts::new();
        (0..count).for_each(|n| hosts.spawn(n, count, ""));
        (0..count).for_each(|n| drop(hosts.logs(n, READY)));
        hosts
    }

    /// The flags of member `n`, whose `--initial-cluster` lists the first `listed` members.
    pub(super) fn flags(&self, n: usize, listed: usize) -> Vec<String> {
        let cluster: Vec<_> = (0..listed).map(|n| format!("m{n}={}", self.peer_url(n))).collect();
        let (client, peer, cluster) = (self.address(n), self.peer_url(n), cluster.join(","));
        let flags = format!(
            "--name=m{n} --data-dir=m{n} --listen-client-urls=http://{client} --advertise-client-urls=http://{client} \
             --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --initial-cluster={cluster} {FLAGS}"
        );
        flags.split_whitespace().map(str::to_owned).collect()
    }

    pub(super) fn command(&self, n: usize, listed: usize, more: &str) -> Command {
        let mut command = keelson(&self.flags(n, listed));
        command.args(more.split_whitespace()).current_dir(self.root());
        command
    }

    /// Runs a subcommand that creates the directory of member 0, as a cluster of one. Returns its exit code.
    pub(super) fn create(&self, subcommand: &[&str]) -> Option<i32> {
        let output =
            keelson(&[]).args(subcommand).args(self.flags(0, 1)).current_dir(self.root()).output().unwrap();
        println!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        output.status.code()
    }

    pub(super) fn spawn(&mut self, n: usize, listed: usize, more: &str) {
        self.running[n] = Some(Running::begin(&mut self.command(n, listed, more)));
    }

    /// As [`Hosts::spawn`], and waits until the member serves. Its log stays unread.
    pub(super) fn start(&mut self, n: usize, listed: usize, more: &str) {
        self.running[n] = Some(Running::ready(&mut self.command(n, listed, more)));
    }

    /// Adds member `n` to the member list, without starting it.
    pub(super) async fn announce(&self, n: usize) {
        self.announce_through(0, n).await;
    }

    /// As [`Hosts::announce`], through member `via`.
    pub(super) async fn announce_through(&self, via: usize, n: usize) {
        let request = pb::MemberAddRequest { peer_ur_ls: vec![self.peer_url(n)], is_learner: false };
        let add = async || {
            let mut cluster = ClusterClient::new(self.connect(via).await);
            let is_added = cluster.member_add(request.clone()).await.is_ok() || self.members(via).await > n;
            is_added.then_some(())
        };
        eventually("the addition", add).await;
    }

    /// Adds member `n` to the cluster of those before it, and waits until it votes.
    pub(super) async fn add(&mut self, n: usize) {
        self.announce(n).await;
        self.start(n, n + 1, "--initial-cluster-state=existing");
        eventually("a vote", async || {
            (crate::common::page(self.address(n), "GET", "/readyz").await.status == 200).then_some(())
        })
        .await;
    }

    /// Stops a member cleanly, and returns its unread log.
    pub(super) fn stop(&mut self, n: usize) -> String {
        let (running, lines) = self.running[n].take().unwrap();
        running.end("TERM");
        lines.rest().join("\n")
    }

    /// Waits for a member to exit by itself.
    pub(super) fn exit_code(&mut self, n: usize) -> Option<i32> {
        self.running[n].take().unwrap().0.exit_code()
    }

    pub(super) fn kill(&mut self, n: usize) {
        self.running[n] = None;
    }

    pub(super) fn signal(&self, n: usize, signal: &str) {
        self.running[n].as_ref().unwrap().0.signal(signal);
    }

    /// Waits for a line of a member's log, and skips those before it.
    pub(super) fn logs(&self, n: usize, part: &str) -> String {
        self.running[n].as_ref().unwrap().1.find(part)
    }

    /// Retries a put until it succeeds, and returns the revision.
    pub(super) async fn put(&self, n: usize, key: &str, value: &str) -> i64 {
        let put = pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        let response =
            eventually("a put", async || KvClient::new(self.connect(n).await).put(put.clone()).await.ok());
        response.await.into_inner().header.unwrap().revision
    }

    /// Retries a linearizable read until it succeeds.
    pub(super) async fn get(&self, n: usize, key: &str) -> Option<String> {
        let get = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
        let response =
            eventually("a get", async || KvClient::new(self.connect(n).await).range(get.clone()).await.ok());
        response.await.into_inner().kvs.pop().map(|pair| String::from_utf8(pair.value.to_vec()).unwrap())
    }

    pub(super) async fn compact(&self, n: usize, revision: i64) {
        let compact = pb::CompactionRequest { revision, physical: true };
        KvClient::new(self.connect(n).await).compact(compact).await.unwrap();
    }

    /// Writes and compacts several segments of log.
    pub(super) async fn churn(&self, n: usize) {
        for _ in 0..4 {
            let mut revision = 0;
            for _ in 0..6 {
                // Secrets are not compressed.
                revision = self.put(n, "/secrets/churn", &"x".repeat(200_000)).await;
            }
            self.compact(n, revision).await;
        }
    }

    /// Writes through the first of `members` until they have purged the log up to now.
    pub(super) async fn purge_log(&self, members: &[usize]) {
        // A file may vanish during the inspection.
        let bounds = |n: &usize| {
            let disk: Arc<dyn Disk> = Arc::new(DirDisk::open_unlocked(&self.dir(*n)).unwrap());
            engine::check::inspect(&disk).ok()?.log.groups.first().map(|(_, bounds)| *bounds)
        };
        self.put(members[0], "/secrets/churn", "").await;
        let last = eventually("the log's end", async || bounds(&members[0])).await.last;
        let is_purged = async || {
            self.churn(members[0]).await;
            members.iter().all(|n| bounds(n).is_some_and(|it| it.purged > last)).then_some(())
        };
        eventually("a purged log", is_purged).await;
    }

    /// The number of members that member `n` lists.
    pub(super) async fn members(&self, n: usize) -> usize {
        let request = pb::MemberListRequest { linearizable: true };
        let list = async || ClusterClient::new(self.connect(n).await).member_list(request).await.ok();
        eventually("the members", list).await.into_inner().members.len()
    }

    pub(super) async fn connect(&self, n: usize) -> Connection {
        Connection::new(self.address(n)).await
    }

    pub(super) fn address(&self, n: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.ports[n][0]).into()
    }

    pub(super) fn root(&self) -> &Path {
        self.root.path()
    }

    pub(super) fn dir(&self, n: usize) -> PathBuf {
        self.root().join(format!("m{n}"))
    }

    /// The files of a member whose names contain `part`.
    pub(super) fn files(&self, n: usize, part: &str) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.dir(n)).unwrap().map(|entry| entry.unwrap());
        entries.filter(|it| it.file_name().to_string_lossy().contains(part)).map(|it| it.path()).collect()
    }

    pub(super) fn peer_url(&self, n: usize) -> String {
        format!("http://127.0.0.1:{}", self.ports[n][1])
    }
}
