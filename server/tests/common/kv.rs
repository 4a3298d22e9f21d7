//! Puts: as a request, as an operation of a Txn, and sent. Nothing here retries or has a deadline.

use std::net::SocketAddr;

use server_base::client::Client;
use server_base::protocol::pb::etcdserverpb::{PutRequest, PutResponse, RequestOp, request_op};
use tonic::transport::Channel;
use tonic::{Response, Result};

use super::Connection;
use super::clients::etcdserverpb::kv_client::KvClient;

pub fn put_request(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> PutRequest {
    let (key, value) = (key.as_ref().to_vec().into(), value.as_ref().to_vec().into());
    PutRequest { key, value, ..PutRequest::default() }
}

pub fn put_op(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> RequestOp {
    RequestOp { request: Some(request_op::Request::RequestPut(put_request(key, value))) }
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
