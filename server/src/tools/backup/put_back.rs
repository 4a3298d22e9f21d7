//! Keys of a running store as they were at some moment: `keelson restore --prefix`.
//!
//! Backup and store are walked side by side in the order of keys. What is not the same goes back in transactions, each of which names the
//! revisions that its keys were seen with: a key that somebody changes meanwhile is left to him, and told. Values and keys go back, not their
//! past.
//!
//! LEASES: a key that exists keeps its current lease; a deleted key is attached to the lease that it had. If that lease no longer exists, the
//! key is skipped in both cases: a lock or a registration of a dead client must not come back for good. See [`ExpiredKeys`].

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

use bytes::Bytes;
use engine::KeyRange;
use raft::Archive;

use super::catalogue::Catalogue;
use super::{At, BackupError, Result};
use crate::client::{Client, ClientError, interval};
use crate::protocol::pb::etcdserverpb as pb;
use crate::protocol::pb::etcdserverpb::request_op::Request;
use crate::protocol::pb::mvccpb::KeyValue;
use crate::tools::diff::{Change, Counts, Keys};

/// Keys read at once.
const PAGE_KEYS: usize = 100;
/// Keys and bytes of a transaction with more than one key: etcd takes 128 and 1.5 MiB.
const TXN_KEYS: usize = 100;
const TXN_BYTES: usize = 1 << 20;

/// What is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PutBack {
    /// The moment.
    pub at: At,
    /// Keys that came later are deleted.
    pub deletes: bool,
    /// Nothing is done but told.
    pub is_rehearsal: bool,
}

/// What came of it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Back {
    /// The revision of the backup that the keys are of now.
    pub revision: i64,
    /// What was, or would have been, done.
    pub counts: Counts,
    /// Keys that were left alone: somebody changed them meanwhile, or, from [`put_back`] only, their lease no longer exists.
    pub left: Vec<Bytes>,
}

/// What to do with a key whose lease in the backup has since expired or been revoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum ExpiredKeys {
    /// Do not restore it.
    #[default]
    Skip,
    /// Restore it without that lease: a deleted key comes back permanent.
    Restore,
}

/// Makes the keys that begin with `prefix` what they were, from the backups in `folder`. `each` hears what is done, in the order of keys.
/// Keys whose lease no longer exists are skipped and listed in [`Back::left`].
///
/// # Errors
/// [`BackupError`], also if the prefix matches nothing; what was told until then was done.
pub async fn put_back(
    client: &Client,
    folder: &Path,
    prefix: &[u8],
    how: PutBack,
    each: &mut dyn FnMut(&Change),
) -> Result<Back> {
    let (mut back, skipped) = put_back_with(client, folder, prefix, how, ExpiredKeys::Skip, each).await?;
    back.left.extend(skipped);
    Ok(back)
}

/// As [`put_back`], with a choice for keys whose lease no longer exists. Returns those keys separately, whether skipped or restored.
///
/// # Errors
/// As [`put_back`].
pub async fn put_back_with(
    client: &Client,
    folder: &Path,
    prefix: &[u8],
    how: PutBack,
    expired_keys: ExpiredKeys,
    each: &mut dyn FnMut(&Change),
) -> Result<(Back, Vec<Bytes>)> {
    put_back_from(client, &Catalogue::open_read_only(folder)?, prefix, how, expired_keys, each).await
}

/// As [`put_back_with`], from an open catalogue, which may have [identities](Catalogue::with_identities).
///
/// # Errors
/// As [`put_back`].
pub async fn put_back_from(
    client: &Client,
    catalogue: &Catalogue,
    prefix: &[u8],
    how: PutBack,
    expired_keys: ExpiredKeys,
    each: &mut dyn FnMut(&Change),
) -> Result<(Back, Vec<Bytes>)> {
    let (_, archive, revision) = catalogue.find_moment(how.at, &std::env::temp_dir())?;
    let mut then = Then::new(&archive, prefix, revision);
    let mut now = Keys::with_values(client, prefix, client.revision().await?);
    then.fill()?;
    now.fill().await?;
    if then.page.is_empty() && !(how.deletes && now.first().is_some()) {
        return Err(BackupError::NotThere(format!(
            "the backup has no key with the prefix \"{}\" at revision {revision}: check --prefix, or choose another --at",
            prefix.escape_ascii()
        )));
    }
    let back = Back { revision, ..Back::default() };
    let mut target = Target { client, expired_keys, leases: BTreeMap::new(), back, expired: Vec::new() };
    let mut batch = Vec::new();
    loop {
        then.fill()?;
        now.fill().await?;
        let change = match (now.first(), then.page.front()) {
            (None, None) => break,
            (Some(there), Some(was)) if there.key == was.key => {
                let (there, was) = (now.take(), then.page.pop_front());
                there.zip(was).map(|(there, was)| Change::Changed(there, was))
            }
            (Some(there), was) if was.is_none_or(|was| there.key < was.key) => {
                now.take().map(Change::Deleted)
            }
            _ => then.page.pop_front().map(Change::Created),
        };
        let mut change = match change {
            Some(Change::Changed(there, was)) if there.value == was.value => continue,
            Some(Change::Deleted(_)) if !how.deletes => continue,
            Some(change) => change,
            None => unreachable!("one of them has a key"),
        };
        if !target.admit(&mut change).await? {
            continue;
        }
        target.back.counts.add(&change);
        each(&change);
        if how.is_rehearsal {
            continue;
        }
        let bytes = size(&change) + batch.iter().map(size).sum::<usize>();
        if batch.len() >= TXN_KEYS || bytes > TXN_BYTES {
            target.send(std::mem::take(&mut batch)).await?;
        }
        batch.push(change);
    }
    target.send(batch).await?;
    Ok((target.back, target.expired))
}

/// The store that is written to, and the results so far.
struct Target<'a> {
    client: &'a Client,
    expired_keys: ExpiredKeys,
    /// Whether each lease that was looked up exists.
    leases: BTreeMap<i64, bool>,
    back: Back,
    /// Keys whose lease no longer exists.
    expired: Vec<Bytes>,
}

impl Target<'_> {
    /// Whether the change is to be made. Records a key whose lease no longer exists, and removes that lease from the change.
    async fn admit(&mut self, change: &mut Change) -> Result<bool> {
        let (Change::Created(was) | Change::Changed(_, was)) = change else { return Ok(true) };
        if was.lease == 0 || self.has_lease(was.lease).await? {
            return Ok(true);
        }
        was.lease = 0;
        self.expired.push(was.key.clone());
        Ok(self.expired_keys == ExpiredKeys::Restore)
    }

    async fn has_lease(&mut self, id: i64) -> Result<bool> {
        if let Some(exists) = self.leases.get(&id) {
            return Ok(*exists);
        }
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let response = self.client.lease().lease_time_to_live(request).await.map_err(ClientError::from)?;
        let exists = response.get_ref().ttl >= 0;
        self.leases.insert(id, exists);
        Ok(exists)
    }

    /// Makes these changes at once, or, if a key or a lease has changed since it was read, one by one.
    async fn send(&mut self, batch: Vec<Change>) -> Result<()> {
        if batch.is_empty() || txn(self.client, &batch).await? == Outcome::Applied {
            return Ok(());
        }
        for mut change in batch {
            let mut outcome = txn(self.client, std::slice::from_ref(&change)).await?;
            if let (Outcome::LeaseNotFound, Change::Created(was)) = (outcome, &change) {
                self.leases.insert(was.lease, false);
                if !self.admit(&mut change).await? {
                    self.back.counts.created -= 1;
                    continue;
                }
                outcome = txn(self.client, std::slice::from_ref(&change)).await?;
            }
            if outcome != Outcome::Applied {
                self.back.left.push(key(&change).clone());
            }
        }
        Ok(())
    }
}

/// The result of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Applied,
    /// A key has changed since it was read.
    Conflict,
    LeaseNotFound,
}

/// Makes the changes if the keys are still as they had been seen.
async fn txn(client: &Client, changes: &[Change]) -> Result<Outcome> {
    let compare = changes.iter().map(|change| {
        let seen = match change {
            Change::Created(_) => 0,
            Change::Changed(there, _) | Change::Deleted(there) => there.mod_revision,
        };
        pb::Compare {
            target: pb::compare::CompareTarget::Mod as i32,
            key: key(change).clone(),
            target_union: Some(pb::compare::TargetUnion::ModRevision(seen)),
            ..pb::Compare::default()
        }
    });
    let success = changes.iter().map(|change| {
        let put = |was: &KeyValue, ignore_lease| {
            let (key, value) = (was.key.clone(), was.value.clone());
            let lease = if ignore_lease { 0 } else { was.lease };
            Request::RequestPut(pb::PutRequest {
                key,
                value,
                lease,
                ignore_lease,
                ..pb::PutRequest::default()
            })
        };
        let request = match change {
            Change::Created(was) => put(was, false),
            Change::Changed(_, was) => put(was, true),
            Change::Deleted(there) => Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key: there.key.clone(),
                ..pb::DeleteRangeRequest::default()
            }),
        };
        pb::RequestOp { request: Some(request) }
    });
    let request =
        pb::TxnRequest { compare: compare.collect(), success: success.collect(), failure: Vec::new() };
    match client.kv().txn(request).await {
        Ok(response) if response.get_ref().succeeded => Ok(Outcome::Applied),
        Ok(_) => Ok(Outcome::Conflict),
        // In etcd's API no other error of a transaction has this code.
        Err(status) if status.code() == tonic::Code::NotFound => Ok(Outcome::LeaseNotFound),
        Err(status) => Err(ClientError::from(status).into()),
    }
}

fn key(change: &Change) -> &Bytes {
    let (Change::Created(pair) | Change::Changed(pair, _) | Change::Deleted(pair)) = change;
    &pair.key
}

fn size(change: &Change) -> usize {
    match change {
        Change::Created(was) | Change::Changed(_, was) => was.key.len() * 2 + was.value.len(),
        Change::Deleted(there) => there.key.len() * 2,
    }
}

/// The keys of the backup, in order.
pub(super) struct Then<'a> {
    archive: &'a Archive,
    revision: i64,
    /// What comes next; `None` at the end.
    rest: Option<KeyRange>,
    pub(super) page: VecDeque<KeyValue>,
}

impl<'a> Then<'a> {
    pub(super) fn new(archive: &'a Archive, prefix: &[u8], revision: i64) -> Then<'a> {
        let (start, end) = interval(prefix);
        let rest = KeyRange { start, end: (end != "\0").then_some(end) };
        Then { archive, revision, rest: Some(rest), page: VecDeque::new() }
    }

    /// Reads the next page if there is no key left of the last one.
    pub(super) fn fill(&mut self) -> Result<()> {
        if !self.page.is_empty() {
            return Ok(());
        }
        let Some(range) = self.rest.take() else { return Ok(()) };
        let damaged = |error: raft::Error| BackupError::NotThere(error.to_string());
        let found = self.archive.keys(&range, self.revision, PAGE_KEYS).map_err(damaged)?;
        if found.len() == PAGE_KEYS
            && let Some(last) = found.last()
        {
            self.rest = Some(KeyRange { start: [&last.key[..], b"\0"].concat().into(), ..range });
        }
        self.page = found.into_iter().map(crate::api::pair).collect();
        Ok(())
    }
}
