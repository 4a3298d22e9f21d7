//! A concurrent map with one value for each raft group other than home. Groups are added and removed at run
//! time.
//!
//! A lookup takes a lock that is only ever held briefly. The check for an empty map, which every write makes,
//! is lock-free.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use engine::log::GroupId;
use parking_lot::RwLock;
use sorted::VecMap;

/// A concurrent map from group IDs to values.
pub struct Registry<T> {
    all: RwLock<VecMap<GroupId, Arc<T>>>,
    len: AtomicUsize,
}

impl<T> Default for Registry<T> {
    fn default() -> Self {
        Registry { all: RwLock::default(), len: AtomicUsize::new(0) }
    }
}

impl<T> Registry<T> {
    pub fn get(&self, group: GroupId) -> Option<Arc<T>> {
        self.all.read().get(&group).cloned()
    }

    /// All current entries, by group ID.
    pub fn all(&self) -> Vec<(GroupId, Arc<T>)> {
        self.all.read().iter().map(|(group, one)| (*group, Arc::clone(one))).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.len.load(Ordering::SeqCst) == 0
    }

    pub fn add(&self, group: GroupId, one: Arc<T>) {
        let mut all = self.all.write();
        all.insert(group, one);
        self.len.store(all.len(), Ordering::SeqCst);
    }

    pub fn remove(&self, group: GroupId) {
        let mut all = self.all.write();
        all.remove(&group);
        self.len.store(all.len(), Ordering::SeqCst);
    }
}

impl<T> FromIterator<(GroupId, Arc<T>)> for Registry<T> {
    fn from_iter<I: IntoIterator<Item = (GroupId, Arc<T>)>>(all: I) -> Self {
        let registry = Registry::default();
        all.into_iter().for_each(|(group, one)| registry.add(group, one));
        registry
    }
}
