//! Reads a table, and recomputes what its footer, block index, filter and timeline state about the entries.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::decode::{Cursor, Value, crc, decode};
use super::history::{Put, Version};
use super::log::Log;
use super::pages::Pages;

struct Entry {
    keyspace: i128,
    block: usize,
    weight: i128,
    /// The `file` of its value pointer.
    file: Option<i128>,
    /// Revision and sub-revision of the put that an adopted version stands for.
    origin: Option<(i128, i128)>,
    version: Version,
}

impl Entry {
    fn is_transfer(&self) -> bool {
        self.version.sub >= 1 << 31
    }
}

/// The versions of users' keys in the table that the manifest lists as `listed`.
pub(super) fn read(pages: &Pages, listed: &Value, file: &Bytes, log: &Log) -> Vec<Version> {
    assert_eq!(listed["len"].size(), file.len());
    assert_eq!(Cursor::new(pages, file, 0).read("Table header")["uid"], listed["uid"]);
    let trailer = file.slice(file.len() - pages.size("Trailer")..);
    assert_eq!(listed["trailer_crc"].int(), crc(&trailer));
    let entries = entries(pages, file, &log.segments);
    entries.into_iter().filter(|entry| entry.keyspace == 1).map(|entry| entry.version).collect()
}

/// A line for each transfer in a table whose values are inline.
pub(super) fn transfers(pages: &Pages, file: &Bytes) -> Vec<String> {
    let line = |Entry { keyspace, weight, origin, version, .. }| {
        let (key, revision) = (version.key.escape_ascii(), version.revision);
        let put = version.put.map(|put| (put.create_revision, put.value));
        format!("{keyspace} {key} at {revision} weight {weight} origin {origin:?} put {put:?}")
    };
    entries(pages, file, &BTreeMap::new()).into_iter().filter(Entry::is_transfer).map(line).collect()
}

fn entries(pages: &Pages, file: &Bytes, segments: &BTreeMap<i128, Bytes>) -> Vec<Entry> {
    let header = Cursor::new(pages, file, 0).read("Table header");
    let trailer = file.slice(file.len() - pages.size("Trailer")..);
    let footer = decode(pages, "Table footer", &section(file, &decode(pages, "Trailer", &trailer)));
    assert_eq!(footer["uid"], header["uid"]);

    let index = decode(pages, "Block index", &section(file, &footer["block_index"]));
    let mut entries = Vec::new();
    for (number, handle) in index["blocks"].list().iter().enumerate() {
        let block = read_block(pages, handle, number, file, segments);
        let first = &block[0].version;
        assert_eq!(
            (handle["first_key"].bytes(), handle["first_revision"].int(), handle["first_sub"].int()),
            (&first.key, first.revision, first.sub)
        );
        check_revisions(handle, &block);
        entries.extend(block);
        check_totals(handle, &entries);
    }
    check_footer(&footer, &entries);
    check_filter(pages, &section(file, &footer["filter"]), &entries);
    check_timeline(pages, &footer, file, &entries);
    assert_eq!(header["format"].int(), if entries.iter().any(Entry::is_transfer) { 4 } else { 3 });
    entries
}

/// The verified bytes that a value with `offset`, `len` and `crc` points to.
fn section(file: &Bytes, place: &Value) -> Bytes {
    let bytes = file.slice(place["offset"].size()..place["offset"].size() + place["len"].size());
    assert_eq!(place["crc"].int(), crc(&bytes), "{place:?}");
    bytes
}

fn read_block(
    pages: &Pages,
    handle: &Value,
    number: usize,
    file: &Bytes,
    segments: &BTreeMap<i128, Bytes>,
) -> Vec<Entry> {
    let mut block = section(file, &handle["block"]);
    let trailer = block.split_off(block.len() - pages.size("Block trailer"));
    let count = decode(pages, "Block trailer", &trailer)["restart_count"].size();
    let restarts = block.split_off(block.len() - count * pages.size("Restart point"));
    let (mut cursor, mut restarts) = (Cursor::new(pages, &block, 0), Cursor::new(pages, &restarts, 0));
    let (mut entries, mut key, mut revision) = (Vec::new(), Vec::new(), 0);
    while !cursor.is_at_end() {
        if entries.len().is_multiple_of(16) {
            let restart = restarts.read("Restart point");
            assert_eq!((restart["offset"].size(), restart["weight"].int()), (cursor.at, weight(&entries)));
            (key, revision) = (Vec::new(), 0);
        }
        let entry = cursor.read("Block entry");
        let or_zero = |name| entry.get(name).map_or(0, Value::int);
        key = [&key[..entry["shared"].size()], &entry["suffix"].bytes()[..]].concat();
        revision += entry["revision_delta"].int();
        let pointer = entry.get("pointer");
        // Segments have even numbers; the fixtures have no runs.
        let pointed = pointer.map(|pointer| section(&segments[&(pointer["file"].int() / 2)], pointer));
        let put =
            pointed.or_else(|| entry.get("value").map(|value| value.bytes().clone())).map(|value| Put {
                create_revision: revision - entry["age"].int(),
                version: entry["version"].int(),
                lease: or_zero("lease"),
                value,
            });
        assert_eq!(put.is_none(), entry["flags"].int() & 1 == 1, "only a tombstone has no value");
        entries.push(Entry {
            keyspace: handle["keyspace"].int(),
            block: number,
            weight: [0, 1, -1, or_zero("weight")][entry["flags"].size() >> 4 & 3],
            file: pointer.map(|pointer| pointer["file"].int()),
            origin: entry.get("origin_age").map(|age| (revision - age.int(), entry["origin_sub"].int())),
            version: Version { key: key.clone().into(), revision, sub: or_zero("sub"), put },
        });
    }
    assert!(restarts.is_at_end(), "more restart points than entries need");
    entries
}

fn weight<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> i128 {
    entries.into_iter().map(|entry| entry.weight).sum()
}

fn value_len(entry: &Entry) -> usize {
    entry.version.put.as_ref().map_or(0, |put| put.value.len())
}

fn check_totals(stated: &Value, entries: &[Entry]) {
    assert_eq!(
        (stated["weight"].int(), stated["versions"].size(), stated["value_bytes"].size()),
        (weight(entries), entries.len(), entries.iter().map(value_len).sum())
    );
}

fn check_revisions(stated: &Value, entries: &[Entry]) {
    let revision = |entry: &Entry| entry.version.revision;
    assert_eq!(Some(stated["min_revision"].int()), entries.iter().map(revision).min());
    assert_eq!(Some(stated["max_revision"].int()), entries.iter().map(revision).max());
    let weighted = entries.iter().filter(|entry| entry.weight != 0);
    assert_eq!(stated["newest_weight"].int(), weighted.map(revision).max().unwrap_or(0));
}

fn check_footer(footer: &Value, entries: &[Entry]) {
    check_totals(footer, entries);
    check_revisions(footer, entries);
    let keys: BTreeSet<_> = entries.iter().map(|entry| (entry.keyspace, &entry.version.key)).collect();
    assert_eq!(footer["keys"].size(), keys.len());
    assert_eq!(keys.first(), Some(&(footer["first_keyspace"].int(), footer["first_key"].bytes())));
    assert_eq!(keys.last(), Some(&(footer["last_keyspace"].int(), footer["last_key"].bytes())));

    let compacted = footer["compacted"].int();
    let base =
        entries.iter().filter(|entry| (entry.version.revision, entry.is_transfer()) < (compacted, true));
    assert_eq!(footer["base_weight"].int(), weight(base.clone()));
    let counted = base.filter(|entry| entry.version.put.is_some() || entry.version.revision < compacted);
    assert_eq!(footer["base_versions"].size(), counted.count());

    let mut files = BTreeMap::new();
    for entry in entries {
        if let Some(file) = entry.file {
            *files.entry(file).or_insert(0) += value_len(entry);
        }
    }
    let stated = footer["files"].list().iter().map(|usage| (usage["file"].int(), usage["bytes"].size()));
    assert_eq!(stated.collect::<BTreeMap<_, _>>(), files);
}

fn check_filter(pages: &Pages, filter: &[u8], entries: &[Entry]) {
    let blocks: Vec<&[u8]> = filter.chunks(32).collect();
    for entry in entries {
        let hash = xxhash_rust::xxh3::xxh3_64_with_seed(&entry.version.key, entry.keyspace as u64);
        let block = blocks[(((hash >> 32) * blocks.len() as u64) >> 32) as usize];
        for (word, salt) in block.chunks(4).zip(pages.constants("filter_salts")) {
            let bit = (hash as u32).wrapping_mul(*salt as u32) >> 27;
            let word = u32::from_le_bytes(word.try_into().unwrap());
            assert!(word & (1 << bit) != 0, "the filter lacks {:?}", entry.version.key);
        }
    }
}

/// The timeline must give the weight of each block at `compacted`, and its change at each later revision.
fn check_timeline(pages: &Pages, footer: &Value, file: &Bytes, entries: &[Entry]) {
    let compacted = footer["compacted"].int();
    let (base, later): (Vec<_>, Vec<_>) =
        entries.iter().partition(|entry| entry.version.revision <= compacted);
    let mut unexplained = BTreeMap::new();
    for entry in later {
        *unexplained.entry((entry.version.revision, entry.block)).or_insert(0) += entry.weight;
    }
    for (number, slice) in footer["timeline"].list().iter().enumerate() {
        let bytes = section(file, &slice["slice"]);
        let (mut cursor, mut revision) = (Cursor::new(pages, &bytes, 0), slice["first_revision"].int());
        for block in 0..=entries.last().unwrap().block {
            let total = cursor.read("Timeline total")["weight"].int();
            assert!(number > 0 || total == weight(base.iter().copied().filter(|entry| entry.block <= block)));
        }
        while !cursor.is_at_end() {
            let change = cursor.read("Timeline change");
            revision += change["revision_delta"].int();
            let (block, code) = (change["code"].size() / 4, change["code"].size() % 4);
            *unexplained.entry((revision, block)).or_insert(0) -=
                [change.get("weight").map_or(0, Value::int), 1, -1][code];
        }
    }
    assert!(unexplained.values().all(|weight| *weight == 0), "{unexplained:?}");
}
