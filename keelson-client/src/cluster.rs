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
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::error::{Error, had_no_effect, is_from_transport, is_transient, needs_login, root_cause};

/// Longest pause before the first retry. It doubles with each further one, up to `DOUBLINGS_MAX` times.
const PAUSE: Duration = Duration::from_millis(4);
const DOUBLINGS_MAX: u32 = 6;

/// `None` without authentication.
pub(crate) type Token = Option<AsciiMetadataValue>;

/// The kind of a request, which determines the failures after which it is retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Write,
    /// A read that gives up as soon as no endpoint can be reached, so that a wrong address or certificate is reported at once.
    Probe,
}

/// A request of the KV service.
pub(crate) trait Call: Clone {
    type Response;

    fn call(
        kv: KvClient<Channel>,
        request: Request<Self>,
    ) -> impl Future<Output = tonic::Result<Response<Self::Response>>> + Send;
}

impl Call for RangeRequest {
    type Response = RangeResponse;

    async fn call(
        mut kv: KvClient<Channel>,
        request: Request<Self>,
    ) -> tonic::Result<Response<RangeResponse>> {
        kv.range(request).await
    }
}

impl Call for TxnRequest {
    type Response = TxnResponse;

    async fn call(mut kv: KvClient<Channel>, request: Request<Self>) -> tonic::Result<Response<TxnResponse>> {
        kv.txn(request).await
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// The timeout of one attempt.
    pub(crate) request: Duration,
    /// No new round over the members starts later than this after the first attempt.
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
pub(crate) struct Member {
    /// For error messages.
    endpoint: String,
    channel: Channel,
    /// From the last login, since a token need not be valid on other members. Locked during a login, so concurrent requests share it.
    token: Mutex<Option<Token>>,
}

impl Member {
    pub(crate) fn new(endpoint: String, channel: Channel) -> Member {
        Member { endpoint, channel, token: Mutex::default() }
    }
}

#[derive(Debug)]
pub(crate) struct Cluster {
    /// Never empty.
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

    /// Tries the members in turn. A `token` replaces the login.
    pub(crate) async fn send<C: Call>(
        &self,
        kind: Kind,
        message: C,
        token: &Token,
    ) -> Result<C::Response, Error> {
        let Some(timeouts) = self.timeouts else {
            return self.attempt(&self.members[0], kind, message, token).await;
        };
        let (start, count, mut rounds) = (Instant::now(), self.members.len(), 0);
        loop {
            let first = self.current.load(Ordering::Relaxed);
            let mut failures = BTreeMap::new();
            for index in (first..count).chain(0..first) {
                let member = &self.members[index];
                let result = self.attempt_logged_in(member, kind, &message, token).await;
                match &result {
                    Err(Error::Refused(status) | Error::Unknown(status)) if is_transient(status) => {}
                    _ => return result,
                }
                // Fails if a concurrent request has moved on already.
                let _ = self.current.compare_exchange(
                    index,
                    (index + 1) % count,
                    Ordering::Relaxed,
                    Ordering::Relaxed,
                );
                let Err(Error::Refused(status)) = result else { return result };
                failures.insert(&member.endpoint, status);
            }
            if start.elapsed() >= timeouts.retry
                || kind == Kind::Probe && failures.values().all(is_from_transport)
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
        kind: Kind,
        message: &C,
        token: &Token,
    ) -> Result<C::Response, Error> {
        let (Some(Secret(login)), None) = (&self.login, token) else {
            return self.attempt(member, kind, message.clone(), token).await;
        };
        let mut rejected = None;
        for _ in 0..2 {
            let token = self.timed(self.token(member, login, rejected)).await?;
            match self.attempt(member, kind, message.clone(), &token).await {
                Err(Error::Refused(status)) if needs_login(&status) => rejected = Some(token),
                // Authentication was enabled since the login, and the member took the client certificate for the user.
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
            match AuthClient::new(member.channel.clone()).authenticate(self.request(login.clone())).await {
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
        member: &Member,
        kind: Kind,
        message: C,
        token: &Token,
    ) -> Result<C::Response, Error> {
        let mut request = self.request(message);
        if let Some(token) = token {
            request.metadata_mut().insert("token", token.clone());
        }
        // The server limits the size of its responses.
        let kv = KvClient::new(member.channel.clone()).max_decoding_message_size(usize::MAX);
        match self.timed(C::call(kv, request)).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) if kind == Kind::Write && !had_no_effect(&status) => Err(Error::Unknown(status)),
            Err(status) if status.message().contains("required revision has been compacted") => {
                Err(Error::Expired)
            }
            Err(status) => Err(Error::Refused(status)),
        }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if self.timeouts.is_some() {
            // A member without a leader then rejects the request at once, instead of timing out with an unknown outcome.
            request.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));
        }
        request
    }

    async fn timed<T>(&self, call: impl Future<Output = tonic::Result<T>>) -> tonic::Result<T> {
        let Some(Timeouts { request, .. }) = self.timeouts else { return call.await };
        let result = tokio::time::timeout(request, call).await;
        result.map_err(|_| Status::deadline_exceeded(format!("no response within {request:?}")))?
    }
}

/// Waits for a random time that grows with `retries`, and counts this retry.
#[expect(clippy::disallowed_methods, reason = "competing clients must wait for different times")]
pub(crate) async fn back_off(retries: &mut u32) {
    let pause = rand::rng().random_range(Duration::ZERO..=PAUSE * 2u32.pow(*retries));
    *retries = DOUBLINGS_MAX.min(*retries + 1);
    tokio::time::sleep(pause).await;
}
