//! A queue of jobs that survives a crash: each is done by one worker, in order, and one that a dead worker
//! had is done again.
//!
//! `cargo run -p keelson-engine --example jobs`

use std::path::Path;
use std::time::Duration;

use keelson_engine::{Db, DbOptions, Error, KeyRange, Result};

const WORKERS: usize = 3;
const JOBS: usize = 30;

/// A job's key under `waiting/` sorts by its number; under `running/` it is somebody's, under `done/`
/// nobody's any more.
fn add(db: &Db, job: &str) -> Result<()> {
    db.transact(|transaction| {
        let last = transaction.get("last")?.map_or(0, |text| number(&text));
        transaction.put("last", format!("{}", last + 1));
        transaction.put(format!("waiting/{:08}", last + 1), job);
        Ok(())
    })
}

fn number(text: &[u8]) -> u64 {
    text.iter().fold(0, |number, digit| 10 * number + u64::from(digit - b'0'))
}

/// Takes the first job that waits. Two workers that want the same one get in each other's way, and the second
/// looks again.
fn take(db: &Db) -> Result<Option<(String, String)>> {
    db.transact(|transaction| {
        let first = transaction.range(KeyRange::prefix("waiting/")).next().transpose()?;
        let Some((key, job)) = first else { return Ok(None) };
        let (key, job) = (text(&key), text(&job));
        transaction.delete(&key);
        transaction.put(key.replace("waiting", "running"), &job);
        Ok(Some((key, job)))
    })
}

fn finish(db: &Db, key: &str, result: &str) -> Result<()> {
    db.transact(|transaction| {
        transaction.delete(key.replace("waiting", "running"));
        transaction.put(key.replace("waiting", "done"), result);
        Ok(())
    })
}

/// What was running when the program ended waits again.
fn recover(db: &Db) -> Result<usize> {
    db.transact(|transaction| {
        let running: Vec<_> = transaction.range(KeyRange::prefix("running/")).collect::<Result<_>>()?;
        for (key, job) in &running {
            transaction.delete(key);
            transaction.put(text(key).replace("running", "waiting"), job);
        }
        Ok(running.len())
    })
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Works until all jobs are done; sleeps while there is none.
fn work(db: &Db, worker: usize) -> Result<()> {
    loop {
        // From before the look: a job that comes after it wakes the worker.
        let mut feed = db.changes_after(db.revision())?;
        if let Some((key, job)) = take(db)? {
            finish(db, &key, &format!("{} by worker {worker}", job.to_uppercase()))?;
        } else if db.snapshot().count(KeyRange::prefix("done/"))? == JOBS as u64 {
            return Ok(());
        } else {
            feed.next_within(Duration::from_secs(1))?;
        }
    }
}

fn run(path: &Path) -> Result<()> {
    let db = Db::open(path, DbOptions::default())?;
    add(&db, "job 1")?;
    // A worker takes it and is never heard of again.
    take(&db)?.expect("it waits");
    drop(db);

    let db = Db::open(path, DbOptions::default())?;
    println!("{} job was left running", recover(&db)?);
    std::thread::scope(|scope| {
        let workers: Vec<_> = (1..=WORKERS)
            .map(|worker| {
                scope.spawn({
                    let db = &db;
                    move || work(db, worker)
                })
            })
            .collect();
        (2..=JOBS).try_for_each(|job| add(&db, &format!("job {job}")))?;
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker does not panic"))
    })?;
    for pair in db.snapshot().range(KeyRange::prefix("done/")) {
        let (key, result) = pair?;
        println!("{}: {}", text(&key), text(&result));
    }
    let left = db.snapshot().count(KeyRange::prefix("waiting/"))?
        + db.snapshot().count(KeyRange::prefix("running/"))?;
    assert_eq!(left, 0, "all are done");
    Ok(())
}

/// Runs in a directory that goes afterwards.
pub(crate) fn main() -> Result<()> {
    let directory = tempfile::tempdir().map_err(|error| Error::io("temporary directory", &error))?;
    run(directory.path())
}
