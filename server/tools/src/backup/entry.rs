//! Defines and validates an entry of the backup catalogue: one backup's metadata and its list of files.

use std::collections::BTreeMap;

use jiff::Timestamp;
use raft::sets::{FIRST_SET, SetId};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::catalogue::{Increment, Tail};
use super::names::{self, AGE, ENCRYPTED, ENDING, Listed, TIME};

/// The format of a backup of one member that has all keys.
const FORMAT: u32 = 1;
/// The format of a backup with one checkpoint of each replica set. Releases without sets refuse it.
const FORMAT_OF_SETS: u32 = 2;
/// The format of an encrypted or offline backup, with or without sets. It is numbered after format version 4,
/// which introduces it.
const FORMAT_4: u32 = 4;
/// The format of a follower's sign of life, and of the increments beside it.
const FORMAT_OF_FOLLOWER: u32 = 10;

/// Which data an offline backup includes if the replica sets end at different revisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OfflineMode {
    /// The history up to the newest revision that all sets have.
    Consistent,
    /// Each set's newest keys, without history. Transactions over several sets may be partial.
    NewestKeys,
}

/// The catalogue entry of one backup.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Backup {
    pub(super) format: u32,
    /// A sequence number above those of all earlier backups, since clocks can go back. Backups without one
    /// sort first.
    #[serde(default)]
    pub(super) number: u64,
    /// When the backup started, in Unix milliseconds.
    pub made_ms: u64,
    /// The latest time of any change, by the leader's clock, in Unix milliseconds.
    pub(crate) changed_ms: u64,
    /// The cluster ID. A restore with the same flags changes only its lower half. An encrypted backup records
    /// only the upper half.
    pub(crate) cluster_id: u64,
    /// The newest revision in the backup.
    pub revision: i64,
    /// The oldest revision that can be restored from it.
    pub oldest: i64,
    /// The unique store ID of each member, by member ID.
    #[serde(default)]
    pub(super) stores: BTreeMap<u64, u64>,
    /// Each `--force-new-cluster` in the cluster's history; see [`raft::Archive::forks`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) forks: BTreeMap<u64, i64>,
    /// The clusters that recoveries have replaced: first those that only earlier backups in the location record,
    /// and then those of the store, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) predecessors: Vec<Predecessor>,
    /// Whether the operator has chosen this backup's history over the others in the location. Later backups of
    /// that history inherit the mark while it is the current one, since this backup will be pruned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) reinstated: bool,
    /// Whether the cluster began with a restore or an import; see [`raft::Archive::was_imported`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) imported: bool,
    /// Whether the backup was added only because the operator accepted a fresh start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) fresh_start: bool,
    /// Whether a quorum confirmed that the backup has every write from before `made_ms`; `None` if a member
    /// did not report that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) confirmed: Option<bool>,
    /// The leader's clocks at the last change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) clocks: Option<raft::Clocks>,
    /// Whether all of this backup's shareable files were verified against the store's own checksums.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) verified: bool,
    /// Whether the backup was stale when it was added. Recorded because the earlier backups with newer data
    /// may be pruned later.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) stale: bool,
    /// The replica sets that the backup has a checkpoint of, ascending. Empty if one checkpoint has all keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) sets: Vec<SetId>,
    /// Whether the backup was rewritten from only the uncompacted data, and so has no timestamps of changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) clean: bool,
    /// Set if the backup was made from the data directories of stopped members. Clients may then have seen
    /// higher revisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) offline: Option<OfflineMode>,
    /// Whether the backup has format 4 but is not encrypted, which is the case for a plain offline backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) plain: bool,
    /// Where increments continue the backup, if a follower took it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) log: Option<LogStart>,
    /// Only in a follower's sign of life: where the log ended when it was last copied in full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) followed: Option<Box<Increment>>,
    pub(super) files: Vec<Stored>,
    /// The increments that continue the backup. With them, `revision`, `changed_ms` and `clocks` are those of their
    /// end.
    #[serde(skip)]
    pub(super) tail: Option<Box<Tail>>,
    /// The entry's file name, if the file was renamed or copied so that the name no longer follows from
    /// `made_ms`.
    #[serde(skip)]
    pub(super) renamed: Option<String>,
}

/// The place of a backup in the cluster's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LogStart {
    /// Identifies the log, among those of other histories: the `made_ms` of the first backup that it continued.
    pub(super) chain: u64,
    /// The last home entry that all of the backup's checkpoints have.
    pub(super) position: raft::LogPosition,
    /// The replica sets whose logs continue it, ascending.
    pub(super) sets: Vec<SetId>,
}

/// The part of a [`raft::Predecessor`] by which backups are compared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Predecessor {
    /// As [`Backup::stores`].
    pub(super) stores: BTreeMap<u64, u64>,
    pub(super) recovered_ms: u64,
    /// See [`raft::Predecessor::is_inherited`].
    #[serde(default, rename = "inherited", skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_inherited: bool,
}

impl Predecessor {
    pub(super) fn is_same_recovery(&self, other: &Predecessor) -> bool {
        (&self.stores, self.recovered_ms) == (&other.stores, other.recovered_ms)
    }
}

impl From<&raft::Predecessor> for Predecessor {
    fn from(it: &raft::Predecessor) -> Predecessor {
        Predecessor {
            stores: it.stores.clone(),
            recovered_ms: it.recovered_ms,
            is_inherited: it.is_inherited(),
        }
    }
}

/// A file of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stored {
    /// The file's name on the member, preceded by the [`prefix`] of its set.
    pub(super) name: String,
    /// Its name in the backup location.
    pub(super) stored: String,
    /// Length and checksum as stored: of the ciphertext, if it is encrypted.
    pub(super) bytes: u64,
    pub(super) crc: u32,
}

impl Backup {
    /// The size of all its files, including shared ones.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Its start time, formatted for display.
    #[must_use]
    pub fn time(&self) -> String {
        self.made().to_string()
    }

    /// Whether reading the backup needs a private key.
    #[must_use]
    pub(crate) fn is_encrypted(&self) -> bool {
        self.format == FORMAT_4 && !self.plain
    }

    /// Whether the backup has no remains of compacted data; see
    /// [`SaveOptions::is_clean`](super::SaveOptions::is_clean).
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.clean
    }

    /// Whether the backup was taken without a quorum, and so may lack acknowledged writes.
    #[must_use]
    pub fn lacked_quorum(&self) -> bool {
        self.confirmed == Some(false) || self.offline.is_some()
    }

    /// Whether the backup's data was verified when it was taken. Releases up to 26ac069 verified only the
    /// transfer, except for clean backups.
    #[must_use]
    pub(crate) fn was_verified(&self) -> bool {
        self.verified || self.clean
    }

    /// The value of `--at` that restores `revision` from this backup.
    #[must_use]
    pub(crate) fn restore_point(&self, revision: i64) -> String {
        format!("{revision}@{}", self.time())
    }

    /// Records the backup's replica sets, and selects the format version that it needs.
    pub(super) fn with_format(self, sets: Vec<SetId>, is_encrypted: bool) -> Backup {
        let older = if sets.is_empty() { FORMAT } else { FORMAT_OF_SETS };
        // Earlier releases would ignore `offline`, and restore without a bump.
        let plain = self.offline.is_some() && !is_encrypted;
        Backup { format: if is_encrypted || plain { FORMAT_4 } else { older }, sets, plain, ..self }
    }

    /// Fills in this entry's revisions, clocks, store IDs and origins from the backup's `archive` and
    /// `clocks`.
    pub(super) fn describe(&mut self, archive: &raft::Archive, clocks: raft::Clocks) {
        (self.forks, self.clocks) = (archive.forks(), Some(clocks));
        (self.revision, self.oldest) = (archive.revision(), archive.oldest());
        (self.changed_ms, self.stores) = (archive.wall_time_ms(), archive.stores());
        self.imported = archive.was_imported();
        self.predecessors = archive.predecessors().iter().map(Predecessor::from).collect();
    }

    /// If the backup is encrypted, conceals its IDs: keeps half of the cluster ID and short hashes of the
    /// store IDs, which is enough to compare backups.
    pub(super) fn concealed(mut self) -> Backup {
        if self.is_encrypted() {
            self.cluster_id &= u64::MAX << 32;
            let earlier = self.predecessors.iter_mut().flat_map(|it| it.stores.values_mut());
            for store in self.stores.values_mut().chain(earlier) {
                *store = (hash(&store.to_string()) >> 96) as u64;
            }
        }
        self
    }

    /// Whether any member has the same store ID in both backups.
    pub(super) fn has_store_of(&self, other: &Backup) -> bool {
        have_common_store(&self.stores, &other.stores)
    }

    /// Whether the logs of the same replica sets continue both backups.
    pub(super) fn has_sets_of(&self, other: &Backup) -> bool {
        self.log.as_ref().map(|log| &log.sets) == other.log.as_ref().map(|log| &log.sets)
    }

    /// Whether the cluster whose log ends at `end` has this backup's history.
    pub(super) fn is_continued_by(&self, cluster_id: u64, end: &raft::LogEnd) -> bool {
        let (stores, forks) = (end.stores.clone(), end.forks.clone());
        let now = Backup { stores, forks, confirmed: Some(true), ..empty(0, 0, cluster_id) };
        now.with_format(Vec::new(), self.is_encrypted()).concealed().is_in_history_of(self)
    }

    /// The entry by which a follower shows that it was alive at `made_ms`. It has no files.
    pub(super) fn sign_of_life(made_ms: u64, followed: Option<Increment>) -> Backup {
        Backup { format: FORMAT_OF_FOLLOWER, made_ms, followed: followed.map(Box::new), ..Backup::default() }
    }

    pub(super) fn is_sign_of_life(&self) -> bool {
        self.format == FORMAT_OF_FOLLOWER
    }

    /// Validates the entry's format version, replica sets and file list.
    pub(super) fn validate(&self) -> std::result::Result<(), String> {
        match self.format {
            FORMAT | FORMAT_4 if self.sets.is_empty() => {}
            FORMAT_OF_SETS | FORMAT_4
                if self.sets.first() == Some(&FIRST_SET) && self.sets.is_sorted_by(|a, b| a < b) =>
            {
                let has_files =
                    |set: &&SetId| self.files.iter().any(|file| file.name.starts_with(&prefix(Some(**set))));
                if let Some(set) = self.sets.iter().find(|set| !has_files(set)) {
                    return Err(format!("it lists no file of replica set {set}"));
                }
            }
            FORMAT | FORMAT_OF_SETS | FORMAT_4 => {
                return Err("invalid list of replica sets".to_owned());
            }
            _ => return Err("unsupported backup format version".to_owned()),
        }
        let files = self.files.iter().map(|file| Listed {
            name: &file.name,
            stored: &file.stored,
            bytes: file.bytes,
        });
        if self.is_encrypted() { names::validate_encrypted(files) } else { names::validate(files) }
    }

    /// Finishes loading a catalogue entry from the file `name`: records that name if it is not the usual one,
    /// and converts the forks that older releases list among the stores.
    pub(super) fn read_from(mut self, name: String) -> Backup {
        // `keelson backup` up to release 26ac069 takes a fork for a store, and conceals its revision.
        let is_concealed = self.is_encrypted();
        let forks = self.stores.extract_if(.., |id, _| raft::is_fork_id(*id));
        self.forks
            .extend(forks.map(|(id, revision)| (id, if is_concealed { 0 } else { revision.cast_signed() })));
        Backup { renamed: (name != self.name()).then_some(name), ..self }
    }

    /// The file name of this backup's catalogue entry.
    #[must_use]
    pub(crate) fn entry_name(&self) -> String {
        self.renamed.clone().unwrap_or_else(|| self.name())
    }

    fn made(&self) -> Timestamp {
        timestamp(self.made_ms)
    }

    /// The time as it appears in file names: without colons, which copying tools take for the end of a host
    /// name.
    fn time_in_names(&self) -> String {
        self.made().strftime(TIME).to_string()
    }

    pub(super) fn name(&self) -> String {
        format!("{}{}{ENDING}", if self.is_encrypted() { ENCRYPTED } else { "" }, self.time_in_names())
    }

    /// The stored name of a file that is not shared with other backups.
    pub(super) fn own_name(&self, name: &str) -> String {
        format!("{}-{name}{}", self.time_in_names(), if self.is_encrypted() { AGE } else { "" })
    }

    /// The name of an encrypted file that later backups may share. No two encryptions are equal, so each has
    /// its own name.
    pub(super) fn shared_name(&self, content_id: &str) -> String {
        format!("{content_id}-{}{AGE}", self.time_in_names())
    }
}

/// Whether any member has the same store ID in both maps.
pub(super) fn have_common_store(ours: &BTreeMap<u64, u64>, theirs: &BTreeMap<u64, u64>) -> bool {
    ours.iter().any(|(member, store)| theirs.get(member) == Some(store))
}

/// The first 128 bits of the SHA-256 hash of `text`.
pub(super) fn hash(text: &str) -> u128 {
    u128::from_be_bytes(*digest(&SHA256, text.as_bytes()).as_ref().first_chunk().expect("32 bytes"))
}

/// Converts Unix milliseconds to a `Timestamp`.
pub(crate) fn timestamp(time_ms: u64) -> Timestamp {
    i64::try_from(time_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or_default()
}

/// The prefix of the file names in a set's checkpoint; empty for a checkpoint with all keys.
pub(super) fn prefix(set: Option<SetId>) -> String {
    set.map_or_else(String::new, |set| format!("set{set}-"))
}

/// A backup that has no files yet.
pub(super) fn empty(number: u64, made_ms: u64, cluster_id: u64) -> Backup {
    Backup { format: FORMAT, number, made_ms, cluster_id, ..Backup::default() }
}
