//! A copy-on-write ordered map for the large parts of the replicated state. Cloning must be cheap, because
//! each flush and each new leader clones the state on a thread that serves requests.

/// An ordered map whose copy costs O(1), and whose changes copy only the chunk that they touch. It is
/// serialized like a `BTreeMap`.
pub(super) type CowMap<K, V> = immutable_chunkmap::map::Map<K, V, 128>;

/// The lowest key.
pub(super) fn first<K: Ord + Clone, V: Clone>(map: &CowMap<K, V>) -> Option<&K> {
    map.into_iter().next().map(|(key, _)| key)
}

/// A map of `pairs`. The library's own `collect` takes quadratic time.
pub(super) fn from_pairs<K: Ord + Clone, V: Clone>(pairs: impl IntoIterator<Item = (K, V)>) -> CowMap<K, V> {
    let mut map = CowMap::new();
    for (key, value) in pairs {
        map.insert_cow(key, value);
    }
    map
}
