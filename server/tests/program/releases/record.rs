//! Everything that a member serves, in the lines of `record` in `scripts/upgrade/fixtures.py`.

use std::net::SocketAddr;

use futures_util::{StreamExt as _, stream};
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::protocol::pb::mvccpb::KeyValue;
use tonic::{Code, Request};

use crate::common::auth::{authenticate, with_token};
use crate::common::clients::etcdserverpb::auth_client::AuthClient;
use crate::common::clients::etcdserverpb::cluster_client::ClusterClient;
use crate::common::clients::etcdserverpb::kv_client::KvClient;
use crate::common::clients::etcdserverpb::lease_client::LeaseClient;
use crate::common::clients::etcdserverpb::maintenance_client::MaintenanceClient;
use crate::common::clients::etcdserverpb::watch_client::WatchClient;
use crate::common::kv::{range, watch_of, watch_request};
use crate::common::{Connection, page, soon, until};

/// More lease time than passes while a fixture is made and tested, seconds.
const ELAPSED_SECONDS_MAX: i64 = 3600;
/// The number of revisions that are read at a time. Concurrent reads share a read index round.
const READS_MAX: usize = 4;

/// Calls a method as root, and returns its response.
macro_rules! call {
    ($client:expr, $service:ident . $method:ident, $message:expr) => {
        soon($service::new($client.connection.clone()).$method($client.request($message)))
            .await
            .expect(stringify!($method))
            .into_inner()
    };
}

pub(super) struct Client {
    connection: Connection,
    token: Option<String>,
}

impl Client {
    /// Connects, and waits until the member has a leader and is up to date.
    pub(super) async fn connect(address: SocketAddr, has_users: bool) -> Client {
        until(async || page(address, "GET", "/readyz").await.status == 200).await;
        let mut client = Client { connection: Connection::new(address).await, token: None };
        if has_users {
            for name in ["alice", "root"] {
                let token = authenticate(&client.connection, name, &format!("{name}-password")).await;
                client.token = Some(token.expect("logged in"));
            }
        }
        client
    }

    fn request<T>(&self, message: T) -> Request<T> {
        with_token(self.token.as_deref(), message)
    }

    pub(super) async fn record(&self) -> Vec<String> {
        let header = call!(self, KvClient.range, all(0)).header.unwrap();
        let mut lines = vec![format!("identity cluster={} member={}", header.cluster_id, header.member_id)];
        let mut members = call!(self, ClusterClient.member_list, pb::MemberListRequest::default()).members;
        members.sort_by_key(|member| member.id);
        for pb::Member { id, name, peer_ur_ls, client_ur_ls, .. } in members {
            lines.push(format!("member {id} {name} {} {}", peer_ur_ls.join(","), client_ur_ls.join(",")));
        }
        let (mut ranges, mut rows, mut compacted) = (Vec::new(), Vec::new(), 0);
        let read = |revision| async move {
            let mut kv = self.connection.kv();
            (revision, soon(kv.range(self.request(all(revision)))).await)
        };
        // Only the revision of a recovered store is so high.
        let first = if header.revision > 1_000_000_000 { header.revision - 100 } else { 1 };
        let mut responses = stream::iter(first..=header.revision).map(read).buffered(READS_MAX);
        while let Some((revision, response)) = responses.next().await {
            match response {
                Err(status) if status.code() == Code::OutOfRange => compacted = revision + 1,
                response => {
                    rows = response.unwrap().into_inner().kvs.iter().map(row).collect();
                    let crc = crc32fast::hash(rows.concat().as_bytes());
                    ranges.push(format!("range {revision} keys={} crc={crc:08x}", rows.len()));
                }
            }
        }
        lines.push(format!("revision {} compacted={compacted}", header.revision));
        lines.extend(
            self.alarms().await.iter().map(|alarm| format!("alarm {} {}", alarm.member_id, alarm.alarm)),
        );
        for id in self.leases().await {
            let lease =
                call!(self, LeaseClient.lease_time_to_live, pb::LeaseTimeToLiveRequest { id, keys: true });
            assert!((0..ELAPSED_SECONDS_MAX).contains(&(lease.granted_ttl - lease.ttl)), "{lease:?}");
            let mut keys: Vec<String> = lease.keys.iter().map(|key| text(key)).collect();
            keys.sort();
            lines.push(format!("lease {id} granted={} keys={}", lease.granted_ttl, keys.join(",")));
        }
        lines.extend(self.users_and_roles().await);
        lines.extend(ranges);
        lines.extend(rows.iter().map(|row| format!("key {row}")));
        lines.extend(self.events(compacted.max(1), header.revision).await);
        lines
    }

    /// Writes to every raft group, and revokes every lease; revisions must go on where the release stopped.
    pub(super) async fn write(&self) {
        for pb::AlarmMember { member_id, alarm } in self.alarms().await {
            let action = pb::alarm_request::AlarmAction::Deactivate.into();
            call!(self, MaintenanceClient.alarm, pb::AlarmRequest { action, member_id, alarm });
        }
        let before = call!(self, KvClient.range, all(0));
        let keys = ["/a/new", "/h/new", "/q/new"];
        for (key, revision) in keys.into_iter().zip(before.header.unwrap().revision + 1..) {
            let put = pb::PutRequest { key: key.into(), value: "new".into(), ..Default::default() };
            assert_eq!(call!(self, KvClient.put, put).header.unwrap().revision, revision);
        }
        for id in self.leases().await {
            call!(self, LeaseClient.lease_revoke, pb::LeaseRevokeRequest { id });
        }
        let unleased = before.kvs.iter().filter(|pair| pair.lease == 0).count();
        assert_eq!(call!(self, KvClient.range, all(0)).kvs.len(), unleased + keys.len());
    }

    async fn alarms(&self) -> Vec<pb::AlarmMember> {
        call!(self, MaintenanceClient.alarm, pb::AlarmRequest::default()).alarms
    }

    async fn leases(&self) -> Vec<i64> {
        let leases = call!(self, LeaseClient.lease_leases, pb::LeaseLeasesRequest {}).leases;
        let mut ids: Vec<i64> = leases.iter().map(|lease| lease.id).collect();
        ids.sort_unstable();
        ids
    }

    async fn users_and_roles(&self) -> Vec<String> {
        let status = call!(self, AuthClient.auth_status, pb::AuthStatusRequest {});
        let mut lines =
            Vec::from_iter(status.enabled.then(|| format!("auth revision={}", status.auth_revision)));
        for name in call!(self, AuthClient.user_list, pb::AuthUserListRequest {}).users {
            let roles = call!(self, AuthClient.user_get, pb::AuthUserGetRequest { name: name.clone() }).roles;
            lines.push(format!("user {name} roles={}", roles.join(",")));
        }
        for role in call!(self, AuthClient.role_list, pb::AuthRoleListRequest {}).roles {
            lines.push(format!("role {role}"));
            for it in call!(self, AuthClient.role_get, pb::AuthRoleGetRequest { role: role.clone() }).perm {
                lines.push(format!(
                    "permission {role} {} {}..{}",
                    it.perm_type,
                    text(&it.key),
                    text(&it.range_end)
                ));
            }
        }
        lines
    }

    async fn events(&self, start_revision: i64, last: i64) -> Vec<String> {
        let create = watch_request(pb::WatchCreateRequest { start_revision, ..watch_of("\0", "\0") });
        let mut responses =
            call!(self, WatchClient.watch, tokio_stream::once(create).chain(tokio_stream::pending()));
        let (mut lines, mut revision) = (Vec::new(), 0);
        while revision < last {
            let response = soon(responses.message()).await.unwrap().unwrap();
            assert!(!response.canceled, "{response:?}");
            for event in response.events {
                let pair = event.kv.unwrap();
                revision = pair.mod_revision;
                lines.push(format!(
                    "event {} {}",
                    if event.r#type == 0 { "put" } else { "delete" },
                    row(&pair)
                ));
            }
        }
        lines
    }
}

fn all(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest { revision, ..range("\0", "\0") }
}

fn row(pair: &KeyValue) -> String {
    let KeyValue { key, create_revision, mod_revision, version, lease, value } = pair;
    format!(
        "{} create_revision={create_revision} mod_revision={mod_revision} version={version} lease={lease} value={}:{:08x}",
        text(key),
        value.len(),
        crc32fast::hash(value)
    )
}

fn text(bytes: &[u8]) -> String {
    let shown = |byte: &u8| {
        if byte.is_ascii_graphic() { char::from(*byte).to_string() } else { format!("%{byte:02x}") }
    };
    bytes.iter().map(shown).collect()
}
