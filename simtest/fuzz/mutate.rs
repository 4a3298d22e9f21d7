//! Runs the body of a fuzz target on seeded mutations of valid inputs, as a plain test. The crates' tests
//! include this file.

use std::cell::Cell;

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, TestRunner};

/// Numbers at which arithmetic and length checks go wrong.
const BOUNDARIES: [u64; 10] =
    [0x7f, 0x80, 0xffff, 1 << 24, 1 << 31, 0xffff_ffff, (1 << 63) - 1, 1 << 63, u64::MAX - 1, u64::MAX];

/// Checks that `check` accepts every seed and survives `cases` mutations of them. `check` returns whether the
/// parser accepted the input, and panics if a property does not hold.
pub(crate) fn run(cases: u64, seeds: &[Vec<u8>], check: impl Fn(&[u8]) -> bool) {
    for (number, seed) in seeds.iter().enumerate() {
        assert!(check(seed), "seed {number} is rejected");
    }
    let config = Config { failure_persistence: None, ..tiers::proptest(cases) };
    let (cases, accepted) = (config.cases, Cell::new(0));
    let offsets: Vec<_> = seeds.iter().map(|seed| offsets(seed)).collect();
    let edits = proptest::collection::vec((any::<Index>(), edit()), 1..4);
    let result = TestRunner::new(config).run(&(0..seeds.len(), edits), |(seed, edits)| {
        let mut input = seeds[seed].clone();
        for (at, edit) in &edits {
            edit.apply(&mut input, *at.get(&offsets[seed]));
        }
        accepted.set(accepted.get() + u32::from(check(&input)));
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));
    // Otherwise mutations stop at the first checksum, or change nothing that is read.
    let (accepted, floor) = (accepted.get(), cases / 100);
    assert!((floor..=cases - floor).contains(&accepted), "{accepted} of {cases} mutations were accepted");
}

#[derive(Debug, Clone)]
enum Edit {
    Flip(u8),
    Overwrite(Vec<u8>),
    Insert(Vec<u8>),
    Remove(usize),
    /// Repeats so many bytes.
    Repeat(usize),
    /// Replaces a varint of protobuf or postcard.
    Varint(u64),
    /// Replaces the next decimal number.
    Decimal(u64),
    Truncate,
}

fn edit() -> impl Strategy<Value = Edit> {
    let number = || prop_oneof![0..20u64, select(&BOUNDARIES[..])];
    let bytes = || proptest::collection::vec(any::<u8>(), 1..4);
    let width = select(&[1, 2, 4, 8][..]);
    prop_oneof![
        4 => (0..8u8).prop_map(Edit::Flip),
        2 => bytes().prop_map(Edit::Overwrite),
        4 => (number(), width).prop_map(|(number, width)| Edit::Overwrite(number.to_le_bytes()[..width].to_vec())),
        1 => (1..600usize).prop_map(|len| Edit::Overwrite(vec![0; len])),
        1 => bytes().prop_map(Edit::Insert),
        1 => select(&["../", "/", "\\u0000", "-", "é"][..]).prop_map(|text| Edit::Insert(text.into())),
        1 => (1..40usize).prop_map(Edit::Remove),
        1 => (1..200usize).prop_map(Edit::Repeat),
        2 => number().prop_map(Edit::Varint),
        2 => number().prop_map(Edit::Decimal),
        1 => Just(Edit::Truncate),
    ]
}

impl Edit {
    fn apply(&self, input: &mut Vec<u8>, at: usize) {
        let rest = input.split_off(at.min(input.len()));
        let (removed, added) = match self {
            Edit::Flip(bit) => (1, rest.first().map(|byte| byte ^ 1 << bit).into_iter().collect()),
            Edit::Overwrite(bytes) => (bytes.len(), bytes.clone()),
            Edit::Insert(bytes) => (0, bytes.clone()),
            Edit::Remove(len) => (*len, Vec::new()),
            Edit::Repeat(len) => (0, rest[..rest.len().min(*len)].to_vec()),
            Edit::Varint(number) => {
                (1 + rest.iter().take_while(|byte| **byte >= 0x80).count(), varint(*number))
            }
            Edit::Decimal(number) => {
                let start = rest.iter().take_while(|byte| !byte.is_ascii_digit()).count();
                let digits = rest[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
                (start + digits, [&rest[..start], number.to_string().as_bytes()].concat())
            }
            Edit::Truncate => (rest.len(), Vec::new()),
        };
        input.extend_from_slice(&added);
        input.extend_from_slice(&rest[removed.min(rest.len())..]);
    }
}

fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

/// The offsets that are worth an edit: all but the inside of long runs of one byte, which are padding or
/// filler.
fn offsets(seed: &[u8]) -> Vec<usize> {
    let is_filler = |at: usize| at >= 16 && seed[at - 16..at].iter().all(|byte| *byte == seed[at]);
    (0..seed.len()).filter(|at| !is_filler(*at)).collect()
}
