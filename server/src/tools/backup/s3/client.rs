//! Blocking requests to an object store.
//!
//! The catalogue and the engine are synchronous and may be called from a runtime's thread, so requests run on
//! a thread of their own.

use std::io;
use std::sync::Arc;

use object_store::path::Path as Key;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt as _};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::tools::backup::storage::UNAVAILABLE;

/// A blocking client for the S3 objects directly below one prefix. Its background thread ends when the last
/// clone is dropped.
#[derive(Debug, Clone)]
pub(super) struct Client {
    store: Arc<dyn ObjectStore>,
    prefix: Key,
    runtime: Handle,
    _alive: Arc<oneshot::Sender<()>>,
}

impl Client {
    #[expect(clippy::disallowed_methods, reason = "a command's own thread; no simulation runs this")]
    pub(super) fn new(store: Arc<dyn ObjectStore>, prefix: Key) -> io::Result<Client> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (alive, dropped) = oneshot::channel();
        let handle = runtime.handle().clone();
        std::thread::Builder::new().name("s3".to_owned()).spawn(move || runtime.block_on(dropped))?;
        Ok(Client { store, prefix, runtime: handle, _alive: Arc::new(alive) })
    }

    pub(super) fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.store)
    }

    pub(super) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// The key of the object with this name.
    pub(super) fn key(&self, name: &str) -> io::Result<Key> {
        Key::parse(format!("{}/{name}", self.prefix)).map_err(io::Error::other)
    }

    /// Runs a request and waits for it. A missing object is `NotFound`, every other failure [`UNAVAILABLE`].
    pub(super) fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, response) = crossbeam_channel::bounded(1);
        self.runtime.spawn(async move { _ = sender.send(request.await) });
        let response =
            response.recv().map_err(|_| io::Error::new(UNAVAILABLE, "the S3 request was aborted"))?;
        response.map_err(|error| match error {
            object_store::Error::NotFound { .. } => io::Error::new(io::ErrorKind::NotFound, describe(&error)),
            _ => io::Error::new(UNAVAILABLE, describe(&error)),
        })
    }

    /// All objects, by name.
    pub(super) fn list(&self) -> io::Result<Vec<(String, ObjectMeta)>> {
        let (store, prefix) = (self.store(), self.prefix.clone());
        let listed = self.run(async move { store.list_with_delimiter(Some(&prefix)).await })?;
        let named = |object: ObjectMeta| Some((object.location.filename()?.to_owned(), object));
        Ok(listed.objects.into_iter().filter_map(named).collect())
    }

    pub(super) fn head(&self, name: &str) -> io::Result<ObjectMeta> {
        let (store, key) = (self.store(), self.key(name)?);
        self.run(async move { store.head(&key).await })
    }

    pub(super) fn put(&self, name: &str, text: String) -> io::Result<()> {
        let (store, key) = (self.store(), self.key(name)?);
        self.run(async move { store.put(&key, text.into()).await.map(drop) })
    }

    pub(super) fn delete(&self, name: &str) -> io::Result<()> {
        let (store, key) = (self.store(), self.key(name)?);
        self.run(async move { store.delete(&key).await })
    }
}

/// The error on one line, with its root cause ("connection refused"), which the library's own text leaves
/// out.
fn describe(error: &object_store::Error) -> String {
    let first: &dyn std::error::Error = error;
    let root = std::iter::successors(Some(first), |error| error.source()).last().unwrap_or(first).to_string();
    let text = error.to_string();
    let text = if text.contains(&root) { text } else { format!("{text}: {root}") };
    crate::util::redact::credentials(&text).replace(char::is_control, " ")
}
