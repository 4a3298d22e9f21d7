//! The clients of `rounds`. One stays at each member, and repeats a CYCLE of requests that needs every raft
//! group: puts, a cross-group transaction, a linearizable read, and in every fourth cycle a compaction. Each
//! request is retried until it succeeds. An administrator executes the world's orders.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::administrator::{ABSENT_HOST, TIMEOUT};
use super::layout::PREFIXES;
use crate::client::{Client, MemberRequest};
use crate::model::refuse;
use crate::op::{Answer, Put, Range, Request, Txn, TxnOp};
use crate::world::Access;
use crate::world::member::peer_url;
use crate::world::system::now_ms;

/// How long a client waits for a response.
pub(super) const ATTEMPT_MS: u64 = 2_000;
/// The pause between the starts of a cycle's requests, and before a retry.
const PAUSE: Duration = Duration::from_millis(100);
/// The same between cycles and before a retry in a quiet world.
const QUIET_PAUSE: Duration = Duration::from_secs(60);
const VALUE_BYTES: usize = 2 << 10;

/// The state shared by the world and the clients' tasks.
pub(super) struct Probes {
    access: Access,
    cycles: Mutex<Vec<Cycles>>,
    pace: watch::Sender<Pace>,
    /// The administrator's orders. The first is in progress.
    orders: watch::Sender<VecDeque<Order>>,
    transfers: AtomicU64,
    verdict: Mutex<Option<Result<(), String>>>,
}

/// A task for the administrator. `leader` is counted from 0, and `to` is a member's ID.
#[derive(Clone, Copy)]
pub(super) enum Order {
    MoveLeader { leader: usize, to: u64 },
    AddLearner { leader: usize },
    RemoveLearner,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pace {
    Busy,
    Quiet,
    Over,
}

/// The progress of one member's client.
#[derive(Clone, Default)]
struct Cycles {
    completed: u64,
    /// When the last completed cycle began.
    served_ms: Option<u64>,
    /// When the cycle in progress began.
    pending_ms: Option<u64>,
    last_error: String,
}

impl Probes {
    pub(super) fn new(access: Access, members: usize) -> Arc<Probes> {
        Arc::new(Probes {
            access,
            cycles: Mutex::new(vec![Cycles::default(); members]),
            pace: watch::Sender::new(Pace::Busy),
            orders: watch::Sender::default(),
            transfers: AtomicU64::new(0),
            verdict: Mutex::default(),
        })
    }

    /// Fails if a cycle at `member` has been pending for `bound_ms`, not counting the time before `since_ms`.
    pub(super) fn check(&self, member: usize, since_ms: u64, bound_ms: u64) -> Result<(), String> {
        let Cycles { pending_ms, last_error, .. } = &self.cycles.lock()[member];
        match pending_ms.map(|ms| ms.max(since_ms)).filter(|ms| now_ms() > ms + bound_ms) {
            Some(ms) => {
                Err(format!("member {member} has not served for {bound_ms} ms since {ms}: {last_error}"))
            }
            None => Ok(()),
        }
    }

    /// Whether `member` has completed a cycle that began at `since_ms` or later.
    pub(super) fn has_served_since(&self, member: usize, since_ms: u64) -> bool {
        self.cycles.lock()[member].served_ms >= Some(since_ms)
    }

    pub(super) fn set_quiet(&self, is_quiet: bool) {
        let pace = if is_quiet { Pace::Quiet } else { Pace::Busy };
        self.pace.send_if_modified(|old| std::mem::replace(old, pace) != pace);
    }

    pub(super) fn order(&self, order: Order) {
        self.orders.send_modify(|orders| orders.push_back(order));
    }

    /// Whether the administrator has finished all orders.
    pub(super) fn is_idle(&self) -> bool {
        self.orders.borrow().is_empty()
    }

    /// Number of leadership transfers that have succeeded.
    pub(super) fn transfers(&self) -> u64 {
        self.transfers.load(Relaxed)
    }

    /// Ends the load. The [`Probes::verdict`] follows.
    pub(super) fn finish(&self) {
        self.pace.send_replace(Pace::Over);
    }

    /// Whether every member has all keys, once that is known.
    pub(super) fn verdict(&self) -> Option<Result<(), String>> {
        self.verdict.lock().take()
    }

    pub(super) async fn run(self: Arc<Self>) {
        let members = self.cycles.lock().len();
        tokio::spawn(Arc::clone(&self).administer());
        join_all((0..members).map(|member| self.repeat(member))).await;
        let verdicts = join_all((0..members).map(|member| self.verify(member))).await;
        *self.verdict.lock() = Some(verdicts.into_iter().collect());
    }

    /// A fault may well make a transfer or an addition fail, so neither is retried.
    async fn administer(self: Arc<Self>) {
        let (mut orders, peer_url) = (self.orders.subscribe(), peer_url(ABSENT_HOST));
        loop {
            let order = orders.wait_for(|orders| !orders.is_empty()).await.expect("`self` has the sender")[0];
            match order {
                Order::MoveLeader { leader, to } => {
                    let moved = timeout(TIMEOUT, self.access.client(leader + 1).move_leader(to)).await;
                    self.transfers.fetch_add(matches!(moved, Ok(Ok(()))).into(), Relaxed);
                }
                Order::AddLearner { leader } => {
                    let add = MemberRequest::Add { peer_url: peer_url.clone(), is_learner: true };
                    let _ = timeout(TIMEOUT, self.access.client(leader + 1).members(&add)).await;
                }
                Order::RemoveLearner => self.remove(&peer_url).await,
            }
            self.orders.send_modify(|orders| _ = orders.pop_front());
        }
    }

    /// Retries until no member has `peer_url`.
    async fn remove(&self, peer_url: &String) {
        let mut client = self.access.client(1);
        loop {
            if let Ok(cluster) = client.members(&MemberRequest::List).await {
                let Some(member) = cluster.members.iter().find(|it| it.peer_urls.contains(peer_url)) else {
                    return;
                };
                // The next list shows the outcome.
                let _ = client.members(&MemberRequest::Remove { id: member.id }).await;
            }
            sleep(PAUSE).await;
        }
    }

    async fn repeat(&self, member: usize) {
        let client = self.access.client(member + 1);
        while *self.pace.borrow() != Pace::Over {
            let (began_ms, number) = (now_ms(), self.cycles.lock()[member].completed);
            self.cycles.lock()[member].pending_ms = Some(began_ms);
            let put = |prefix, kind, len| Put {
                key: key(prefix, member, number, kind),
                value: vec![b'v'; len].into(),
                ..Put::default()
            };
            let mut requests = Vec::from_iter(PREFIXES.map(|it| Request::Put(put(it, "put", VALUE_BYTES))));
            let success = PREFIXES.map(|it| TxnOp::Put(put(it, "txn", 1))).into();
            requests.push(Request::Txn(Txn { success, ..Txn::default() }));
            let client = &client;
            join_all((0..).zip(&requests).map(|(place, request)| async move {
                sleep(PAUSE * place).await;
                self.send(member, client, request).await
            }))
            .await;
            let read =
                Request::Range(Range { key: key(PREFIXES[0], member, number, "put"), ..Range::default() });
            let revision = self.send(member, client, &read).await.revision();
            if (number + member as u64).is_multiple_of(4) {
                self.send(member, client, &Request::Compact { revision, physical: false }).await;
            }
            self.cycles.lock()[member] =
                Cycles { completed: number + 1, served_ms: Some(began_ms), ..Cycles::default() };
            self.pause(true).await;
        }
    }

    /// Sends `request` until it succeeds. A compaction succeeds if another has overtaken it.
    async fn send(&self, member: usize, client: &Client, request: &Request) -> Answer {
        let first_ms = now_ms();
        loop {
            let began_ms = now_ms();
            let error = match timeout(Duration::from_millis(ATTEMPT_MS), client.clone().ask(request)).await {
                Ok(Ok(answer)) => return answer,
                Ok(Err(error)) => match request {
                    Request::Compact { revision, .. } if error == refuse::compacted() => {
                        return Answer::Compact { revision: *revision };
                    }
                    _ => error.text,
                },
                Err(_) => "no response".to_owned(),
            };
            let request = format!("{request:?}");
            let more = if request.len() > 80 { "..." } else { "" };
            self.cycles.lock()[member].last_error = format!("{request:.80}{more} at {began_ms} ms: {error}");
            // Only the client of a faulty member fails for so long.
            self.pause(Duration::from_millis(now_ms() - first_ms) > QUIET_PAUSE).await;
        }
    }

    /// Pauses briefly, or for longer if the world is quiet and the client `may_rest`.
    async fn pause(&self, may_rest: bool) {
        sleep(PAUSE).await;
        if may_rest {
            // Either way the client goes on.
            let _ = timeout(QUIET_PAUSE, self.pace.subscribe().wait_for(|pace| *pace != Pace::Quiet)).await;
        }
    }

    /// Checks that `member` has the keys of each put and transaction.
    async fn verify(&self, member: usize) -> Result<(), String> {
        let client = self.access.client(member + 1);
        let want: u64 = self.cycles.lock().iter().map(|cycles| 2 * cycles.completed).sum();
        for prefix in PREFIXES {
            let [key, range_end] = ["/", "0"].map(|end| Bytes::from(format!("{prefix}cycle{end}")));
            let request = Request::Range(Range { key, range_end, keys_only: true, ..Range::default() });
            match self.send(member, &client, &request).await {
                Answer::Range(found) if found.kvs.len() as u64 == want => {}
                other => {
                    return Err(format!("member {member} should have {want} keys in {prefix}: {other:?}"));
                }
            }
        }
        Ok(())
    }
}

fn key(prefix: &str, member: usize, cycle: u64, kind: &str) -> Bytes {
    format!("{prefix}cycle/{member}/{cycle}/{kind}").into()
}
