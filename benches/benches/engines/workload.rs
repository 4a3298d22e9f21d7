//! One run: load a new store, commit, read and reopen. Each value starts with its key, so every read is
//! checked.

use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Instant;

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::stores::{Engine, Store};

/// Bytes of a random key.
const RANDOM_KEY_BYTES: usize = 24;
/// A path consists of this prefix, a namespace, a deployment and a suffix of its own, as a pod's key does.
const PATH_PREFIX: &[u8] = b"/registry/pods/";
pub(crate) const PATH_KEY_BYTES: usize = 80;
const SINGLE_COMMITS: u64 = 400;
const THREADS: u64 = 16;
const COMMITS_PER_THREAD: u64 = 100;
const UNSYNCED_COMMITS: u64 = 50_000;
const GETS: u64 = 200_000;
const SCANS: u64 = 20_000;
const VERSIONED_KEYS: u64 = 200;
const VERSIONS: u64 = 5000;
const VERSION_SCANS: usize = 5;
const POPS: u64 = 4000;
const MIB: f64 = (1 << 20) as f64;

/// What a run measures, in the order of [`Outcome::Figures`].
pub(crate) const FIGURES: [&str; 13] = [
    "load, ms",
    "400 single commits, ms",
    "1,600 commits by 16 threads, ms",
    "50,000 unsynced commits, ms",
    "200,000 gets, ms",
    "20,000 scans of 10 keys, ms",
    "one scan of everything, ms",
    "200 keys, 5,000 versions: scan, µs",
    "the same backwards, µs",
    "4,000 pops in a transaction, ms",
    "reopen and get, ms",
    "peak memory, MiB",
    "disk, MiB",
];

/// The form of a workload's keys.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum KeyForm {
    Random,
    /// Keys with long shared prefixes, as Kubernetes has.
    Path,
}

impl KeyForm {
    pub(crate) fn bytes(self) -> usize {
        match self {
            KeyForm::Random => RANDOM_KEY_BYTES,
            KeyForm::Path => PATH_KEY_BYTES,
        }
    }

    /// Writes key `number` to the start of `buffer`, and returns it.
    pub(crate) fn write(self, number: u64, buffer: &mut [u8]) -> &[u8] {
        let (key, mut random) = (&mut buffer[..self.bytes()], Rng::with_seed(number));
        match self {
            KeyForm::Random => random.fill(key),
            KeyForm::Path => {
                let mut rest = &mut key[..];
                let mut push = |part: &[u8]| {
                    rest.split_off_mut(..part.len()).expect("a path fits").copy_from_slice(part)
                };
                let hex = |number: u64, at: usize| b"0123456789abcdef"[(number >> (4 * at)) as usize % 16];
                let (owner, suffix) = (random.u64(..), random.u64(..));
                push(PATH_PREFIX);
                // 256 namespaces with 16 deployments each.
                push(b"team-production-");
                push(&[hex(owner, 0), hex(owner, 1)]);
                push(b"/checkout-api-server-worker-");
                push(&[hex(owner, 2), b'-', b'x']);
                push(&std::array::from_fn::<_, 16, _>(|at| hex(suffix, at)));
                assert!(rest.is_empty(), "{} bytes of a path are unset", rest.len());
            }
        }
        key
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Workload {
    pub(crate) keys: u64,
    pub(crate) key_form: KeyForm,
    /// Keys in each commit of the load.
    pub(crate) commit_keys: u64,
    pub(crate) value_bytes: usize,
    /// The cache size. With `None`, each engine uses its default.
    pub(crate) cache_bytes: Option<u64>,
    pub(crate) load_seconds_max: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Figures([f64; FIGURES.len()]),
    TimedOut { loaded_keys: u64 },
}

impl Workload {
    pub(crate) fn run(&self, engine: Engine, directory: &Path) -> Result<Outcome> {
        let store = engine.open(directory, self.cache_bytes)?;
        let mut load = 0.0;
        for first in (0..self.keys).step_by(self.commit_keys.try_into()?) {
            if load > 1000.0 * self.load_seconds_max as f64 {
                return Ok(Outcome::TimedOut { loaded_keys: first });
            }
            let values = self.values(first..self.keys.min(first + self.commit_keys));
            load += time_ms(|| self.commit(&store, &values))?;
        }
        let commit_each = |mut numbers: Range<u64>| {
            numbers.try_for_each(|number| self.commit(&store, &self.values(number..number + 1)))
        };
        let first_of = |thread| self.keys + SINGLE_COMMITS + thread * COMMITS_PER_THREAD;
        let single = time_ms(|| commit_each(self.keys..first_of(0)))?;
        let concurrent = time_ms(|| {
            std::thread::scope(|scope| {
                let spawn = |thread| scope.spawn(move || commit_each(first_of(thread)..first_of(thread + 1)));
                let threads: Vec<_> = (0..THREADS).map(spawn).collect();
                threads.into_iter().try_for_each(|thread| thread.join().expect("a writer panicked"))
            })
        })?;

        let check = |key: &[u8], value: &[u8]| self.check(key, value);
        let (reader, mut random) = (store.reader()?, Rng::with_seed(1));
        let mut with_any_key = |read: &dyn Fn(&[u8]) -> Result<()>| {
            read(self.key_form.write(random.u64(..self.keys), &mut [0; PATH_KEY_BYTES]))
        };
        let gets = time_ms(|| (0..GETS).try_for_each(|_| with_any_key(&|key| reader.get(key, check))))?;
        let scans = time_ms(|| {
            (0..SCANS).try_for_each(|_| with_any_key(&|key| reader.scan(key, 10, check).map(drop)))
        })?;
        let scan = time_ms(|| {
            assert_eq!(reader.scan(&[0], usize::MAX, check)?, first_of(THREADS), "keys of the full scan");
            Ok(())
        })?;
        let memory = proc_kib("/proc/self/status", "VmHWM")? / 1024.0;
        drop(reader);
        drop(store);

        let disk = allocated_bytes(directory)? as f64 / MIB;
        let mut reopened = None;
        let reopen = time_ms(|| {
            let reader = reopened.insert(engine.open(directory, self.cache_bytes)?).reader()?;
            with_any_key(&|key| reader.get(key, check))
        })?;
        drop(reopened);

        let [forwards, backwards] = self.scan_versions_us(engine, tempfile::tempdir_in(directory)?.path())?;
        let pops = self.pops_ms(engine, tempfile::tempdir_in(directory)?.path())?;
        let unsynced = self.unsynced_ms(engine, tempfile::tempdir_in(directory)?.path())?;
        Ok(Outcome::Figures([
            load, single, concurrent, unsynced, gets, scans, scan, forwards, backwards, pops, reopen, memory,
            disk,
        ]))
    }

    /// The median of a few scans, forwards and backwards: a single scan is shorter than a time slice of
    /// background work.
    fn scan_versions_us(&self, engine: Engine, directory: &Path) -> Result<[f64; 2]> {
        let store = engine.open(directory, self.cache_bytes)?;
        let key = |number| self.key_form.write(number, &mut [0; PATH_KEY_BYTES]).to_vec();
        let keys: Vec<_> = (0..VERSIONED_KEYS).map(key).collect();
        for value in (1..=VERSIONS).map(u64::to_be_bytes) {
            store.commit(keys.iter().map(|key| (&key[..], &value[..])))?;
        }
        let reader = store.reader()?;
        let check = |_: &[u8], value: &[u8]| assert_eq!(value, VERSIONS.to_be_bytes());
        let median_us = |scan: &dyn Fn() -> Result<u64>| -> Result<f64> {
            let mut times = [0.0; VERSION_SCANS];
            for time in &mut times {
                *time = time_ms(|| scan().map(|keys| assert_eq!(keys, VERSIONED_KEYS, "keys of the scan")))?;
            }
            times.sort_by(f64::total_cmp);
            Ok(1000.0 * times[VERSION_SCANS / 2])
        };
        Ok([
            median_us(&|| reader.scan(&[0], usize::MAX, check))?,
            median_us(&|| reader.scan_backwards(check))?,
        ])
    }

    fn unsynced_ms(&self, engine: Engine, directory: &Path) -> Result<f64> {
        let (store, values) = (engine.open(directory, self.cache_bytes)?, self.values(0..UNSYNCED_COMMITS));
        let pairs = values.chunks(self.value_bytes).map(|value| (&value[..self.key_form.bytes()], value));
        let time = time_ms(|| store.commit_each_unsynced(pairs))?;
        assert_eq!(store.reader()?.scan(&[0], usize::MAX, |_, _| {})?, UNSYNCED_COMMITS, "keys committed");
        Ok(time)
    }

    fn pops_ms(&self, engine: Engine, directory: &Path) -> Result<f64> {
        let store = engine.open(directory, self.cache_bytes)?;
        self.commit(&store, &self.values(0..POPS))?;
        time_ms(|| {
            assert_eq!(store.pop_all()?, POPS, "keys taken");
            Ok(())
        })
    }

    /// The values of these keys, concatenated. Each starts with its key, and the rest does not compress.
    pub(crate) fn values(&self, numbers: impl Iterator<Item = u64> + Clone) -> Vec<u8> {
        let mut values = vec![0; numbers.clone().count() * self.value_bytes];
        for (number, value) in numbers.zip(values.chunks_mut(self.value_bytes)) {
            Rng::with_seed(number).fill(value);
            self.key_form.write(number, value);
        }
        values
    }

    pub(crate) fn check(&self, key: &[u8], value: &[u8]) {
        assert!(value.len() == self.value_bytes && value.starts_with(key), "wrong value of {key:?}");
    }

    pub(crate) fn commit(&self, store: &Store, values: &[u8]) -> Result<()> {
        store.commit(values.chunks(self.value_bytes).map(|value| (&value[..self.key_form.bytes()], value)))
    }
}

/// The value of the line `name: value` in a file of `/proc`.
pub(crate) fn proc_field(path: &str, name: &str) -> Result<String> {
    let text = std::fs::read_to_string(path)?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim_start().strip_prefix(':'));
    Ok(value.ok_or_else(|| format!("{path} has no {name}"))?.trim().to_owned())
}

pub(crate) fn proc_kib(path: &str, name: &str) -> Result<f64> {
    Ok(proc_field(path, name)?.trim_end_matches(" kB").parse()?)
}

#[allow(clippy::disallowed_methods, reason = "a benchmark measures real time")]
fn time_ms(run: impl FnOnce() -> Result<()>) -> Result<f64> {
    let start = Instant::now();
    run()?;
    Ok(start.elapsed().as_secs_f64() * 1000.0)
}

fn allocated_bytes(path: &Path) -> std::io::Result<u64> {
    if path.is_dir() {
        path.read_dir()?.map(|entry| allocated_bytes(&entry?.path())).sum()
    } else {
        Ok(path.metadata()?.blocks() * 512)
    }
}
