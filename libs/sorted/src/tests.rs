//! Compares each collection and sort with the standard library's.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use proptest::collection::vec;
use proptest::prelude::*;
use serde::Serialize;

use super::{DynSort as _, VecMap, VecSet};

#[derive(Debug, Clone)]
enum Step {
    Insert(u8, u16),
    Remove(u8),
    Add(u8, u16),
    Extend(Vec<(u8, u16)>),
    RetainNonMultiples(u8),
}

/// Few distinct keys, so that many are repeated.
fn pairs() -> impl Strategy<Value = Vec<(u8, u16)>> {
    vec((0..24u8, 0..1000u16), 0..60)
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        (0..24u8, 0..1000u16).prop_map(|(key, value)| Step::Insert(key, value)),
        (0..24u8).prop_map(Step::Remove),
        (0..24u8, 0..1000u16).prop_map(|(key, value)| Step::Add(key, value)),
        vec((0..24u8, 0..1000u16), 0..5).prop_map(Step::Extend),
        (1..6u8).prop_map(Step::RetainNonMultiples),
    ];
    vec(step, 0..12)
}

/// The forms in which a value is logged, stored and sent.
fn forms(value: &(impl Debug + Serialize)) -> (String, String, Vec<u8>) {
    (format!("{value:?}"), serde_json::to_string(value).unwrap(), postcard::to_allocvec(value).unwrap())
}

proptest! {
    #![proptest_config(tiers::proptest(256))]
    #[test]
    fn the_sort_is_stable(mut sorted in pairs()) {
        let mut want = sorted.clone();
        want.sort_by_key(|pair| pair.0);
        sorted.dyn_sort_by_key(|pair| pair.0);
        prop_assert_eq!(sorted, want);
    }

    #[test]
    fn a_map_behaves_like_a_btree_map(first in pairs(), steps in steps()) {
        let (mut map, mut model) = (VecMap::from_iter(first.clone()), BTreeMap::from_iter(first));
        for step in steps {
            let before = (map.clone(), model.clone());
            match step {
                Step::Insert(key, value) => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                Step::Remove(key) => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                Step::Add(key, value) => {
                    *map.entry(key).and_modify(|old| *old /= 2).or_default() += value;
                    *model.entry(key).and_modify(|old| *old /= 2).or_default() += value;
                }
                Step::Extend(entries) => {
                    map.extend(entries.clone());
                    model.extend(entries);
                }
                Step::RetainNonMultiples(divisor) => {
                    map.retain(|key, _| key % divisor != 0);
                    model.retain(|key, _| key % divisor != 0);
                }
            }
            prop_assert_eq!(forms(&map), forms(&model));
            prop_assert_eq!(&BTreeMap::from(map.clone()), &model);
            prop_assert_eq!(map.cmp(&before.0), model.cmp(&before.1));
            prop_assert!(map.iter().rev().eq(model.iter().rev()));
            prop_assert!(map.keys().eq(model.keys()) && map.values().eq(model.values()));
            prop_assert!((0..24).all(|key| map.get(&key) == model.get(&key)));
        }
    }

    #[test]
    fn a_set_behaves_like_a_btree_set(first in vec(0..24u8, 0..30), steps in steps()) {
        let (mut set, mut model) = (VecSet::from_iter(first.clone()), BTreeSet::from_iter(first));
        for step in steps {
            let before = (set.clone(), model.clone());
            match step {
                Step::Insert(key, _) | Step::Add(key, _) => prop_assert_eq!(set.insert(key), model.insert(key)),
                Step::Remove(key) => prop_assert_eq!(set.remove(&key), model.remove(&key)),
                Step::Extend(entries) => {
                    set.extend(entries.iter().map(|entry| entry.0));
                    model.extend(entries.iter().map(|entry| entry.0));
                }
                Step::RetainNonMultiples(divisor) => {
                    set.retain(|key| key % divisor != 0);
                    model.retain(|key| key % divisor != 0);
                }
            }
            prop_assert_eq!(forms(&set), forms(&model));
            prop_assert_eq!(set.cmp(&before.0), model.cmp(&before.1));
            prop_assert!((0..24).all(|key| set.contains(&key) == model.contains(&key)));
        }
    }

    /// postcard encodes a list of pairs like a map, so the input can be unsorted, repeated and cut short.
    #[test]
    fn any_input_decodes_as_it_does_for_a_btree(entries in pairs(), cut in 0..3usize) {
        let mut bytes = postcard::to_allocvec(&entries).unwrap();
        bytes.truncate(bytes.len().saturating_sub(cut));
        prop_assert_eq!(
            postcard::from_bytes::<VecMap<u8, u16>>(&bytes).map(|map| forms(&map)),
            postcard::from_bytes::<BTreeMap<u8, u16>>(&bytes).map(|map| forms(&map))
        );
        prop_assert_eq!(
            postcard::from_bytes::<VecSet<(u8, u16)>>(&bytes).map(|set| forms(&set)),
            postcard::from_bytes::<BTreeSet<(u8, u16)>>(&bytes).map(|set| forms(&set))
        );
    }
}

#[test]
fn json_keys_are_ordered_as_numbers() {
    let map: VecMap<u64, bool> = serde_json::from_str(r#"{"10": true, "9": false}"#).unwrap();
    assert_eq!(map, VecMap::from([(9, false), (10, true)]));
}

#[test]
#[cfg(debug_assertions)]
fn edits_are_counted_and_only_a_small_collection_may_be_edited() {
    use super::edits::{EDITED_LEN_MAX, moved_entries};
    let edits: [fn(usize); 7] = [
        |len| _ = VecMap::from_iter((1..=len).zip(0..)).insert(0, 0),
        |len| _ = VecMap::from_iter((1..=len).zip(0..)).entry(0).or_insert(0),
        |len| _ = VecMap::from_iter((1..=len).zip(0..)).remove(&1),
        |len| VecMap::from_iter((1..=len).zip(0..)).extend([(0, 0)]),
        |len| _ = VecSet::from_iter(1..=len).insert(0),
        |len| _ = VecSet::from_iter(1..=len).remove(&1),
        |len| VecSet::from_iter(1..=len).extend([0]),
    ];
    for (number, edit) in edits.into_iter().enumerate() {
        let before = moved_entries();
        edit(EDITED_LEN_MAX);
        assert_eq!(moved_entries() - before, EDITED_LEN_MAX, "edit {number}");
        assert!(std::panic::catch_unwind(|| edit(EDITED_LEN_MAX + 1)).is_err(), "edit {number}");
    }
}
