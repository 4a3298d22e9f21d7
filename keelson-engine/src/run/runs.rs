//! A store's open value runs, by ID. A released run stays readable while a reader holds it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::RwLock;

use super::reader::Run;
use crate::error::{Error, Result};
use crate::keep::{Hold, Keeper};
use crate::types::Pointer;

/// A guard that keeps a run readable if the run is released after the guard was taken.
pub(crate) type RunHold = Hold<Arc<Run>>;

/// Runs by uid.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    content: RwLock<Content>,
    keeper: Keeper<Arc<Run>>,
}

#[derive(Debug, Default)]
struct Content {
    live: BTreeMap<u32, Arc<Run>>,
    /// Released runs that a reader may still hold.
    given_up: BTreeMap<u32, Weak<Run>>,
}

impl Runs {
    /// Registers runs that were added to the manifest.
    pub(crate) fn add(&self, runs: impl IntoIterator<Item = Run>) {
        let by_uid = runs.into_iter().map(|run| (run.record().uid, Arc::new(run)));
        self.content.write().live.extend(by_uid);
    }

    /// Releases and returns runs that the manifest no longer lists. Readers that hold such a run can still
    /// read it. The caller may remove a run's file once it has the only reference to the run.
    pub(crate) fn give_up(&self, uids: &[u32]) -> Vec<Arc<Run>> {
        let runs: Vec<Arc<Run>> = {
            let mut content = self.content.write();
            let runs: Vec<_> = uids.iter().filter_map(|uid| content.live.remove(uid)).collect();
            content.given_up.retain(|_, run| run.strong_count() > 0);
            content.given_up.extend(runs.iter().map(|run| (run.record().uid, Arc::downgrade(run))));
            runs
        };
        self.keeper.give_up(runs.clone());
        runs
    }

    /// Keeps alive the runs that are released from now on.
    pub(crate) fn hold(&self) -> RunHold {
        self.keeper.hold()
    }

    /// All live runs, oldest first.
    pub(crate) fn live(&self) -> Vec<Arc<Run>> {
        self.content.read().live.values().cloned().collect()
    }

    /// Bytes of all live runs.
    pub(crate) fn bytes(&self) -> u64 {
        self.content.read().live.values().map(|run| run.record().len).sum()
    }

    /// Reads and verifies a value in a run; one read.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the value is missing or does not match the pointer's checksum; [`Error::Io`].
    ///
    /// # Panics
    /// If the pointer does not refer to a run.
    pub(crate) fn value(&self, pointer: &Pointer) -> Result<Bytes> {
        let run = self.get(pointer.file.as_run().expect("a value in a run"))?;
        let bytes = run.read(pointer.offset.into(), pointer.len as usize)?;
        run.checked(bytes, pointer)
    }

    /// The run `uid`, if it is live or a reader still holds it.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if there is no such run, which means that a value pointer is wrong.
    pub(crate) fn get(&self, uid: u32) -> Result<Arc<Run>> {
        let content = self.content.read();
        let live = content.live.get(&uid).cloned();
        live.or_else(|| content.given_up.get(&uid)?.upgrade()).ok_or_else(|| Error::Corrupt {
            file: super::file_name(uid),
            offset: 0,
            reason: "referenced run is missing",
        })
    }
}
