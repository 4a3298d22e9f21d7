//! Implements the `etcdserverpb.Lease` gRPC service: grant, revoke, keep-alive, time to live and listing.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, FuturesOrdered, StreamExt as _};
use raft::policy::Client;
use raft::request::LeaseGrant;
use tonic::{Code, Request, Response, Status, Streaming};

use super::Context;
use super::accounted::Accounted as _;
use super::call::{self, Call, Endings};
use super::erased::{Outcome, UnaryCall};
use crate::auth::Credentials;
use crate::metrics::grpc::{CODES, Method};
use crate::protocol::error::{Refusal, status, worded_by_tonic};
use crate::protocol::limits::check_lease_grant;
use crate::protocol::pb::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};

/// Maximum number of lease renewals in flight per stream.
const UNDER_WAY_MAX: usize = 256;
/// The timeout of a lease renewal while the member sheds its clients. Exceeding it ends the stream, so that
/// the client tries another member.
const SHEDDING_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn lease_grant(
    call: &mut UnaryCall,
    request: LeaseGrantRequest,
) -> Outcome<LeaseGrantResponse> {
    call.account(&request);
    check_lease_grant(&call.caller)?;
    let grant = LeaseGrant { id: request.id, ttl_seconds: request.ttl };
    let at = call.caller.lease_grant(grant).await?;
    Ok(LeaseGrantResponse {
        header: call.header(at.revision),
        id: at.answer.id,
        ttl: at.answer.granted_ttl_seconds,
        error: String::new(),
    })
}

pub(super) async fn lease_revoke(
    call: &mut UnaryCall,
    request: LeaseRevokeRequest,
) -> Outcome<LeaseRevokeResponse> {
    call.account(&request);
    let at = call.caller.lease_revoke(request.id).await?;
    Ok(LeaseRevokeResponse { header: call.header(at.revision) })
}

pub(super) async fn lease_time_to_live(
    call: &mut UnaryCall,
    request: LeaseTimeToLiveRequest,
) -> Outcome<LeaseTimeToLiveResponse> {
    call.account(&request);
    let at = call.caller.lease_time_to_live(request.id, request.keys).await?;
    Ok(call.account_response(LeaseTimeToLiveResponse {
        header: call.header(at.revision),
        id: request.id,
        ttl: at.answer.ttl_seconds,
        granted_ttl: at.answer.granted_ttl_seconds,
        keys: at.answer.keys,
    }))
}

pub(super) async fn lease_leases(
    call: &mut UnaryCall,
    request: LeaseLeasesRequest,
) -> Outcome<LeaseLeasesResponse> {
    call.account(&request);
    let at = call.caller.leases().await?;
    let leases = at.answer.into_iter().map(|id| LeaseStatus { id }).collect();
    Ok(call.account_response(LeaseLeasesResponse { header: call.header(at.revision), leases }))
}

pub(super) async fn lease_keep_alive(
    context: Arc<Context>,
    request: Request<Streaming<LeaseKeepAliveRequest>>,
) -> Result<Response<BoxStream<'static, Result<LeaseKeepAliveResponse, Status>>>, Status> {
    let call = context.begin(Method::LeaseKeepAlive, request.metadata())?;
    let session = Session {
        endings: context.endings(call.needs_leader).for_renewals(),
        context,
        call,
        credentials: request.extensions().get().cloned().unwrap_or_default(),
        client: call::client(request.extensions()),
        requests: Some(request.into_inner()),
        renewals: FuturesOrdered::new(),
    };
    Ok(Response::new(stream::unfold(Some(session), Session::answer).boxed()))
}

/// The state of a keep-alive stream.
///
/// A client has one stream for all its leases, and each renewal waits for the disks of a quorum. Sequential
/// renewals would be too slow for a client with hundreds of leases, so they run concurrently. Responses keep
/// the order of the requests.
struct Session {
    context: Arc<Context>,
    call: Call,
    credentials: Credentials,
    client: Client,
    /// The client's requests; `None` once the client has closed its side of the stream.
    requests: Option<Streaming<LeaseKeepAliveRequest>>,
    renewals: FuturesOrdered<BoxFuture<'static, Renewed>>,
    endings: Endings,
}

type Renewed = Result<LeaseKeepAliveResponse, Status>;

impl Session {
    /// Returns the next response and the remaining stream state. The stream ends after the client's last
    /// request or an error.
    async fn answer(session: Option<Session>) -> Option<(Renewed, Option<Session>)> {
        let mut session = session?;
        match session.next().await {
            Ok(Some(answer)) => Some((Ok(answer), Some(session))),
            Ok(None) => {
                session.call.end(Code::Ok);
                None
            }
            Err(status) => {
                session.call.end(status.code());
                Some((Err(status), None))
            }
        }
    }

    async fn next(&mut self) -> Result<Option<LeaseKeepAliveResponse>, Status> {
        while self.requests.is_some() || !self.renewals.is_empty() {
            let has_room = self.renewals.len() < UNDER_WAY_MAX;
            let request = async {
                match &mut self.requests {
                    Some(requests) if has_room => requests.message().await,
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                Some(renewed) = self.renewals.next() => return renewed.map(Some),
                request = request => match request {
                    Ok(Some(request)) => self.renew(request),
                    Ok(None) => self.requests = None,
                    Err(status) => return Err(worded_by_tonic(&status).map_or(status, Status::from)),
                },
                ending = self.endings.reached() => return Err(ending.into()),
            }
        }
        Ok(None)
    }

    /// Starts a lease renewal.
    fn renew(&mut self, request: LeaseKeepAliveRequest) {
        let context = Arc::clone(&self.context);
        // The header first: a renewal must never claim a revision at which the lease is already revoked.
        let header = context.header(context.store.revision());
        let mut store = context.asked_with(&self.credentials, self.client);
        let trace = store.trace(request.is_costly(), || request.subject());
        let mut shedding = context.shedding.clone();
        self.renewals.push_back(Box::pin(async move {
            let is_overdue = async {
                shedding.raised().await;
                tokio::time::sleep(SHEDDING_TIMEOUT).await;
            };
            let renewed = tokio::select! {
                biased;
                renewed = store.lease_keep_alive(request.id) => renewed.map_err(|error| status(&error)),
                () = is_overdue => Err(Refusal::Stopped.into()),
            };
            if let Some(trace) = trace {
                trace.set_outcome(CODES[renewed.as_ref().map_or_else(Status::code, |_| Code::Ok) as usize]);
            }
            Ok(LeaseKeepAliveResponse { header, id: request.id, ttl: renewed?.answer })
        }));
    }
}
