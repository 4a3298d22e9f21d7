//! The map for parts of the state that can be large. Each flush and each new leader copies the state, on a thread that serves requests.

/// An ordered map whose copy costs O(1), and whose changes copy only the chunk that they touch. It is serialized like a `BTreeMap`.
pub(super) type CowMap<K, V> = immutable_chunkmap::map::Map<K, V, 32>;

/// The lowest key.
pub(super) fn first<K: Ord + Clone, V: Clone>(map: &CowMap<K, V>) -> Option<&K> {
    map.into_iter().next().map(|(key, _)| key)
}
