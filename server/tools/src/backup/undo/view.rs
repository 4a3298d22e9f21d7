//! Reads keys at one revision, page by page, through one interface for a running cluster and for a backup.

use std::rc::Rc;

use engine::KeyRange;
use raft::Archive;

use crate::backup::{BackupError, Result};
use crate::client::{ClientError, Failover};
use crate::protocol::pb::mvccpb::KeyValue;
use crate::scan::{Live, Scan, Snapshot};

pub(super) const USE_BACKUPS: &str = "use a backup, with --from DIR";
/// Maximum number of concurrent reads of single keys.
pub(super) const READS_MAX: usize = 32;
const DENIED: &str = "permission denied: the user needs access to all selected keys";

#[derive(Debug, Clone)]
pub(super) enum View<'a> {
    Live(Live<'a>),
    Backup(Rc<Archive>, i64),
}

impl<'a> View<'a> {
    /// A view of a running cluster at `revision`. With 0, each read sees the newest revision.
    pub(super) fn live(cluster: &'a Failover, revision: i64) -> View<'a> {
        View::Live(Live { cluster, revision, keys_only: false })
    }

    pub(super) fn revision(&self) -> i64 {
        let (View::Live(Live { revision, .. }) | View::Backup(_, revision)) = self;
        *revision
    }

    /// A view of the same cluster or backup at `revision`.
    pub(super) fn at(&self, revision: i64) -> View<'a> {
        match self {
            View::Live(live) => View::Live(Live { revision, ..*live }),
            View::Backup(archive, _) => View::Backup(Rc::clone(archive), revision),
        }
    }

    /// A view of the same backup at `revision`; `None` if the backup lacks it, or this is a view of a
    /// cluster.
    pub(super) fn rewound(&self, revision: i64) -> Option<View<'a>> {
        let View::Backup(archive, _) = self else { return None };
        (archive.oldest()..=archive.revision()).contains(&revision).then(|| self.at(revision))
    }

    /// Makes a view of a cluster read keys without values, to save network traffic. A view of a backup is
    /// unchanged.
    pub(super) fn keys_only(self) -> View<'a> {
        match self {
            View::Live(live) => View::Live(Live { keys_only: true, ..live }),
            backup => backup,
        }
    }
}

impl Snapshot for View<'_> {
    type Error = BackupError;

    async fn page(&self, range: &KeyRange, limit: usize) -> Result<Vec<KeyValue>> {
        match self {
            View::Live(live) => live.page(range, limit).await.map_err(|error| explain(error, live.revision)),
            View::Backup(archive, revision) => match archive.keys(range, *revision, limit) {
                Ok(found) => Ok(found.into_iter().map(crate::protocol::translate::pair).collect()),
                Err(error) => Err(BackupError::NotThere(error.to_string())),
            },
        }
    }

    fn has_values(&self) -> bool {
        !matches!(self, View::Live(live) if live.keys_only)
    }
}

/// Looks up keys in ascending order, with one scan of their ranges.
pub(super) struct Lookup<'a> {
    scan: Scan<'a, View<'a>>,
    /// The last pair that was read.
    last: Option<KeyValue>,
}

impl<'a> Lookup<'a> {
    pub(super) fn new(view: &'a View<'a>, ranges: &[KeyRange]) -> Lookup<'a> {
        Lookup { scan: Scan::new(view, ranges), last: None }
    }

    pub(super) async fn get(&mut self, key: &[u8]) -> Result<Option<KeyValue>> {
        while self.last.as_ref().is_none_or(|pair| pair.key < key) {
            let Some(pair) = self.scan.next().await? else { return Ok(None) };
            self.last = Some(pair);
        }
        Ok(self.last.clone().filter(|pair| pair.key == key))
    }
}

/// Whether a read of a view failed for lack of permission.
pub(super) fn is_denied(error: &BackupError) -> bool {
    matches!(error, BackupError::NotThere(message) if message == DENIED)
}

fn explain(error: ClientError, revision: i64) -> BackupError {
    if error.has_message("revision has been compacted") {
        BackupError::NotThere(format!("revision {revision} has been compacted in the cluster; {USE_BACKUPS}"))
    } else if error.has_message("corrupt data") {
        BackupError::NotThere(format!(
            "{error}; if no member has an intact copy, delete the selected keys that cannot be read, and {USE_BACKUPS} and --at"
        ))
    } else if error.has_message("permission denied") {
        BackupError::NotThere(DENIED.to_owned())
    } else {
        error.into()
    }
}
