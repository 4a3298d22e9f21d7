//! Pins the bytes of frames, handshakes and raft's messages. `raft/src/golden.rs` describes the golden files.

mod codec;

use std::collections::BTreeSet;

pub(crate) use codec::Codec;
use codec::{REPLICATION_TYPES, check_both_directions, lines, missing, parse_bytes};

fn codecs() -> Vec<Codec> {
    crate::consensus::golden::codecs().into_iter().chain(crate::transport::golden::codecs()).collect()
}

/// The encoded bytes of the first golden example of the type `name`.
pub(crate) fn bytes_of(name: &str) -> Vec<u8> {
    let [_, bytes, json] = lines().find(|[known, ..]| *known == name).expect("the type has a line");
    parse_bytes(bytes, json)
}

#[test]
fn golden_values_and_bytes_match_in_both_directions() {
    let names: BTreeSet<_> = codecs().iter().map(|codec| codec.name).collect();
    assert_eq!(names, REPLICATION_TYPES.iter().copied().collect());
    check_both_directions(&codecs());
}

#[test]
fn every_variant_has_golden_bytes() {
    let missing = missing(&lines().collect::<Vec<_>>(), &codecs(), Vec::new());
    assert!(missing.is_empty(), "gate these on a new format version, and add golden lines: {missing:?}");
}
