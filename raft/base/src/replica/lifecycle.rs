//! Records that the store is stopping or has failed, and lets tasks wait for either.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Notify, watch};

use super::corruption::Replacement;
use crate::types::Error;

/// The stop and failure signals of a store.
#[derive(Debug, Default)]
pub struct Lifecycle {
    /// Whether the store is stopping. Checked by every write, so it is an atomic and not a `watch`.
    is_stopping: AtomicBool,
    stopped: Notify,
    failure: watch::Sender<Option<Error>>,
    replacement: OnceLock<Replacement>,
}

impl Lifecycle {
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst)
    }

    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        self.stopped.notify_waiters();
    }

    pub async fn until_stopped(&self) {
        // Created first: it then sees a `stop` that comes after the check.
        let stopped = self.stopped.notified();
        if !self.is_stopping() {
            stopped.await;
        }
    }

    /// Runs `task` until it ends or the store stops.
    pub async fn run<T>(&self, task: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.until_stopped() => None,
            output = task => Some(output),
        }
    }

    /// Records that this member can no longer serve. The first reason is kept.
    pub fn fail(&self, reason: Error) {
        self.failure.send_if_modified(|failure| {
            let is_first = failure.is_none();
            failure.get_or_insert(reason);
            is_first
        });
    }

    /// Fails the store with `error`, so that it is rebuilt. The first reason is kept.
    pub fn replace_store(&self, error: Error, replacement: Replacement) {
        self.replacement.get_or_init(|| {
            replacement.log_divergence();
            replacement
        });
        self.fail(error);
    }

    pub fn replacement(&self) -> Option<&Replacement> {
        self.replacement.get()
    }

    pub fn failure(&self) -> Option<Error> {
        self.failure.borrow().clone()
    }

    /// Waits for a failure, which may never come.
    pub async fn until_failed(&self) -> Error {
        match self.failure.subscribe().wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().expect("waited for"),
            Err(_) => Error::Stopped,
        }
    }
}
