//! A connection to any working member of a cluster, for commands that run for a long time.
//!
//! It gives each request a time limit and dials all endpoints side by side, so a frozen
//! member costs seconds. A member counts as working once it has served a linearizable read: it follows a
//! quorum, and has every earlier write. A member with another history (`continuity`) is a permanent error.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::select_all;
use parking_lot::Mutex;
use prometheus::IntCounter;
use tokio::time::{Instant, sleep};

use super::continuity::Continuity;
use super::{Client, ClientError, ClientOptions, Result, pb};

/// The time limit of an ordinary request. It is above etcd's own, so that the server's error comes first.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between starting to dial one endpoint and the next, and the pause before a retry.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a command that an operator waits for retries a request.
const COMMAND_RETRY_FOR: Duration = Duration::from_secs(60);
/// The shortest time between two log lines about one cluster.
const LOG_EVERY: Duration = Duration::from_secs(5);

/// A client of one cluster that turns to another endpoint after a failure.
#[derive(Debug)]
pub struct Failover {
    cluster: Arc<Cluster>,
    client: Mutex<Option<Client>>,
    /// The caller's connection, until its history has been checked.
    unchecked: Mutex<Option<Client>>,
}

/// State shared by the connections to one cluster.
#[derive(Debug)]
struct Cluster {
    options: ClientOptions,
    /// The cluster's name in log lines.
    name: &'static str,
    /// How long a request is retried after its first failure; `None` is for ever.
    retry_for: Option<Duration>,
    errors: Option<IntCounter>,
    /// Index of the endpoint that is dialed first.
    preferred: AtomicUsize,
    logged_at: Mutex<Option<Instant>>,
    continuity: Continuity,
}

impl Failover {
    /// Creates a client that connects on its first request. `errors` counts the failures that are retried.
    pub fn new(
        options: &ClientOptions,
        name: &'static str,
        retry_for: Option<Duration>,
        errors: Option<IntCounter>,
    ) -> Failover {
        let (options, preferred, logged_at) = (options.clone(), AtomicUsize::new(0), Mutex::new(None));
        let continuity = Continuity::default();
        let cluster =
            Arc::new(Cluster { options, name, retry_for, errors, preferred, logged_at, continuity });
        Failover { cluster, client: Mutex::new(None), unchecked: Mutex::new(None) }
    }

    /// Creates a client for a command that an operator waits for. It begins with the connection of `client`.
    pub fn starting_with(client: &Client) -> Failover {
        let failover = Failover::new(&client.options, "cluster", Some(COMMAND_RETRY_FOR), None);
        Failover { unchecked: Mutex::new(Some(client.clone())), ..failover }
    }

    /// Another connection to the same cluster, whose requests do not queue behind those of this one.
    pub fn fork(&self) -> Failover {
        Failover { cluster: Arc::clone(&self.cluster), client: Mutex::new(None), unchecked: Mutex::new(None) }
    }

    /// The history that each new connection to this cluster must have.
    pub fn continuity(&self) -> &Continuity {
        &self.cluster.continuity
    }

    /// The current revision, by a linearizable read.
    pub async fn revision(&self) -> Result<i64> {
        self.call(async |client| client.revision().await).await
    }

    /// Reads keys, by [`Failover::call`].
    pub async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse> {
        self.call(async |client| Ok(client.kv().range(request.clone()).await?.into_inner())).await
    }

    /// The hash of the history up to `revision`; 0 is the newest.
    pub async fn hash_kv(&self, revision: i64) -> Result<pb::HashKvResponse> {
        let hashed = self.call_untimed(async |client| {
            // The member may not have applied it yet.
            client.revision().await?;
            Ok(client.maintenance().hash_kv(pb::HashKvRequest { revision }).await?.into_inner())
        });
        hashed.await
    }

    /// Runs `request`, which must be safe to repeat, with [`REQUEST_TIMEOUT`] for each attempt.
    pub async fn call<T>(&self, mut request: impl AsyncFnMut(Client) -> Result<T>) -> Result<T> {
        self.call_untimed(async |client| within(REQUEST_TIMEOUT, request(client)).await).await
    }

    /// Runs and retries `request` without a timeout, for a request whose duration grows with the store. It
    /// must be safe to repeat. HTTP/2 pings detect a dead connection.
    pub async fn call_untimed<T>(&self, mut request: impl AsyncFnMut(Client) -> Result<T>) -> Result<T> {
        let mut failed_at = None;
        loop {
            match request(self.client().await?).await {
                Ok(response) => return Ok(response),
                Err(error) if self.is_exhausted(*failed_at.get_or_insert_with(Instant::now)) => {
                    return Err(error);
                }
                Err(error) => self.recover(error).await?,
            }
        }
    }

    /// The current connection, or a new one. Report its failures to [`Failover::recover`].
    pub async fn client(&self) -> Result<Client> {
        if let Some(client) = self.client.lock().clone() {
            return Ok(client);
        }
        let unchecked = self.unchecked.lock().clone();
        if let Some(client) = unchecked {
            let checked = within(REQUEST_TIMEOUT, self.continuity().check(&client)).await;
            *self.unchecked.lock() = None;
            match checked {
                Ok(()) => return Ok(self.client.lock().insert(client).clone()),
                Err(error) if error.is_retryable() => self.leave(&client, &error),
                Err(error) => return Err(error),
            }
        }
        let count = self.cluster.options.endpoints.len();
        if count == 0 {
            return Client::connect(&self.cluster.options).await;
        }
        let preferred = self.cluster.preferred.load(Ordering::Relaxed);
        let attempts = (0..count).map(|rank| Box::pin(self.dial((preferred + rank) % count, rank)));
        let client = select_all(attempts).await.0?;
        *self.client.lock() = Some(client.clone());
        Ok(client)
    }

    /// Handles a failed request. If `error` is transient, drops the connection and pauses, so that the caller
    /// can retry.
    ///
    /// # Errors
    /// `error` itself, if it is permanent.
    pub async fn recover(&self, error: ClientError) -> Result<()> {
        // Authentication was enabled after this connection was made.
        let needs_login = self.cluster.options.user.is_some() && error.has_message("user name is empty");
        if !self.is_temporary(&error) && !needs_login {
            return Err(error);
        }
        let failed = self.client.lock().take();
        if let Some(failed) = failed {
            self.leave(&failed, &error);
        }
        sleep(PAUSE).await;
        Ok(())
    }

    /// Dials the endpoint at `index` until it serves a linearizable read, fails permanently or runs out of
    /// retry time. Starts after `rank` times `PAUSE`.
    async fn dial(&self, index: usize, rank: usize) -> Result<Client> {
        let endpoint = &self.cluster.options.endpoints[index];
        let options = self.cluster.options.only(endpoint);
        sleep(PAUSE.saturating_mul(rank.try_into().unwrap_or(u32::MAX))).await;
        let started = Instant::now();
        loop {
            let attempt = async {
                let client = Client::connect(&options).await?;
                self.continuity().check(&client).await.map(|()| client)
            };
            match within(2 * REQUEST_TIMEOUT, attempt).await {
                Ok(client) => {
                    self.cluster.preferred.store(index, Ordering::Relaxed);
                    return Ok(client);
                }
                Err(error) if !self.is_temporary(&error) || self.is_exhausted(started) => return Err(error),
                Err(error) => self.report(endpoint, &error),
            }
            sleep(PAUSE).await;
        }
    }

    /// Prefers the endpoint after that of `failed` from now on.
    fn leave(&self, failed: &Client, error: &ClientError) {
        let index = self.cluster.options.endpoints.iter().position(|endpoint| endpoint == failed.endpoint());
        self.cluster.preferred.store(index.map_or(0, |index| index + 1), Ordering::Relaxed);
        self.report(failed.endpoint(), error);
    }

    /// Whether a retry may succeed: later, or on another member. A client that retries for ever also waits for an
    /// operator to free space.
    fn is_temporary(&self, error: &ClientError) -> bool {
        let waits_for_space =
            self.cluster.retry_for.is_none() && error.has_message("database space exceeded");
        error.is_retryable() || error.is_from_learner() || waits_for_space
    }

    fn is_exhausted(&self, failed_at: Instant) -> bool {
        self.cluster.retry_for.is_some_and(|limit| failed_at.elapsed() >= limit)
    }

    fn report(&self, endpoint: &str, error: &ClientError) {
        self.cluster.errors.iter().for_each(IntCounter::inc);
        let mut logged_at = self.cluster.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            *logged_at = Some(Instant::now());
            tracing::warn!(cluster = self.cluster.name, endpoint, %error, "request failed; retrying");
        }
    }
}

/// Fails `request` with a transient error once `limit` has passed.
pub async fn within<T, E: Into<ClientError>>(
    limit: Duration,
    request: impl Future<Output = std::result::Result<T, E>>,
) -> Result<T> {
    match tokio::time::timeout(limit, request).await {
        Ok(response) => response.map_err(Into::into),
        Err(_) => Err(tonic::Status::deadline_exceeded(format!("no response within {limit:?}")).into()),
    }
}
