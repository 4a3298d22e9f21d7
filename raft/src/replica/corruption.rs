//! The files in which corruption was found and that are not repaired yet.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Stands for all files.
pub(crate) const WHOLE_STORE: &str = "the whole store";

/// See the module's text.
#[derive(Debug, Default)]
pub(crate) struct CorruptFiles {
    files: Mutex<BTreeSet<String>>,
    added: Notify,
}

impl CorruptFiles {
    /// Returns whether the file is new in the set.
    pub(crate) fn add(&self, file: &str) -> bool {
        let is_new = self.files.lock().insert(file.to_owned());
        if is_new {
            self.added.notify_one();
        }
        is_new
    }

    /// Records that this member has diverged from the others, or cannot catch up. Returns whether that is new.
    pub(crate) fn add_whole_store(&self) -> bool {
        self.add(WHOLE_STORE)
    }

    pub(crate) fn remove(&self, file: &str) {
        self.files.lock().remove(file);
    }

    pub(crate) fn list(&self) -> Vec<String> {
        self.files.lock().iter().cloned().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files.lock().is_empty()
    }

    /// Waits until a file is added. For one task only.
    pub(crate) async fn until_added(&self) {
        self.added.notified().await;
    }
}
