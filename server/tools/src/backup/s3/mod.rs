//! Stores backups in S3-compatible storage, through `object_store`: one object for each file, all directly
//! below one prefix.
//!
//! * `variables` reads the AWS environment. `profile` adds the settings of the AWS profile, whose files
//!   `profile_file` parses. `credentials` selects the source of credentials, and `settings` configures the
//!   client.
//! * `trust` verifies the server's certificate, and `connector` creates the HTTP clients.
//! * `transport` gives each request a timeout, decides with `retry` what is retried, and renews its
//!   `signature`. `client` lets synchronous code make requests, and `page` completes its listings.
//! * `lock` admits one `writer` at a time, and `object` reads and writes one object.
//! * `entries` reads the catalogue entries, which `index` caches.
//! * `secrets` removes credentials from error messages.
//!
//! The storage must support put, multipart upload, get, list and delete, and a listing must include every
//! completed put. Conditional requests are not needed. A request whose response is lost may have taken effect, so
//! each must be safe to repeat.

#[cfg(test)]
mod bucket_tests;
mod client;
mod connector;
mod credentials;
mod entries;
#[cfg(test)]
mod fake;
mod index;
mod lock;
mod object;
mod page;
mod profile;
mod profile_file;
#[cfg(test)]
mod profile_tests;
mod retry;
mod secrets;
mod settings;
mod signature;
#[cfg(test)]
mod tests;
mod transport;
mod trust;
mod variables;
mod writer;

use std::io;
use std::sync::Arc;

use engine::disk::File;
use object_store::aws::AmazonS3Builder;
use object_store::path::Path as Key;
use parking_lot::Mutex;
use raft::sealed_json;

use super::entry::Backup;
use super::spool::Spool;
use super::storage::{Entry, REJECTED, Storage, Upload};
use client::Client;
use connector::Connector;
pub(super) use lock::RUNNING;
pub(crate) use lock::release_locks;
use settings::NO_CHECKSUMS;
use variables::Variables;
use writer::Writer;

/// Backup storage under one prefix of an S3 bucket.
#[derive(Debug)]
pub(super) struct Bucket {
    client: Client,
    /// `None` if the location is opened read-only.
    writer: Option<Arc<Mutex<Writer>>>,
}

impl Bucket {
    /// Connects as the `AWS_*` variables say, and takes the lock if `is_writable`.
    pub(super) fn open(bucket: &str, prefix: Key, is_writable: bool) -> io::Result<Bucket> {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        let mut variables: Variables = variables.collect();
        // A systemd service without `User=` has no `HOME`. The AWS CLI then looks up the user's.
        variables.extend(
            std::env::home_dir().and_then(|home| Some(("HOME".to_owned(), home.to_str()?.to_owned()))),
        );
        Bucket::negotiate(variables, |variables| {
            let settings = settings::configure(bucket, variables, Connector::new)?;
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
        let store = settings.build()?;
        let credentials = Arc::clone(store.credentials());
        let client = Client::new(store, prefix)?;
        client.run(async move { credentials.get_credential().await }).map_err(|error| {
            io::Error::other(format!(
                "no AWS credentials found: tried AWS_ACCESS_KEY_ID, web identity, ~/.aws/credentials, container and \
                 instance metadata: {error}"
            ))
        })?;
        Bucket::new(client, is_writable)
    }

    fn new(client: Client, is_writable: bool) -> io::Result<Bucket> {
        let writer = is_writable.then(|| Writer::open(&client)).transpose()?;
        Ok(Bucket { client, writer: writer.map(Mutex::new).map(Arc::new) })
    }

    fn writer(&self) -> io::Result<&Arc<Mutex<Writer>>> {
        self.writer.as_ref().ok_or_else(|| io::ErrorKind::ReadOnlyFilesystem.into())
    }
}

impl Storage for Bucket {
    fn is_local(&self) -> bool {
        false
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(match &self.writer {
            Some(writer) => writer.lock().names().into_iter().cloned().collect(),
            None => self.client.list("")?.into_keys().collect(),
        })
    }

    fn list_again(&self, _: &str) -> io::Result<Vec<String>> {
        Ok(self.client.list("")?.into_keys().collect())
    }

    fn bytes_of(&self, wanted: &dyn Fn(&str) -> bool) -> io::Result<u64> {
        Ok(self
            .client
            .list("")?
            .iter()
            .filter(|(name, _)| wanted(name))
            .map(|(_, it)| it.version.bytes)
            .sum())
    }

    fn is_locked(&self, _: &str) -> io::Result<bool> {
        lock::exists(&self.client)
    }

    fn load(&self, names: &[String]) -> io::Result<Vec<Entry>> {
        match &self.writer {
            Some(writer) => {
                let writer = writer.lock();
                let entries = entries::load_indexed(&self.client, names, &writer.listing)?;
                // A writer that may read nothing at all would accept any cluster, and never prune.
                if entries.iter().any(|entry| entry.as_ref().is_err_and(|error| error.kind() == REJECTED)) {
                    writer.check_read_access()?;
                }
                Ok(entries)
            }
            None => entries::load(&self.client, names),
        }
    }

    fn store(&self, name: &str, backup: &Backup) -> io::Result<()> {
        self.writer()?.lock().put(name, &sealed_json::encode(backup))
    }

    fn readable_len(&self, name: &str) -> io::Result<u64> {
        self.writer()?.lock().readable_len(name)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        object::open(&self.client, name)
    }

    fn fetch(&self, name: &str, spool: &Spool) -> io::Result<Arc<dyn File>> {
        object::download(&self.client, name, spool)
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>> {
        let writer = Arc::clone(self.writer()?);
        writer.lock().check_lock(None)?;
        let upload = object::create(&self.client, name)?;
        Ok(Box::new(Recorded { upload, name: name.to_owned(), bytes: 0, writer }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.writer()?.lock().remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

/// An upload that the writer records when it is finished.
struct Recorded {
    upload: Box<dyn Upload>,
    name: String,
    bytes: u64,
    writer: Arc<Mutex<Writer>>,
}

impl Upload for Recorded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.bytes += bytes.len() as u64;
        self.upload.write(bytes)
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        if let Err(error) = self.upload.finish() {
            // A server may respond so to the retry of a completion that succeeded.
            let is_gone = error.to_string().contains("NoSuchUpload");
            if !is_gone || !self.writer.lock().is_new(&self.name, self.bytes) {
                return Err(error);
            }
        }
        self.writer.lock().record_written(&self.name);
        Ok(())
    }
}
