//! Chooses the endpoint to connect to. Every subcommand follows this rule:
//!
//! 1. The first voter that has a leader, and accepts the login.
//! 2. Otherwise the first voter without a leader: it still serves backups and local reads.
//! 3. Otherwise the first member that accepts connections but reports no status.
//!
//! A learner is never chosen, since it rejects nearly every request. A single endpoint is used as it is.
//!
//! An endpoint that has not responded within [`HEAD_START`] may be stalled, so the next one is tried beside it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use sorted::VecMap;

use super::{Client, ClientError, ClientOptions, Connection, Result, STATUS_TIMEOUT};
use crate::protocol::pb::etcdserverpb::{StatusRequest, StatusResponse};

/// How long an endpoint is tried alone. It allows for a TLS handshake and a login over a long link.
const HEAD_START: Duration = Duration::from_secs(2);

/// How well a member can serve a command; the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    Ready,
    Leaderless,
    Unresponsive,
}

impl Rank {
    /// The rank of the member that reported `status`.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`] for a learner.
    pub fn of(endpoint: &str, status: &StatusResponse) -> Result<Rank> {
        match status {
            StatusResponse { is_learner: true, .. } => Err(learner(endpoint)),
            StatusResponse { leader: 0, .. } => Ok(Rank::Leaderless),
            _ => Ok(Rank::Ready),
        }
    }
}

/// Connects to the best endpoint of `options`, and logs in.
pub(super) async fn connect(options: &ClientOptions, dial_timeout: Duration) -> Result<Client> {
    let (tls, shared) = (options.tls()?, Arc::new(options.clone()));
    let open = async |endpoint: &String| match Connection::open(
        endpoint,
        options.has_tls(),
        tls.as_ref(),
        dial_timeout,
    )
    .await
    {
        Ok(connection) => Ok(Client { endpoint: endpoint.clone(), connection, options: Arc::clone(&shared) }),
        Err(ClientError::Unreachable(reason)) => Err(unusable(endpoint, &reason)),
        Err(error) => Err(error),
    };
    match &options.endpoints[..] {
        [] => return Err(ClientError::Options("no endpoint specified".to_owned())),
        [only] => return open(only).await?.log_in().await,
        _ => {}
    }
    let attempt = async |(position, endpoint): (usize, &String)| {
        let ranked = async {
            let client = open(endpoint).await?;
            match rank(&client).await? {
                Rank::Ready => log_in(client).await.map(|client| (Rank::Ready, client)),
                rank => Ok((rank, client)),
            }
        };
        (position, ranked.await)
    };
    let (mut untried, mut running) = (options.endpoints.iter().enumerate(), FuturesUnordered::new());
    let (mut reasons, mut fallbacks) = (VecMap::new(), VecMap::new());
    loop {
        running.extend(untried.next().map(&attempt));
        let Ok(ended) = tokio::time::timeout(HEAD_START, running.next()).await else { continue };
        match ended {
            None => break,
            Some((_, Ok((Rank::Ready, client)))) => return Ok(client),
            Some((position, Ok((rank, client)))) => _ = fallbacks.insert((rank, position), client),
            Some((position, Err(ClientError::Unreachable(reason)))) => _ = reasons.insert(position, reason),
            Some((_, Err(error))) => return Err(error),
        }
    }
    match fallbacks.into_iter().next() {
        Some((_, client)) => client.log_in().await,
        None => Err(ClientError::Unreachable(Vec::from_iter(reasons.into_values()).join("; "))),
    }
}

async fn rank(client: &Client) -> Result<Rank> {
    match tokio::time::timeout(STATUS_TIMEOUT, client.maintenance().status(StatusRequest {})).await {
        Ok(Ok(status)) => Rank::of(client.endpoint(), status.get_ref()),
        // The status needs a login, which in turn only a voter with a leader grants.
        Ok(Err(status)) if status.code() != tonic::Code::Unavailable => Ok(Rank::Ready),
        _ => Ok(Rank::Unresponsive),
    }
}

/// Logs in. The error is [`ClientError::Unreachable`] if another member may accept the login.
async fn log_in(client: Client) -> Result<Client> {
    let endpoint = client.endpoint.clone();
    client.log_in().await.map_err(|error| match error {
        _ if error.is_from_learner() => learner(&endpoint),
        _ if error.is_retryable() => unusable(&endpoint, &error.to_string()),
        _ => error,
    })
}

fn learner(endpoint: &str) -> ClientError {
    unusable(endpoint, "the member is a learner, but a voter is needed")
}

fn unusable(endpoint: &str, reason: &str) -> ClientError {
    ClientError::Unreachable(format!("{}: {reason}", endpoint.trim()))
}
