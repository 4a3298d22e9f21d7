//! The controller's cache of the cluster, kept current by watches and reduced to the fields that affect
//! decisions.
//!
//! Objects are sorted by name, so lookups need no index.
//!
//! Lists, watch events and the responses to the operator's own requests arrive in any order, and are ordered
//! by resource version.
//!
//! INVARIANT: for each resource kind, the cache contains every change up to the resource version recorded for
//! that kind, and possibly some newer objects. Older updates are ignored, so they neither overwrite an object
//! nor restore a deleted one. The exception is a list that shows that the API server's own versions went back,
//! as after a restore from a backup: every kind is then stale, and covers no version, until it is listed again.

use std::cell::{Ref, RefCell};
use std::collections::BTreeMap;

use kube::api::ObjectMeta;
use kube::{Resource as _, ResourceExt as _};
use tokio::time::Instant;

use super::Key;
use super::kinds::{Kept, number};
use crate::cluster::Cluster;

/// The local copy of the cluster.
#[derive(Debug, Default)]
pub(super) struct Store {
    cluster: RefCell<Cluster>,
    /// The state of each resource kind, by plural name.
    kinds: RefCell<BTreeMap<String, Kind>>,
}

#[derive(Debug, Default)]
struct Kind {
    /// The resource version of the latest list or watch event; `None` before the first list.
    version: Option<u64>,
    /// The time since which lists or watches have been failing, so that the cache may lack changes.
    stale_since: Option<Instant>,
    /// The server's versions went back, and the kind's watch has not restarted from a new list yet.
    /// Invariant: implies `stale_since`.
    is_restored: bool,
}

/// All objects of a kind at one resource version.
pub(super) struct Listed<T> {
    pub(super) objects: Vec<T>,
    pub(super) version: String,
}

impl Store {
    pub(super) fn cached(&self) -> Ref<'_, Cluster> {
        self.cluster.borrow()
    }

    /// A copy of the named object, of a kind without namespaces.
    pub(super) fn get<T: Kept>(&self, name: &str) -> Option<T> {
        T::all(&mut self.cluster.borrow_mut()).iter().find(|object| object.id() == ("", name)).cloned()
    }

    /// Changes the cache directly, for example to apply a change before a watch delivers it.
    pub(super) fn mark(&self, change: impl FnOnce(&mut Cluster)) {
        change(&mut self.cluster.borrow_mut());
    }

    pub(super) fn expect<T: Kept>(&self) {
        self.kind::<T, _>(|_| ());
    }

    /// The first kind that has never been listed.
    pub(super) fn unread(&self) -> Option<String> {
        self.kinds.borrow().iter().find(|(_, kind)| kind.version.is_none()).map(|(name, _)| name.clone())
    }

    /// The kind that has been stale the longest, and since when.
    pub(super) fn stale(&self) -> Option<(Instant, String)> {
        self.kinds.borrow().iter().filter_map(|(name, kind)| Some((kind.stale_since?, name.clone()))).min()
    }

    pub(super) fn set_stale<T: Kept>(&self) {
        self.kind::<T, _>(|kind| kind.stale_since = kind.stale_since.or(Some(Instant::now())));
    }

    /// Marks the kind as current. Returns the keys to reconcile if it was stale.
    pub(super) fn set_current<T: Kept>(&self) -> Vec<Key> {
        self.kind::<T, _>(|kind| kind.stale_since.take()).map(|_| self.keys()).unwrap_or_default()
    }

    /// Marks every kind as restored if a list's `version` is below `known`, which is [`Self::newest`] from
    /// before the request. The other kinds may not show it, if the server has reached their versions again.
    pub(super) fn detect_restore<T: Kept>(&self, version: u64, known: u64) {
        if version < known && !self.is_restored::<T>() {
            for kind in self.kinds.borrow_mut().values_mut() {
                kind.is_restored = true;
                kind.stale_since.get_or_insert_with(Instant::now);
            }
        }
    }

    pub(super) fn is_restored<T: Kept>(&self) -> bool {
        self.kind::<T, _>(|kind| kind.is_restored)
    }

    /// Records that the kind's watch restarts from a new list.
    pub(super) fn clear_restored<T: Kept>(&self) {
        self.kind::<T, _>(|kind| kind.is_restored = false);
    }

    /// Whether the cache has all changes of this kind up to resource version `version`.
    fn covers<T: Kept>(&self, version: u64) -> bool {
        version != u64::MAX && self.kind::<T, _>(|kind| !kind.is_restored && Some(version) <= kind.version)
    }

    /// The highest resource version seen for a kind.
    pub(super) fn newest<T: Kept>(&self) -> u64 {
        let of_objects = T::all(&mut self.cluster.borrow_mut()).iter().map(T::version).max();
        of_objects.max(self.kind::<T, _>(|kind| kind.version)).unwrap_or(0)
    }

    /// Replaces a kind's cached objects with a list response. `known` is [`Self::newest`] from before the
    /// request.
    pub(super) fn replace<T: Kept>(&self, list: Listed<T>, known: u64) -> Vec<Key> {
        let (mut objects, version) = (list.objects, number(&list.version));
        self.detect_restore::<T>(version, known);
        if !self.covers::<T>(version) {
            objects.sort_by(|one, other| one.id().cmp(&other.id()));
            let old = std::mem::replace(T::all(&mut self.cluster.borrow_mut()), objects);
            self.kind::<T, _>(|kind| kind.version = Some(version));
            for newer in old.into_iter().filter(|old| version >= known && old.version() > version) {
                self.insert(newer);
            }
        }
        self.keys()
    }

    /// All work queue keys: one per drain, and the cluster-wide one.
    pub(super) fn keys(&self) -> Vec<Key> {
        let cluster = self.cached();
        let drains = cluster.drains.iter().map(|drain| Key::Drain(drain.name_any()));
        drains.chain([Key::All]).collect()
    }

    /// Applies a watch event: the object's new state, or the metadata of one that is gone.
    pub(super) fn apply<T: Kept>(&self, version: u64, event: Result<T, &ObjectMeta>) -> Vec<Key> {
        if self.covers::<T>(version) {
            return Vec::new();
        }
        self.kind::<T, _>(|kind| kind.version = Some(version));
        match event {
            Ok(object) => self.insert(object),
            Err(gone) => self.remove::<T>(gone, version),
        }
    }

    /// Applies the response to a request for one object, unless the cache already covers its version. Returns
    /// the keys to reconcile.
    pub(super) fn put<T: Kept>(&self, new: T) -> Vec<Key> {
        if self.covers::<T>(new.version()) { Vec::new() } else { self.insert(new) }
    }

    /// Adds the response to a list without removing objects, unless the cache already covers its version. `known` is
    /// [`Self::newest`] from before the request.
    pub(super) fn extend<T: Kept>(&self, list: Listed<T>, known: u64) {
        let version = number(&list.version);
        self.detect_restore::<T>(version, known);
        if !self.covers::<T>(version) {
            for object in list.objects {
                self.insert(object);
            }
        }
    }

    fn kind<T: Kept, R>(&self, access: impl FnOnce(&mut Kind) -> R) -> R {
        access(self.kinds.borrow_mut().entry(T::Object::plural(&()).into_owned()).or_default())
    }

    fn insert<T: Kept>(&self, mut new: T) -> Vec<Key> {
        let mut cluster = self.cluster.borrow_mut();
        let all = T::all(&mut cluster);
        let found = all.binary_search_by(|old| old.id().cmp(&new.id()));
        if let Ok(place) = found {
            new.inherit(&all[place]);
        }
        match found {
            Ok(place) if all[place].version() > new.version() => return Vec::new(),
            Ok(place) if all[place].is_like(&new) => {
                all[place] = new;
                return Vec::new();
            }
            Ok(place) => all[place] = new.clone(),
            Err(place) => all.insert(place, new.clone()),
        }
        new.wakes(&cluster)
    }

    /// Removes a deleted object from the cache, unless the cached one is newer than `version`. Returns the
    /// keys to reconcile.
    fn remove<T: Kept>(&self, gone: &ObjectMeta, version: u64) -> Vec<Key> {
        let mut cluster = self.cluster.borrow_mut();
        let all = T::all(&mut cluster);
        let id = [&gone.namespace, &gone.name].map(|part| part.as_deref().unwrap_or_default());
        match all.binary_search_by(|old| old.id().cmp(&id.into())) {
            Ok(place) if all[place].version() <= version => all.remove(place).wakes(&cluster),
            _ => Vec::new(),
        }
    }
}

#[test]
fn updates_are_ordered_by_version() {
    use crate::cluster::Node;

    for (updates, want, why) in [
        ("event 7, list 6", Some(7), "an older list"),
        ("put 7, list 6", Some(7), "a list that is older than our write"),
        ("put 7, empty 6", Some(7), "a list from before the creation"),
        ("delete 7, list 6", None, "a list from before the deletion"),
        ("delete 7, put 6", None, "a late response"),
        ("empty 7, event 6", None, "a late event"),
        ("put 7, delete 6", Some(7), "the deletion of an earlier object"),
        ("put 7, empty 8", None, "a newer list"),
        ("put 7, list 2, event 3", Some(3), "a restored server"),
    ] {
        let store = Store::default();
        let gone = ObjectMeta { name: Some("a".to_owned()), ..ObjectMeta::default() };
        for update in std::iter::once("list 5").chain(updates.split(", ")) {
            let (what, version) = update.split_once(' ').expect("two words");
            let node = Node { name: "a".to_owned(), resource_version: version.to_owned(), ..Node::default() };
            let list = |objects: Vec<Node>| store.replace(Listed { objects, version: version.to_owned() }, 5);
            match what {
                "list" => list(vec![node]),
                "empty" => list(Vec::new()),
                "event" => store.apply(number(version), Ok(node)),
                "delete" => store.apply::<Node>(number(version), Err(&gone)),
                _ => store.put(node),
            };
        }
        assert_eq!(store.cached().nodes.first().map(Kept::version), want, "{why}");
    }
}

#[test]
fn a_late_event_does_not_revert_an_eviction() {
    use k8s_openapi::api::core::v1 as core;

    use crate::cluster::Pod;

    for (uid, is_terminating) in [("evicted", true), ("successor", false)] {
        let pod = |uid: &str| Pod { uid: uid.to_owned(), ..core::Pod::default().into() };
        let store = Store::default();
        store.apply(1, Ok(pod("evicted")));
        store.mark(|cluster| cluster.pods[0].gone_by = Some(jiff::Timestamp::UNIX_EPOCH));
        store.apply(2, Ok(pod(uid)));
        assert_eq!(store.cached().pods[0].gone_by.is_some(), is_terminating, "{uid}");
    }
}
