//! The harness for clusters: members `m0`, `m1` and so on, which a test starts, stops and adds as an operator
//! would. Each has reserved ports and a data directory below one root, which is also the working directory.
//!
//! In all methods, `n` is a member, `--initial-cluster` has the first `listed` members (0 omits the flag), and
//! `more` are further flags, separated by whitespace. Later flags override earlier ones.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use engine::disk::{DirDisk, Disk};
use server_base::config::{Invocation, load};
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::settings::Settings;
use testbed::{Member, initial_cluster};

use super::kv::{range, try_put};
use super::program::{Lines, READY, Running, keelson, port};
use super::{Connection, eventually, page, topology};

const MEMBERS_MAX: usize = 7;

/// Dropping it kills the members, and then deletes their data.
pub struct Hosts {
    /// Flags that every member gets, from its next start on.
    pub shared_flags: String,
    pub client_scheme: &'static str,
    pub peer_scheme: &'static str,
    running: [Option<(Running, Lines)>; MEMBERS_MAX],
    /// Each member's client port and peer port.
    ports: [[u16; 2]; MEMBERS_MAX],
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
    pub fn new(shared_flags: &str) -> Hosts {
        Hosts::in_dir(tempfile::tempdir().unwrap(), shared_flags)
    }

    /// As [`Hosts::new`], with the raft groups that `TEST_TOPOLOGY` selects.
    pub fn with_topology(shared_flags: &str) -> Hosts {
        Hosts::new(&format!("{} {shared_flags}", topology::flags().join(" ")))
    }

    /// As [`Hosts::new`], in a directory that the test has prepared.
    pub fn in_dir(root: tempfile::TempDir, shared_flags: &str) -> Hosts {
        let (running, shared_flags) = (Default::default(), shared_flags.to_owned());
        let ports = [(); MEMBERS_MAX].map(|()| [port(), port()]);
        Hosts { shared_flags, client_scheme: "http", peer_scheme: "http", running, ports, root }
    }

    /// Starts a new cluster of the first `count` members, and waits until they serve.
    pub fn found(mut self, count: usize) -> Hosts {
        self.start_together(&Vec::from_iter(0..count), count, "");
        self
    }

    /// A member's directory and listeners, and the shared flags: neither its name nor its cluster.
    pub fn local_flags(&self, n: usize) -> String {
        format!("{} {}", self.member(n).local_flags().join(" "), self.shared_flags)
    }

    /// The flag that lists `members`, in this order.
    pub fn initial_cluster(&self, members: &[usize]) -> String {
        let members = Vec::from_iter(members.iter().map(|n| self.member(*n)));
        if members.is_empty() { String::new() } else { initial_cluster(&members) }
    }

    /// All flags of a member.
    pub fn flags(&self, n: usize, listed: usize, more: &str) -> String {
        let cluster = self.initial_cluster(&Vec::from_iter(0..listed));
        format!("{} {cluster} {} {more}", self.member(n).flags().join(" "), self.shared_flags)
    }

    /// The settings to run a member in the test's own process.
    pub fn settings(&self, n: usize, listed: usize, more: &str) -> Settings {
        let (flags, dir) = (self.flags(n, listed, more), format!("--data-dir={}", self.dir(n).display()));
        let args = flags.split_whitespace().chain([dir.as_str()]).map(Into::into);
        let Invocation::Serve(config) = load(args, std::iter::empty()).unwrap() else { panic!("{flags}") };
        Settings { signals: false, shards_max: 2, ..Settings::from_config(&config).unwrap() }
    }

    /// A command for the binary with only these arguments.
    pub fn keelson(&self, args: &str) -> Command {
        let mut command = keelson(&[]);
        command.args(args.split_whitespace()).current_dir(self.root());
        command
    }

    pub fn command(&self, n: usize, listed: usize, more: &str) -> Command {
        self.keelson(&self.flags(n, listed, more))
    }

    /// Runs a subcommand that creates the directory of member 0, as a cluster of one. Returns its exit code.
    pub fn create(&self, subcommand: &[&str]) -> Option<i32> {
        let output =
            self.keelson("").args(subcommand).args(self.command(0, 1, "").get_args()).output().unwrap();
        println!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        output.status.code()
    }

    /// Starts a member without waiting for it, and hands its process to the caller.
    pub fn begin(&self, n: usize, listed: usize, more: &str) -> (Running, Lines) {
        Running::begin(&mut self.command(n, listed, more))
    }

    /// As [`Hosts::begin`], but keeps the process.
    pub fn spawn(&mut self, n: usize, listed: usize, more: &str) {
        self.running[n] = Some(self.begin(n, listed, more));
    }

    /// As [`Hosts::spawn`], with a command that the test has adapted.
    pub fn spawn_command(&mut self, n: usize, command: &mut Command) {
        self.running[n] = Some(Running::begin(command));
    }

    /// As [`Hosts::spawn`], and waits until the member serves. Its log stays unread.
    pub fn start(&mut self, n: usize, listed: usize, more: &str) {
        self.running[n] = Some(Running::ready(&mut self.command(n, listed, more)));
    }

    /// Starts members that need each other for a quorum, and waits until they serve.
    pub fn start_together(&mut self, members: &[usize], listed: usize, more: &str) {
        members.iter().for_each(|n| self.spawn(*n, listed, more));
        self.until_serving(members);
    }

    /// Reads each member's log up to [`READY`].
    pub fn until_serving(&self, members: &[usize]) {
        members.iter().for_each(|n| drop(self.logs(*n, READY)));
    }

    /// Stops a member cleanly, starts it again, and waits until it serves.
    pub fn restart(&mut self, n: usize, listed: usize) {
        self.stop(n);
        self.start(n, listed, "");
    }

    /// Adds member `n` to the member list, without starting it.
    pub async fn announce(&self, n: usize) {
        self.announce_through(0, n).await;
    }

    /// As [`Hosts::announce`], through member `via`.
    pub async fn announce_through(&self, via: usize, n: usize) {
        let request = pb::MemberAddRequest { peer_ur_ls: vec![self.peer_url(n)], is_learner: false };
        let add = async || {
            let mut cluster = self.connect(via).await.cluster();
            let is_added = cluster.member_add(request.clone()).await.is_ok() || self.members(via).await > n;
            is_added.then_some(())
        };
        eventually("the addition", add).await;
    }

    /// Adds member `n` to the cluster of those before it, and waits until it votes.
    pub async fn add(&mut self, n: usize) {
        self.announce(n).await;
        self.start(n, n + 1, "--initial-cluster-state=existing");
        let is_ready = async || (page(self.address(n), "GET", "/readyz").await.status == 200).then_some(());
        eventually("a vote", is_ready).await;
    }

    /// Stops a member cleanly, and returns its unread log.
    pub fn stop(&mut self, n: usize) -> String {
        let (running, lines) = self.running[n].take().unwrap();
        running.end("TERM");
        lines.rest().join("\n")
    }

    /// Waits for a member to exit by itself.
    pub fn exit_code(&mut self, n: usize) -> Option<i32> {
        self.running[n].take().unwrap().0.exit_code()
    }

    pub fn kill(&mut self, n: usize) {
        self.running[n] = None;
    }

    /// Kills a member, and deletes its data.
    pub fn lose(&mut self, n: usize) {
        self.kill(n);
        std::fs::remove_dir_all(self.dir(n)).unwrap();
    }

    pub fn signal(&self, n: usize, signal: &str) {
        self.running[n].as_ref().unwrap().0.signal(signal);
    }

    /// Waits for a line of a member's log, and skips those before it.
    pub fn logs(&self, n: usize, part: &str) -> String {
        self.running[n].as_ref().unwrap().1.find(part)
    }

    /// Retries a put until it succeeds, and returns the revision.
    pub async fn put(&self, n: usize, key: &str, value: &str) -> i64 {
        eventually("a put", async || try_put(&self.address(n), key, value).await.ok()).await
    }

    /// Retries a linearizable read until it succeeds.
    pub async fn get(&self, n: usize, key: &str) -> Option<String> {
        let response =
            eventually("a get", async || self.connect(n).await.kv().range(range(key, "")).await.ok());
        response.await.into_inner().kvs.pop().map(|pair| String::from_utf8(pair.value.to_vec()).unwrap())
    }

    pub async fn compact(&self, n: usize, revision: i64) {
        self.connect(n).await.compact(revision).await;
    }

    /// Writes and compacts several segments of log.
    pub async fn churn(&self, n: usize) {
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
    pub async fn purge_log(&self, members: &[usize]) {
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
    pub async fn members(&self, n: usize) -> usize {
        let request = pb::MemberListRequest { linearizable: true };
        let list = async || self.connect(n).await.cluster().member_list(request).await.ok();
        eventually("the members", list).await.into_inner().members.len()
    }

    pub async fn connect(&self, n: usize) -> Connection {
        Connection::new(self.address(n)).await
    }

    pub fn address(&self, n: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.ports[n][0]).into()
    }

    pub fn peer_address(&self, n: usize) -> SocketAddr {
        ([127, 0, 0, 1], self.ports[n][1]).into()
    }

    pub fn root(&self) -> &Path {
        self.root.path()
    }

    pub fn dir(&self, n: usize) -> PathBuf {
        self.root().join(format!("m{n}"))
    }

    /// The files of a member whose names contain `part`.
    pub fn files(&self, n: usize, part: &str) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.dir(n)).unwrap().map(|entry| entry.unwrap());
        entries.filter(|it| it.file_name().to_string_lossy().contains(part)).map(|it| it.path()).collect()
    }

    pub fn peer_url(&self, n: usize) -> String {
        self.member(n).peer_url()
    }

    pub fn client_url(&self, n: usize) -> String {
        self.member(n).client_url()
    }

    fn member(&self, n: usize) -> Member {
        let (name, [client, peer]) = (format!("m{n}"), self.ports[n]);
        let member = Member::new(&name, PathBuf::from(&name), client, peer);
        Member { client_scheme: self.client_scheme, peer_scheme: self.peer_scheme, ..member }
    }
}
