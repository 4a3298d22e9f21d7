//! A client of etcd's API, for commands that read or write another store.
//!
//! `options` holds the endpoints and credentials, and `endpoint` parses and dials one address. `connection`
//! runs HTTP/2 over it, and `diagnosis` explains a failed connection. [`rpc`] has the generated gRPC clients.
//!
//! `choice` picks one of the endpoints. A client has one connection and does not reconnect. `failover` adds time
//! limits, reconnection and retries, and `continuity` keeps it from reconnecting to another history. `standby`
//! adds a standby to a cluster, and `page` fetches an HTTP page.

mod choice;
mod connection;
mod continuity;
mod diagnosis;
mod endpoint;
mod failover;
mod options;
mod page;
mod standby;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use tonic::{Status, Streaming};

use crate::protocol::pb::etcdserverpb as pb;
pub use choice::Rank;
pub use connection::Connection;
pub use failover::{Failover, REQUEST_TIMEOUT, within};
pub use keelson_proto::rpc;
pub use options::ClientOptions;
pub use page::{PageError, page};
use rpc::etcdserverpb::auth_client::AuthClient;
use rpc::etcdserverpb::cluster_client::ClusterClient;
use rpc::etcdserverpb::kv_client::KvClient;
use rpc::etcdserverpb::lease_client::LeaseClient;
use rpc::etcdserverpb::maintenance_client::MaintenanceClient;
use rpc::etcdserverpb::watch_client::WatchClient;
use rpc::keelsonpb::activity_client::ActivityClient;
use rpc::keelsonpb::backup_log_client::BackupLogClient;
use rpc::keelsonpb::backup_reports_client::BackupReportsClient;
use rpc::keelsonpb::backups_client::BackupsClient;
use rpc::keelsonpb::groups_client::GroupsClient;
use rpc::keelsonpb::policies_client::PoliciesClient;
use rpc::keelsonpb::sets_client::SetsClient;
use rpc::keelsonpb::space_client::SpaceClient;
use rpc::keelsonpb::versions_client::VersionsClient;

/// The timeout of a status request, which shows whether a member has a leader.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Part of the error with which a learner rejects a request.
const NOT_FOR_LEARNER: &str = "not supported for learner";

/// Why a request to a cluster failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ClientError {
    /// The options cannot be used.
    #[error("{0}")]
    Options(String),
    /// No endpoint responds. A retry may succeed.
    #[error("cannot connect: {0}")]
    Unreachable(String),
    /// The server rejected the request, or the connection broke.
    // The commands print the name themselves.
    #[error("{}{}", .0.message().trim_start_matches("keelson: "), hint(.0.message()))]
    Refused(#[from] Status),
}

impl ClientError {
    /// Whether the server's message contains `text`. etcd's API identifies errors by their messages.
    pub fn has_message(&self, text: &str) -> bool {
        matches!(self, ClientError::Refused(status) if status.message().contains(text))
    }

    /// Whether the requested revision has been compacted.
    pub fn is_compacted(&self) -> bool {
        self.has_message("revision has been compacted")
    }

    /// Whether the member rejected the request because it is a learner.
    fn is_from_learner(&self) -> bool {
        self.has_message(NOT_FOR_LEARNER)
    }

    /// Whether a request that is safe to repeat should be sent again, preferably to another endpoint: the
    /// error [is transient](ClientError::is_transient), the member is overloaded, or the login is outdated.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        let causes = ["too many requests", "invalid auth token", "revision of auth store is old"];
        self.is_transient() || causes.iter().any(|cause| self.has_message(cause))
    }

    /// Whether a retry on a new connection may succeed.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            ClientError::Options(_) => false,
            ClientError::Unreachable(_) => true,
            // Reconnecting replaces an expired token.
            ClientError::Refused(status) => matches!(
                status.code(),
                tonic::Code::Unavailable
                    | tonic::Code::Unknown
                    | tonic::Code::Cancelled
                    | tonic::Code::DeadlineExceeded
                    | tonic::Code::Unauthenticated
                    | tonic::Code::Internal
            ),
        }
    }
}

/// Advice to append to one of etcd's error messages.
fn hint(message: &str) -> &'static str {
    if message.contains("revision has been compacted") {
        ": use a newer revision"
    } else if message.contains("user name is empty") {
        ": authenticate with --user root:PASSWORD"
    } else if message.contains("permission denied") {
        ": this requires the root user"
    } else if message.contains(NOT_FOR_LEARNER) {
        ": add a voter to the endpoints"
    } else {
        ""
    }
}

type Result<T> = std::result::Result<T, ClientError>;

/// A client that is connected to one member.
#[derive(Debug, Clone)]
pub struct Client {
    endpoint: String,
    connection: Connection,
    options: Arc<ClientOptions>,
}

impl Client {
    /// Connects to the first voter that has a leader, or else to the first that responds. A learner is used
    /// only if it is the only endpoint. Authenticates if the options name a user.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn connect(options: &ClientOptions) -> Result<Client> {
        Client::reconnect(options, 0).await
    }

    /// Connects like [`Client::connect`], but doubles the dial timeout for each of the earlier `failures`, up
    /// to 16 times the default.
    pub(crate) async fn reconnect(options: &ClientOptions, failures: u32) -> Result<Client> {
        choice::connect(options, connection::CONNECT_TIMEOUT * (1 << failures.min(4))).await
    }

    async fn log_in(mut self) -> Result<Client> {
        let Some((name, password)) = self.options.user.clone() else { return Ok(self) };
        match self.auth().authenticate(pb::AuthenticateRequest { name, password }).await {
            Ok(answer) => self.connection.use_token(&answer.into_inner().token).map(|()| self),
            // As in etcdctl, credentials are ignored while authentication is disabled.
            Err(status) if status.message().contains("authentication is not enabled") => Ok(self),
            Err(status) if status.message() == "etcdserver: request timed out" => {
                let message = format!(
                    "{}: a login needs a member that follows a quorum; use another endpoint or a client certificate, or if the quorum is \
                     lost for good, `keelson backup --from-data-dir`",
                    status.message()
                );
                Err(Status::new(status.code(), message).into())
            }
            Err(status) => Err(status.into()),
        }
    }

    /// The endpoint that the client is connected to.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// If `status` says that the server lacks one of Keelson's own services, rewrites it to say that the
    /// endpoint is not a Keelson server. Returns any other status unchanged.
    #[must_use]
    pub fn explain(&self, status: Status) -> Status {
        if status.code() != tonic::Code::Unimplemented || !status.message().starts_with("unknown service") {
            return status;
        }
        Status::unimplemented(format!(
            "{} is not a Keelson server ({}). For etcd, use `etcdctl snapshot save` to back it up, or \
             `keelson migrate` to migrate it",
            self.endpoint,
            status.message()
        ))
    }

    /// The KV service, without a limit on the size of responses.
    #[must_use]
    pub fn kv(&self) -> KvClient<Connection> {
        KvClient::new(self.connection.clone()).max_decoding_message_size(usize::MAX)
    }

    /// The Watch service, without a limit on the size of responses.
    #[must_use]
    pub fn watch(&self) -> WatchClient<Connection> {
        WatchClient::new(self.connection.clone()).max_decoding_message_size(usize::MAX)
    }

    /// Watches the keys with `prefix`, from `start_revision` on.
    pub async fn watch_prefix(
        &self,
        prefix: &[u8],
        start_revision: i64,
    ) -> Result<Streaming<pb::WatchResponse>> {
        let (key, range_end) = interval(prefix);
        let create = pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        // Keep the request stream open, since closing it may end the watch.
        let requests = stream::iter([pb::WatchRequest { request_union }]).chain(stream::pending());
        Ok(self.watch().watch(requests).await?.into_inner())
    }

    /// The Lease service.
    #[must_use]
    pub fn lease(&self) -> LeaseClient<Connection> {
        LeaseClient::new(self.connection.clone()).max_decoding_message_size(usize::MAX)
    }

    /// The Maintenance service of the connected member.
    #[must_use]
    pub fn maintenance(&self) -> MaintenanceClient<Connection> {
        MaintenanceClient::new(self.connection.clone()).max_decoding_message_size(usize::MAX)
    }

    /// The member list, from the connected member's local state.
    pub async fn known_members(&self) -> Result<Vec<pb::Member>> {
        let request = pb::MemberListRequest { linearizable: false };
        Ok(ClusterClient::new(self.connection.clone()).member_list(request).await?.into_inner().members)
    }

    /// The Auth service.
    #[must_use]
    pub fn auth(&self) -> AuthClient<Connection> {
        AuthClient::new(self.connection.clone())
    }

    /// The Groups service (raft groups and their key ranges). etcd has no such service.
    #[must_use]
    pub fn groups(&self) -> GroupsClient<Connection> {
        GroupsClient::new(self.connection.clone()).max_decoding_message_size(usize::MAX)
    }

    /// The Sets service (replica sets and the moves between them). etcd has no such service.
    #[must_use]
    pub fn sets(&self) -> SetsClient<Connection> {
        SetsClient::new(self.connection.clone()).max_decoding_message_size(usize::MAX)
    }

    /// The Policies service (the admission policy). etcd has no such service.
    #[must_use]
    pub fn policies(&self) -> PoliciesClient<Connection> {
        PoliciesClient::new(self.connection.clone()).max_decoding_message_size(usize::MAX)
    }

    /// The Activity service (load by client and key). etcd has no such service.
    #[must_use]
    pub fn activity(&self) -> ActivityClient<Connection> {
        ActivityClient::new(self.connection.clone())
    }

    /// The Versions service (the cluster version and the members' releases). etcd has no such service.
    #[must_use]
    pub fn versions(&self) -> VersionsClient<Connection> {
        VersionsClient::new(self.connection.clone())
    }

    /// The Space service (space usage and key histories), with no limit on response size. etcd has no such
    /// service.
    #[must_use]
    pub fn space(&self) -> SpaceClient<Connection> {
        SpaceClient::new(self.connection.clone()).max_decoding_message_size(usize::MAX)
    }

    /// The BackupReports service (reports that a backup was stored). etcd has no such service.
    #[must_use]
    pub fn backup_reports(&self) -> BackupReportsClient<Connection> {
        BackupReportsClient::new(self.connection.clone())
    }

    /// The BackupLog service (the log of the connected member). etcd has no such service.
    #[must_use]
    pub fn backup_log(&self) -> BackupLogClient<Connection> {
        BackupLogClient::new(self.connection.clone()).max_decoding_message_size(usize::MAX)
    }

    /// The Backups service (checkpoints of the connected member's files). etcd has no such service.
    #[must_use]
    pub fn backups(&self) -> BackupsClient<Connection> {
        BackupsClient::new(self.connection.clone()).max_decoding_message_size(usize::MAX)
    }

    /// The current revision, by a linearizable read.
    ///
    /// # Errors
    /// [`ClientError::Refused`].
    pub async fn revision(&self) -> Result<i64> {
        let any = pb::RangeRequest { key: "\0".into(), count_only: true, ..pb::RangeRequest::default() };
        let header = self.kv().range(any).await?.into_inner().header;
        Ok(header.map_or(0, |header| header.revision))
    }
}

/// The `key` and `range_end` of a request for all keys that begin with `prefix`.
#[must_use]
pub fn interval(prefix: &[u8]) -> (Bytes, Bytes) {
    let all = Bytes::from_static(b"\0");
    let Some(last) = prefix.iter().rposition(|byte| *byte != 0xff) else {
        // The prefix has no successor, so the range is open-ended.
        return (if prefix.is_empty() { all.clone() } else { Bytes::copy_from_slice(prefix) }, all);
    };
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    (Bytes::copy_from_slice(prefix), end.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_an_interval() {
        for (prefix, start, end, why) in [
            (&b""[..], &b"\0"[..], &b"\0"[..], "all keys"),
            (b"a", b"a", b"b", "one letter"),
            (b"a\xff", b"a\xff", b"b", "the last byte has no next one"),
            (b"\xff", b"\xff", b"\0", "all from there on"),
        ] {
            let (from, to) = interval(prefix);
            assert_eq!((&from[..], &to[..]), (start, end), "{why}");
        }
    }

    #[test]
    fn a_rejection_does_not_repeat_the_name_of_the_binary() {
        let error = ClientError::from(Status::unavailable("keelson: replica set 1 is unavailable"));
        assert_eq!(error.to_string(), "replica set 1 is unavailable");
    }
}
