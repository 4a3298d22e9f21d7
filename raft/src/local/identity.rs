//! Who this member is: written before anything else, and never changed once the member has started, but for its format version.
//!
//! It names the store too, by a number that was drawn when it was made. A member that lost its data has another one, and
//! the others refuse it under its old id: it may have acknowledged what it no longer knows.
//!
//! LAYOUT of the file `IDENTITY` (see `sealed_json`): `{"format":2,"store_id":N,"origin":{"cluster_id":N,"member_id":N,
//! "founds":B,"members":[...]}}`. With replica sets, `"set"` and a founder's `"replication_factor"` follow, and the format is 3.

use bytes::Bytes;
use engine::KeyRange;
use engine::disk::Disk;
use engine::log::GroupId;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::sealed_json;
use crate::types::request::Member;
use crate::types::sets::{FIRST_SET, SetId};
use crate::types::{Error, FormatVersion, HOME, Result};

/// The file that has it.
pub(crate) const FILE: &str = "IDENTITY";
/// Every new directory starts at this version, and is raised with its cluster.
const FORMAT: FormatVersion = FormatVersion::V2;

/// How a member came to be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// etcd's cluster id. Its lower half is another one if the cluster begins with data: it is changed by a checksum of them.
    pub cluster_id: u64,
    /// etcd's member id.
    pub member_id: u64,
    /// Whether it founds the cluster, together with the other `members`; else the cluster was there before.
    pub founds: bool,
    /// The members of the cluster when this one first started, itself among them. Once its log tells, that counts.
    pub members: Vec<Member>,
    /// The raft groups with which it begins.
    #[serde(default, skip_serializing_if = "Division::is_one")]
    pub division: Division,
}

/// How keys are divided among the raft groups of a new cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Division {
    /// Groups, the home group among them.
    pub groups: u32,
    /// Where intervals begin, beside the first, which has everything before. They go to the groups in turn, the first to
    /// the home group.
    pub boundaries: Vec<String>,
}

impl Default for Division {
    /// The home group has all.
    fn default() -> Self {
        Division { groups: 1, boundaries: Vec::new() }
    }
}

impl Division {
    /// Groups of a cluster at most, the home group among them.
    pub const GROUPS_MAX: u32 = 16;

    fn is_one(&self) -> bool {
        *self == Division::default()
    }

    /// Each interval that another group than home gets.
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
    /// That of the only member of a new cluster.
    #[must_use]
    pub fn alone(cluster_id: u64, member: Member) -> Self {
        let division = Division::default();
        Origin { cluster_id, member_id: member.id, founds: true, members: vec![member], division }
    }

    /// Lets the cluster be one that begins with data, of which this is the checksum. Members that begin with other data, or with none,
    /// have another cluster id, and refuse each other.
    pub(crate) fn begins_with(&mut self, checksum: u32) {
        // 0 would be no data.
        self.cluster_id ^= u64::from(checksum.max(1));
    }
}

/// Whether the flags of two clusters are the same, by their ids. If the ids are not, they began with other data.
#[must_use]
pub fn has_same_flags(cluster_id: u64, other: u64) -> bool {
    cluster_id >> 32 == other >> 32
}

/// See the module's text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub(super) format: FormatVersion,
    /// Drawn by chance when the store was made.
    pub store_id: u64,
    /// How the member came to be.
    pub origin: Origin,
    #[serde(default, skip_serializing_if = "is_first_set")]
    pub(super) set: SetId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) replication_factor: Option<u32>,
}

impl Identity {
    /// An identity for a new member.
    #[must_use]
    pub fn new(origin: Origin, store_id: u64) -> Self {
        Identity { format: FORMAT, store_id, origin, set: FIRST_SET, replication_factor: None }
    }

    /// The identity that the directory has; `None` for a new one.
    ///
    /// # Errors
    /// [`Error::Storage`] if it cannot be read, is damaged or of an older format; [`Error::Version`] for a later one.
    pub fn load(disk: &dyn Disk) -> Result<Option<Identity>> {
        let Some(value) =
            sealed_json::read_optional::<Value>(disk, FILE).map_err(sealed_json::irreplaceable)?
        else {
            return Ok(None);
        };
        let format = value.get("format").and_then(Value::as_u64).unwrap_or(0);
        FormatVersion::check_readable(format, &format!("the data directory ({FILE})"))?;
        if format < FORMAT.number().into() {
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

    /// The format version that a binary must support to open the directory, as of when this was loaded.
    #[must_use]
    pub fn format_version(&self) -> FormatVersion {
        self.format
    }

    /// This member's set, by its directory: this copy may be from before it joined.
    pub(crate) fn stored_set(&self, disk: &dyn Disk) -> Result<SetId> {
        Ok(Identity::load(disk)?.map_or(self.set, |stored| stored.set))
    }

    /// Durably records the set that this member has joined.
    pub(crate) fn record_set(&self, disk: &dyn Disk, set: SetId) -> Result<()> {
        let stored = Identity::load(disk)?.unwrap_or_else(|| self.clone());
        if stored.set != set {
            return Identity { set, ..stored }.update(disk);
        }
        // If an earlier attempt failed after its rename, `join` has synced the directory since.
        Ok(())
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

    /// Raises the format version of a directory that is being made.
    pub(crate) fn require_format(&mut self, format: FormatVersion) {
        self.format = self.format.max(format);
    }

    /// Durably raises the format version of this member's directory; never lowers it.
    pub(crate) fn raise_format(&self, disk: &dyn Disk, format: FormatVersion) -> Result<()> {
        let stored = Identity::load(disk)?.unwrap_or_else(|| self.clone());
        if stored.format < format {
            return Identity { format, ..stored }.update(disk);
        }
        // An earlier attempt may have failed after its rename.
        disk.sync_dir().map_err(|error| Error::Storage(format!("{FILE}: {error}")))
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
        identity.store(&disk).unwrap();
        disk.set_room(0);
        assert_eq!(identity.record_set(&disk, 1), Err(Error::NoSpace));
        assert_eq!(identity.raise_format(&disk, FormatVersion::V4), Err(Error::NoSpace));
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
