//! A client that keeps leases alive, as lock holders and service registrations do. It renews them all on one
//! stream, reconnects if that breaks, and occasionally abandons a lease, which must then expire.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use rand::Rng as _;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tonic::Code;

use crate::client::{RenewalLink, lost};
use crate::history::{Operation, Outcome, Stamp};
use crate::op::{Answer, Put, Refusal, Request};
use crate::workload::chance::{permille, value};
use crate::workload::clients::Agent;
use crate::workload::mixed;

/// Number of leases that the client holds at a time.
const LEASES: usize = 3;

/// Shortest and longest pause between two rounds of renewals.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(900));

pub(crate) struct Keeper {
    /// Only its renewals overlap in time.
    pub(crate) agent: Agent,
    pub(crate) random: StdRng,
    /// This channel closes when the other clients have ended.
    pub(crate) working: watch::Receiver<()>,
}

impl Keeper {
    /// Keeps leases alive until the other clients finish, and returns the recorded operations.
    pub(crate) async fn run(mut self) -> Vec<Operation> {
        let (mut operations, mut leases) = (Vec::new(), Vec::new());
        let mut link = None;
        let mut member = 0;
        while self.pause().await {
            if leases.len() < LEASES {
                leases.extend(self.take_one(member, &mut operations).await);
            }
            if let Some(first) = leases.first().copied()
                && !self.renew(&mut link, member, first, &mut leases, &mut operations).await
            {
                link = None;
                member = (member + 1) % self.agent.members.len();
            }
            if !leases.is_empty() && permille(&mut self.random, 60) {
                leases.swap_remove(self.random.random_range(0..leases.len()));
            }
            // An unused stream is not read, so its end would be taken for the failure of a much later
            // renewal.
            if permille(&mut self.random, 40) || leases.is_empty() {
                link = None;
            }
        }
        operations
    }

    /// Sleeps for a random time. Returns false once the other clients have finished.
    async fn pause(&mut self) -> bool {
        let pause = self.random.random_range(PAUSE.0..PAUSE.1);
        tokio::time::timeout(pause, self.working.changed()).await.is_err()
    }

    /// Grants a short lease and attaches a key. Returns `None` on failure, although the lease may then exist.
    async fn take_one(&mut self, member: usize, operations: &mut Vec<Operation>) -> Option<i64> {
        let number = self.agent.known.lock().number();
        let id = mixed::lease_id(number);
        let ttl = self.random.random_range(3..7);
        let key = Bytes::from(format!("kept/{}", self.random.random_range(0..LEASES)));
        let put = Put { key, value: value(number, 0), lease: id, ..Put::default() };
        for request in [Request::Grant { id, ttl }, Request::Put(put)] {
            let asked = self.agent.ask(member, request).await;
            self.agent.known.lock().learn(&asked.request, &asked.outcome);
            let is_answered = matches!(asked.outcome, Outcome::Answered(_));
            operations.push(asked);
            if !is_answered {
                return None;
            }
        }
        Some(id)
    }

    /// Renews `leases` on `link`, which is opened with `first` if there is none, and drops those that are
    /// gone. False if the stream broke.
    async fn renew(
        &mut self,
        link: &mut Option<RenewalLink>,
        member: usize,
        first: i64,
        leases: &mut Vec<i64>,
        operations: &mut Vec<Operation>,
    ) -> bool {
        let mut sent: VecDeque<(i64, Stamp)> =
            leases.iter().map(|id| (*id, self.agent.clock.now())).collect();
        let timeout = self.agent.options.request_timeout;
        let (client, clock) = (self.agent.client, &self.agent.clock);
        let renewal = |id, invoked, outcome| {
            let request = Request::KeepAlive { id };
            Operation { client, invoked, completed: clock.now(), request, outcome }
        };
        let renewed = async {
            let link = match link {
                Some(link) => {
                    link.send(first);
                    link
                }
                None => link.insert(self.agent.members[member].renewals(first).await?),
            };
            leases[1..].iter().for_each(|id| link.send(*id));
            while let Some((id, invoked)) = sent.front().copied() {
                let (answered, answer) = link.receive().await?;
                if answered != id {
                    return Err(lost("a renewal was answered out of its turn"));
                }
                sent.pop_front();
                operations.push(renewal(id, invoked, Outcome::Answered(answer)));
            }
            Ok(())
        };
        let failure = match tokio::time::timeout(timeout, renewed).await {
            Ok(Ok(())) => None,
            Ok(Err(refusal)) => Some(refusal),
            Err(_) => Some(Refusal {
                code: Code::DeadlineExceeded as i32,
                text: format!("no renewal within {timeout:?}"),
            }),
        };
        for (id, invoked) in sent {
            let outcome = Outcome::Unknown(failure.clone().unwrap_or_else(|| lost("no renewal came")));
            operations.push(renewal(id, invoked, outcome));
        }
        let is_gone = |id: i64| {
            let last = operations.iter().rev().find(|last| last.request == Request::KeepAlive { id });
            last.is_some_and(|last| {
                matches!(last.outcome, Outcome::Answered(Answer::KeepAlive { ttl: 0, .. }))
            })
        };
        leases.retain(|id| !is_gone(*id));
        failure.is_none()
    }
}
