//! Routes a request to a gRPC service or an HTTP handler.
//!
//! Both kinds may use HTTP/2, so gRPC is recognized by its content type. It is dispatched directly by path,
//! without a router. Errors that tonic generates are rewritten to etcd's messages. They have their status in
//! the headers, so other responses cost only one header lookup.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use axum::Router;
use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body::Body as _;
use hyper::body::Incoming;
use parking_lot::Mutex;
use raft::auth::Caller;
use raft::policy::Client;
use raft::{MemoryCharge, Registration, Store, WatchQuota};
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::HealthService;
use tower::Service;

use super::audit::Audit;
use super::charged::Charged;
use super::clients::Clients;
use super::linger::Lingering;
use super::metadata;
use super::needs::Need;
use super::slow::{Call, Remote, Slow};
use super::tap::{Counted, Kept, Noted, Source, Watched};
use super::traced::Traced;
use super::unread::{self, Unread};
use crate::api::Services;
use crate::api::deadline::{Deadline, Limited};
use crate::auth::audit::RemoteAddress;
use crate::auth::{Credentials, Logins};
use crate::gateway;
use crate::http::Browsers;
use crate::logging::traces::Traces;
use crate::metrics::Metrics;
use crate::metrics::grpc::Method;
use crate::peers;
use crate::protocol::error::{Refusal, left_behind, status, worded_by_tonic};
use crate::runtime::executor::Executor;
use crate::tls::Session;
use crate::util::flag::Flag;

/// The kind of traffic that a listener serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Surface {
    /// gRPC and the HTTP endpoints for clients.
    Client,
    /// gRPC alone.
    Grpc,
    /// Only the HTTP endpoints for clients.
    Http,
    /// Metrics and health.
    Metrics,
    /// The status page.
    Status,
    /// Raft's stream and the HTTP endpoints for peers.
    Peer,
}

impl Surface {
    /// The name that is used in log lines.
    pub(crate) fn traffic(self) -> &'static str {
        match self {
            Surface::Client => "grpc+http",
            Surface::Grpc => "grpc",
            Surface::Http => "http",
            Surface::Metrics => "metrics",
            Surface::Status => "status",
            Surface::Peer => "peer",
        }
    }

    fn has_grpc(self) -> bool {
        matches!(self, Surface::Client | Surface::Grpc)
    }
}

/// The services, routers and shared state with which a shard serves requests.
pub(crate) struct Parts {
    pub(crate) executor: Executor,
    pub(crate) metrics_of_calls: Arc<Metrics>,
    pub(crate) slow: Arc<Slow>,
    pub(crate) traces: Option<Arc<Traces>>,
    pub(crate) services: Services,
    pub(crate) health: HealthServer<HealthService>,
    pub(crate) browsers: Arc<Browsers>,
    pub(crate) client: Router,
    pub(crate) metrics: Router,
    pub(crate) status: Router,
    pub(crate) peer: Router,
    pub(crate) store: Store,
    pub(crate) logins: Arc<Logins>,
    pub(crate) clients: Arc<Clients>,
    /// Raised while the member sheds its clients.
    pub(crate) shedding: Flag,
}

impl Parts {
    /// The flag that is raised when the connections of `surface` must be shed; `None` for listeners without
    /// gRPC, which are never shed.
    pub(crate) fn shedding_at(&self, surface: Surface) -> Option<Flag> {
        surface.has_grpc().then(|| self.shedding.clone())
    }
}

/// Whether a member that sheds its clients rejects the call at `path`. Administrative calls are still served,
/// so that the member can be inspected.
pub(crate) fn is_shed(path: &str) -> bool {
    ["/etcdserverpb.KV/", "/etcdserverpb.Watch/", "/etcdserverpb.Lease/", "/v3lockpb.", "/v3electionpb."]
        .iter()
        .any(|service| path.starts_with(service))
}

/// The request handler of one connection. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Front {
    pub(crate) parts: Arc<Parts>,
    pub(crate) surface: Surface,
    /// The client's address.
    pub(crate) remote: Remote,
    /// Identifies the connection and its host in the store's fair queues.
    pub(crate) client: Client,
    /// The TLS session, with the client's identity if it presented a certificate. `None` without TLS.
    pub(crate) session: Option<Session>,
    /// The connection's registration with the store's accounting, created at its first request.
    pub(crate) registration: Arc<OnceLock<Registration>>,
    /// The watch quota that all streams of the connection share.
    pub(crate) watches: WatchQuota,
    /// Dropped with the last clone, which signals that the connection, and any WebSocket that it was upgraded
    /// to, is no longer in use.
    #[expect(dead_code, reason = "only its end is of interest")]
    pub(crate) in_use: Option<Arc<oneshot::Sender<Infallible>>>,
}

type Boxed = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

impl hyper::service::Service<Request<Incoming>> for Front {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Answering;

    fn call(&self, request: Request<Incoming>) -> Answering {
        // The status port serves its own page, and has its own check.
        if self.surface != Surface::Status
            && let Some(response) = self.parts.browsers.reject(&request, self.session.is_some())
        {
            return Answering::new(Box::pin(unread::respond(response.map(Body::new), request)), None);
        }
        self.registration.get_or_init(|| self.register(request.headers()));
        let kind = request.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
        let is_grpc = kind.is_some_and(|kind| kind.starts_with(b"application/grpc"));
        if !is_grpc || !self.surface.has_grpc() {
            return self.page(request);
        }
        if request.body().size_hint().lower() == 0 {
            return self.observed(Lingering::wrap(request).map(Source::Wire));
        }
        // No gRPC library states a length: this is a plain HTTP client, which expects to finish its upload
        // first.
        let (request, unread) = Unread::of(request);
        let answering = self.observed(request.map(|body| Source::Boxed(Body::new(body))));
        let answer = async move {
            let mut response = answering.await?;
            unread.finish(&mut response).await;
            Ok(response)
        };
        Answering::new(Box::pin(answer), None)
    }
}

impl Front {
    fn register(&self, headers: &HeaderMap) -> Registration {
        let address = if let Remote::Tcp(address) = self.remote { Some(address) } else { None };
        let names = self.session.as_ref().and_then(|session| session.client.as_deref());
        let common_name = names.map_or("", |names| &names.common_name);
        let user_agent = headers.get(header::USER_AGENT).map_or(&[][..], HeaderValue::as_bytes);
        self.parts.store.register_connection(self.client.connection, address, common_name, user_agent)
    }

    /// Serves a gRPC call with message counting, its deadline, and slow request logging.
    fn observed(&self, mut request: Request<Source>) -> Answering {
        let deadline = match Deadline::of(request.headers()) {
            Ok(deadline) => deadline,
            Err(refusal) => return refused(refusal),
        };
        let method = Method::at(request.uri().path());
        if let Source::Wire(body) = request.body_mut()
            && method.is_some_and(|method| !method.has_one_request())
        {
            body.reset_when_dropped();
        }
        // Before anything is decided from replicated state, authentication included.
        if let Some(method) = method
            && let Some(rejected) = self.unavailable(method)
        {
            self.parts.metrics_of_calls.grpc.begin(method).end(rejected.code());
            return Answering::new(Box::pin(std::future::ready(Ok(rejected.into_http()))), None);
        }
        let mut traced = match (&self.parts.traces, method) {
            (Some(traces), Some(method)) => Traced::begin(traces, method.path(), request.headers()),
            _ => None,
        };
        metadata::reduce(request.headers_mut());
        let calls = &self.parts.metrics_of_calls.grpc;
        let mut call = None;
        let (mut kept, mut received, mut sent) = (None, None, None);
        match method {
            Some(method) if method.is_unary() => {
                let request = Arc::new(Mutex::new(Kept::default()));
                kept = Some(Arc::clone(&request));
                call = Some(Call::begin(Arc::clone(&self.parts.slow), method.path(), self.remote, request));
            }
            Some(method) => {
                received = (!method.has_one_request()).then(|| Counted::new(calls.received(method)));
                sent = Some(Counted::new(calls.sent(method)));
            }
            None => {}
        }
        if let Some(traced) = &mut traced {
            traced.asks(kept.as_ref());
        }
        let audit = method.and_then(|method| Audit::begin(method, self.remote, kept.as_ref()));
        let charge = self.parts.store.charge_request(self.client);
        let charge = charge.filter(|_| method.is_none_or(|method| method.has_one_request())).map(Arc::new);
        if let Some(charge) = &charge {
            let bytes_max = self.parts.services.message_bytes_max();
            request = request.map(|body| Charged::wrap(body, Arc::clone(charge), bytes_max));
        }
        let request = request.map(|body| Noted::new(body, kept, received));
        let answering = match method {
            Some(method) if self.parts.store.has_auth() || !method.has_one_request() || audit.is_some() => {
                self.identified(method, request, audit)
            }
            Some(method) => self.grpc(method, request),
            None => self.unlisted(request),
        };
        Answering { call, sent, traced, deadline, charge, ..answering }
    }

    /// The error to return if the member cannot serve `method` now, because it sheds its clients or has not
    /// recovered yet.
    fn unavailable(&self, method: Method) -> Option<Status> {
        let store = &self.parts.store;
        if store.is_left_behind() && is_shed(method.path()) {
            return Some(store.check_available().map_or_else(|error| status(&error), |()| left_behind()));
        }
        store.check_recovered().err().map(|error| status(&error))
    }

    /// Serves a call whose caller may have to be identified: to authorize it, to authorize later requests of
    /// its stream, or for the audit log.
    fn identified(&self, method: Method, mut request: Request<Noted>, mut audit: Option<Audit>) -> Answering {
        let credentials = Credentials::of(request.headers(), self.session.as_ref());
        if !method.has_one_request() {
            request.extensions_mut().insert(credentials.clone());
        }
        let has_auth = self.parts.store.has_auth();
        if !has_auth && audit.is_none() {
            return self.grpc(method, request);
        }
        let front = self.clone();
        let answer = async move {
            let parts = &front.parts;
            let caller = if has_auth {
                parts.logins.caller(&credentials, &parts.store).await
            } else {
                credentials.certified().map_or(Caller::Nobody, |name| parts.store.certified(name.to_owned()))
            };
            if let (Some(audit), Caller::User { name, .. }) = (&mut audit, &caller) {
                audit.by(name);
            }
            let response = match front.admit(method, &caller) {
                Ok(()) => {
                    request.extensions_mut().insert(caller);
                    front.grpc(method, request).await?
                }
                Err(error) => {
                    let refused = status(&error);
                    parts.metrics_of_calls.grpc.begin(method).end(refused.code());
                    refused.into_http()
                }
            };
            if let Some(audit) = audit {
                audit.answered(&response);
            }
            Ok(response)
        };
        Answering::new(Box::pin(answer), None)
    }

    /// Checks that `caller` has the privilege that `method` requires. Methods that the store authorizes per
    /// request always pass.
    fn admit(&self, method: Method, caller: &Caller) -> raft::Result<()> {
        let store = || self.parts.store.asked_by(caller.clone());
        match Need::of(method) {
            Need::Store => Ok(()),
            Need::Somebody => store().check_somebody(),
            Need::Root => store().check_root(),
        }
    }

    fn grpc(&self, method: Method, request: Request<Noted>) -> Answering {
        let response = self.parts.services.call(method, request, self.client, &self.watches);
        Answering::new(response, Some(method.service()))
    }

    /// Serves a call that is not a [`Method`]: a health check, or an unknown method.
    fn unlisted(&self, request: Request<Noted>) -> Answering {
        const HEALTH: &str = "grpc.health.v1.Health";
        let path = request.uri().path();
        let (service, _) =
            path.strip_prefix('/').and_then(|path| path.rsplit_once('/')).unwrap_or((path, ""));
        if service == HEALTH {
            return Answering::new(self.parts.health.clone().call(request), Some(HEALTH));
        }
        refused(match Method::service_named(service) {
            Some(service) => Refusal::UnknownMethod(service),
            None => Refusal::UnknownService(service.to_owned()),
        })
    }

    fn page(&self, mut request: Request<Incoming>) -> Answering {
        if self.surface == Surface::Peer && request.uri().path() == peers::PATH {
            let store = self.parts.store.clone();
            let answer = peers::upgrade(&mut request, |connection, admitted| async move {
                store.serve_peer(connection, admitted).await
            });
            return Answering::new(Box::pin(unread::respond(answer, request)), None);
        }
        if let Some(session) = &self.session {
            request.extensions_mut().insert(session.clone());
        }
        let router = match self.surface {
            Surface::Client | Surface::Http => {
                if request.uri().path().starts_with("/v3") {
                    request.extensions_mut().insert(self.calls());
                }
                &self.parts.client
            }
            Surface::Metrics => &self.parts.metrics,
            Surface::Status => {
                request.extensions_mut().insert(RemoteAddress(self.remote.to_string()));
                &self.parts.status
            }
            Surface::Peer => &self.parts.peer,
            Surface::Grpc => {
                let mut response = Status::from(Refusal::NotGrpc).into_http();
                *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
                return Answering::new(Box::pin(unread::respond(response, request)), None);
            }
        };
        let mut router = router.clone();
        let (request, unread) = Unread::of(request);
        let answer = async move {
            let mut response = router.call(request).await?.map(Body::new);
            unread.finish(&mut response).await;
            Ok(response)
        };
        Answering::new(Box::pin(answer), None)
    }
}

impl Front {
    /// Builds the handle through which the JSON gateway makes gRPC calls for this connection.
    fn calls(&self) -> gateway::Calls {
        let front = self.clone();
        let make = move |request: Request<Body>| {
            let answering = front.observed(request.map(Source::Boxed));
            async { answering.await.unwrap_or_else(|never| match never {}) }.boxed()
        };
        let certified = Credentials::of(&HeaderMap::new(), self.session.as_ref());
        gateway::Calls {
            message_bytes_max: self.parts.services.message_bytes_max(),
            charge: {
                let (store, client) = (self.parts.store.clone(), self.client);
                Arc::new(move || store.charge_request(client))
            },
            store: self.parts.store.clone(),
            spools: self.parts.services.spools(),
            readers: self.parts.services.readers(),
            loses_name: certified.certified().is_some() && self.parts.store.has_auth(),
            executor: self.parts.executor.clone(),
            make: Arc::new(make),
        }
    }
}

fn refused(refusal: Refusal) -> Answering {
    let response = Status::from(refusal).into_http();
    Answering::new(Box::pin(std::future::ready(Ok(response))), None)
}

/// The future of a response.
pub(crate) struct Answering {
    answer: Boxed,
    /// The name of the gRPC service that produces the response.
    service: Option<&'static str>,
    /// Times the call for the slow request log; `None` unless the call is unary.
    call: Option<Call>,
    /// Counts the response messages of a stream.
    sent: Option<Counted>,
    /// The call's span, if it is traced.
    traced: Option<Traced>,
    deadline: Option<Deadline>,
    /// The request's charge against the memory budget, held until the response begins.
    charge: Option<Arc<MemoryCharge>>,
}

impl Answering {
    fn new(answer: Boxed, service: Option<&'static str>) -> Answering {
        Answering { answer, service, call: None, sent: None, traced: None, deadline: None, charge: None }
    }
}

impl Future for Answering {
    type Output = Result<Response<Body>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let is_late = self.deadline.as_mut().is_some_and(|deadline| deadline.poll(context).is_ready());
        let mut response = if is_late {
            Status::from(Refusal::DeadlineExceeded).into_http()
        } else {
            let Poll::Ready(Ok(response)) = self.answer.as_mut().poll(context) else { return Poll::Pending };
            response
        };
        self.charge = None;
        if let Some(service) = self.service {
            response = in_etcds_words(response, service);
        }
        if let Some(call) = self.call.take() {
            response = call.answered(response);
        }
        if let Some(sent) = self.sent.take() {
            response = response.map(|body| Body::new(Watched::new(body, sent)));
        }
        if let Some(deadline) = self.deadline.take()
            && !response.body().is_end_stream()
        {
            response = response.map(|body| Body::new(Limited::new(body, deadline)));
        }
        if let Some(traced) = self.traced.take() {
            response = traced.answered(response);
        }
        Poll::Ready(Ok(response))
    }
}

/// Rewrites tonic's own errors to etcd's messages.
fn in_etcds_words(response: Response<Body>, service: &'static str) -> Response<Body> {
    if !response.headers().contains_key(Status::GRPC_STATUS) {
        return response;
    }
    let refusal = match response.extensions().get::<Status>() {
        Some(status) => worded_by_tonic(status),
        // Only the response to an unknown method has no status extension.
        None => Some(Refusal::UnknownMethod(service)),
    };
    refusal.map_or(response, |refusal| Status::from(refusal).into_http())
}
