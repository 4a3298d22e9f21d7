//! This member's identity. It is written before any other file, and never changes once the member has started, except
//! for its format version.
//!
//! It includes the store ID, a random number generated when the store was created. A member that lost its data has a
//! new one, and peers reject it under its old member ID, because it may have forgotten entries that it acknowledged.
//!
//! LAYOUT of the file `IDENTITY` (see `sealed_json`): `{"format":10,"store_id":N,"origin":{"cluster_id":N,"member_id":N,
//! "founds":B,"members":[...]}}`. With replica sets, `"set"` and a founder's `"replication_factor"` follow.

use bytes::Bytes;
use engine::KeyRange;
use engine::disk::Disk;
use engine::log::GroupId;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::sealed_json;
use crate::types::request::Member;
use crate::types::sets::{FIRST_SET, SetId};
use crate::types::{Error, FormatVersion, HOME, Past, Result, check_readable};

/// The name of the identity file.
pub const FILE: &str = "IDENTITY";
/// The only field of the file while a recovery swaps the stores. Every release rejects a file without a
/// format.
const RECOVERING: &str = "recovering";

/// A member's IDs, and its cluster's configuration when it first started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// etcd's cluster ID. If the cluster starts with imported data, the lower half is mixed with a checksum of that data.
    pub cluster_id: u64,
    /// etcd's member id.
    pub member_id: u64,
    /// Whether this member founds the cluster together with the other `members`, or else joins an existing one.
    pub founds: bool,
    /// The cluster's members, including this one, when it first started. The member list in the log supersedes this.
    pub members: Vec<Member>,
    /// The initial raft groups and their ranges.
    #[serde(default, skip_serializing_if = "Division::is_one")]
    pub division: Division,
}

/// How keys are divided among the raft groups of a new cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Division {
    /// Number of groups, including the home group.
    pub groups: u32,
    /// The initial split keys. The ranges are assigned to the groups round-robin, the first to the home group.
    pub boundaries: Vec<String>,
}

impl Default for Division {
    /// The home group owns all keys.
    fn default() -> Self {
        Division { groups: 1, boundaries: Vec::new() }
    }
}

impl Division {
    /// Maximum number of groups in a cluster, including the home group.
    pub const GROUPS_MAX: u32 = 16;

    fn is_one(&self) -> bool {
        *self == Division::default()
    }

    /// The ranges that are assigned to groups other than home.
    pub(crate) fn intervals(&self) -> impl Iterator<Item = (KeyRange, GroupId)> {
        let start =
            |place: usize| self.boundaries.get(place).map(|start| Bytes::copy_from_slice(start.as_bytes()));
        let intervals = (0..self.boundaries.len()).filter_map(move |place| {
            let group = (place as u32 + 1) % self.groups;
            Some((KeyRange { start: start(place)?, end: start(place + 1) }, group))
        });
        intervals.filter(|(_, group)| *group != HOME)
    }
}

impl Origin {
    /// Whether this member founded the cluster, together with `member`.
    #[must_use]
    pub fn has_founder(&self, member: u64) -> bool {
        self.founds && self.members.iter().any(|founder| founder.id == member)
    }

    /// The origin of the only member of a new cluster.
    #[must_use]
    pub fn alone(cluster_id: u64, member: Member) -> Self {
        let division = Division::default();
        Origin { cluster_id, member_id: member.id, founds: true, members: vec![member], division }
    }

    /// Mixes the checksum of the cluster's initial data into its ID. Members that start with other data, or with none,
    /// have different cluster IDs and reject each other.
    pub fn begins_with(&mut self, checksum: u32) {
        // A checksum of 0 would leave the ID of a cluster without data.
        self.cluster_id ^= u64::from(checksum.max(1));
    }
}

/// Whether two cluster IDs come from the same flags. If the IDs still differ, the clusters started with different data.
#[must_use]
pub fn has_same_flags(cluster_id: u64, other: u64) -> bool {
    cluster_id >> 32 == other >> 32
}

/// The persistent identity of a member and its store, kept in the file `IDENTITY`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub(super) format: FormatVersion,
    /// A random ID, generated when the store was created.
    pub store_id: u64,
    /// The member's IDs and initial cluster configuration.
    pub origin: Origin,
    #[serde(default, skip_serializing_if = "is_first_set")]
    pub(super) set: SetId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) replication_factor: Option<u32>,
    /// The histories whose revisions a restored cluster must exceed, if its first leader is to raise the revision. Members
    /// may differ in them. Since format version 10.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bump_above: Vec<Past>,
}

impl Identity {
    /// An identity for a new member.
    #[must_use]
    pub fn new(origin: Origin, store_id: u64) -> Self {
        Identity {
            format: FormatVersion::OLDEST,
            store_id,
            origin,
            set: FIRST_SET,
            replication_factor: None,
            bump_above: Vec::new(),
        }
    }

    /// Loads the directory's identity; `None` for a new directory.
    ///
    /// # Errors
    /// [`Error::Storage`] if it is unreadable, corrupt or of an older format; [`Error::Version`] for a later format.
    pub fn load(disk: &dyn Disk) -> Result<Option<Identity>> {
        let Some(value) =
            sealed_json::read_optional::<Value>(disk, FILE).map_err(sealed_json::irreplaceable)?
        else {
            return Ok(None);
        };
        if value.get(RECOVERING).is_some() {
            let text =
                "`keelson recover` was interrupted on this directory; run it again, or start the member";
            return Err(Error::Storage(text.to_owned()));
        }
        let format = value.get("format").and_then(Value::as_u64).unwrap_or(0);
        check_readable(format, &format!("the data directory ({FILE})"))?;
        if format < FormatVersion::default().number().into() {
            return Err(Error::Storage(format!("{FILE}: written by another version of the format")));
        }
        serde_json::from_value(value).map(Some).map_err(|error| Error::Storage(format!("{FILE}: {error}")))
    }

    /// Makes this the identity of a new directory, durably.
    ///
    /// # Errors
    /// [`Error::Storage`] if it cannot be written.
    pub fn store(&self, disk: &dyn Disk) -> Result<()> {
        sealed_json::store(disk, FILE, self)
    }

    /// Durably replaces the identity with a placeholder that no release opens, while a recovery swaps the
    /// stores.
    ///
    /// # Errors
    /// [`Error::Storage`] if it cannot be written.
    pub fn store_placeholder(disk: &dyn Disk) -> Result<()> {
        sealed_json::store(disk, FILE, &serde_json::json!({ RECOVERING: true }))
    }

    /// Whether the directory has the file of [`Identity::store_placeholder`].
    ///
    /// # Errors
    /// [`Error::Storage`] if it is unreadable or corrupt.
    pub fn is_placeholder(disk: &dyn Disk) -> Result<bool> {
        Ok(sealed_json::load::<Value>(disk, FILE)?.is_some_and(|value| value.get(RECOVERING).is_some()))
    }

    /// The format version that a binary must support to open the directory, as of when this was loaded.
    #[must_use]
    pub fn format_version(&self) -> FormatVersion {
        self.format
    }

    /// Replaces the file. A full disk is [`Error::NoSpace`], so that a joining member waits for space.
    fn update(&self, disk: &dyn Disk) -> Result<()> {
        sealed_json::write(disk, FILE, self).map_err(|error| match error.kind() {
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
                tracing::warn!(file = FILE, %error, "failed to update a file; free disk space");
                Error::NoSpace
            }
            _ => Error::Storage(format!("{FILE}: {error}")),
        })
    }

    /// Durably raises the format version of this member's directory; never lowers it. Creates the file if there is none.
    pub(crate) fn raise_format(&self, disk: &dyn Disk, format: FormatVersion) -> Result<()> {
        match Identity::load(disk)? {
            None => Identity { format: format.max(self.format), ..self.clone() }.update(disk),
            Some(stored) if stored.format < format => Identity { format, ..stored }.update(disk),
            // An earlier attempt may have failed after its rename.
            Some(_) => disk.sync_dir().map_err(|error| Error::Storage(format!("{FILE}: {error}"))),
        }
    }

    /// Raises this identity's format version to at least `format`, in memory only.
    pub fn require_format(&mut self, format: FormatVersion) {
        self.format = self.format.max(format);
    }

    /// Durably records the set that this member has joined.
    pub fn record_set(&self, disk: &dyn Disk, set: SetId) -> Result<()> {
        let stored = Identity::load(disk)?.unwrap_or_else(|| self.clone());
        if stored.set != set {
            return Identity { set, ..stored }.update(disk);
        }
        // If an earlier attempt failed after its rename, `join` has synced the directory since.
        Ok(())
    }

    /// Reads this member's replica set from the identity file, since this value may date from before it joined.
    pub fn stored_set(&self, disk: &dyn Disk) -> Result<SetId> {
        Ok(Identity::load(disk)?.map_or(self.set, |stored| stored.set))
    }
}

fn is_first_set(set: &SetId) -> bool {
    *set == FIRST_SET
}

#[cfg(test)]
mod tests {
    use super::*;
    use engine::disk::MemoryDisk;

    #[test]
    fn a_full_disk_is_no_fatal_error_for_a_joining_member() {
        let (disk, identity) = (MemoryDisk::new(), Identity::new(Origin::alone(1, Member::default()), 3));
        Identity { format: FormatVersion::V9, ..identity.clone() }.store(&disk).unwrap();
        disk.set_room(0);
        assert_eq!(identity.record_set(&disk, 1), Err(Error::NoSpace));
        assert_eq!(identity.raise_format(&disk, FormatVersion::NEWEST), Err(Error::NoSpace));
    }

    #[test]
    fn an_identity_is_read_back_and_damage_is_named() {
        let disk = MemoryDisk::new();
        assert_eq!(Identity::load(&disk), Ok(None), "a new directory has none");
        let identity = Identity::new(Origin::alone(1, Member { id: u64::MAX, ..Member::default() }), 3);
        identity.store(&disk).unwrap();
        assert_eq!(Identity::load(&disk), Ok(Some(identity)));
        disk.flip_bit(FILE, 14, 0);
        let error = Identity::load(&disk).unwrap_err();
        assert!(
            error.to_string().contains("IDENTITY at offset 0: checksum mismatch; replace the member"),
            "{error}"
        );
    }
}
