//! Changes of replicated state that are not keys, as they lie in a batch (see [`engine::batch`]).
//!
//! LAYOUT: one tag byte, then fixed little-endian fields; `MemberUpdate` and `Policy` carry JSON, since they are rare and
//! read by people; `Auth` and what concerns several groups are what postcard makes of them. The decoder takes any bytes without panicking.

use bytes::Bytes;
use engine::batch::Malformed;
use engine::log::GroupId;
use serde::de::DeserializeOwned;

use super::dictionaries::DictionaryNote;
use super::groups::{Cut, Placed};
use super::sets::SetNote;
use crate::types::auth::AuthChange;
use crate::types::codec::encode;
use crate::types::policy::Policy;
use crate::types::ranges::RangePolicy;
use crate::types::request::{Alarm, AlarmKind, Member};
use crate::types::{FormatVersion, Lock, TxnId};

/// A logged change of replicated state other than keys.
///
/// The log has the form of [`Note::encode`]. serde's form only describes notes in the golden files.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Note {
    /// A leader's fence, which restarts the batches' sequence numbers. Valid only as the sole item of a batch whose header names the new
    /// fence.
    Fence,
    /// Compacts the history before this revision.
    Compact(i64),
    /// Grants a lease at the batch's lease time.
    LeaseGrant { id: i64, ttl_seconds: i64 },
    /// Renews a lease at the batch's lease time.
    LeaseRenew { id: i64 },
    /// Revokes a lease; the following transaction deletes its keys.
    LeaseRevoke { id: i64 },
    /// Raises an alarm, which stays until it is cleared manually.
    AlarmRaise(Alarm),
    /// Clears an alarm.
    AlarmClear(Alarm),
    /// Adds a member, or updates its attributes.
    MemberUpdate(Member),
    /// Records a member's store ID, which never changes.
    MemberStore { member: u64, store: u64 },
    /// Every voter durably has the home log up to this raft index.
    LogFloor(u64),
    /// Changes nothing; it only causes an entry to be appended.
    Mark,
    /// The following transaction, the last item of its batch, is part of a larger one: it takes no revision, and is not
    /// visible yet.
    Part,
    /// Commits the parts logged since raft index `first` as one transaction, which gets its revision now. `keys` are its first and last
    /// key.
    PartsEnd { first: u64, keys: (Bytes, Bytes) },
    /// Raises NOSPACE for a member that is out of space, until it has space again.
    Short { member: u64 },
    /// Removes a member permanently, and clears its alarms.
    MemberRemove { member: u64 },
    /// Users, roles or sessions change.
    Auth(AuthChange),
    /// Assigns revisions to other groups' committed transactions, in this order; each group appears at most once. The
    /// last item of its batch.
    Cuts(Vec<Cut>),
    /// Creates a group.
    Born(GroupId),
    /// Assigns the keys from `start` to `end` to a group.
    Assign { start: Bytes, end: Option<Bytes>, group: GroupId },
    /// Finishes a cross-group transaction, and all with numbers below `live`. Its changes follow this note.
    Decide { number: u64, live: u64 },
    /// Every member durably has the log of `group` up to raft index `index`.
    GroupLogFloor { group: GroupId, index: u64 },
    /// In the log of a group other than home: locks these keys until a transaction finishes.
    Lock(Lock),
    /// Splits a range at this key.
    Split(Bytes),
    /// Merges the range that begins at this key into the preceding range.
    Merge(Bytes),
    /// Sets a group's preferred leader; member 0 restores the default.
    Lead { group: GroupId, member: u64 },
    /// The cluster version is raised. Every member's directory is marked with it already.
    ClusterVersion(FormatVersion),
    /// The admission policy is replaced.
    Policy(Box<Policy>),
    /// Lets `group` attach keys to the lease without involving the home group, until the lease ends.
    LeaseOpen { id: i64, group: GroupId },
    /// Prevents keys from being attached to lease `id` until `txn` finishes. Logged in a group other than home, in the same batch as the
    /// transaction's `Lock`.
    LeaseLock { txn: TxnId, id: i64 },
    /// A group is to be retired: its ranges move away.
    Drain(GroupId),
    /// Retires a group that owns no ranges: no cut of it follows.
    Retire(GroupId),
    /// The range policy is replaced.
    RangePolicy(Box<RangePolicy>),
    /// Whether the reconciler or an operator chose a boundary or a leader.
    Placed(Placed),
    /// Replica sets change, or keys move between them.
    Set(SetNote),
    /// The current compression dictionaries change.
    Dictionary(DictionaryNote),
    /// Raises the revision to this one, and compacts there. Logged once, by the first leader of a restored cluster, in a batch
    /// without transactions. Since format version 10.
    Bump(i64),
}

impl Note {
    /// Whether the note affects how keys change, or assigns revisions to key changes.
    pub(crate) fn is_about_keys(&self) -> bool {
        matches!(self, Note::Part | Note::PartsEnd { .. } | Note::Cuts(_) | Note::Set(SetNote::Slice(_)))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(24);
        let number = |out: &mut Vec<u8>, value: i64| out.extend_from_slice(&value.to_le_bytes());
        let packed = |out: &mut Vec<u8>, tag: u8, fields: Bytes| {
            out.push(tag);
            out.extend_from_slice(&fields);
        };
        match self {
            Note::Fence => out.push(0),
            Note::Compact(revision) => {
                out.push(1);
                number(&mut out, *revision);
            }
            Note::LeaseGrant { id, ttl_seconds } => {
                out.push(2);
                number(&mut out, *id);
                number(&mut out, *ttl_seconds);
            }
            Note::LeaseRenew { id } => {
                out.push(3);
                number(&mut out, *id);
            }
            Note::LeaseRevoke { id } => {
                out.push(4);
                number(&mut out, *id);
            }
            Note::AlarmRaise(alarm) | Note::AlarmClear(alarm) => {
                out.push(if matches!(self, Note::AlarmRaise(_)) { 5 } else { 6 });
                number(&mut out, alarm.member.cast_signed());
                out.push(match alarm.kind {
                    AlarmKind::NoSpace => 1,
                    AlarmKind::Corrupt => 2,
                });
            }
            Note::MemberUpdate(member) => {
                out.push(7);
                serde_json::to_writer(&mut out, member).expect("a member is plain data");
            }
            Note::MemberStore { member, store } => {
                out.push(8);
                number(&mut out, member.cast_signed());
                number(&mut out, store.cast_signed());
            }
            Note::LogFloor(index) => {
                out.push(9);
                number(&mut out, index.cast_signed());
            }
            Note::Mark => out.push(10),
            Note::Part => out.push(11),
            Note::PartsEnd { first, keys } => {
                out.push(12);
                number(&mut out, first.cast_signed());
                number(&mut out, keys.0.len() as i64);
                out.extend_from_slice(&keys.0);
                out.extend_from_slice(&keys.1);
            }
            Note::Short { member } => {
                out.push(13);
                number(&mut out, member.cast_signed());
            }
            Note::MemberRemove { member } => {
                out.push(14);
                number(&mut out, member.cast_signed());
            }
            Note::Auth(change) => packed(&mut out, 15, encode(change)),
            Note::Cuts(cuts) => packed(&mut out, 16, encode(cuts)),
            Note::Born(group) => packed(&mut out, 17, encode(group)),
            Note::Assign { start, end, group } => packed(&mut out, 18, encode(&(start, end, group))),
            Note::Decide { number, live } => packed(&mut out, 19, encode(&(number, live))),
            Note::GroupLogFloor { group, index } => packed(&mut out, 20, encode(&(group, index))),
            Note::Lock(lock) => packed(&mut out, 21, encode(lock)),
            Note::Split(key) => packed(&mut out, 22, encode(key)),
            Note::Merge(key) => packed(&mut out, 23, encode(key)),
            Note::Lead { group, member } => packed(&mut out, 24, encode(&(group, member))),
            Note::ClusterVersion(version) => packed(&mut out, 25, encode(version)),
            Note::LeaseOpen { id, group } => packed(&mut out, 27, encode(&(id, group))),
            Note::LeaseLock { txn, id } => packed(&mut out, 28, encode(&(txn, id))),
            Note::Drain(group) => packed(&mut out, 29, encode(group)),
            Note::Retire(group) => packed(&mut out, 30, encode(group)),
            Note::Policy(policy) => {
                packed(&mut out, 26, serde_json::to_vec(policy).expect("plain data").into())
            }
            Note::RangePolicy(policy) => {
                packed(&mut out, 31, serde_json::to_vec(policy).expect("plain data").into())
            }
            Note::Placed(placed) => packed(&mut out, 32, encode(placed)),
            Note::Set(note) => packed(&mut out, 33, encode(note)),
            Note::Dictionary(note) => packed(&mut out, 34, encode(note)),
            Note::Bump(revision) => packed(&mut out, 35, encode(revision)),
        }
        out
    }

    /// Decodes a note from a batch.
    ///
    /// # Errors
    /// [`Malformed`] if the note does not decode.
    pub fn decode(bytes: &[u8]) -> Result<Note, Malformed> {
        let (&tag, rest) = bytes.split_first().ok_or(Malformed("empty note"))?;
        let mut fields = Fields(rest);
        let note = match tag {
            0 => Note::Fence,
            1 => Note::Compact(fields.number()?),
            2 => Note::LeaseGrant { id: fields.number()?, ttl_seconds: fields.number()? },
            3 => Note::LeaseRenew { id: fields.number()? },
            4 => Note::LeaseRevoke { id: fields.number()? },
            5 => Note::AlarmRaise(fields.alarm()?),
            6 => Note::AlarmClear(fields.alarm()?),
            7 => {
                let member = serde_json::from_slice(fields.0).map_err(|_| Malformed("invalid member"))?;
                fields.0 = &[];
                Note::MemberUpdate(member)
            }
            8 => Note::MemberStore {
                member: fields.number()?.cast_unsigned(),
                store: fields.number()?.cast_unsigned(),
            },
            9 => Note::LogFloor(fields.number()?.cast_unsigned()),
            10 => Note::Mark,
            11 => Note::Part,
            12 => {
                let first = fields.number()?.cast_unsigned();
                let len =
                    usize::try_from(fields.number()?).map_err(|_| Malformed("key length out of range"))?;
                let keys = fields.0.split_at_checked(len).ok_or(Malformed("truncated note"))?;
                fields.0 = &[];
                Note::PartsEnd {
                    first,
                    keys: (Bytes::copy_from_slice(keys.0), Bytes::copy_from_slice(keys.1)),
                }
            }
            13 => Note::Short { member: fields.number()?.cast_unsigned() },
            14 => Note::MemberRemove { member: fields.number()?.cast_unsigned() },
            15 => Note::Auth(fields.packed()?),
            16 => Note::Cuts(fields.packed()?),
            17 => Note::Born(fields.packed()?),
            18 => {
                let (start, end, group) = fields.packed()?;
                Note::Assign { start, end, group }
            }
            19 => {
                let (number, live) = fields.packed()?;
                Note::Decide { number, live }
            }
            20 => {
                let (group, index) = fields.packed()?;
                Note::GroupLogFloor { group, index }
            }
            21 => Note::Lock(fields.packed()?),
            22 => Note::Split(fields.packed()?),
            23 => Note::Merge(fields.packed()?),
            24 => {
                let (group, member) = fields.packed()?;
                Note::Lead { group, member }
            }
            25 => Note::ClusterVersion(fields.packed()?),
            26 => Note::Policy(
                serde_json::from_slice(std::mem::take(&mut fields.0))
                    .map_err(|_| Malformed("invalid policy"))?,
            ),
            27 => {
                let (id, group) = fields.packed()?;
                Note::LeaseOpen { id, group }
            }
            28 => {
                let (txn, id) = fields.packed()?;
                Note::LeaseLock { txn, id }
            }
            29 => Note::Drain(fields.packed()?),
            30 => Note::Retire(fields.packed()?),
            31 => Note::RangePolicy(
                serde_json::from_slice(std::mem::take(&mut fields.0))
                    .map_err(|_| Malformed("invalid range policy"))?,
            ),
            32 => Note::Placed(fields.packed()?),
            33 => Note::Set(fields.packed()?),
            34 => Note::Dictionary(fields.packed()?),
            35 => Note::Bump(fields.packed()?),
            _ => return Err(Malformed("unknown note type")),
        };
        if fields.0.is_empty() { Ok(note) } else { Err(Malformed("trailing bytes after note")) }
    }
}

/// The bytes of a note that are not decoded yet.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    /// Decodes postcard-encoded fields.
    fn packed<T: DeserializeOwned>(&mut self) -> Result<T, Malformed> {
        let (fields, rest) =
            postcard::take_from_bytes(self.0).map_err(|_| Malformed("failed to decode note fields"))?;
        self.0 = rest;
        Ok(fields)
    }

    fn number(&mut self) -> Result<i64, Malformed> {
        let (number, rest) = self.0.split_first_chunk().ok_or(Malformed("truncated note"))?;
        self.0 = rest;
        Ok(i64::from_le_bytes(*number))
    }

    fn alarm(&mut self) -> Result<Alarm, Malformed> {
        let member = self.number()?.cast_unsigned();
        let (&kind, rest) = self.0.split_first().ok_or(Malformed("truncated note"))?;
        self.0 = rest;
        let kind = match kind {
            1 => AlarmKind::NoSpace,
            2 => AlarmKind::Corrupt,
            _ => return Err(Malformed("unknown alarm type")),
        };
        Ok(Alarm { member, kind })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Place;
    use engine::KeyRange;
    use proptest::prelude::*;

    #[test]
    fn every_note_reads_back_as_it_was_written() {
        let member = Member { id: 7, name: "m".to_owned(), ..Member::default() };
        let alarm = Alarm { member: u64::MAX, kind: AlarmKind::Corrupt };
        for note in [
            Note::Fence,
            Note::Compact(5),
            Note::Bump(1 << 42),
            Note::LeaseGrant { id: -3, ttl_seconds: 60 },
            Note::LeaseRenew { id: i64::MIN },
            Note::LeaseRevoke { id: 9 },
            Note::AlarmRaise(alarm),
            Note::AlarmClear(Alarm { member: 0, kind: AlarmKind::NoSpace }),
            Note::MemberUpdate(member),
            Note::MemberStore { member: 1, store: u64::MAX },
            Note::LogFloor(77),
            Note::Mark,
            Note::Part,
            Note::Short { member: u64::MAX },
            Note::MemberRemove { member: u64::MAX },
            Note::Auth(AuthChange::AddUser { name: "a".to_owned(), password: Some(Bytes::from("hash")) }),
            Note::Cuts(vec![Cut {
                group: 1,
                from: Place::default(),
                to: Place { index: 9, ..Place::default() },
            }]),
            Note::Born(3),
            Note::Assign { start: Bytes::from_static(b"a"), end: None, group: 2 },
            Note::Decide { number: 300, live: 7 },
            Note::GroupLogFloor { group: 1, index: 1000 },
            Note::Lock(Lock {
                txn: TxnId { term: 1, generation: 2, number: 3 },
                keys: vec![KeyRange::single(b"k")],
            }),
            Note::Split(Bytes::from_static(b"k")),
            Note::Merge(Bytes::from_static(b"k")),
            Note::Lead { group: 2, member: u64::MAX },
        ] {
            let bytes = note.encode();
            assert_eq!(Note::decode(&bytes).as_ref(), Ok(&note));
            assert!(Note::decode(&[&bytes[..], b"x"].concat()).is_err(), "{note:?} with a byte after it");
            assert!(Note::decode(&bytes[..bytes.len() - 1]).is_err(), "{note:?} cut short");
        }
    }

    #[test]
    fn an_end_of_parts_names_their_keys() {
        let end = Note::PartsEnd { first: 3, keys: (Bytes::from_static(b"a"), Bytes::from_static(b"bc")) };
        let bytes = end.encode();
        assert_eq!(Note::decode(&bytes), Ok(end));
        assert!(Note::decode(&bytes[..17]).is_err(), "cut within the first key");
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn any_bytes_are_refused_or_read_without_panic(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let _ = Note::decode(&bytes);
        }
    }
}
