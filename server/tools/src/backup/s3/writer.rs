//! The one process that may change an S3 location: its lock, and its knowledge of the objects there.
//!
//! A listing costs a request per thousand objects. No other backup changes the location while the lock is
//! held, so the writer lists it once, and then tracks its own changes.
//!
//! INVARIANT: the listing begins after the lock is acquired. If the lock lapses, as in a long outage, the
//! writer goes on only with a new lock, and only if a new listing shows that no other backup has run.

use std::collections::BTreeSet;
use std::io;

use object_store::ObjectStoreExt as _;
use sorted::VecSet;

use super::client::{Client, Listing};
use super::lock::{self, Lock};
use super::page::Class;
use crate::backup::names::{ENDING, is_ours};
use crate::backup::storage::REJECTED;

/// How often a change is begun, each time after a check of the lock.
const CHANGE_ATTEMPTS: u32 = 6;

#[derive(Debug)]
pub(super) struct Writer {
    client: Client,
    lock: Lock,
    /// The objects that this process has found, and has not changed.
    pub(super) listing: Listing,
    /// The objects that this process has written.
    written: BTreeSet<String>,
    /// When the oldest object that was probed successfully was written, in Unix milliseconds.
    readable_since_ms: i64,
    has_failed_probe: bool,
}

impl Writer {
    pub(super) fn open(client: &Client) -> io::Result<Writer> {
        let lock = Lock::acquire(client)?;
        Ok(Writer {
            client: client.clone(),
            lock,
            listing: client.list("")?,
            written: BTreeSet::new(),
            readable_since_ms: i64::MAX,
            has_failed_probe: false,
        })
    }

    /// Fails unless this process can read an object that it has just written.
    pub(super) fn check_read_access(&self) -> io::Result<()> {
        self.lock.read().map_err(|error| match error.kind() {
            REJECTED => io::Error::new(
                REJECTED,
                format!("cannot read even a new object; allow s3:GetObject, and kms:Decrypt for the bucket's key: {error}"),
            ),
            _ => error,
        })
    }

    /// The names of all objects.
    pub(super) fn names(&self) -> VecSet<&String> {
        self.listing.keys().chain(&self.written).collect()
    }

    pub(super) fn record_written(&mut self, name: &str) {
        self.listing.remove(name);
        self.written.insert(name.to_owned());
    }

    /// Whether the object has this length, and was written since the listing.
    pub(super) fn is_new(&self, name: &str, bytes: u64) -> bool {
        let listed_ms = self.listing.get(name).map(|listed| listed.version.modified_ms);
        let found = self.client.head(name);
        found.is_ok_and(|it| it.size == bytes && Some(it.last_modified.timestamp_millis()) > listed_ms)
    }

    /// The length of an object, provided that it can be read.
    ///
    /// A request for each of a store's files would be most of a small backup's cost. So the listing is
    /// trusted for an object of an online class, once an older object has passed a *probe*, a read of one
    /// byte. That also finds objects whose encryption key on the server was retired.
    pub(super) fn readable_len(&mut self, name: &str) -> io::Result<u64> {
        let Some(listed) = self.listing.get(name) else { return Ok(self.client.head(name)?.size) };
        if listed.class == Class::Archived {
            let text = "it is archived; exempt this location from the bucket's lifecycle rules";
            return Err(io::Error::new(REJECTED, text));
        }
        let is_trusted = listed.class == Class::Online
            && listed.version.modified_ms >= self.readable_since_ms
            && !self.has_failed_probe;
        if !is_trusted && listed.version.bytes > 0 {
            let (store, key) = (self.client.store(), self.client.key(name)?);
            let probed = self.client.run(async move { store.get_range(&key, 0..1).await });
            probed.inspect_err(|_| self.has_failed_probe = true)?;
            self.readable_since_ms = self.readable_since_ms.min(listed.version.modified_ms);
        }
        Ok(listed.version.bytes)
    }

    pub(super) fn put(&mut self, name: &str, text: &str) -> io::Result<()> {
        let (store, key) = (self.client.store(), self.client.key(name)?);
        self.change(name, || {
            let (store, key, text) = (store.clone(), key.clone(), text.to_owned());
            async move { store.put(&key, text.into()).await.map(drop) }
        })?;
        self.record_written(name);
        Ok(())
    }

    pub(super) fn remove(&mut self, name: &str) -> io::Result<()> {
        let client = self.client.clone();
        self.change(name, || client.clone().delete(name.to_owned()))?;
        self.listing.remove(name);
        self.written.remove(name);
        Ok(())
    }

    /// Fails unless this process still is the only writer. The object `in_doubt` may have been written or
    /// deleted by a request of its own that got no response.
    pub(super) fn check_lock(&mut self, in_doubt: Option<&str>) -> io::Result<()> {
        if self.lock.is_held()? {
            return Ok(());
        }
        self.lock.release();
        let lock = Lock::acquire(&self.client)?;
        let (known, found) = (self.names(), self.client.list("")?);
        let is_entry = |name: &str| name.ends_with(ENDING);
        let gone = known
            .iter()
            .copied()
            .filter(|name| (is_entry(name) || is_ours(name)) && !found.contains_key(*name));
        let added = found.keys().filter(|name| is_entry(name) && !known.contains(name));
        if gone.chain(added).any(|name| Some(name.as_str()) != in_doubt) || !lock.is_held()? {
            return Err(lock::lost());
        }
        self.lock = lock;
        Ok(())
    }

    /// Runs a request that changes the object `name`, and would harm another writer.
    fn change<F>(&mut self, name: &str, request: impl Fn() -> F) -> io::Result<()>
    where
        F: Future<Output = object_store::Result<()>> + Send + 'static,
    {
        let mut attempts = 0;
        loop {
            attempts += 1;
            self.check_lock((attempts > 1).then_some(name))?;
            match self.lock.guard(request()) {
                Err(error) if error.kind() == io::ErrorKind::TimedOut && attempts < CHANGE_ATTEMPTS => {}
                result => return result,
            }
        }
    }
}
