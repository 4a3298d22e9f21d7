//! Blocking requests to an object store.
//!
//! The catalogue and the engine are synchronous and may be called from a runtime's thread, so requests run on
//! a thread of their own.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3;
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path as Key;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt as _};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::page::{Class, Page};
use crate::backup::storage::{REJECTED, UNAVAILABLE};

/// Objects by name.
pub(super) type Listing = BTreeMap<String, Listed>;

#[derive(Debug)]
pub(super) struct Listed {
    pub(super) version: Version,
    pub(super) class: Class,
}

/// The listed properties that tell the contents of one object apart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Version {
    pub(super) bytes: u64,
    /// By the storage's clock, in Unix milliseconds.
    pub(super) modified_ms: i64,
    pub(super) etag: Option<String>,
}

/// A blocking client for the S3 objects directly below one prefix. Its background thread ends when the last
/// clone is dropped.
#[derive(Debug, Clone)]
pub(super) struct Client {
    store: Arc<AmazonS3>,
    prefix: Key,
    runtime: Handle,
    _alive: Arc<oneshot::Sender<()>>,
}

impl Client {
    #[expect(clippy::disallowed_methods, reason = "a command's own thread; no simulation runs this")]
    pub(super) fn new(store: AmazonS3, prefix: Key) -> io::Result<Client> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (alive, dropped) = oneshot::channel();
        let handle = runtime.handle().clone();
        std::thread::Builder::new().name("s3".to_owned()).spawn(move || runtime.block_on(dropped))?;
        Ok(Client { store: Arc::new(store), prefix, runtime: handle, _alive: Arc::new(alive) })
    }

    pub(super) fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.store) as _
    }

    pub(super) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// The key of the object with this name.
    pub(super) fn key(&self, name: &str) -> object_store::Result<Key> {
        Ok(Key::parse(format!("{}/{name}", self.prefix))?)
    }

    /// Runs a request and waits for it. See [`classify`] for the errors.
    pub(super) fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, response) = crossbeam_channel::bounded(1);
        self.runtime.spawn(async move { _ = sender.send(request.await) });
        let response =
            response.recv().map_err(|_| io::Error::new(UNAVAILABLE, "the S3 request was aborted"))?;
        response.map_err(|error| classify(&error))
    }

    /// As [`Client::run`], but cancels the request with `TimedOut` after `timeout`.
    pub(super) fn run_within<T: Send + 'static>(
        &self,
        timeout: Duration,
        request: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        let response =
            self.run(async move { tokio::time::timeout(timeout, request).await.ok().transpose() })?;
        response.ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::TimedOut,
                format!("the S3 request did not succeed within {timeout:?}"),
            )
        })
    }

    /// Lists at least the objects whose names begin with `start`, with a request for each thousand.
    ///
    /// A listing that cannot be continued is an error: pruning would delete the files of the entries that it lacks.
    pub(super) fn list(&self, start: &str) -> io::Result<Listing> {
        let prefix = format!("{}/{start}", self.prefix).trim_start_matches('/').to_owned();
        let (mut listing, mut token) = (Listing::new(), None);
        let incomplete = || {
            io::Error::new(
                UNAVAILABLE,
                "the server has sent an incomplete listing; it must support ListObjectsV2",
            )
        };
        loop {
            let (store, prefix) = (Arc::clone(&self.store), Some(prefix.clone()).filter(|it| !it.is_empty()));
            let options = PaginatedListOptions {
                delimiter: Some("/".into()),
                page_token: token.clone(),
                ..Default::default()
            };
            let mut page =
                match self.run(async move { store.list_paginated(prefix.as_deref(), options).await }) {
                    // A policy may allow only the location's exact prefix, and so does a directory bucket.
                    Err(error) if error.kind() == REJECTED && !start.is_empty() => return self.list(""),
                    page => page?,
                };
            let parsed: Page = page.result.extensions.remove().flatten().ok_or_else(incomplete)?;
            for ObjectMeta { location, size, last_modified, e_tag, .. } in page.result.objects {
                let Some(name) = location.filename() else { continue };
                let version =
                    Version { bytes: size, modified_ms: last_modified.timestamp_millis(), etag: e_tag };
                listing.insert(name.to_owned(), Listed { version, class: parsed.class_of(name) });
            }
            match page.page_token.filter(|next| !next.is_empty()) {
                None if !parsed.is_truncated => return Ok(listing),
                Some(next) if token.as_ref() != Some(&next) => token = Some(next),
                _ => return Err(incomplete()),
            }
        }
    }

    pub(super) fn head(&self, name: &str) -> io::Result<ObjectMeta> {
        let (store, key) = (self.store(), self.key(name)?);
        self.run(async move { store.head(&key).await })
    }

    pub(super) fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        let (store, key) = (self.store(), self.key(name)?);
        self.run(async move { store.put(&key, bytes.into()).await.map(drop) })
    }

    /// The request that deletes an object, if it exists.
    pub(super) async fn delete(self, name: String) -> object_store::Result<()> {
        match self.store().delete(&self.key(&name)?).await {
            // Some servers respond so to the retry of a delete that succeeded.
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            result => result,
        }
    }
}

/// Converts an error to `NotFound` for a missing object, or else to [`REJECTED`] or [`UNAVAILABLE`].
pub(super) fn classify(error: &object_store::Error) -> io::Error {
    // The library exposes the status only as text.
    let text = describe(error);
    match error {
        object_store::Error::NotFound { .. } => io::Error::new(io::ErrorKind::NotFound, text),
        _ if is_archived(&text) => io::Error::new(
            REJECTED,
            format!("{text} (the object is archived; `aws s3api restore-object` retrieves it)"),
        ),
        _ if text.contains("400 Bad Request") || text.contains("403 Forbidden") => {
            io::Error::new(REJECTED, text)
        }
        _ => io::Error::new(UNAVAILABLE, text),
    }
}

/// Whether this is the error for a read of an archived object.
pub(super) fn is_archived(error: &impl ToString) -> bool {
    error.to_string().contains("InvalidObjectState")
}

/// The error on one line, with its root cause ("connection refused"), which the library's own text leaves
/// out.
pub(super) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let root = std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error).to_string();
    let text = error.to_string();
    let text = if text.contains(&root) { text } else { format!("{text}: {root}") };
    crate::util::redact::credentials(&text).replace(char::is_control, " ")
}
