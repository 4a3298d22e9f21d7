//! Runs one drain from the command line, until the node is empty or the drain is blocked or undone.
//!
//! All state is stored on the Node, so running the command again resumes an interrupted drain.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kube::Client;
use tokio::time::Instant;

use crate::drain::{Action, Lock, Order, Phase, Progress, Refusals, Step, step_after};
use crate::error::Error;
use crate::hands::{Answer, carry_out};
use crate::source::server;

/// Minimum interval between reads of the node's pods.
const PAUSE: Duration = Duration::from_secs(1);

/// A progress event of a running drain.
#[derive(Debug)]
pub enum News<'a> {
    /// The next step, including the pods that are blocked.
    Step(&'a Step),
    /// The outcome of one of the step's actions.
    Answer(&'a Action, &'a Answer),
    /// The cluster could not be read; it is tried again.
    Unreachable(&'a Error),
}

/// Drains a node. `begun` is the current time; later times are measured from it.
///
/// Returns when the node is empty, when its pods can never be evicted, or when the drain was rolled back. The
/// last step shows which.
///
/// # Errors
/// If the first read of the cluster fails. Later failures are retried.
pub async fn drain(
    client: &Client,
    order: &Order,
    begun: Timestamp,
    mut tell: impl FnMut(News<'_>),
) -> Result<Step, Error> {
    let start = Instant::now();
    let mut progress = Progress { phase: Phase::Admitted, ..Progress::default() };
    let mut refusals = Refusals::default();
    let mut has_read = false;
    loop {
        let cluster = match server::read_around(client, &order.node).await {
            Ok(read) => read,
            Err(error) if has_read => {
                tell(News::Unreachable(&error));
                tokio::time::sleep(PAUSE * 5).await;
                continue;
            }
            Err(error) => return Err(error),
        };
        has_read = true;
        let passed = SignedDuration::try_from(start.elapsed()).unwrap_or(SignedDuration::MAX);
        let now = begun + passed;
        let step = step_after(order, progress, &cluster, &refusals, now);
        progress = step.progress;
        tell(News::Step(&step));
        if let Some(node) = cluster.nodes.first() {
            for action in &step.actions {
                let answer = carry_out(client, node, action).await;
                if let Answer::Refused(message) | Answer::Denied(message) | Answer::Failed(message) = &answer
                {
                    refusals.record(action, message, now);
                }
                tell(News::Answer(action, &answer));
            }
        }
        // No controller will admit this drain again or wait for a replacement node.
        if !progress.phase.is_running() || matches!(progress.phase, Phase::Drained | Phase::Settling) {
            return Ok(step);
        }
        let wait =
            step.look_again.map(|at| at.duration_since(now)).and_then(|wait| Duration::try_from(wait).ok());
        tokio::time::sleep(wait.unwrap_or(PAUSE).max(PAUSE)).await;
    }
}

/// Removes a node's drain lock, regardless of its holder. Returns `false` if there was none.
///
/// # Errors
/// If the node cannot be read or unlocked.
pub async fn undrain(client: &Client, name: &str) -> Result<bool, Error> {
    let refused = |reason| Error::Server { what: format!("unlock node {name}"), reason };
    loop {
        let cluster = server::read_around(client, name).await?;
        let Some(node) = cluster.nodes.first() else {
            return Err(refused("there is no such node".to_owned()));
        };
        let lock = Lock::on(node).map_err(|text| refused(format!("its lock cannot be read: {text}")))?;
        let Some(lock) = lock else {
            return Ok(false);
        };
        match carry_out(client, node, &Action::Unlock(Lock { since: Timestamp::now(), ..lock })).await {
            Answer::Accepted => return Ok(true),
            // Retry: the kubelet updates its node constantly, so conflicts are common.
            Answer::Refused(_) => tokio::time::sleep(PAUSE).await,
            Answer::Denied(reason) | Answer::Failed(reason) => return Err(refused(reason)),
            Answer::Gone => return Err(refused("it is gone".to_owned())),
        }
    }
}
