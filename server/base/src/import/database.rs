//! Decodes the buckets of etcd's bbolt database: keys, leases, users, roles, members, alarms and metadata.

use std::collections::BTreeSet;

use engine::Revision;
use prost::Message as _;
use raft::auth::{Accounts, RoleRecord, UserRecord};
use raft::request::{KeyValue, Member};
use raft::{GrantedLease, ImportedChange, Policies};
use serde::Deserialize;
use sorted::VecSet;

use crate::bolt::{Items, ReadError, Reader};
use crate::protocol::pb::{authpb, etcdserverpb, mvccpb};
use crate::protocol::stored::{POLICIES_KEY, StoredLease};
use crate::protocol::translate::permission_of;

/// All of etcd's buckets. A database with any other is of an unknown version.
const BUCKETS: [&str; 10] = [
    "alarm",
    "auth",
    "authRoles",
    "authUsers",
    "cluster",
    "key",
    "lease",
    "members",
    "members_removed",
    "meta",
];
/// The supported values of `storageVersion`. Older databases have none.
const VERSIONS: [&str; 2] = ["3.6.0", "3.7.0"];

type Result<T> = std::result::Result<T, ReadError>;

/// An open database, all of whose buckets are known.
pub struct Database(Reader);

/// A member's raft position when its database was last written.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Position {
    /// The raft index of the last applied entry.
    pub(super) index: u64,
    /// The term of that entry.
    pub(super) term: u64,
    /// The voters at that entry.
    pub(super) voters: BTreeSet<u64>,
}

/// A member as etcd stores it.
#[derive(Deserialize)]
pub(super) struct StoredMember {
    id: u64,
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(default, rename = "clientURLs")]
    client_urls: Vec<String>,
    #[serde(rename = "isLearner", default)]
    is_learner: bool,
}

impl From<StoredMember> for Member {
    fn from(StoredMember { id, name, peer_urls, is_learner, .. }: StoredMember) -> Member {
        Member { id, name, peer_urls, is_learner, client_urls: Vec::new() }
    }
}

/// Active alarms, each as the member ID and etcd's `AlarmType`.
pub(super) type Alarms = VecSet<(u64, i32)>;

impl Database {
    /// Checks that `reader` has a supported etcd database.
    ///
    /// # Errors
    /// `ReadError::Foreign` if it has other buckets than etcd's, or is of another version.
    pub fn new(reader: Reader) -> Result<Database> {
        let names = reader.buckets()?;
        if names.iter().any(|name| !BUCKETS.iter().any(|known| known.as_bytes() == name)) {
            return Err(ReadError::Foreign("unknown bucket, possibly from a newer version of etcd"));
        }
        let database = Database(reader);
        let version = database.fact("storageVersion")?;
        if version.is_some_and(|version| !VERSIONS.iter().any(|known| known.as_bytes() == version)) {
            return Err(ReadError::Foreign("written by a version of etcd newer than 3.7"));
        }
        Ok(database)
    }

    /// The items of `bucket`; none if it does not exist.
    fn items(&self, bucket: &str) -> Result<impl Iterator<Item = Result<(Vec<u8>, Vec<u8>)>>> {
        let mut items = self.0.bucket(bucket)?;
        Ok(std::iter::from_fn(move || items.as_mut()?.next_item().transpose()))
    }

    /// A value of etcd's `meta` bucket.
    fn fact(&self, name: &str) -> Result<Option<Vec<u8>>> {
        for item in self.items("meta")? {
            let (key, value) = item?;
            if key == name.as_bytes() {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// The raft index of the last applied entry.
    pub(super) fn applied_index(&self) -> Result<u64> {
        self.number("consistent_index")?.ok_or(ReadError::Foreign("consistent_index is missing"))
    }

    /// The member's raft position; `None` if the database does not record its term and voters, as before etcd
    /// 3.5.
    pub(super) fn position(&self) -> Result<Option<Position>> {
        let (Some(term), Some(members)) = (self.number("term")?, self.fact("confState")?) else {
            return Ok(None);
        };
        let members: serde_json::Value =
            serde_json::from_slice(&members).map_err(|_| ReadError::Foreign("confState is invalid"))?;
        let voters = members["voters"].as_array().into_iter().flatten().filter_map(serde_json::Value::as_u64);
        Ok(Some(Position { index: self.applied_index()?, term, voters: voters.collect() }))
    }

    fn number(&self, name: &str) -> Result<Option<u64>> {
        Ok(self.fact(name)?.and_then(|value| value.try_into().ok()).map(u64::from_be_bytes))
    }

    /// All changes that are not compacted, oldest first, for [`change`] to decode.
    pub(super) fn changes(&self) -> Result<Items> {
        self.0.bucket("key")?.ok_or(ReadError::Foreign("the key bucket is missing"))
    }

    /// The members, without client URLs: each publishes its own when it starts.
    pub(super) fn members(&self) -> Result<Vec<Member>> {
        Ok(self.stored_members()?.into_iter().map(Member::from).collect())
    }

    /// Whether etcd has ever run as member `member_id`, judged by its client URLs. A member that etcdutl has
    /// just restored has none.
    pub(super) fn has_run(&self, member_id: u64) -> Result<bool> {
        Ok(self
            .stored_members()?
            .iter()
            .any(|member| member.id == member_id && !member.client_urls.is_empty()))
    }

    fn stored_members(&self) -> Result<Vec<StoredMember>> {
        let malformed = |_| ReadError::Foreign("malformed member record");
        self.items("members")?.map(|item| serde_json::from_slice(&item?.1).map_err(malformed)).collect()
    }

    pub(super) fn alarms(&self) -> Result<Alarms> {
        let mut alarms = Alarms::new();
        for item in self.items("alarm")? {
            let alarm = etcdserverpb::AlarmMember::decode(&item?.0[..]);
            let alarm = alarm.map_err(|_| ReadError::Foreign("malformed alarm record"))?;
            alarms.insert((alarm.member_id, alarm.alarm));
        }
        Ok(alarms)
    }

    /// The compaction revision, including a compaction that was scheduled but not finished; 0 if there was
    /// none.
    pub(super) fn compacted(&self) -> Result<i64> {
        let mut newest = 0;
        for item in self.items("meta")? {
            let (key, value) = item?;
            if key == b"finishedCompactRev" || key == b"scheduledCompactRev" {
                newest = newest.max(revision(&value).map_or(0, |(revision, _)| revision.main));
            }
        }
        Ok(newest)
    }

    pub(crate) fn leases(&self) -> Result<Vec<GrantedLease>> {
        let mut leases = Vec::new();
        for item in self.items("lease")? {
            let Ok(StoredLease { id, ttl, remaining_ttl }) = StoredLease::decode(&item?.1[..]) else {
                continue;
            };
            let left_seconds = if remaining_ttl > 0 { remaining_ttl } else { ttl };
            leases.push(GrantedLease { id, ttl_seconds: ttl, left_seconds });
        }
        Ok(leases)
    }

    /// The policies in a snapshot of Keelson.
    pub(super) fn policies(&self) -> Result<Policies> {
        let Some(json) = self.fact(POLICIES_KEY)? else { return Ok(Policies::default()) };
        let is_valid = |it: &Policies| {
            it.admission.iter().all(|it| it.check().is_ok()) && it.ranges.iter().all(|it| it.check().is_ok())
        };
        let policies = serde_json::from_slice(&json).ok().filter(is_valid);
        policies.ok_or(ReadError::Foreign("invalid policies, possibly from a newer version of Keelson"))
    }

    /// Users and roles, and whether authentication is enabled.
    pub fn accounts(&self) -> Result<Accounts> {
        let mut accounts = Accounts::default();
        for item in self.items("auth")? {
            let (key, value) = item?;
            match &key[..] {
                b"authEnabled" => accounts.enabled = value == [1],
                b"authRevision" => accounts.revision = value.try_into().map_or(0, u64::from_be_bytes),
                _ => {}
            }
        }
        for item in self.items("authRoles")? {
            let (name, value) = item?;
            let role =
                authpb::Role::decode(&value[..]).map_err(|_| ReadError::Foreign("malformed role record"))?;
            let permissions = role.key_permission.into_iter().filter_map(permission_of).collect();
            accounts.roles.push(RoleRecord { name: text(name)?, permissions });
        }
        for item in self.items("authUsers")? {
            let (name, value) = item?;
            let user =
                authpb::User::decode(&value[..]).map_err(|_| ReadError::Foreign("malformed user record"))?;
            let has_password = !user.options.is_some_and(|options| options.no_password);
            let password = has_password.then_some(user.password);
            accounts.users.push(UserRecord { name: text(name)?, password, roles: user.roles });
        }
        Ok(accounts)
    }
}

fn text(name: Vec<u8>) -> Result<String> {
    String::from_utf8(name).map_err(|_| ReadError::Foreign("a name is not valid UTF-8"))
}

/// The revision of the item if it is the marker that `etcdutl snapshot restore --bump-revision` writes: an
/// empty value, at a revision that is compacted. etcd loads it as a key with an empty name, which no client
/// can read or delete.
pub(super) fn bump_marker(key: &[u8], value: &[u8], compacted: i64) -> Option<Revision> {
    let (revision, deleted) = revision(key)?;
    (value.is_empty() && !deleted && revision.sub == 0 && revision.main <= compacted).then_some(revision)
}

/// Decodes an item of etcd's `key` bucket.
pub(super) fn change(key: &[u8], value: Vec<u8>) -> std::result::Result<ImportedChange, &'static str> {
    let (revision, deleted) = revision(key).ok_or("malformed revision in the key bucket")?;
    let pair =
        mvccpb::KeyValue::decode(&value[..]).map_err(|_| "malformed key-value pair in the key bucket")?;
    let mvccpb::KeyValue { key, create_revision, mod_revision, version, value, lease } = pair;
    let pair = KeyValue { key, create_revision, mod_revision, version, value, lease };
    Ok(ImportedChange { revision, pair, deleted })
}

/// Decodes a key of etcd's `key` bucket into its revision, and whether it is a tombstone. `None` if it is
/// malformed.
fn revision(key: &[u8]) -> Option<(Revision, bool)> {
    let deleted = match key.len() {
        17 => false,
        18 if key[17] == b't' => true,
        _ => return None,
    };
    let main = i64::from_be_bytes(key[..8].try_into().ok()?);
    let sub = u32::try_from(i64::from_be_bytes(key[9..17].try_into().ok()?)).ok()?;
    (key[8] == b'_' && main > 0).then_some((Revision { main, sub }, deleted))
}
