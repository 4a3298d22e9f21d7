//! Buffers the changes of a key restore after they are read and until they are written. Keys and Kubernetes
//! metadata, such as owner references, stay in memory. Values go to a buffer that spills to disk.

use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};

use bytes::Bytes;
use tempfile::SpooledTempFile;

use crate::backup::{BackupError, Result};
use crate::diff::Change;
use crate::kube::{Object, Reference, is_opaque};
use crate::protocol::pb::mvccpb::KeyValue;

/// Maximum bytes of values in memory. Beyond this, they spill to an unnamed temporary file.
const MEMORY_BYTES: usize = 64 << 20;

/// What a restore does with a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    Write,
    Unchanged,
    /// Leave the key alone, since it exists and is not to be reverted.
    Keep,
    /// Leave the key alone, for this printable reason.
    Skip(String),
}

/// The restore's plan for one selected key.
#[derive(Debug)]
pub(super) struct Step {
    /// The change from the cluster's state to the restored one, without values.
    pub(super) change: Change,
    pub(super) action: Action,
    /// Whether the live or the restored value is a Kubernetes object.
    pub(super) is_kubernetes: bool,
    /// The metadata of the value that would be overwritten, if that is a readable Kubernetes object.
    live: Option<Object>,
    /// The metadata of the restored value, if that is a readable Kubernetes object.
    pub(super) object: Option<Object>,
    pub(super) is_opaque: bool,
    /// Whether controllers must see the earlier writes before this one.
    pub(super) waits: bool,
    offset: u64,
    value_bytes: [usize; 2],
}

impl Step {
    pub(super) fn recreates(&self) -> bool {
        matches!(self.change, Change::Created(_))
    }

    /// Whether the restored value is a Kubernetes object that does not expire.
    pub(super) fn is_lasting_object(&self) -> bool {
        let is_object = self.is_kubernetes && (self.object.is_some() || self.is_opaque);
        is_object && self.change.after().is_some_and(|pair| pair.lease == 0)
    }

    /// Whether the write may bring back a UID, or a reference to one, that the garbage collector knows as
    /// deleted.
    pub(super) fn revives_uid(&self) -> bool {
        self.is_lasting_object() && (!self.is_live() || self.new_owners().next().is_some())
    }

    /// Whether the object that existed at the restore point is known to remain deleted, replaced or
    /// terminating, because this step does not write it.
    pub(super) fn stays_deleted(&self) -> bool {
        let versions = self.live.as_ref().zip(self.object.as_ref());
        self.action != Action::Write
            && (self.recreates()
                || versions.is_some_and(|(live, old)| live.uid != old.uid || live.is_terminating()))
    }

    /// Whether the object that existed at the restore point is still in the cluster, with the same UID.
    pub(super) fn is_live(&self) -> bool {
        self.live.as_ref().zip(self.object.as_ref()).is_some_and(|(live, old)| live.uid == old.uid)
    }

    /// The owners of the restored object that the live one does not have.
    pub(super) fn new_owners(&self) -> impl Iterator<Item = &Reference> {
        let live = self.live.as_ref().map_or(&[][..], |it| &it.owner_references);
        let owners = self.object.iter().flat_map(|it| &it.owner_references);
        owners.filter(move |owner| live.iter().all(|it| it.uid != owner.uid))
    }
}

#[derive(Debug)]
pub(super) struct Values(SpooledTempFile);

impl Values {
    pub(super) fn new() -> Values {
        Values(SpooledTempFile::new(MEMORY_BYTES))
    }

    pub(super) fn store(&mut self, mut change: Change, action: Action, is_kubernetes: bool) -> Result<Step> {
        let live = if let Change::Changed(live, _) = &mut change {
            // A value that is not overwritten need not be buffered.
            let value =
                if action == Action::Write { live.value.clone() } else { std::mem::take(&mut live.value) };
            Object::parse(&value)
        } else {
            None
        };
        let restored = change.after().map(|pair| &pair.value);
        let (object, is_opaque) =
            (restored.and_then(Object::parse), restored.is_some_and(|it| is_opaque(it)));
        let (offset, mut value_bytes) = (self.0.seek(SeekFrom::End(0)).map_err(failed)?, [0; 2]);
        for (pair, length) in pairs(&mut change).into_iter().zip(&mut value_bytes) {
            *length = pair.value.len();
            self.0.write_all(&std::mem::take(&mut pair.value)).map_err(failed)?;
            // The key shares its allocation with the whole page.
            pair.key = Bytes::copy_from_slice(&pair.key);
        }
        Ok(Step { change, action, is_kubernetes, live, object, is_opaque, waits: false, offset, value_bytes })
    }

    pub(super) fn load(&mut self, step: &Step) -> Result<Change> {
        let mut change = step.change.clone();
        self.0.seek(SeekFrom::Start(step.offset)).map_err(failed)?;
        for (pair, length) in pairs(&mut change).into_iter().zip(step.value_bytes) {
            let mut value = vec![0; length];
            self.0.read_exact(&mut value).map_err(failed)?;
            pair.value = value.into();
        }
        Ok(change)
    }
}

fn pairs(change: &mut Change) -> Vec<&mut KeyValue> {
    match change {
        Change::Created(pair) | Change::Deleted(pair) => vec![pair],
        Change::Changed(before, after) => vec![before, after],
    }
}

fn failed(error: io::Error) -> BackupError {
    BackupError::Folder(format!(
        "cannot buffer the selected values in {}: {error}; set TMPDIR to a directory with room for them",
        std::env::temp_dir().display()
    ))
}
