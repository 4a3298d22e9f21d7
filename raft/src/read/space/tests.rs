//! Usage against a plain list of versions.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::disk::MemoryDisk;
use engine::log::LogOptions;
use engine::{Applied, Options, Revision, Space, Value, Work, Write};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use super::*;
use crate::types::space::Table;

/// An engine, and what was written to it.
struct World {
    engine: Engine,
    /// Revision and value length, oldest first.
    versions: BTreeMap<Vec<u8>, Vec<(i64, Option<usize>)>>,
}

impl World {
    fn new() -> World {
        let log = LogOptions { reserve_bytes: 0, ..LogOptions::default() };
        let options = Options { log, table_bytes: 256 << 10, ..Options::default() };
        World {
            engine: Engine::open(Arc::new(MemoryDisk::new()), options).unwrap().engine,
            versions: BTreeMap::new(),
        }
    }

    /// `None` deletes the key, if it exists.
    fn write(&mut self, key: impl Into<Vec<u8>>, len: Option<usize>) {
        let (key, main) = (key.into(), self.engine.revision() + 1);
        let versions = self.versions.entry(key.clone()).or_default();
        let exists = versions.last().is_some_and(|(_, len)| len.is_some());
        if len.is_none() && !exists {
            return;
        }
        versions.push((main, len));
        let write = Write {
            space: Space::Kv,
            key: key.into(),
            revision: Revision { main, sub: 0 },
            create: len.map_or(0, |_| main),
            version: len.is_some().into(),
            lease: 0,
            weight: i8::from(len.is_some()) - i8::from(exists),
            value: len.map(|len| Value::Inline(vec![0; len].into())),
        };
        self.engine.apply(&[write], main);
    }

    fn freeze(&self) {
        let applied = Applied { revision: self.engine.revision(), groups: BTreeMap::new() };
        assert!(self.engine.freeze(applied, Bytes::new()));
    }

    fn flush(&self) {
        self.freeze();
        while !matches!(self.engine.maintain_step(1 << 20).unwrap(), Work::Idle) {}
    }

    async fn usage(&self, query: &UsageQuery, intervals: &[KeyRange]) -> Usage {
        usage((&self.engine, &DiskReads::default()), &Pacer::unlimited(), query, intervals).await.unwrap()
    }

    /// The versions that etcd's compaction leaves, newest first.
    fn kept(&self, key: &[u8]) -> Vec<(i64, Option<usize>)> {
        let (versions, compacted) = (&self.versions[key], self.engine.compacted());
        let base = versions.partition_point(|(main, _)| *main <= compacted).saturating_sub(1);
        versions[base..]
            .iter()
            .rev()
            .filter(|(main, len)| len.is_some() || *main >= compacted)
            .copied()
            .collect()
    }

    fn scan(&self, wanted: impl Fn(&[u8]) -> bool) -> Size {
        let mut size = Size::default();
        for key in self.versions.keys().filter(|key| wanted(key)) {
            for (at, (_, len)) in self.kept(key).into_iter().enumerate() {
                let is_live = at == 0 && len.is_some();
                size.keys += u64::from(is_live);
                *if is_live { &mut size.live_bytes } else { &mut size.history_bytes } +=
                    (key.len() + len.unwrap_or(0)) as u64;
            }
        }
        size
    }

    /// Every row must agree with a full scan within its error.
    fn check(&self, query: &UsageQuery, usage: &Usage) {
        let check = |name: &[u8], got: &Size, wanted: &dyn Fn(&[u8]) -> bool| {
            let want = self.scan(|key| key.starts_with(&query.prefix) && wanted(key));
            let agrees = got.keys.abs_diff(want.keys) <= got.keys_error
                && got.live_bytes.abs_diff(want.live_bytes) <= got.bytes_error
                && got.history_bytes.abs_diff(want.history_bytes) <= got.bytes_error;
            assert!(agrees, "{}: {got:?}, but a scan finds {want:?}", name.escape_ascii());
        };
        check(b"total", &usage.total, &|_| true);
        for (name, size) in &usage.prefixes.rows {
            check(name, size, &|key| key[..row_len(&query.prefix, key)] == name[..]);
        }
        for (path, size) in &usage.resources.rows {
            let prefix = prefix_of_resource(query, path);
            check(path, size, &|key| key.starts_with(&prefix));
        }
        for (name, size) in &usage.namespaces.rows {
            check(name, size, &|key| {
                key.starts_with(b"/registry/") && key.split(|byte| *byte == b'/').nth(3) == Some(name)
            });
        }
    }
}

fn query(prefix: &'static str, sample_versions: u64) -> UsageQuery {
    UsageQuery { prefix: prefix.into(), sample_versions, ..UsageQuery::default() }
}

fn names(table: &Table) -> Vec<String> {
    table.rows.iter().map(|(name, _)| name.escape_ascii().to_string()).collect()
}

#[test]
fn a_row_is_the_next_path_segment() {
    let long = "x".repeat(300);
    for (prefix, key, want, why) in [
        ("", "/a/b/c", "/a/", "a leading slash ends nothing"),
        ("", "a/b", "a/", "no leading slash"),
        ("/a/", "/a/b/c", "/a/b/", "one segment"),
        ("/a", "/a/b/c", "/a/b/", "the prefix's slash may be left out"),
        ("/a", "/ab/c", "/ab/", "a prefix need not end a segment"),
        ("/a/", "/a/b", "/a/", "no further slash"),
        ("/a/", "/a/", "/a/", "the prefix itself"),
        ("", &long, &long[..256], "a long segment is cut"),
    ] {
        assert_eq!(&key[..row_len(prefix.as_bytes(), key.as_bytes())], want, "{why}");
    }
}

#[tokio::test]
async fn a_small_store_is_measured_exactly_wherever_its_versions_are() {
    let (mut world, mut random) = (World::new(), SmallRng::seed_from_u64(1));
    for round in 0..9 {
        for _ in 0..1500 {
            // Half of the writes go to one key, whose versions fill several blocks.
            let number = random.random_range(0..600) * random.random_range(0..2);
            let key =
                format!("/registry/{}/ns{}/{number}", ["pods", "jobs", "secrets"][number % 3], number % 7);
            world.write(key, random.random_bool(0.8).then(|| random.random_range(0..=64)));
        }
        match round % 3 {
            0 => world.flush(),
            1 => world.engine.compact(world.engine.revision() - 1900),
            _ if round == 8 => {
                world.freeze();
                world.write("/registry/pods/ns0/0", Some(1));
            }
            _ => {}
        }
        for query in
            ["", "/registry/pods", "/registry/jobs/ns1/", "/none"].map(|prefix| query(prefix, u64::MAX))
        {
            let usage = world.usage(&query, &[KeyRange::all()]).await;
            assert_eq!(usage.total, world.scan(|key| key.starts_with(&query.prefix)), "round {round}");
            world.check(&query, &usage);

            let middle = "/registry/pods/ns3/2";
            let mut parts = world.usage(&query, &[(.."/registry/k").into(), (middle..).into()]).await;
            parts.merge(world.usage(&query, &[("/registry/k"..middle).into()]).await, query.limit);
            assert_eq!(parts, usage, "round {round}: the parts add up");
        }
        let survey = world.engine.survey();
        for key in world.versions.keys().step_by(40) {
            let upto = survey.revision() - random.random_range(0..1400) * (round % 3);
            let found = survey.versions(key, upto, 30).unwrap();
            let got: Vec<_> =
                found.iter().map(|meta| (meta.modified.main, meta.value.as_ref().map(Value::len))).collect();
            let want: Vec<_> =
                world.kept(key).into_iter().filter(|(main, _)| *main <= upto).take(30).collect();
            assert_eq!(got, want, "round {round}");
        }
    }
}

#[tokio::test]
async fn a_sample_agrees_with_a_scan_within_its_error() {
    let (mut world, mut random) = (World::new(), SmallRng::seed_from_u64(2));
    let pod = |number: usize| format!("/registry/pods/ns{}/pod-{number}", number % 5);
    (0..40_000).for_each(|number| world.write(pod(number), Some(random.random_range(30..=64))));
    (0..3).for_each(|number| world.write(format!("/registry/jobs/ns0/{number}"), Some(9)));
    (0..15_000).for_each(|number| world.write(format!("/registry/secrets/bloated/{number}"), Some(64)));
    world.write(format!("{}{}", pod(20_002), "x".repeat(30_000)), Some(1));
    world.flush();
    for round in 0..2 {
        world.engine.compact(world.engine.revision());
        for _ in 0..6000 {
            world.write(pod(random.random_range(0..4000) * 5 + round), random.random_bool(0.7).then_some(40));
        }
        world.flush();
    }
    for (prefix, sample_versions) in
        [("", 0), ("", 20_000), ("/registry/pods/", 12_000), ("/registry/pods/ns1/", 3000)]
    {
        let query = query(prefix, sample_versions);
        let usage = world.usage(&query, &[KeyRange::all()]).await;
        assert!(
            usage.unread_value_bytes_max.is_some() && usage.total.keys_error == 0,
            "{prefix}: {:?}",
            usage.total
        );
        world.check(&query, &usage);
    }
    let usage = world.usage(&query("", 20_000), &[KeyRange::all()]).await;
    assert!(usage.total.bytes_error < usage.total.bytes() / 8, "{:?}", usage.total);
    assert_eq!(names(&usage.resources), ["pods", "secrets", "jobs"]);
    assert_eq!(
        usage.resources.rows[2].1,
        world.scan(|key| key.starts_with(b"/registry/jobs/")),
        "small, so exact"
    );
    assert_eq!(names(&usage.namespaces)[0], "bloated");
    assert_eq!((usage.largest_keys[0].bytes, usage.largest_keys[0].key.len()), (30_029, KEY_BYTES_MAX));
}

#[tokio::test]
async fn too_many_prefixes_are_evicted_and_the_large_ones_stay() {
    let mut world = World::new();
    for number in 0..3 * tally::ROWS_MAX as u32 {
        world.write([&[0xff][..], &(number * 64).to_be_bytes(), b"/a"].concat(), Some(1));
    }
    (0..200).for_each(|number| world.write([&b"\xff\xfe/"[..], &[number]].concat(), Some(64)));
    world.flush();
    let query = UsageQuery { limit: 3, ..query("", u64::MAX) };
    let usage = world.usage(&query, &[KeyRange::all()]).await;
    world.check(&query, &usage);
    assert_eq!(names(&usage.prefixes)[0], r"\xff\xfe/");
    assert!(
        usage.prefixes.unlisted.is_some_and(|size| size.bytes_error < 100),
        "{:?}",
        usage.prefixes.unlisted
    );
    assert_eq!(usage.total.bytes_error, 0);
}
