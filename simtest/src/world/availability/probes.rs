//! The clients of `rounds`. One stays at each member, and repeats a CYCLE of requests that needs every raft
//! group: puts, a cross-group transaction, a linearizable read and a compaction. Each request is retried until
//! it succeeds.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::layout::PREFIXES;
use crate::client::Client;
use crate::model::refuse;
use crate::op::{Answer, Put, Range, Request, Txn, TxnOp};
use crate::world::Access;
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
    /// A requested transfer: the leader, counted from 0, and its successor's ID.
    transfer: (Mutex<(usize, u64)>, Notify),
    verdict: Mutex<Option<Result<(), String>>>,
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
            transfer: Default::default(),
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

    pub(super) fn move_leader(&self, leader: usize, to: u64) {
        *self.transfer.0.lock() = (leader, to);
        self.transfer.1.notify_one();
    }

    /// Ends the load. The [`Probes::verdict`] follows.
    pub(super) fn finish(&self) {
        self.pace.send_replace(Pace::Over);
    }

    /// Whether every member has every acknowledged write, once that is known.
    pub(super) fn verdict(&self) -> Option<Result<(), String>> {
        self.verdict.lock().take()
    }

    pub(super) async fn run(self: Arc<Self>) {
        let members = self.cycles.lock().len();
        tokio::spawn(Arc::clone(&self).transfer());
        join_all((0..members).map(|member| self.repeat(member))).await;
        let verdicts = join_all((0..members).map(|member| self.verify(member))).await;
        *self.verdict.lock() = Some(verdicts.into_iter().collect());
    }

    async fn transfer(self: Arc<Self>) {
        loop {
            self.transfer.1.notified().await;
            let (leader, to) = *self.transfer.0.lock();
            // A fault may well make it fail.
            let _ = timeout(QUIET_PAUSE / 6, self.access.client(leader + 1).move_leader(to)).await;
        }
    }

    async fn repeat(&self, member: usize) {
        let client = self.access.client(member + 1);
        while *self.pace.borrow() != Pace::Over {
            let (began_ms, number) = (now_ms(), self.cycles.lock()[member].completed);
            self.cycles.lock()[member].pending_ms = Some(began_ms);
            let put = |key| Put { key, value: vec![b'v'; VALUE_BYTES].into(), ..Put::default() };
            let mut requests = Vec::from_iter(PREFIXES.map(|it| Request::Put(put(key(it, member, number)))));
            let success =
                PREFIXES.map(|prefix| TxnOp::Put(put(format!("{prefix}txn/{member}").into()))).into();
            requests.push(Request::Txn(Txn { success, ..Txn::default() }));
            let client = &client;
            join_all((0..).zip(&requests).map(|(place, request)| async move {
                sleep(PAUSE * place).await;
                self.send(member, client, request).await
            }))
            .await;
            let read = Request::Range(Range { key: key(PREFIXES[0], member, number), ..Range::default() });
            let revision = self.send(member, client, &read).await.revision();
            if number % 4 == member as u64 {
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
            self.cycles.lock()[member].last_error = format!("{request:.80} at {began_ms}: {error}");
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

    /// Checks that `member` has the key of each put.
    async fn verify(&self, member: usize) -> Result<(), String> {
        let client = self.access.client(member + 1);
        let want: u64 = self.cycles.lock().iter().map(|cycles| cycles.completed).sum();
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

fn key(prefix: &str, member: usize, cycle: u64) -> Bytes {
    format!("{prefix}cycle/{member}/{cycle}").into()
}
