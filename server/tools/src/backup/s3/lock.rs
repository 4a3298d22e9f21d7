//! Locks an S3 prefix, so that only one backup process writes to it at a time. A second one could prune the
//! files that the first is about to name in its catalogue entry.
//!
//! PROTOCOL
//! * A writer creates an object named `LOCK-` plus a unique suffix, and then lists the locks. It proceeds
//!   only after a listing without another lock. Of two concurrent writers, at least one sees the other.
//! * A writer that finds an older lock removes its own and fails. The writer with the oldest lock waits for
//!   that. Releases up to 0.1.3 give way to any lock.
//! * The lock's owner rewrites the object every [`REFRESH`]. A lock that is older than a new writer's lock by
//!   at least [`STALE`], going by the storage's timestamps, belongs to a dead process and is removed.
//! * Before each change, the owner checks that its lock still exists and was refreshed in time. It stops
//!   retrying the change before the lock can be stale.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use object_store::ObjectStoreExt as _;
use parking_lot::Mutex;
use ring::rand::{SystemRandom, generate};
use tokio::sync::RwLock;

use super::client::Client;
use crate::backup::storage::UNAVAILABLE;
use crate::util::clock;

const PREFIX: &str = "LOCK-";
/// The start of the error for a location that another process has locked.
pub(in crate::backup) const RUNNING: &str = "another backup is running";
const CONTENT: &str = "keelson backup is writing here\n";
pub(super) const REFRESH: Duration = Duration::from_secs(20);
/// The lock expires for its holder this long after the start of its last refresh. The holder then begins no
/// more changes.
pub(super) const EXPIRED: Duration = Duration::from_secs(120);
/// The time limit of a change, with its retries. Invariant: `EXPIRED + CHANGE_TIMEOUT < STALE`.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(100);
const STALE: Duration = Duration::from_secs(240);
/// How often the writer with the oldest lock lists again until the others have given way, and the pause.
const POLLS_MAX: u32 = 60;
const POLL_PAUSE: Duration = Duration::from_millis(500);
/// How long the removal of a lock is retried. After a signal, that is within a pod's default grace period.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The locks of this process.
static LOCKS: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());

/// Removes this process's locks on S3 locations, before it exits without dropping its catalogues. Backups in
/// progress there fail. Blocks for up to 10 s per lock, and prints a warning if one remains.
pub(crate) fn release_locks() {
    let locks = LOCKS.lock().clone();
    locks.iter().filter_map(Weak::upgrade).for_each(|lock| lock.release(EXIT_TIMEOUT));
}

/// The write lock on a backup location in S3, held until it is dropped.
#[derive(Debug)]
pub(super) struct Lock(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    client: Client,
    name: String,
    /// The wall time at which the lock's last successful put began. Unlike the monotonic clock, it advances
    /// while the machine is suspended.
    refreshed: Mutex<Duration>,
    /// True from the lock's creation until its release. Refreshes and changes hold it for reading, so that
    /// none is in flight when the lock is removed.
    is_active: RwLock<bool>,
}

impl Lock {
    pub(super) fn acquire(client: &Client) -> io::Result<Lock> {
        let lock = Lock::create(client)?;
        lock.await_turn(STALE)?;
        client.runtime().spawn(keep_fresh(Arc::downgrade(&lock.0)));
        Ok(lock)
    }

    /// False if another writer may have taken over. Fails if this process has released the lock.
    pub(super) fn is_held(&self) -> io::Result<bool> {
        let exists = match self.0.client.head(&self.0.name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            found => found.is_ok(),
        };
        let is_active = self.0.is_active.try_read().is_ok_and(|is_active| *is_active);
        if is_active { Ok(exists && !self.0.time_left().is_zero()) } else { Err(lost()) }
    }

    /// Downloads the lock's object.
    pub(super) fn read(&self) -> io::Result<()> {
        let (store, key) = (self.0.client.store(), self.0.client.key(&self.0.name)?);
        self.0.client.run(async move { store.get(&key).await?.bytes().await.map(drop) })
    }

    /// Runs a change, directly after [`Lock::is_held`]. After `TimedOut`, both may be repeated.
    pub(super) fn guard(
        &self,
        change: impl Future<Output = object_store::Result<()>> + Send + 'static,
    ) -> io::Result<()> {
        let lock = Arc::clone(&self.0);
        self.0.client.run_within(CHANGE_TIMEOUT, async move {
            let is_active = lock.is_active.read().await;
            if *is_active { change.await.map(Ok) } else { Ok(Err(lost())) }
        })?
    }

    /// Removes the lock, or warns that it remains.
    pub(super) fn release(&self) {
        self.0.release(RELEASE_TIMEOUT);
    }

    fn create(client: &Client) -> io::Result<Lock> {
        let random = generate::<[u8; 10]>(&SystemRandom::new())
            .map_err(|_| io::Error::other("failed to generate random bytes"))?;
        // The time comes first, to order locks to which the storage gives the same second.
        let time_ms = u128::from(clock::wall_time_ms());
        let id = random.expose().into_iter().fold(time_ms, |id, byte| (id << 8) | u128::from(byte));
        let shared = Arc::new(Shared {
            client: client.clone(),
            name: format!("{PREFIX}{id:032x}"),
            refreshed: Mutex::new(clock::since_epoch()),
            is_active: RwLock::new(false),
        });
        LOCKS.lock().retain(|lock| lock.strong_count() > 0);
        LOCKS.lock().push(Arc::downgrade(&shared));
        let lock = Lock(Arc::clone(&shared));
        let created = client.run(async move {
            let mut is_active = shared.is_active.write().await;
            shared.put().await.map(|()| *is_active = true)
        });
        if created.as_ref().is_err_and(|error| error.kind() == UNAVAILABLE) {
            // Only the response may have been lost.
            _ = client.run_within(EXIT_TIMEOUT, client.clone().delete(lock.0.name.clone()));
        }
        created.map(|()| lock)
    }

    /// Returns once no other lock exists. Removes those that are older by `stale`.
    fn await_turn(&self, stale: Duration) -> io::Result<()> {
        let Shared { client, name: own_name, .. } = &*self.0;
        let mut polls = 0;
        loop {
            let mut others = client.list(PREFIX)?;
            let own = others.remove(own_name).ok_or_else(|| {
                io::Error::other(
                    "the storage does not list an object that was just written, so it cannot be locked",
                )
            })?;
            let mut is_alone = true;
            for (name, other) in others.iter().filter(|(name, _)| is_lock(name)) {
                let (own_ms, other_ms) = (own.version.modified_ms, other.version.modified_ms);
                let age = Duration::from_millis((own_ms - other_ms).try_into().unwrap_or(0));
                if age >= stale {
                    client.run(client.clone().delete(name.clone()))?;
                } else if (own_ms, own_name) < (other_ms, name) && polls < POLLS_MAX {
                    is_alone = false;
                } else {
                    let seconds = (stale - age).as_secs();
                    let text =
                        format!("{RUNNING} ({name}); if it was killed, its lock expires in {seconds} s");
                    return Err(io::Error::new(io::ErrorKind::ResourceBusy, text));
                }
            }
            if is_alone {
                return Ok(());
            }
            polls += 1;
            std::thread::sleep(POLL_PAUSE);
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.release();
    }
}

impl Shared {
    /// The time until the lock expires for its holder.
    fn time_left(&self) -> Duration {
        EXPIRED.saturating_sub(clock::since_epoch().saturating_sub(*self.refreshed.lock()))
    }

    async fn put(&self) -> object_store::Result<()> {
        self.client.store().put(&self.client.key(&self.name)?, CONTENT.into()).await.map(drop)
    }

    async fn refresh(&self) -> object_store::Result<()> {
        // A lock that has expired or was removed must not come back.
        self.client.store().head(&self.client.key(&self.name)?).await?;
        let (is_active, began) = (self.is_active.read().await, clock::since_epoch());
        if *is_active && !self.time_left().is_zero() {
            self.put().await?;
            if !self.time_left().is_zero() {
                *self.refreshed.lock() = began;
            }
        }
        Ok(())
    }

    fn release(self: &Arc<Self>, timeout: Duration) {
        let lock = Arc::clone(self);
        let released = self.client.run_within(timeout, async move {
            let mut is_active = lock.is_active.write().await;
            if std::mem::take(&mut *is_active) {
                lock.client.clone().delete(lock.name.clone()).await?;
            }
            Ok(())
        });
        if let Err(error) = released {
            eprintln!(
                "keelson: warning: cannot remove the lock {}, which blocks other backups for up to {} s: {error}",
                self.name,
                STALE.as_secs()
            );
        }
    }
}

/// Whether the location has a lock, which may be stale.
pub(super) fn exists(client: &Client) -> io::Result<bool> {
    Ok(client.list(PREFIX)?.keys().any(|name| is_lock(name)))
}

/// The error of a writer that no longer has its lock.
pub(super) fn lost() -> io::Error {
    io::Error::other("the lock of this backup has expired or was removed; run it again")
}

/// Refreshes a lock until it is dropped or has expired.
async fn keep_fresh(lock: Weak<Shared>) {
    loop {
        tokio::time::sleep(REFRESH).await;
        let Some(lock) = lock.upgrade().filter(|lock| !lock.time_left().is_zero()) else { return };
        // After repeated failures the lock expires, which the next change detects.
        _ = tokio::time::timeout(lock.time_left(), lock.refresh()).await;
    }
}

fn is_lock(name: &str) -> bool {
    name.strip_prefix(PREFIX)
        .is_some_and(|id| id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

#[cfg(test)]
mod tests {
    use super::super::fake::Fake;
    use super::*;

    #[test]
    fn one_writer_holds_the_lock_until_it_is_stale() {
        let client = Fake::default().client();
        client.put("LOCK-of-another-tool", Vec::new()).unwrap();
        let first = Lock::acquire(&client).unwrap();
        assert_eq!(Lock::acquire(&client).unwrap_err().kind(), io::ErrorKind::ResourceBusy);
        assert!(first.is_held().unwrap(), "a rejected writer changes nothing");

        let second = Lock::create(&client).unwrap();
        second.await_turn(Duration::ZERO).expect("the first one is stale");
        assert!(!first.is_held().unwrap());
        drop(first);
        assert!(second.is_held().unwrap());
        *second.0.refreshed.lock() -= EXPIRED;
        assert!(!second.is_held().unwrap(), "it was not refreshed in time");

        second.release();
        assert!(second.guard(client.clone().delete("LOCK-of-another-tool".to_owned())).is_err());
        assert_eq!(Vec::from_iter(client.list("").unwrap().into_keys()), ["LOCK-of-another-tool"]);
    }

    #[test]
    fn of_two_writers_that_see_each_other_the_first_proceeds() {
        let fake = Fake::default();
        let client = fake.client();
        let (first, second) = (Lock::create(&client).unwrap(), Lock::create(&client).unwrap());
        assert_eq!(second.await_turn(STALE).unwrap_err().kind(), io::ErrorKind::ResourceBusy);
        let before = fake.state().requests;
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| first.await_turn(STALE));
            while fake.state().requests < before + 2 {
                assert!(!waiting.is_finished(), "it neither fails nor proceeds beside the other lock");
                std::thread::sleep(Duration::from_millis(10));
            }
            drop(second);
            waiting.join().unwrap().unwrap();
        });
    }
}
