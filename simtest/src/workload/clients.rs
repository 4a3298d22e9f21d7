//! A closed-loop client: it sends one request at a time and records the outcome.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::watch;
use tonic::Code;

use crate::client::{Client, WatchLink, lost};
use crate::history::{Clock, Operation, Outcome};
use crate::op::{Answer, Range, Refusal, Request, Txn, WatchRequest};
use crate::workload::knowledge::Knowledge;
use crate::workload::kubernetes::Habits;
use crate::workload::{Options, Profile, mixed};

/// Longest pause after a request that failed.
const BACK_OFF_MAX: Duration = Duration::from_millis(200);

/// One operation in this many is of a rare kind. The choice uses the operation's number instead of a random
/// draw, so it does not change the other operations of saved plans.
const RARE: u64 = 55;
/// One operation in this many is a put guarded by a compare on a hot key.
const GUARDED: u64 = 7;
/// One operation in this many requires a range to be unchanged, if the store supports that compare.
const UNCHANGED: u64 = 9;
/// The pause between two attempts of `probe_unchanged`.
const PROBE_PAUSE: Duration = Duration::from_millis(500);
/// Pause between two reads of [`keep_reading`].
const READ_PAUSE: Duration = Duration::from_millis(400);

/// The source of the seeds from which a client generates its requests.
pub(crate) enum Work {
    /// Random seeds, until the clients' shared budget of operations is used up.
    Drawn(Box<StdRng>),
    /// The seeds listed in a plan.
    Given(std::vec::IntoIter<u64>),
}

/// What each task of a run has: its connections, and the state that all share.
pub(crate) struct Agent {
    /// The client's id in the history.
    pub(crate) client: u32,
    /// One gRPC client for each channel.
    pub(crate) members: Vec<Client>,
    pub(crate) known: Arc<Mutex<Knowledge>>,
    pub(crate) clock: Clock,
    pub(crate) options: Options,
}

impl Agent {
    /// Sends `request` to `member` once, and records it.
    pub(super) async fn ask(&mut self, member: usize, request: Request) -> Operation {
        ask(&mut self.members[member], self.client, &self.clock, self.options.request_timeout, request).await
    }

    /// Opens a watch stream to `member` within the request timeout, and sends `first`.
    pub(super) async fn watch(&mut self, member: usize, first: &WatchRequest) -> Result<WatchLink, Refusal> {
        let opened = tokio::time::timeout(self.options.request_timeout, self.members[member].watch(first));
        opened.await.unwrap_or_else(|_| Err(lost("the stream did not open in time")))
    }
}

/// A client that sends the profile's requests one at a time.
pub(crate) struct Asker {
    pub(crate) agent: Agent,
    pub(crate) profile: Profile,
    pub(crate) work: Work,
}

impl Asker {
    /// Sends requests until the work or the time runs out, and returns the recorded operations.
    pub(crate) async fn run(mut self) -> Vec<Operation> {
        let mut habits = Habits::default();
        let mut operations = Vec::new();
        let mut member = self.agent.client as usize % self.agent.members.len();
        while let Some((request, mut random)) = self.next(&mut habits) {
            let operation = self.agent.ask(member, request).await;
            self.agent.known.lock().learn(&operation.request, &operation.outcome);
            habits.answered(&operation.request, &operation.outcome);
            let failed = matches!(operation.outcome, Outcome::Unknown(_));
            operations.push(operation);
            if failed {
                member = (member + 1) % self.agent.members.len();
                pause(&mut random, BACK_OFF_MAX).await;
            } else if !self.agent.known.lock().bursts.is_hurried() {
                pause(&mut random, self.agent.options.pause_max).await;
            }
        }
        operations
    }

    /// The next request, and the generator for the pause after it.
    fn next(&mut self, habits: &mut Habits) -> Option<(Request, StdRng)> {
        let mut known = self.agent.known.lock();
        if self.agent.clock.elapsed() >= known.until {
            return None;
        }
        let number = match &mut self.work {
            Work::Drawn(random) => {
                known.remaining = known.remaining.checked_sub(1)?;
                random.random()
            }
            Work::Given(numbers) => numbers.next()?,
        };
        let mut random = StdRng::seed_from_u64(number);
        if let Some(request) = known.bursts.clone().take(&mut known) {
            return Some((request, random));
        }
        let request = match self.profile {
            Profile::Mixed if number.is_multiple_of(RARE) => mixed::rare(&mut random, &mut known),
            Profile::Mixed if number.is_multiple_of(GUARDED) => {
                Request::Txn(mixed::guarded(&mut random, &mut known))
            }
            Profile::Mixed if number.is_multiple_of(UNCHANGED) && known.has_unchanged => {
                Request::Txn(mixed::if_unchanged(&mut random, &mut known))
            }
            Profile::Mixed => mixed::next(&mut random, &mut known),
            Profile::Kubernetes => habits.next(&mut random, &mut known),
        };
        Some((request, random))
    }
}

/// Probes until the store evaluates the condition that a range is unchanged. The probes are in no history:
/// etcd does not evaluate it.
pub(super) async fn probe_unchanged(mut members: Vec<Client>, known: Arc<Mutex<Knowledge>>) {
    let compare = vec![mixed::unchanged(mixed::plain_key(0), Bytes::new(), i64::MAX - 1)];
    let probe = Request::Txn(Txn { compare, ..Txn::default() });
    for at in (0..members.len()).cycle() {
        let response = tokio::time::timeout(PROBE_PAUSE, members[at].ask(&probe)).await;
        if matches!(response, Ok(Ok(Answer::Txn(txn))) if txn.succeeded) {
            known.lock().has_unchanged = true;
            return;
        }
        tokio::time::sleep(PROBE_PAUSE).await;
    }
}

/// Sends linearizable reads to one member until `working` is closed. The other clients block on their first
/// write at an isolated leader, and then leave it, so they seldom read there after a new leader has
/// committed.
pub(super) async fn keep_reading(
    mut member: Client,
    client: u32,
    clock: Clock,
    timeout: Duration,
    mut working: watch::Receiver<()>,
) -> Vec<Operation> {
    let read = Request::Range(Range { key: mixed::plain_key(0), ..Range::default() });
    let mut operations = Vec::new();
    while tokio::time::timeout(READ_PAUSE, working.changed()).await.is_err() {
        operations.push(ask(&mut member, client, &clock, timeout, read.clone()).await);
    }
    operations
}

async fn pause(random: &mut StdRng, most: Duration) {
    if !most.is_zero() {
        tokio::time::sleep(random.random_range(Duration::ZERO..=most)).await;
    }
}

/// Sends `request` once and records it. After `timeout` its outcome is unknown.
pub(crate) async fn ask(
    member: &mut Client,
    client: u32,
    clock: &Clock,
    timeout: Duration,
    request: Request,
) -> Operation {
    let invoked = clock.now();
    let outcome = match tokio::time::timeout(timeout, member.ask(&request)).await {
        Ok(Ok(answer)) => Outcome::Answered(answer),
        Ok(Err(refusal)) if refusal.is_answer() => Outcome::Refused(refusal),
        Ok(Err(refusal)) => Outcome::Unknown(refusal),
        Err(_) => Outcome::Unknown(Refusal {
            code: Code::DeadlineExceeded as i32,
            text: format!("no answer within {timeout:?}"),
        }),
    };
    Operation { client, invoked, completed: clock.now(), request, outcome }
}
