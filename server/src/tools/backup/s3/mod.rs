//! Stores backups in S3-compatible storage, through `object_store`: one object for each file, all directly
//! below one prefix.
//!
//! * `variables` reads the AWS environment and profile, `credentials` selects the source of credentials, and
//!   `settings` configures the client.
//! * `transport` gives each request a timeout, and `client` lets synchronous code make requests.
//! * `lock` admits one writer at a time, and `object` reads and writes one object.
//! * `secrets` removes credentials from error messages.
//!
//! The storage must support put, multipart upload, get, list and delete, and a listing must include every
//! completed put. Conditional requests are not needed.

mod client;
mod credentials;
mod lock;
mod object;
mod secrets;
mod settings;
#[cfg(test)]
mod tests;
mod transport;
mod variables;

use std::io;
use std::sync::Arc;

use engine::disk::File;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectStoreExt as _;
use object_store::aws::AmazonS3Builder;
use object_store::client::ReqwestConnector;
use object_store::path::Path as Key;
use raft::sealed_json;

use super::entry::Backup;
use super::spool::Spool;
use super::storage::{Entry, Storage, Upload, corrupt};
use client::Client;
use lock::Lock;
use settings::NO_CHECKSUMS;
use variables::Variables;

/// The number of catalogue entries that are read concurrently.
const PARALLEL_ENTRIES: usize = 32;

/// Backup storage under one prefix of an S3 bucket.
#[derive(Debug)]
pub(super) struct Bucket {
    client: Client,
    /// The lock on the location; `None` if it is opened read-only.
    lock: Option<Lock>,
}

impl Bucket {
    /// Connects as the `AWS_*` variables say, and takes the lock if `is_writable`.
    pub(super) fn open(bucket: &str, prefix: Key, is_writable: bool) -> io::Result<Bucket> {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        Bucket::negotiate(variables.collect(), |variables| {
            let settings = settings::configure(bucket, variables, ReqwestConnector::default())?;
            Bucket::connect(settings, prefix.clone(), is_writable)
        })
    }

    /// Connects, and retries without checksums if the server rejects the checksum of the first upload, which
    /// is the lock.
    fn negotiate(
        mut variables: Variables,
        connect: impl Fn(&Variables) -> io::Result<Bucket>,
    ) -> io::Result<Bucket> {
        connect(&variables).or_else(|error| {
            // The library exposes the status only as text.
            let text = error.to_string();
            if !text.contains("400 Bad Request") && !text.contains("501 Not Implemented") {
                return Err(error);
            }
            let (name, value) = NO_CHECKSUMS;
            variables.insert(name.to_owned(), value.to_owned());
            let bucket = connect(&variables).map_err(|_| error)?;
            eprintln!("warning: the S3 server rejects upload checksums, so none are sent; set {name}={value} to skip this attempt");
            Ok(bucket)
        })
    }

    fn connect(settings: AmazonS3Builder, prefix: Key, is_writable: bool) -> io::Result<Bucket> {
        let store = settings.build().map_err(io::Error::other)?;
        let credentials = Arc::clone(store.credentials());
        let client = Client::new(Arc::new(store), prefix)?;
        client.run(async move { credentials.get_credential().await }).map_err(|error| {
            io::Error::other(format!(
                "no AWS credentials found: tried AWS_ACCESS_KEY_ID, web identity, ~/.aws/credentials, container and \
                 instance metadata: {error}"
            ))
        })?;
        let lock = is_writable.then(|| Lock::acquire(&client)).transpose()?;
        Ok(Bucket { client, lock })
    }

    /// Fails unless this process still is the only writer.
    fn check_lock(&self) -> io::Result<()> {
        self.lock.as_ref().ok_or(io::ErrorKind::ReadOnlyFilesystem)?.check()
    }
}

impl Storage for Bucket {
    fn is_local(&self) -> bool {
        false
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.client.list()?.into_iter().map(|(name, _)| name).collect())
    }

    fn load(&self, names: &[String]) -> io::Result<Vec<Entry>> {
        let store = self.client.store();
        let keys: Vec<Key> = names.iter().map(|name| self.client.key(name)).collect::<io::Result<_>>()?;
        let load = move |key: Key| {
            let store = Arc::clone(&store);
            async move {
                match store.get(&key).await {
                    Ok(found) if found.meta.size > sealed_json::BYTES_MAX => {
                        Ok(Err(corrupt("object is too large")))
                    }
                    Ok(found) => Ok(sealed_json::decode(&found.bytes().await?).map(Some).map_err(corrupt)),
                    Err(object_store::Error::NotFound { .. }) => Ok(Ok(None)),
                    Err(error) => Err(error),
                }
            }
        };
        self.client.run(stream::iter(keys).map(load).buffered(PARALLEL_ENTRIES).try_collect())
    }

    fn store(&self, name: &str, backup: &Backup) -> io::Result<()> {
        self.check_lock()?;
        self.client.put(name, sealed_json::encode(backup))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        object::open(&self.client, name)
    }

    fn fetch(&self, name: &str, spool: &Spool) -> io::Result<Arc<dyn File>> {
        object::download(&self.client, name, spool)
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>> {
        self.check_lock()?;
        object::create(&self.client, name)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.check_lock()?;
        self.client.delete(name)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
