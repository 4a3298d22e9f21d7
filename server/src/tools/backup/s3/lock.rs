//! Locks an S3 prefix, so that only one backup process writes to it at a time. A second one could prune the
//! files that the first is about to name in its catalogue entry.
//!
//! PROTOCOL
//! * A writer creates an object named `LOCK-` plus a random suffix, and then lists the prefix. If it finds
//!   another lock, it removes its own and fails. Of two concurrent writers, at least one sees the other.
//! * The lock's owner rewrites the object every [`REFRESH`]. A lock that is older than a new writer's lock by
//!   at least [`STALE`], going by the storage's timestamps, belongs to a dead process and is removed.
//! * Before each change, the owner checks that its lock still exists and was refreshed in time.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStoreExt as _;
use parking_lot::Mutex;
use ring::rand::{SystemRandom, generate};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::client::Client;
use crate::util::clock;

const PREFIX: &str = "LOCK-";
const CONTENT: &str = "keelson backup is writing here\n";
pub(super) const REFRESH: Duration = Duration::from_secs(20);
/// The lock expires for its holder this long after the start of its last refresh. The holder then makes no
/// more changes.
pub(super) const EXPIRED: Duration = Duration::from_secs(120);
const STALE: Duration = Duration::from_secs(240);

/// The write lock on a backup location in S3, held until it is dropped.
#[derive(Debug)]
pub(super) struct Lock {
    client: Client,
    name: String,
    /// The wall time at which the lock's last successful put began. Unlike the monotonic clock, it advances
    /// while the machine is suspended.
    refreshed: Arc<Mutex<Duration>>,
    /// The task that refreshes the lock. It ends when the sender is dropped.
    refresher: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Lock {
    pub(super) fn acquire(client: &Client) -> io::Result<Lock> {
        Lock::acquire_breaking(client, STALE)
    }

    fn acquire_breaking(client: &Client, stale: Duration) -> io::Result<Lock> {
        let random = generate::<[u8; 16]>(&SystemRandom::new())
            .map_err(|_| io::Error::other("failed to generate random bytes"))?;
        let name = format!("{PREFIX}{:032x}", u128::from_le_bytes(random.expose()));
        let refreshed = Arc::new(Mutex::new(clock::since_epoch()));
        client.put(&name, CONTENT.to_owned())?;
        let mut lock = Lock { client: client.clone(), name, refreshed, refresher: None };
        let mut locks = client.list()?;
        locks.retain(|(name, _)| is_lock(name));
        let own = locks.iter().find(|(name, _)| *name == lock.name).ok_or_else(|| {
            io::Error::other(
                "the storage does not list an object that was just written, so it cannot be locked",
            )
        })?;
        for (name, other) in locks.iter().filter(|(name, _)| *name != lock.name) {
            let age = (own.1.last_modified - other.last_modified).to_std().unwrap_or_default();
            if age < stale {
                let seconds = (stale - age).as_secs();
                let text = format!(
                    "another backup is running ({name}); if it was killed, its lock expires in {seconds} s"
                );
                return Err(io::Error::new(io::ErrorKind::ResourceBusy, text));
            }
            client.delete(name)?;
        }
        lock.refresher = Some(lock.start_refresher()?);
        Ok(lock)
    }

    fn start_refresher(&self) -> io::Result<(oneshot::Sender<()>, JoinHandle<()>)> {
        let (store, key) = (self.client.store(), self.client.key(&self.name)?);
        let refreshed = Arc::clone(&self.refreshed);
        let (stop, mut stopped) = oneshot::channel();
        let task = self.client.runtime().spawn(async move {
            while tokio::time::timeout(REFRESH, &mut stopped).await.is_err() {
                let began = clock::since_epoch();
                // A lock that has expired or was removed must not come back.
                let is_held = store.head(&key).await.is_ok() && !is_expired(&refreshed);
                if is_held && store.put(&key, CONTENT.into()).await.is_ok() && !is_expired(&refreshed) {
                    *refreshed.lock() = began;
                }
            }
        });
        Ok((stop, task))
    }

    /// Fails if another writer may have taken over.
    pub(super) fn check(&self) -> io::Result<()> {
        match self.client.head(&self.name) {
            Ok(_) if !is_expired(&self.refreshed) => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Err(io::Error::other("the lock of this backup has expired or was removed; run it again")),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if let Some((stop, task)) = self.refresher.take() {
            drop(stop);
            // A put in flight could bring the lock back.
            _ = self.client.run(async move { Ok(task.await) });
        }
        // If this fails the lock expires.
        _ = self.client.delete(&self.name);
    }
}

fn is_lock(name: &str) -> bool {
    name.strip_prefix(PREFIX)
        .is_some_and(|id| id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn is_expired(refreshed: &Mutex<Duration>) -> bool {
    clock::since_epoch().saturating_sub(*refreshed.lock()) >= EXPIRED
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[test]
    fn one_writer_holds_the_lock_until_it_is_stale() {
        let client = Client::new(Arc::new(InMemory::new()), "backups".into()).unwrap();
        client.put("LOCK-of-another-tool", String::new()).unwrap();
        let first = Lock::acquire(&client).unwrap();
        assert_eq!(Lock::acquire(&client).unwrap_err().kind(), io::ErrorKind::ResourceBusy);
        first.check().expect("a rejected writer changes nothing");

        let second = Lock::acquire_breaking(&client, Duration::ZERO).expect("the first one is stale");
        assert!(first.check().unwrap_err().to_string().contains("expired or was removed"));
        drop(first);
        second.check().unwrap();
        *second.refreshed.lock() -= EXPIRED;
        assert!(second.check().is_err(), "it was not refreshed in time");

        drop(second);
        let names: Vec<_> = client.list().unwrap().into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["LOCK-of-another-tool"]);
    }
}
