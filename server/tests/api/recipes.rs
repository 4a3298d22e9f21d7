//! Locks and elections behave the same in Keelson and etcd.
//!
//! `cargo test` tests Keelson. `ETCD=PROGRAM cargo test --test api recipes -- --ignored` runs the same tests
//! against etcd.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use server_base::protocol::pb::etcdserverpb::{LeaseTimeToLiveRequest, RangeRequest};
use server_base::protocol::pb::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ResignRequest,
};
use server_base::protocol::pb::v3lockpb::{LockRequest, UnlockRequest};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::{Code, Status};

use crate::common::clients::v3electionpb::election_client::ElectionClient;
use crate::common::clients::v3lockpb::lock_client::LockClient;
use crate::common::kv::{grant, put, range};
use crate::common::{Connection, served, soon, until};

/// A client for the lock, election and lease services of one server.
#[derive(Clone)]
struct RecipeClient {
    connection: Connection,
}

type Locked = Result<Bytes, Status>;

impl RecipeClient {
    async fn new(address: SocketAddr) -> RecipeClient {
        RecipeClient { connection: Connection::new(address).await }
    }

    fn elections(&self) -> ElectionClient<Connection> {
        ElectionClient::new(self.connection.clone())
    }

    async fn lease(&self, id: i64, ttl: i64) {
        grant(&self.connection, id, ttl).await;
    }

    /// Acquires a lock, and returns its key.
    async fn lock(&self, name: &'static str, lease: i64) -> Locked {
        let request = LockRequest { name: name.into(), lease };
        let answer = soon(LockClient::new(self.connection.clone()).lock(request)).await?;
        Ok(answer.into_inner().key)
    }

    async fn unlock(&self, key: Bytes) -> Result<(), Status> {
        soon(LockClient::new(self.connection.clone()).unlock(UnlockRequest { key })).await.map(drop)
    }

    /// Spawns a lock request, and waits until the lock has `count` keys, including the new one.
    async fn wait_for(&self, name: &'static str, lease: i64, count: i64) -> JoinHandle<Locked> {
        let recipes = self.clone();
        let waiting = tokio::spawn(async move { recipes.lock(name, lease).await });
        self.until_count(name, count).await;
        waiting
    }

    async fn until_count(&self, name: &str, want: i64) {
        let count = RangeRequest { count_only: true, ..range(&format!("{name}/"), &format!("{name}0")) };
        let mut kv = self.connection.kv();
        until(async || kv.range(count.clone()).await.expect("read").into_inner().count == want).await;
    }

    async fn campaign(
        &self,
        name: &'static str,
        lease: i64,
        value: &'static str,
    ) -> Result<LeaderKey, Status> {
        let request = CampaignRequest { name: name.into(), lease, value: value.into() };
        let answer = soon(self.elections().campaign(request)).await?;
        Ok(answer.into_inner().leader.expect("a leader"))
    }

    async fn proclaim(&self, leader: Option<LeaderKey>, value: &'static str) -> Result<(), Status> {
        let request = ProclaimRequest { leader, value: value.into() };
        soon(self.elections().proclaim(request)).await.map(drop)
    }

    async fn resign(&self, leader: Option<LeaderKey>) -> Result<(), Status> {
        soon(self.elections().resign(ResignRequest { leader })).await.map(drop)
    }

    async fn leader(&self, name: &'static str) -> Result<Bytes, Status> {
        let answer = soon(self.elections().leader(LeaderRequest { name: name.into() })).await?;
        Ok(answer.into_inner().kv.expect("a leader").value)
    }

    /// Observes an election in a task, because etcd does not respond until there is a leader.
    fn observe(&self, name: &'static str) -> mpsc::UnboundedReceiver<LeaderResponse> {
        let (told, leaders) = mpsc::unbounded_channel();
        let mut elections = self.elections();
        tokio::spawn(async move {
            let observed = elections.observe(LeaderRequest { name: name.into() }).await;
            let mut answers = observed.expect("begun").into_inner();
            while let Ok(Some(answer)) = answers.message().await {
                let _ = told.send(answer);
            }
        });
        leaders
    }
}

/// The key and proclaimed value of the next observed leader.
async fn told(leaders: &mut mpsc::UnboundedReceiver<LeaderResponse>) -> (Bytes, Bytes) {
    let answer = soon(leaders.recv()).await.expect("more");
    assert!(answer.header.is_some_and(|header| header.revision > 1), "the header says when");
    let leader = answer.kv.expect("a leader");
    (leader.key, leader.value)
}

fn refused<T: std::fmt::Debug>(answer: Result<T, Status>) -> (Code, String) {
    let status = answer.expect_err("it is refused");
    (status.code(), status.message().to_owned())
}

/// Requests that are incomplete, or name something that does not exist.
async fn refusals(address: SocketAddr) {
    let recipes = RecipeClient::new(address).await;
    recipes.lease(5, 60).await;
    let gone = recipes.campaign("gone", 5, "").await.expect("elected");
    recipes.resign(Some(gone.clone())).await.expect("resigned");
    recipes.resign(Some(gone.clone())).await.expect("who does not lead any more may resign again");
    for (answer, want, why) in [
        (recipes.lock("a", 404).await.map(drop), "etcdserver: requested lease not found", "no such lease"),
        (recipes.unlock(Bytes::new()).await, "etcdserver: key is not provided", "no key"),
        (
            recipes.campaign("a", 404, "").await.map(drop),
            "etcdserver: requested lease not found",
            "no such lease",
        ),
        (recipes.leader("a").await.map(drop), "election: no leader", "nobody stands"),
        (recipes.proclaim(None, "").await, "\"leader\" field must be provided", "who?"),
        (recipes.resign(None).await, "\"leader\" field must be provided", "who?"),
        (recipes.proclaim(Some(gone), "").await, "election: not leader", "it has resigned"),
    ] {
        assert_eq!(refused(answer), (Code::Unknown, want.to_owned()), "{why}");
    }
    recipes.unlock("nothing".into()).await.expect("a lock that nobody holds may be released");
}

/// The names and leases of the keys that locks create.
async fn keys(address: SocketAddr) {
    let recipes = RecipeClient::new(address).await;
    for (lease, want) in [(0x7b, "a/7b"), (-0x7b, "b/-7b")] {
        recipes.lease(lease, 60).await;
        let name = if lease < 0 { "b" } else { "a" };
        assert_eq!(recipes.lock(name, lease).await.expect("locked"), want);
        assert_eq!(recipes.lock(name, lease).await.expect("it has it already"), want);
    }
    let key = recipes.lock("c", 0).await.expect("locked");
    let lease = std::str::from_utf8(&key).expect("text").strip_prefix("c/").expect("its name");
    let id = i64::from_str_radix(lease, 16).expect("a lease");
    let request = LeaseTimeToLiveRequest { id, keys: true };
    let lease = soon(recipes.connection.lease().lease_time_to_live(request)).await;
    let lease = lease.expect("told").into_inner();
    assert_eq!((lease.granted_ttl, &lease.keys[..]), (60, &[key][..]), "who has no lease gets one");
}

/// Fifty waiters get the lock in their order of arrival.
#[ignore = "slow"]
async fn order(address: SocketAddr) {
    let recipes = RecipeClient::new(address).await;
    const WAITERS: i64 = 50;
    for lease in 1..=WAITERS + 1 {
        recipes.lease(1000 + lease, 60).await;
    }
    let mut held = recipes.lock("many", 1001).await.expect("free");
    let mut waiting = Vec::new();
    // The order of arrival differs from that of the lease ids and keys.
    for n in 0..WAITERS {
        let lease = 1002 + (n * 7) % WAITERS;
        waiting.push((lease, recipes.wait_for("many", lease, n + 2).await));
    }
    for (lease, next) in waiting {
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert!(!next.is_finished(), "{lease:x} before its turn: {:?}", next.await);
        recipes.unlock(held).await.expect("released");
        held = soon(next).await.expect("no panic").expect("it is its turn");
        assert_eq!(held, format!("many/{lease:x}"));
    }
}

/// Holders and waiters whose lease expires or is revoked, or who cancel their request.
#[ignore = "slow"]
async fn departures(address: SocketAddr) {
    let recipes = RecipeClient::new(address).await;
    for lease in 2..=5 {
        recipes.lease(lease, 60).await;
    }
    // The first lease must last until the other callers have queued up.
    recipes.lease(1, 5).await;
    recipes.lock("l", 1).await.expect("free");
    let second = recipes.wait_for("l", 2, 2).await;
    let third = recipes.wait_for("l", 3, 3).await;
    let fourth = recipes.wait_for("l", 4, 4).await;
    // Nobody keeps the first lease alive.
    let held = soon(second).await.expect("no panic").expect("the holder died");
    assert_eq!(held, "l/2");
    recipes.connection.revoke(3).await;
    fourth.abort();
    recipes.until_count("l", 1).await;
    let fifth = recipes.wait_for("l", 5, 2).await;
    recipes.unlock(held).await.expect("released");
    assert_eq!(
        refused(soon(third).await.expect("no panic")),
        (Code::Unknown, "mutex: session is expired".to_owned())
    );
    assert_eq!(soon(fifth).await.expect("no panic").expect("nobody is left before it"), "l/5");
}

async fn elections(address: SocketAddr) {
    let recipes = RecipeClient::new(address).await;
    for lease in 1..=3 {
        recipes.lease(lease, 60).await;
    }
    let mut before = recipes.observe("e");
    let leader = recipes.campaign("e", 1, "one").await.expect("elected");
    assert_eq!((&leader.name[..], &leader.key[..], leader.lease), (&b"e"[..], &b"e/1"[..], 1));
    assert_eq!(told(&mut before).await, ("e/1".into(), "one".into()), "who waits hears of the first");
    let mut after = recipes.observe("e");
    assert_eq!(told(&mut after).await, ("e/1".into(), "one".into()), "who comes later too");

    let again = recipes.campaign("e", 1, "uno").await.expect("it leads already");
    assert_eq!(again, leader, "the same leader, with another value");
    recipes.proclaim(Some(leader.clone()), "eins").await.expect("it leads");
    let candidate = recipes.clone();
    let second = tokio::spawn(async move { candidate.campaign("e", 2, "two").await });
    recipes.until_count("e", 2).await;
    assert_eq!(recipes.leader("e").await.expect("there is one"), "eins");
    recipes.resign(Some(leader.clone())).await.expect("resigned");
    let next = soon(second).await.expect("no panic").expect("elected");
    assert_eq!(next.key, "e/2");
    assert_eq!(refused(recipes.proclaim(Some(leader), "zero").await).1, "election: not leader");
    for leaders in [&mut before, &mut after] {
        for want in [("e/1", "uno"), ("e/1", "eins"), ("e/2", "two")] {
            assert_eq!(told(leaders).await, (want.0.into(), want.1.into()));
        }
    }
    // The leader loses its lease.
    recipes.connection.revoke(2).await;
    recipes.campaign("e", 3, "three").await.expect("elected");
    assert_eq!(told(&mut before).await, ("e/3".into(), "three".into()));
}

/// Defines two tests for each function, against a fresh Keelson and a fresh etcd.
macro_rules! asked_of_both {
    ($($part:ident),*) => {
        mod keelson {
            $(#[test]
            fn $part() {
                crate::common::served(async |running| super::$part(running.client).await);
            })*
        }

        mod etcd_too {
            $(#[test]
            #[ignore = "needs etcd, which ETCD names"]
            fn $part() {
                let etcd = crate::etcd::Etcd::start(&crate::etcd::program().expect("ETCD names the program"));
                crate::common::block_on(super::$part(etcd.address));
            })*
        }
    };
}

asked_of_both!(refusals, keys, order, departures, elections);

#[test]
fn nobody_loses_a_place_to_a_compaction() {
    served(async |running| {
        let recipes = RecipeClient::new(running.client).await;
        for lease in 1..=3 {
            recipes.lease(lease, 60).await;
        }
        let held = recipes.lock("l", 1).await.expect("free");
        let second = recipes.wait_for("l", 2, 2).await;
        let third = recipes.wait_for("l", 3, 3).await;
        recipes.connection.compact(soon(put(&recipes.connection, "x", "")).await).await;
        recipes.unlock(held).await.expect("released");
        recipes.unlock(soon(second).await.expect("no panic").expect("its turn")).await.expect("released");
        assert_eq!(soon(third).await.expect("no panic").expect("its turn"), "l/3");
    });
}

#[test]
fn nobody_leads_without_a_key() {
    served(async |running| {
        let recipes = RecipeClient::new(running.client).await;
        for lease in 1..=2 {
            recipes.lease(lease, 60).await;
        }
        let leader = recipes.campaign("e", 1, "one").await.expect("elected");
        let candidate = recipes.clone();
        let second = tokio::spawn(async move { candidate.campaign("e", 2, "two").await });
        recipes.until_count("e", 2).await;
        recipes.connection.revoke(2).await;
        recipes.resign(Some(leader)).await.expect("resigned");
        // etcd would report this candidate as elected.
        let answer = soon(second).await.expect("no panic");
        assert_eq!(refused(answer), (Code::Unknown, "election: not leader".to_owned()));
    });
}
