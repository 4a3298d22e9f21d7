//! Runs steps against one server, and normalizes its responses for comparison.
//!
//! The cluster id, member id and raft term are removed from headers. Values that depend on time or randomness
//! are normalized: remaining TTLs, server-chosen ids, and the order of leases.

use std::net::SocketAddr;

use prost::Message as _;
use server_base::protocol::pb::etcdserverpb::{self as pb, response_op};
use tokio_stream::StreamExt as _;
use tonic::Status;

use crate::call::Caller;
use crate::common::Connection;
use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::clients::etcdserverpb::lease_client::LeaseClient;
use crate::common::clients::etcdserverpb::maintenance_client::MaintenanceClient;
use crate::step::{Outcome, Step};
use crate::watches::Watches;

/// Leases with a shorter TTL may expire during a test.
const SHORT_LEASE_SECONDS: i64 = 60;
/// An upper bound on the duration of a test.
const RUN_SECONDS_MAX: i64 = 600;

/// The clients for one of the compared servers.
pub(crate) struct Peer {
    kv: KvClient<Connection>,
    lease: LeaseClient<Connection>,
    maintenance: MaintenanceClient<Connection>,
    watches: Watches,
    caller: Caller,
    /// The highest revision in any response so far.
    revision: i64,
}

/// The message of a call's result, without the responder's identity in its header.
macro_rules! cleaned {
    ($peer:ident, $result:expr) => {
        $result.map(tonic::Response::into_inner).map(|mut answer| {
            clean(&mut answer.header, &mut $peer.revision);
            answer
        })
    };
}

impl Peer {
    pub(crate) async fn connect(address: SocketAddr) -> Peer {
        let connection = Connection::new(address).await;
        Peer {
            kv: KvClient::new(connection.clone()).max_decoding_message_size(usize::MAX),
            lease: LeaseClient::new(connection.clone()),
            maintenance: MaintenanceClient::new(connection.clone()),
            caller: Caller::new(address, connection.clone()),
            watches: Watches::new(connection),
            revision: 1,
        }
    }

    /// Waits until the storage version matches the server's version. A new etcd raises it in the background,
    /// while it already serves.
    pub(crate) async fn until_storage_is_upgraded(&mut self) {
        loop {
            let status = self.maintenance.status(pb::StatusRequest {}).await.expect("a status").into_inner();
            if status.storage_version.split('.').take(2).eq(status.version.split('.').take(2)) {
                return;
            }
            tokio::time::sleep(std::time::Duration::from_millis(25)).await;
        }
    }

    /// Runs one step, and returns its normalized outcome.
    pub(crate) async fn take(&mut self, step: &Step) -> Outcome {
        match step {
            Step::Range(request) => Outcome::of(cleaned!(self, self.kv.range(request.clone()).await)),
            Step::RangeStream(request) => self.range_stream(request.clone()).await,
            Step::Put(request) => Outcome::of(cleaned!(self, self.kv.put(request.clone()).await)),
            Step::DeleteRange(request) => {
                Outcome::of(cleaned!(self, self.kv.delete_range(request.clone()).await))
            }
            Step::Txn(request) => {
                let result = cleaned!(self, self.kv.txn(request.clone()).await);
                if let Ok(answer) = &result {
                    assert_inner_headers(answer);
                }
                Outcome::of(result)
            }
            Step::Compact(request) => Outcome::of(cleaned!(self, self.kv.compact(*request).await)),
            Step::LeaseGrant(request) => self.lease_grant(*request).await,
            Step::LeaseRevoke(request) => {
                Outcome::of(cleaned!(self, self.lease.lease_revoke(*request).await))
            }
            Step::LeaseKeepAlive(request) => self.keep_alive(*request).await,
            Step::LeaseTimeToLive(request) => {
                let mut result = cleaned!(self, self.lease.lease_time_to_live(*request).await);
                if let Ok(answer) = &mut result
                    && answer.ttl > 0
                {
                    let spent = answer.granted_ttl - answer.ttl;
                    assert!((0..RUN_SECONDS_MAX).contains(&spent), "{answer:?} has lost its time");
                    answer.ttl = answer.granted_ttl;
                    // etcd keeps a lease's keys in a map, so their order is arbitrary.
                    answer.keys.sort();
                }
                Outcome::of(result)
            }
            Step::LeaseLeases(request) => {
                let mut result = cleaned!(self, self.lease.lease_leases(*request).await);
                if let Ok(answer) = &mut result {
                    answer.leases.sort_by_key(|lease| lease.id);
                }
                Outcome::of(result)
            }
            Step::Alarm(request) => {
                let mut result = cleaned!(self, self.maintenance.alarm(*request).await);
                if let Ok(answer) = &mut result {
                    answer.alarms.sort_by_key(|alarm| (alarm.member_id, alarm.alarm));
                }
                Outcome::of(result)
            }
            Step::HashKv(request) => Outcome::of(cleaned!(self, self.maintenance.hash_kv(*request).await)),
            Step::Call(call) => self.caller.take(call).await,
            Step::WatchCreate(on) => self.watches.create(on, &mut self.revision).await,
            Step::WatchCancel(on) => self.watches.cancel(on, &mut self.revision).await,
            Step::Settle => self.watches.settle(self.revision).await,
        }
    }

    async fn range_stream(&mut self, request: pb::RangeRequest) -> Outcome {
        // For a negative limit, etcd sends all rows in one message, whereas Keelson still sends chunks.
        let at_once = request.limit < 0;
        let mut chunks = match self.kv.range_stream(request).await {
            Ok(chunks) => chunks.into_inner(),
            Err(status) => return Outcome::refused(&status),
        };
        let mut messages = Vec::new();
        while let Some(chunk) = chunks.next().await {
            match chunk {
                Ok(mut chunk) => {
                    if let Some(response) = &mut chunk.range_response
                        && response.header.is_some()
                    {
                        clean(&mut response.header, &mut self.revision);
                    }
                    messages.push(chunk.encode_to_vec());
                }
                Err(status) => return Outcome::refused(&status),
            }
        }
        // Concatenated protobuf messages decode as one merged message.
        Outcome::Answered(if at_once { vec![merged(&messages)] } else { messages })
    }

    async fn lease_grant(&mut self, request: pb::LeaseGrantRequest) -> Outcome {
        let mut result = cleaned!(self, self.lease.lease_grant(request).await);
        if let Ok(answer) = &mut result
            && (request.id == 0 || answer.ttl < SHORT_LEASE_SECONDS)
        {
            let revoked = self.lease.lease_revoke(pb::LeaseRevokeRequest { id: answer.id }).await;
            revoked.expect("what was granted can be revoked");
            if request.id == 0 {
                assert!(answer.id > 0, "an id of the server's own is above zero");
                answer.id = 0;
            }
        }
        Outcome::of(result)
    }

    async fn keep_alive(&mut self, request: pb::LeaseKeepAliveRequest) -> Outcome {
        let answers = self.lease.lease_keep_alive(tokio_stream::once(request)).await;
        let result = match answers {
            Ok(answers) => {
                answers.into_inner().next().await.unwrap_or_else(|| Err(Status::unknown("no answer")))
            }
            Err(status) => Err(status),
        };
        Outcome::of(cleaned!(self, result.map(tonic::Response::new)))
    }
}

/// Merges the chunks of a RangeStream into one message.
fn merged(chunks: &[Vec<u8>]) -> Vec<u8> {
    let all = pb::RangeStreamResponse::decode(&chunks.concat()[..]).expect("they were messages");
    all.encode_to_vec()
}

/// Removes the responder's identity from a header, and updates `newest` with its revision.
pub(crate) fn clean(header: &mut Option<pb::ResponseHeader>, newest: &mut i64) {
    let header = header.as_mut().expect("answers have a header");
    assert!(header.cluster_id != 0 && header.member_id != 0 && header.raft_term != 0, "{header:?}");
    assert!(header.revision == 0 || header.revision >= *newest, "{header:?} after {newest}");
    *newest = header.revision.max(*newest);
    *header = pb::ResponseHeader { revision: header.revision, ..Default::default() };
}

/// Checks that the headers inside a transaction's response do not identify the responder.
fn assert_inner_headers(answer: &pb::TxnResponse) {
    for response in &answer.responses {
        let header = match &response.response {
            Some(response_op::Response::ResponseRange(answer)) => answer.header,
            Some(response_op::Response::ResponsePut(answer)) => answer.header,
            Some(response_op::Response::ResponseDeleteRange(answer)) => answer.header,
            Some(response_op::Response::ResponseTxn(answer)) => {
                assert_inner_headers(answer);
                answer.header
            }
            None => panic!("an operation without an answer"),
        };
        let header = header.expect("operations are answered with a header");
        assert_eq!((header.cluster_id, header.member_id, header.raft_term), (0, 0, 0));
    }
}
