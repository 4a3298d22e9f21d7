//! Requests for keys, watches and leases, and the calls that send them. Nothing here retries.

use std::net::SocketAddr;

use futures_util::{StreamExt as _, stream};
use server_base::client::Client;
use server_base::protocol::pb::etcdserverpb::{self as pb, PutRequest, PutResponse, RequestOp, request_op};
use tonic::transport::Channel;
use tonic::{Response, Result, Streaming};

use super::clients::etcdserverpb::kv_client::KvClient;
use super::{Connection, soon};

pub fn put_request(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> PutRequest {
    let (key, value) = (key.as_ref().to_vec().into(), value.as_ref().to_vec().into());
    PutRequest { key, value, ..PutRequest::default() }
}

pub fn put_op(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> RequestOp {
    op(request_op::Request::RequestPut(put_request(key, value)))
}

pub fn op(request: request_op::Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

/// A transaction without comparisons.
pub fn txn_of(ops: impl IntoIterator<Item = RequestOp>) -> pb::TxnRequest {
    pb::TxnRequest { success: ops.into_iter().collect(), ..Default::default() }
}

pub fn range(key: &str, range_end: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        ..Default::default()
    }
}

/// A deletion of the keys of [`range`].
pub fn deletion(key: &str, range_end: &str) -> pb::DeleteRangeRequest {
    let pb::RangeRequest { key, range_end, .. } = range(key, range_end);
    pb::DeleteRangeRequest { key, range_end, prev_kv: false }
}

/// A watch of the keys of [`range`].
pub fn watch_of(key: &str, range_end: &str) -> pb::WatchCreateRequest {
    let pb::RangeRequest { key, range_end, .. } = range(key, range_end);
    pb::WatchCreateRequest { key, range_end, ..Default::default() }
}

pub fn watch_request(create: pb::WatchCreateRequest) -> pb::WatchRequest {
    pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) }
}

/// Opens a stream with one watch, and waits until that is created. The requests stay open.
pub async fn open_watch(
    connection: &Connection,
    create: pb::WatchCreateRequest,
) -> Streaming<pb::WatchResponse> {
    let requests = stream::iter([watch_request(create)]).chain(stream::pending());
    let mut client = connection.watch().max_decoding_message_size(usize::MAX);
    let mut responses = soon(client.watch(requests)).await.expect("a stream").into_inner();
    assert!(next(&mut responses).await.created);
    responses
}

/// The next message of a stream, which must go on.
pub async fn next<T>(responses: &mut Streaming<T>) -> T {
    soon(responses.message()).await.expect("no error").expect("a response")
}

pub async fn grant(connection: &Connection, id: i64, ttl: i64) {
    let request = pb::LeaseGrantRequest { id, ttl };
    soon(connection.lease().lease_grant(request)).await.expect("granted");
}

/// Sends a put that must succeed, and returns its revision.
pub async fn put(to: &impl Target, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> i64 {
    put_leased(to, key, value, 0).await
}

/// As [`put`], and attaches the key to `lease`, unless that is 0.
pub async fn put_leased(to: &impl Target, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lease: i64) -> i64 {
    revision(to.send(PutRequest { lease, ..put_request(key, value) }).await.expect("the put succeeds"))
}

/// As [`put`], but it may fail.
pub async fn try_put(to: &impl Target, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<i64> {
    to.send(put_request(key, value)).await.map(revision)
}

/// Where a put can be sent. An address gets a new connection each time.
pub trait Target {
    async fn send(&self, request: PutRequest) -> Result<Response<PutResponse>>;
}

impl Target for SocketAddr {
    async fn send(&self, request: PutRequest) -> Result<Response<PutResponse>> {
        Connection::new(*self).await.send(request).await
    }
}

impl Target for Connection {
    async fn send(&self, request: PutRequest) -> Result<Response<PutResponse>> {
        KvClient::new(self.clone()).put(request).await
    }
}

impl Target for Channel {
    async fn send(&self, request: PutRequest) -> Result<Response<PutResponse>> {
        KvClient::new(self.clone()).put(request).await
    }
}

impl Target for KvClient<Connection> {
    async fn send(&self, request: PutRequest) -> Result<Response<PutResponse>> {
        self.clone().put(request).await
    }
}

impl Target for Client {
    async fn send(&self, request: PutRequest) -> Result<Response<PutResponse>> {
        self.kv().put(request).await
    }
}

fn revision(response: Response<PutResponse>) -> i64 {
    response.into_inner().header.expect("a header").revision
}
