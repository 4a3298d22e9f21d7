//! A gRPC client for the types in `op`, over a channel that the caller provides.
//!
//! Timeouts and retries are left to the workload.

mod auth;
pub(crate) mod balancer;
mod decode;

use std::collections::BTreeSet;

use oracle::encode;
pub use oracle::encode::limited_len;
use server_base::client::rpc::etcdserverpb::auth_client::AuthClient;
use server_base::client::rpc::etcdserverpb::cluster_client::ClusterClient;
use server_base::client::rpc::etcdserverpb::kv_client::KvClient;
use server_base::client::rpc::etcdserverpb::lease_client::LeaseClient;
use server_base::client::rpc::etcdserverpb::maintenance_client::MaintenanceClient;
use server_base::client::rpc::etcdserverpb::watch_client::WatchClient;
use server_base::client::rpc::keelsonpb::groups_client::GroupsClient;
use server_base::protocol::pb::{etcdserverpb as pb, keelsonpb};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Response, Status, Streaming};

use raft::request::{Member, OwnedRange, RangeChange};

use crate::op::{Answer, Refusal, Request, WatchMessage, WatchRequest};

pub(crate) use auth::{AuthRequest, Token};

/// A request to etcd's Cluster service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields of the API's requests")]
pub enum MemberRequest {
    /// Lists the members linearizably, which needs a quorum.
    List,
    Add {
        peer_url: String,
        is_learner: bool,
    },
    Remove {
        id: u64,
    },
    Promote {
        id: u64,
    },
}

/// The response to a membership request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// The cluster id from the response header.
    pub id: u64,
    /// The members after the request took effect.
    pub members: Vec<Member>,
}

type Authenticated = InterceptedService<Channel, Token>;

/// A client for all services on one gRPC channel.
#[derive(Debug, Clone)]
pub struct Client {
    auth: AuthClient<Authenticated>,
    kv: KvClient<Authenticated>,
    lease: LeaseClient<Authenticated>,
    watch: WatchClient<Authenticated>,
    maintenance: MaintenanceClient<Authenticated>,
    cluster: ClusterClient<Authenticated>,
    groups: GroupsClient<Authenticated>,
}

impl Client {
    /// Creates a client on `channel` that accepts KV, lease and watch responses of any size.
    #[must_use]
    pub fn new(channel: Channel) -> Client {
        Client::with_token(channel, Token::default())
    }

    /// Like `new`, but attaches `token` to each request once it is set.
    pub(crate) fn with_token(channel: Channel, token: Token) -> Client {
        let channel = InterceptedService::new(channel, token);
        Client {
            auth: AuthClient::new(channel.clone()),
            kv: KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX),
            lease: LeaseClient::new(channel.clone()).max_decoding_message_size(usize::MAX),
            maintenance: MaintenanceClient::new(channel.clone()),
            cluster: ClusterClient::new(channel.clone()),
            groups: GroupsClient::new(channel.clone()),
            watch: WatchClient::new(channel).max_decoding_message_size(usize::MAX),
        }
    }

    /// Sends `request` once and waits for the response, without a timeout.
    ///
    /// # Errors
    /// The server's error, or the connection's.
    pub async fn ask(&mut self, request: &Request) -> Result<Answer, Refusal> {
        self.call(request).await.map_err(|status| refusal(&status))
    }

    async fn call(&mut self, request: &Request) -> Result<Answer, Status> {
        Ok(match request {
            Request::Range(range) => {
                let answer = self.kv.range(encode::range(range)).await?.into_inner();
                Answer::Range(decode::range(answer))
            }
            Request::RangeStream(range) => {
                let mut pieces = self.kv.range_stream(encode::range(range)).await?.into_inner();
                let mut merged = decode::Pieces::default();
                while let Some(piece) = pieces.message().await? {
                    merged.take(piece);
                }
                Answer::Range(merged.whole()?)
            }
            Request::Put(put) => {
                let answer = self.kv.put(encode::put(put)).await?.into_inner();
                Answer::Put(decode::put(answer))
            }
            Request::Delete(delete) => {
                let answer = self.kv.delete_range(encode::delete(delete)).await?.into_inner();
                Answer::Delete(decode::delete(answer))
            }
            Request::Txn(txn) => {
                let answer = self.kv.txn(encode::txn(txn)).await?.into_inner();
                Answer::Txn(decode::txn(answer))
            }
            Request::Compact { revision, physical } => {
                let request = pb::CompactionRequest { revision: *revision, physical: *physical };
                let answer = self.kv.compact(request).await?.into_inner();
                Answer::Compact { revision: decode::revision(answer.header) }
            }
            Request::Grant { id, ttl } => {
                let request = pb::LeaseGrantRequest { ttl: *ttl, id: *id };
                let answer = self.lease.lease_grant(request).await?.into_inner();
                Answer::Grant { revision: decode::revision(answer.header), id: answer.id, ttl: answer.ttl }
            }
            Request::Revoke { id } => {
                let answer = self.lease.lease_revoke(pb::LeaseRevokeRequest { id: *id }).await?.into_inner();
                Answer::Revoke { revision: decode::revision(answer.header) }
            }
            Request::KeepAlive { id } => self.keep_alive(*id).await?,
            Request::TimeToLive { id, keys } => {
                let request = pb::LeaseTimeToLiveRequest { id: *id, keys: *keys };
                let answer = self.lease.lease_time_to_live(request).await?.into_inner();
                Answer::TimeToLive {
                    revision: decode::revision(answer.header),
                    ttl: answer.ttl,
                    granted_ttl: answer.granted_ttl,
                    keys: answer.keys,
                }
            }
            Request::Leases => {
                let answer = self.lease.lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner();
                let ids = answer.leases.iter().map(|lease| lease.id).collect();
                Answer::Leases { revision: decode::revision(answer.header), ids }
            }
            Request::Hash { revision } => {
                let request = pb::HashKvRequest { revision: *revision };
                Answer::Hash(decode::hash(&self.maintenance.hash_kv(request).await?.into_inner()))
            }
            Request::Status => Answer::Status(decode::status(
                self.maintenance.status(pb::StatusRequest {}).await?.into_inner(),
            )),
            Request::Alarms => {
                let answer = self.maintenance.alarm(pb::AlarmRequest::default()).await?.into_inner();
                let is_space = |alarm: &pb::AlarmMember| alarm.alarm == pb::AlarmType::Nospace as i32;
                let alarms = answer.alarms.iter().map(|alarm| (alarm.member_id, is_space(alarm))).collect();
                Answer::Alarms { revision: decode::revision(answer.header), alarms }
            }
            Request::Members { linearizable } => {
                let request = pb::MemberListRequest { linearizable: *linearizable };
                let answer = self.cluster.member_list(request).await?.into_inner();
                Answer::Members { ids: answer.members.iter().map(|member| member.id).collect() }
            }
        })
    }

    /// Lists or changes the members, and returns the resulting membership.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn members(&mut self, request: &MemberRequest) -> Result<Cluster, Refusal> {
        let (header, members) = match request.clone() {
            MemberRequest::List => {
                let request = pb::MemberListRequest { linearizable: true };
                let answer = received(self.cluster.member_list(request).await)?;
                (answer.header, answer.members)
            }
            MemberRequest::Add { peer_url, is_learner } => {
                let request = pb::MemberAddRequest { peer_ur_ls: vec![peer_url], is_learner };
                let answer = received(self.cluster.member_add(request).await)?;
                (answer.header, answer.members)
            }
            MemberRequest::Remove { id } => {
                let answer = received(self.cluster.member_remove(pb::MemberRemoveRequest { id }).await)?;
                (answer.header, answer.members)
            }
            MemberRequest::Promote { id } => {
                let answer = received(self.cluster.member_promote(pb::MemberPromoteRequest { id }).await)?;
                (answer.header, answer.members)
            }
        };
        Ok(Cluster {
            id: header.unwrap_or_default().cluster_id,
            members: members.into_iter().map(decode::member).collect(),
        })
    }

    pub(crate) async fn move_leader(&mut self, target_id: u64) -> Result<(), Status> {
        self.maintenance.move_leader(pb::MoveLeaderRequest { target_id }).await.map(drop)
    }

    /// Lists the key ranges and the raft groups that own them.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn ranges(&mut self) -> Result<Vec<OwnedRange>, Refusal> {
        received(self.groups.range_list(keelsonpb::RangeListRequest {}).await).map(decode::ranges)
    }

    /// Splits, merges or moves a range, and returns the resulting ranges.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn change_ranges(&mut self, change: &RangeChange) -> Result<Vec<OwnedRange>, Refusal> {
        let changed = match change.clone() {
            RangeChange::Split(key) => self.groups.range_split(keelsonpb::RangeSplitRequest { key }).await,
            RangeChange::Merge(key) => self.groups.range_merge(keelsonpb::RangeMergeRequest { key }).await,
            RangeChange::Move { key, to: group } => {
                self.groups.range_move(keelsonpb::RangeMoveRequest { key, group }).await
            }
        };
        received(changed).map(decode::ranges)
    }

    /// The voters of each raft group.
    pub(crate) async fn voters_by_group(&mut self) -> Result<Vec<BTreeSet<u64>>, Refusal> {
        let groups = received(self.groups.group_list(keelsonpb::GroupListRequest {}).await)?.groups;
        Ok(groups.into_iter().map(|group| group.voters.into_iter().collect()).collect())
    }

    /// Adds a raft group and returns its id.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn add_group(&mut self) -> Result<u32, Refusal> {
        Ok(received(self.groups.group_add(keelsonpb::GroupAddRequest {}).await)?.group)
    }

    /// The running raft groups, according to the serving member.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn groups(&mut self) -> Result<Vec<u32>, Refusal> {
        let groups = received(self.groups.group_list(keelsonpb::GroupListRequest {}).await)?.groups;
        Ok(groups.iter().map(|status| status.group).collect())
    }

    /// Starts the retirement of a raft group, and waits a while for its end.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn retire_group(&mut self, group: u32) -> Result<(), Refusal> {
        received(self.groups.group_retire(keelsonpb::GroupRetireRequest { group }).await).map(drop)
    }

    /// Renews a lease once, on a new stream.
    async fn keep_alive(&mut self, id: i64) -> Result<Answer, Status> {
        let once = tokio_stream::once(pb::LeaseKeepAliveRequest { id });
        let mut answers = self.lease.lease_keep_alive(once).await?.into_inner();
        match answers.message().await? {
            Some(answer) => Ok(decode::keep_alive(answer)),
            None => Err(Status::unavailable("the stream ended without an answer")),
        }
    }

    /// Opens a keep-alive stream and renews the lease `first` on it.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn renewals(&mut self, first: i64) -> Result<RenewalLink, Refusal> {
        let (sender, receiver) = mpsc::unbounded_channel();
        // This cannot fail, because the receiver is still in scope.
        let _ = sender.send(pb::LeaseKeepAliveRequest { id: first });
        let receiver = received(self.lease.lease_keep_alive(UnboundedReceiverStream::new(receiver)).await)?;
        Ok(RenewalLink { sender, receiver })
    }

    /// Opens a watch stream and sends `first`. Servers do not respond before the first request.
    ///
    /// # Errors
    /// As [`Client::ask`].
    pub async fn watch(&mut self, first: &WatchRequest) -> Result<WatchLink, Refusal> {
        self.open_watch(first, false).await
    }

    /// Like `watch`. With `requires_leader`, a member that has no leader must end the stream.
    pub(crate) async fn open_watch(
        &mut self,
        first: &WatchRequest,
        requires_leader: bool,
    ) -> Result<WatchLink, Refusal> {
        let (sender, receiver) = mpsc::unbounded_channel();
        // This cannot fail, because the receiver is still in scope.
        let _ = sender.send(encode::watch(first));
        let mut request = tonic::Request::new(UnboundedReceiverStream::new(receiver));
        if requires_leader {
            request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        }
        let receiver = received(self.watch.watch(request).await)?;
        Ok(WatchLink { sender, receiver })
    }
}

/// An open watch stream.
#[derive(Debug)]
pub struct WatchLink {
    /// The queue stays short: the workload sends only a few requests for each watch.
    sender: mpsc::UnboundedSender<pb::WatchRequest>,
    receiver: Streaming<pb::WatchResponse>,
}

impl WatchLink {
    /// Sends `request`. On a broken stream it is dropped, and [`WatchLink::receive`] reports the error.
    pub fn send(&self, request: &WatchRequest) {
        let _ = self.sender.send(encode::watch(request));
    }

    /// Waits for the next message.
    ///
    /// # Errors
    /// If the stream has ended or failed.
    pub async fn receive(&mut self) -> Result<WatchMessage, Refusal> {
        next_message(&mut self.receiver).await.map(decode::watch)
    }
}

/// An open keep-alive stream. Responses arrive in request order.
#[derive(Debug)]
pub struct RenewalLink {
    /// The queue stays short: callers have at most one renewal in flight for each lease.
    sender: mpsc::UnboundedSender<pb::LeaseKeepAliveRequest>,
    receiver: Streaming<pb::LeaseKeepAliveResponse>,
}

impl RenewalLink {
    /// Sends a renewal. On a broken stream it is dropped, and [`RenewalLink::receive`] reports the error.
    pub fn send(&self, id: i64) {
        let _ = self.sender.send(pb::LeaseKeepAliveRequest { id });
    }

    /// Waits for the next response, and returns it with its lease id.
    ///
    /// # Errors
    /// If the stream has ended or failed.
    pub async fn receive(&mut self) -> Result<(i64, Answer), Refusal> {
        next_message(&mut self.receiver).await.map(|answer| (answer.id, decode::keep_alive(answer)))
    }
}

fn received<T>(response: Result<Response<T>, Status>) -> Result<T, Refusal> {
    response.map(Response::into_inner).map_err(|status| refusal(&status))
}

/// Waits for the next message. The end of the stream is an error.
async fn next_message<T>(stream: &mut Streaming<T>) -> Result<T, Refusal> {
    stream.message().await.map_err(|status| refusal(&status))?.ok_or_else(|| lost("the stream ended"))
}

/// An `Unavailable` error, which leaves the request's outcome unknown.
pub(crate) fn lost(text: &str) -> Refusal {
    Refusal { code: Code::Unavailable as i32, text: text.to_owned() }
}

pub(crate) fn refusal(status: &Status) -> Refusal {
    Refusal { code: status.code() as i32, text: status.message().to_owned() }
}
