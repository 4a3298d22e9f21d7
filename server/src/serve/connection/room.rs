//! How many connections clients may have at once: as many as the process may open files, but for those that the store needs.
//! The others wait in the system's queue until one ends, as with etcd.

use std::sync::Arc;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::Semaphore;

/// Files that are left for the store, for other members, and for whoever asks for metrics; as many as etcd leaves.
const OTHER_FILES: u64 = 150;

/// Lets the process open as many files as it may at all. The limit that it is started with is mostly 1024, for the sake of old programs;
/// those in Go, etcd among them, raise it too.
pub(crate) fn open_all_files() {
    let limit = getrlimit(Resource::Nofile);
    let most = Rlimit { current: limit.maximum, ..limit };
    if let Err(error) = setrlimit(Resource::Nofile, most) {
        tracing::warn!(%error, limit = limit.current, "failed to raise the open file limit");
    }
}

/// A place for each connection.
pub(crate) fn for_clients() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(places(getrlimit(Resource::Nofile).current)))
}

/// Places without end.
pub(crate) fn unlimited() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(Semaphore::MAX_PERMITS))
}

/// Places in a process that may open `files`; `None` for as many as it likes.
fn places(files: Option<u64>) -> usize {
    let places = files.map(|files| files.saturating_sub(OTHER_FILES).max(files / 2));
    let places = places.and_then(|places| usize::try_from(places).ok());
    places.map_or(Semaphore::MAX_PERMITS, |places| places.min(Semaphore::MAX_PERMITS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_keeps_its_files() {
        for (files, want, why) in [
            (Some(1024), 874, "the usual limit"),
            (Some(200), 100, "a low one is shared"),
            (Some(u64::MAX), Semaphore::MAX_PERMITS, "a limit that is none"),
            (None, Semaphore::MAX_PERMITS, "no limit"),
        ] {
            assert_eq!(places(files), want, "{why}");
        }
    }
}
