//! Sends a request to one member of a cluster, with failover, timeouts and login. Transactions are built on
//! top of this module.
//!
//! INVARIANT: a write is sent again only if every earlier attempt is known to have had no effect.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use keelson_proto::etcdserverpb::{
    AuthenticateRequest, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use keelson_proto::rpc::etcdserverpb::auth_client::AuthClient;
use keelson_proto::rpc::etcdserverpb::kv_client::KvClient;
use rand::Rng as _;
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Request, Response, Status};

use crate::delivery::{Delivery, Gated};
use crate::error::{Error, had_no_effect, is_from_transport, is_transient, needs_login, root_cause};
use crate::member::{Link, Member, Token};

/// Longest pause before the first retry. The limit doubles with each further retry, up to `DOUBLINGS_MAX`
/// times.
const PAUSE: Duration = Duration::from_millis(4);
const DOUBLINGS_MAX: u32 = 6;

/// A cancelled request causes a failover if the member has been silent for this long. Otherwise a caller
/// whose own timeout is shorter than the request timeout would never fail over.
const CANCELLED_SILENCE_MAX: Duration = Duration::from_millis(250);

/// The kind of a request, which determines the failures after which it is retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Write,
    /// A read that gives up as soon as no endpoint can be reached, so that a wrong address or certificate is
    /// reported at once.
    Probe,
}

/// A request of the KV service.
pub(crate) trait Call: Clone {
    type Response;

    fn call(
        kv: KvClient<Gated>,
        request: Request<Self>,
    ) -> impl Future<Output = tonic::Result<Response<Self::Response>>> + Send;
}

impl Call for RangeRequest {
    type Response = RangeResponse;

    async fn call(mut kv: KvClient<Gated>, request: Request<Self>) -> tonic::Result<Response<RangeResponse>> {
        kv.range(request).await
    }
}

impl Call for TxnRequest {
    type Response = TxnResponse;

    async fn call(mut kv: KvClient<Gated>, request: Request<Self>) -> tonic::Result<Response<TxnResponse>> {
        kv.txn(request).await
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// The timeout of one attempt.
    pub(crate) request: Duration,
    /// Time limit for retries, measured from the first attempt. No new round over the members starts after
    /// it.
    pub(crate) retry: Duration,
}

/// Hides a password or a private key from `Debug`.
#[derive(Clone)]
pub(crate) struct Secret<T>(pub(crate) T);

impl<T> std::fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("<redacted>")
    }
}

#[derive(Debug)]
pub(crate) struct Cluster {
    /// The cluster's endpoints. Never empty.
    members: Vec<Member>,
    /// Index of the member that requests try first.
    current: AtomicUsize,
    login: Option<Secret<AuthenticateRequest>>,
    /// `None` for the user's own channel, on which each request is sent once.
    timeouts: Option<Timeouts>,
}

impl Cluster {
    pub(crate) fn new(
        members: Vec<Member>,
        login: Option<Secret<AuthenticateRequest>>,
        timeouts: Option<Timeouts>,
    ) -> Cluster {
        Cluster { members, current: AtomicUsize::new(0), login, timeouts }
    }

    /// Sends a request, unless the `deadline` passes first. A `token` replaces the login.
    pub(crate) async fn send<C: Call>(
        &self,
        kind: Kind,
        message: C,
        token: &Token,
        deadline: Option<Instant>,
    ) -> Result<C::Response, Error> {
        let mut outgoing = Outgoing { kind, message, delivery: None };
        let result = within(deadline, self.fail_over(&mut outgoing, token)).await;
        result.unwrap_or_else(|status| {
            let may_be_sent = outgoing.delivery.is_some_and(|delivery| !delivery.withdraw());
            Err(if may_be_sent { Error::Unknown(status) } else { Error::Refused(status) })
        })
    }

    /// Sends the request to each member in turn, until it succeeds or fails with an error that is not
    /// retried. Gives up after a round over the members if the retry timeout has passed, or if the request is
    /// a probe and all its failures were transport errors.
    async fn fail_over<C: Call>(
        &self,
        outgoing: &mut Outgoing<C>,
        token: &Token,
    ) -> Result<C::Response, Error> {
        let Some(timeouts) = self.timeouts else {
            return self.attempt(&self.members[0].link(Duration::MAX), outgoing, token).await;
        };
        let (start, count, mut rounds) = (Instant::now(), self.members.len(), 0);
        loop {
            let first = self.current.load(Ordering::Relaxed);
            let mut failures = BTreeMap::new();
            for index in (first..count).chain(0..first) {
                let member = &self.members[index];
                let link = member.link(timeouts.request);
                let mut pending = Pending { cluster: self, index, link: &link, since: Some(Instant::now()) };
                let result = self.attempt_logged_in(member, &link, outgoing, token).await;
                pending.since = None;
                match &result {
                    Err(Error::Refused(status) | Error::Unknown(status)) if is_transient(status) => {}
                    _ => return result,
                }
                self.leave(index);
                let Err(Error::Refused(status)) = result else { return result };
                failures.insert(member.endpoint(), status);
            }
            if start.elapsed() >= timeouts.retry
                || outgoing.kind == Kind::Probe && failures.values().all(is_from_transport)
            {
                let causes: Vec<_> = failures
                    .iter()
                    .map(|(endpoint, status)| format!("{endpoint}: {}", root_cause(status)))
                    .collect();
                return Err(
                    Status::unavailable(format!("no endpoint is available: {}", causes.join("; "))).into()
                );
            }
            back_off(&mut rounds).await;
        }
    }

    /// Sends the request with the member's token, and once more with a new token if that is rejected.
    async fn attempt_logged_in<C: Call>(
        &self,
        member: &Member,
        link: &Link,
        outgoing: &mut Outgoing<C>,
        token: &Token,
    ) -> Result<C::Response, Error> {
        let (Some(Secret(login)), None) = (&self.login, token) else {
            return self.attempt(link, outgoing, token).await;
        };
        let mut rejected = None;
        for _ in 0..2 {
            let token = self.timed(link, self.token(member, link, login, rejected)).await?;
            match self.attempt(link, outgoing, &token).await {
                Err(Error::Refused(status)) if needs_login(&status) => rejected = Some(token),
                // Authentication was enabled since the login, and the member took the client certificate for
                // the user.
                Err(Error::Refused(status)) if token.is_none() && status.code() == Code::PermissionDenied => {
                    rejected = Some(token)
                }
                result => return result,
            }
        }
        // Transient: any change of users or roles can outdate a token.
        Err(Status::unavailable("the member rejected a token that it had just issued").into())
    }

    /// Returns the member's token. Logs in if none is cached, or the cached one is `rejected`.
    async fn token(
        &self,
        member: &Member,
        link: &Link,
        login: &AuthenticateRequest,
        rejected: Option<Token>,
    ) -> tonic::Result<Token> {
        let mut cached = member.token.lock().await;
        if *cached != rejected
            && let Some(token) = &*cached
        {
            return Ok(token.clone());
        }
        let token =
            match AuthClient::new(link.channel.clone()).authenticate(self.request(login.clone())).await {
                Ok(response) => {
                    let mut token =
                        AsciiMetadataValue::try_from(response.into_inner().token).map_err(|_| {
                            Status::internal("the member issued a token that is not a valid header value")
                        })?;
                    token.set_sensitive(true);
                    Some(token)
                }
                Err(status) if status.message() == "etcdserver: authentication is not enabled" => None,
                Err(status) => return Err(status),
            };
        Ok(cached.insert(token).clone())
    }

    /// Sends the request once.
    async fn attempt<C: Call>(
        &self,
        link: &Link,
        outgoing: &mut Outgoing<C>,
        token: &Token,
    ) -> Result<C::Response, Error> {
        let mut request = self.request(outgoing.message.clone());
        if let Some(token) = token {
            request.metadata_mut().insert("token", token.clone());
        }
        outgoing.delivery = (outgoing.kind == Kind::Write).then(Delivery::default);
        // The server limits the size of its responses.
        let kv = KvClient::new(link.gated(outgoing.delivery.clone())).max_decoding_message_size(usize::MAX);
        let call = async {
            let result = C::call(kv, request).await;
            link.record_response();
            result
        };
        let result = self.timed(link, call).await;
        let may_be_sent = outgoing.delivery.take().is_some_and(|delivery| !delivery.withdraw());
        match result {
            Ok(response) => Ok(response.into_inner()),
            Err(status) if may_be_sent && !had_no_effect(&status) => Err(Error::Unknown(status)),
            Err(status) if status.message().contains("required revision has been compacted") => {
                Err(Error::Expired)
            }
            Err(status) => Err(Error::Refused(status)),
        }
    }

    /// Fails over from the member at `index` to the next member, unless a concurrent request has already done
    /// so.
    fn leave(&self, index: usize) {
        let next = (index + 1) % self.members.len();
        let _ = self.current.compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if self.timeouts.is_some() {
            // A member without a leader then rejects the request at once, instead of timing out with an
            // unknown outcome.
            request.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));
        }
        request
    }

    async fn timed<T>(&self, link: &Link, call: impl Future<Output = tonic::Result<T>>) -> tonic::Result<T> {
        let Some(Timeouts { request, .. }) = self.timeouts else { return call.await };
        let start = Instant::now();
        tokio::time::timeout(request, call).await.map_err(|_| {
            link.record_silence(start);
            Status::deadline_exceeded(format!("no response within {request:?}"))
        })?
    }
}

/// The state of a request that is kept across its attempts.
struct Outgoing<C> {
    kind: Kind,
    message: C,
    /// Tracks whether the attempt in flight was handed to the connection. Set only for writes.
    delivery: Option<Delivery>,
}

/// A drop guard for an attempt. If the attempt is cancelled, it records the member's silence, and may fail
/// over.
struct Pending<'a> {
    cluster: &'a Cluster,
    index: usize,
    link: &'a Link,
    /// When the attempt began; `None` once it has ended.
    since: Option<Instant>,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let Some(since) = self.since else { return };
        self.link.record_silence(since);
        if self.link.is_silent_for(CANCELLED_SILENCE_MAX) {
            self.cluster.leave(self.index);
        }
    }
}

/// Runs `future` until `deadline`. If the deadline has already passed, the future is never polled.
pub(crate) async fn within<T>(
    deadline: Option<Instant>,
    future: impl Future<Output = T>,
) -> tonic::Result<T> {
    let Some(deadline) = deadline else { return Ok(future.await) };
    let exceeded = || Status::deadline_exceeded("the transaction's deadline has passed");
    if deadline <= Instant::now() {
        return Err(exceeded());
    }
    tokio::time::timeout_at(deadline, future).await.map_err(|_| exceeded())
}

/// Sleeps for a random time whose limit doubles with `retries`, and increments `retries` up to
/// `DOUBLINGS_MAX`.
#[expect(clippy::disallowed_methods, reason = "competing clients must wait for different times")]
pub(crate) async fn back_off(retries: &mut u32) {
    let pause = rand::rng().random_range(Duration::ZERO..=PAUSE * 2u32.pow(*retries));
    *retries = DOUBLINGS_MAX.min(*retries + 1);
    tokio::time::sleep(pause).await;
}
