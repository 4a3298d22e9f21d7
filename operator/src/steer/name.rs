//! Builds deterministic names for NodeDrains: the node's name, and a hash of its UID, its boot ID and the
//! first cause.

use xxhash_rust::xxh3::Xxh3;

use crate::api::Cause;
use crate::cluster::{Cluster, Node};

/// Maximum characters of the node's name in a drain's name.
const READABLE: usize = 40;

/// The drain's [`name`], with a numeric suffix if a finished drain already has that name.
pub(super) fn unused(cluster: &Cluster, node: &Node, causes: &[Cause]) -> String {
    let first = name(node, causes);
    let (mut name, mut number) = (first.clone(), 1);
    while cluster.drains.iter().any(|drain| drain.metadata.name.as_ref() == Some(&name)) {
        number += 1;
        name = format!("{first}-{number}");
    }
    name
}

/// Generates a drain's name. It depends only on the machine, its boot and the first cause, so that concurrent
/// creators produce a single NodeDrain.
fn name(node: &Node, causes: &[Cause]) -> String {
    let mut hash = Xxh3::new();
    let cause = causes.first();
    let by = cause.and_then(|cause| cause.by.as_deref()).unwrap_or_default();
    let kind = format!("{:?}", cause.map(|cause| cause.kind));
    for part in [node.uid.as_str(), &node.boot_id, &kind, by] {
        hash.update(part.as_bytes());
        hash.update(&[0]);
    }
    let readable: String = node.name.chars().take(READABLE).collect();
    format!("{}-{:08x}", readable.trim_end_matches(['.', '-']), hash.digest() >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_and_tell_machines_apart() {
        let node = Node { name: format!("{}.x.example.com", "a".repeat(39)), ..Node::default() };
        let other = Node { boot_id: "another".to_owned(), ..node.clone() };
        let (one, two) = (name(&node, &[]), name(&other, &[]));
        assert_eq!(one.len(), 39 + 1 + 8, "{one}: a dot before the dash would be refused");
        assert_ne!(one, two);
        assert_eq!(one, name(&node, &[]));
    }
}
