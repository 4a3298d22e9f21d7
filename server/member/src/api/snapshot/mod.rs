//! Implements `Maintenance/Snapshot`, which streams the keys of all replica sets and the member's state in
//! etcd's database format.
//!
//! etcd and its tools can read it: `etcdctl snapshot save`, `etcdutl snapshot status` and `restore`. It is
//! built from a consistent view while the member serves. A first pass reads the length of every change from
//! the index, to lay out the pages. A second reads the values at the client's pace ([`making`]). Memory holds
//! a few chunks, and up to 30 bytes per 4 KiB of the file. For a large store, the index sorted by revision spills
//! to disk.
//!
//! The view's files are retained until the client has finished or disconnected.

mod making;

use engine::Revision;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use prometheus::HistogramTimer;
use prost::Message;
use raft::auth::{RoleRecord, UserRecord};
use raft::request::{Alarm, Member};
use raft::{GrantedLease, Store, WholeRead};
use serde_json::json;
use tokio::sync::mpsc;
use tonic::{Code, Status};

use super::call::{Call, Endings};
use super::read_ahead::ReadAhead;
use super::{Context, auth, maintenance};
use crate::bolt::Bucket;
use crate::protocol::error::{snapshot_status, unconfirmed_snapshot};
use crate::protocol::pb::authpb;
use crate::protocol::pb::etcdserverpb::SnapshotResponse;
use crate::protocol::stored::{POLICIES_KEY, StoredLease, put_stored_key};
use crate::protocol::{members, version};
use making::{Answer, make};

/// Maximum number of messages queued for the client.
const WAITING_MAX: usize = 2;

/// The messages of a snapshot.
pub(super) type Blobs = BoxStream<'static, Result<SnapshotResponse, Status>>;

/// Opens a consistent view of the store, and starts to stream it.
///
/// # Errors
/// [`unconfirmed_snapshot`]; those of the store, as gRPC statuses.
pub(super) async fn begin(context: &Context, store: Store, call: Call) -> Result<Blobs, (Call, Status)> {
    let opening = async {
        let slot = context.readers.reserve()?;
        store.check_root()?;
        // Without a quorum, `whole_read` returns what this member has, and the response cannot say so.
        store.linearizable_barrier().await?;
        raft::Result::Ok((slot, store.whole_read().await?))
    };
    let (slot, whole) = match opening.await {
        Ok(opened) => opened,
        Err(raft::Error::NoLeader | raft::Error::LeaderChanged | raft::Error::Timeout) => {
            return Err((call, unconfirmed_snapshot()));
        }
        Err(error) => return Err((call, snapshot_status(&error))),
    };
    let (answers, answered) = mpsc::channel(WAITING_MAX);
    let ahead = ReadAhead::new(&context.workers, context.store.answers());
    context.readers.begin(Some(slot), make(whole, ahead, answers));
    let sending = Sending {
        timer: context.metrics.snapshot_times.start_timer(),
        last_backup: context.metrics.last_backup.snapshot.clone(),
        endings: context.endings(call.needs_leader).without_shedding(),
        call,
        answers: answered,
    };
    Ok(stream::unfold(Some(sending), Sending::send).boxed())
}

/// The response stream of a snapshot.
struct Sending {
    call: Call,
    endings: Endings,
    timer: HistogramTimer,
    last_backup: crate::metrics::backups::Timestamp,
    answers: mpsc::Receiver<Answer>,
}

impl Sending {
    /// Returns the next message and the remaining stream state. The stream ends after the last message or an
    /// error.
    async fn send(sending: Option<Self>) -> Option<(Result<SnapshotResponse, Status>, Option<Self>)> {
        let mut sending = sending?;
        let next = tokio::select! {
            biased;
            ending = sending.endings.reached() => Err(ending.into()),
            next = sending.answers.recv() => next.unwrap_or(Err(raft::Error::Stopped)).map_err(|error| snapshot_status(&error)),
        };
        match next {
            Ok(Some(answer)) => Some((Ok(answer), Some(sending))),
            Ok(None) => {
                sending.timer.observe_duration();
                sending.last_backup.set_to_now();
                sending.call.end(Code::Ok);
                None
            }
            Err(status) => {
                sending.timer.stop_and_discard();
                sending.call.end(status.code());
                Some((Err(status), None))
            }
        }
    }
}

/// All of etcd's buckets except `key`.
fn buckets(whole: &WholeRead) -> Vec<Bucket> {
    let item = |key: &str, value: Vec<u8>| (key.as_bytes().to_vec(), value);
    let voters: Vec<u64> =
        whole.members.iter().filter(|member| !member.is_learner).map(|member| member.id).collect();
    let learners: Vec<u64> =
        whole.members.iter().filter(|member| member.is_learner).map(|member| member.id).collect();
    let voting = json!({ "voters": voters, "learners": learners, "auto_leave": false });
    let mut meta = vec![
        item("confState", voting.to_string().into_bytes()),
        item("consistent_index", whole.raft_index.to_be_bytes().to_vec()),
        item("storageVersion", version::STORAGE.into()),
        item("term", whole.raft_term.to_be_bytes().to_vec()),
    ];
    if whole.history.compacted() > 0 {
        let mut compacted = Vec::new();
        put_stored_key(Revision { main: whole.history.compacted(), sub: 0 }, false, &mut compacted);
        meta.push(item("finishedCompactRev", compacted.clone()));
        meta.push(item("scheduledCompactRev", compacted));
    }
    if whole.policies != raft::Policies::default() {
        meta.push(item(POLICIES_KEY, serde_json::to_vec(&whole.policies).expect("plain data")));
    }
    let downgrade = json!({ "target-version": "", "enabled": false });
    let by_key = |name, mut items: Vec<(Vec<u8>, Vec<u8>)>| {
        items.sort_unstable();
        Bucket { name, items }
    };
    vec![
        by_key("alarm", whole.alarms.iter().map(stored_alarm).collect()),
        by_key(
            "auth",
            vec![
                item("authEnabled", vec![u8::from(whole.accounts.enabled)]),
                item("authRevision", whole.accounts.revision.to_be_bytes().to_vec()),
            ],
        ),
        by_key("authRoles", whole.accounts.roles.iter().map(stored_role).collect()),
        by_key("authUsers", whole.accounts.users.iter().map(stored_user).collect()),
        by_key(
            "cluster",
            vec![
                item("clusterVersion", version::CLUSTER.into()),
                item("downgrade", downgrade.to_string().into_bytes()),
            ],
        ),
        by_key("lease", whole.leases.iter().map(stored_lease).collect()),
        by_key("members", whole.members.iter().map(stored_member).collect()),
        by_key("members_removed", Vec::new()),
        by_key("meta", meta),
    ]
}

fn stored_alarm(alarm: &Alarm) -> (Vec<u8>, Vec<u8>) {
    (maintenance::alarm_member(*alarm).encode_to_vec(), Vec::new())
}

fn stored_lease(lease: &GrantedLease) -> (Vec<u8>, Vec<u8>) {
    let stored = StoredLease { id: lease.id, ttl: lease.ttl_seconds, remaining_ttl: lease.left_seconds };
    (lease.id.to_be_bytes().to_vec(), stored.encode_to_vec())
}

fn stored_role(role: &RoleRecord) -> (Vec<u8>, Vec<u8>) {
    let permissions = role.permissions.iter().cloned().map(auth::permission);
    let stored = authpb::Role { name: role.name.clone().into(), key_permission: permissions.collect() };
    (role.name.clone().into_bytes(), stored.encode_to_vec())
}

fn stored_user(user: &UserRecord) -> (Vec<u8>, Vec<u8>) {
    let stored = authpb::User {
        name: user.name.clone().into(),
        password: user.password.clone().unwrap_or_default(),
        roles: user.roles.clone(),
        options: Some(authpb::UserAddOptions { no_password: user.password.is_none() }),
    };
    (user.name.clone().into_bytes(), stored.encode_to_vec())
}

fn stored_member(member: &Member) -> (Vec<u8>, Vec<u8>) {
    (format!("{:x}", member.id).into_bytes(), members::stored(member))
}

#[cfg(test)]
mod tests {
    use raft::RowSize;

    use super::*;

    #[test]
    fn leases_are_stored_as_etcds() {
        let lease = GrantedLease { id: 7, ttl_seconds: 60, left_seconds: 5 };
        assert_eq!(stored_lease(&lease), (vec![0, 0, 0, 0, 0, 0, 0, 7], vec![8, 7, 16, 60, 24, 5]));
        // An item's length can be computed without its value.
        let size = RowSize { key: 1, value: 300, create_revision: 2, mod_revision: 3, version: 1, lease: 7 };
        let pair = crate::protocol::pb::mvccpb::KeyValue {
            key: "a".into(),
            value: vec![0; 300].into(),
            create_revision: 2,
            mod_revision: 3,
            version: 1,
            lease: 7,
        };
        assert_eq!(super::super::rows::pair_len(&size), pair.encoded_len());
    }
}
