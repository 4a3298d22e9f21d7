//! Warm reads of reopened stores with long keys, in CPU time.
//!
//! The engines' stores are open in one process and take turns at each figure, so that a change in the
//! machine's speed affects all of them. Reads count the reading thread's time, and loads the process's.

use std::path::Path;

use fastrand::Rng;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

use crate::Result;
use crate::stores::{Engine, Reader};
use crate::workload::{KeyForm, PATH_KEY_BYTES, Workload};

/// The engines to compare. sled's loads would take most of the run.
pub(crate) const ENGINES: [Engine; 3] = [Engine::Keelson, Engine::Fjall, Engine::Redb];

const LARGE_CACHE_BYTES: u64 = 1 << 30;
const SMALL_COMMIT_KEYS: u64 = 100;
/// A prime above the number of keys. Multiplying by it permutes their numbers.
const SHUFFLE: u64 = 2_654_435_761;

/// How a store is loaded.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Load {
    /// In ten commits, each of which stores its values in key order.
    LargeCommits,
    /// In commits of 100 keys. A fifth of the keys is then updated in the same way.
    SmallCommits,
}

#[derive(Debug, Clone, Copy)]
enum Read {
    Get,
    Scan { keys: usize },
    ScanAll,
}

/// A figure in nanoseconds: one sample for each round and each of [`ENGINES`].
#[derive(Serialize)]
pub(crate) struct Row {
    pub(crate) case: String,
    pub(crate) figure: String,
    pub(crate) samples: [Vec<f64>; ENGINES.len()],
}

/// Loads a store of `keys` keys for each engine in both ways, and reads it with both cache sizes.
pub(crate) fn run(keys: u64, rounds: u8, data_dir: &Path) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for load in [Load::LargeCommits, Load::SmallCommits] {
        let directory = tempfile::tempdir_in(data_dir)?;
        rows.push(load.create_stores(keys, directory.path())?);
        for cache_bytes in [None, Some(LARGE_CACHE_BYTES)] {
            rows.extend(load.read_stores(keys, directory.path(), cache_bytes, rounds)?);
        }
    }
    Ok(rows)
}

impl Load {
    fn name(self) -> &'static str {
        match self {
            Load::LargeCommits => "Ten commits",
            Load::SmallCommits => "Commits of 100",
        }
    }

    fn workload(self, keys: u64) -> Workload {
        let commit_keys = match self {
            Load::LargeCommits => keys / 10,
            Load::SmallCommits => SMALL_COMMIT_KEYS,
        };
        let key_form = KeyForm::Path;
        Workload { keys, key_form, commit_keys, value_bytes: 150, cache_bytes: None, load_seconds_max: 0 }
    }

    fn create_stores(self, keys: u64, directory: &Path) -> Result<Row> {
        let mut row = Row::new(self.name().to_owned(), "load and close, per put".to_owned());
        for (engine, samples) in ENGINES.into_iter().zip(&mut row.samples) {
            samples.push(self.create_store(engine, keys, &directory.join(engine.name()))?);
        }
        Ok(row)
    }

    /// Loads and closes a store, and returns the nanoseconds per put.
    pub(crate) fn create_store(self, engine: Engine, keys: u64, directory: &Path) -> Result<f64> {
        let workload = self.workload(keys);
        let updates = match self {
            Load::LargeCommits => 0,
            Load::SmallCommits => keys / 5,
        };
        let numbers: Vec<u64> = (0..keys).chain(shuffled(keys).take(updates.try_into()?)).collect();
        let commits = numbers.chunks(workload.commit_keys.try_into()?);
        let commits: Vec<_> = commits.map(|numbers| workload.values(numbers.iter().copied())).collect();
        std::fs::create_dir_all(directory)?;
        ns_per_item(ClockId::ProcessCPUTime, || {
            let store = engine.open(directory, None)?;
            commits.iter().try_for_each(|values| workload.commit(&store, values))?;
            Ok(keys + updates)
        })
    }

    /// Reopens each engine's store in `directory`, warms its cache, and measures all reads.
    pub(crate) fn read_stores(
        self,
        keys: u64,
        directory: &Path,
        cache_bytes: Option<u64>,
        rounds: u8,
    ) -> Result<Vec<Row>> {
        let workload = self.workload(keys);
        let open = |engine: &Engine| engine.open(&directory.join(engine.name()), cache_bytes);
        let stores = ENGINES.iter().map(open).collect::<Result<Vec<_>>>()?;
        for store in &stores {
            // By gets in random order: a scan could leave a cache in key order, which would favour scans.
            let reader = store.reader()?;
            shuffled(keys).try_for_each(|number| Read::Get.once(&workload, &reader, number).map(drop))?;
        }
        let caches = if cache_bytes.is_some() { "caches of 1 GiB" } else { "default options" };
        let mut rows = Vec::new();
        let mut seeds = Rng::with_seed(1);
        for read in [Read::Get, Read::Scan { keys: 10 }, Read::Scan { keys: 100 }, Read::ScanAll] {
            let mut row = Row::new(format!("{}, {caches}", self.name()), read.name());
            for round in 0..usize::from(rounds) {
                let seed = seeds.u64(..);
                for at in (0..ENGINES.len()).cycle().skip(round).take(ENGINES.len()) {
                    row.samples[at].push(read.measure(&workload, &stores[at].reader()?, seed)?);
                }
            }
            rows.push(row);
        }
        Ok(rows)
    }
}

impl Row {
    fn new(case: String, figure: String) -> Self {
        Row { case, figure, samples: Default::default() }
    }
}

impl Read {
    fn name(self) -> String {
        match self {
            Read::Get => "get".to_owned(),
            Read::Scan { keys } => format!("scan of {keys}"),
            Read::ScanAll => "full scan, per row".to_owned(),
        }
    }

    /// Nanoseconds per read from a random key, or per row of the full scan.
    fn measure(self, workload: &Workload, reader: &Reader<'_>, seed: u64) -> Result<f64> {
        let mut random = Rng::with_seed(seed);
        let reads = match self {
            Read::Get => 100_000,
            Read::Scan { keys } => 200_000 / keys as u64,
            Read::ScanAll => 1,
        };
        ns_per_item(ClockId::ThreadCPUTime, || {
            (0..reads).map(|_| self.once(workload, reader, random.u64(..workload.keys))).sum()
        })
    }

    /// Reads at key `number`, and returns the number of items that its time is divided by.
    fn once(self, workload: &Workload, reader: &Reader<'_>, number: u64) -> Result<u64> {
        let mut key = [0; PATH_KEY_BYTES];
        let key = workload.key_form.write(number, &mut key);
        let check = |key: &[u8], value: &[u8]| workload.check(key, value);
        match self {
            Read::Get => reader.get(key, check).map(|()| 1),
            Read::Scan { keys } => reader.scan(key, keys, check).map(|_| 1),
            Read::ScanAll => {
                assert_eq!(reader.scan(&[0], usize::MAX, check)?, workload.keys, "keys of the full scan");
                Ok(workload.keys)
            }
        }
    }
}

/// Each number below `keys` once, scattered.
fn shuffled(keys: u64) -> impl Iterator<Item = u64> {
    (0..keys).map(move |number| number * SHUFFLE % keys)
}

/// The time that `run` takes on `clock`, divided by the number of items that it returns.
fn ns_per_item(clock: ClockId, run: impl FnOnce() -> Result<u64>) -> Result<f64> {
    let start = clock_gettime(clock);
    let items = run()?;
    let time = clock_gettime(clock) - start;
    Ok((time.tv_sec as f64 * 1e9 + time.tv_nsec as f64) / items as f64)
}
