//! Downloads a snapshot of the migration's source into the new data directory, and verifies its checksum.

use std::io::IoSlice;
use std::sync::Arc;

use engine::disk::{DirDisk, Disk as _, File};
use ring::digest::{Context, SHA256};

use super::{MARK, MigrateError, Progress, Result};
use crate::bolt::Reader;
use crate::client::{Client, ClientError, Failover};
use crate::import::Database;
use crate::protocol::pb::etcdserverpb::SnapshotRequest;

/// Maximum number of snapshot download attempts before the migration fails.
const ATTEMPTS_MAX: u32 = 10;

/// Downloads a snapshot of `source` to `disk`. If the member fails, another one is tried.
pub(super) async fn save(
    source: &Failover,
    disk: &Arc<DirDisk>,
    told: &mut dyn FnMut(Progress),
) -> Result<Database> {
    let file = disk.create(MARK).map_err(failed)?;
    let mut attempts = 1;
    loop {
        match download(&source.client().await?, Arc::clone(&file), told).await {
            Err(MigrateError::Source(error)) if attempts < ATTEMPTS_MAX => source.recover(error).await?,
            downloaded => return downloaded,
        }
        attempts += 1;
    }
}

fn failed(error: std::io::Error) -> MigrateError {
    MigrateError::Store(format!("failed to write the source's snapshot: {error}"))
}

async fn download(client: &Client, file: Arc<dyn File>, told: &mut dyn FnMut(Progress)) -> Result<Database> {
    let mut pieces =
        client.maintenance().snapshot(SnapshotRequest {}).await.map_err(ClientError::from)?.into_inner();
    let (mut len, mut sum, mut held) = (0u64, Context::new(&SHA256), Vec::new());
    while let Some(piece) = pieces.message().await.map_err(ClientError::from)? {
        // The last 32 bytes are the checksum, so that many are held back until more arrive.
        held.extend_from_slice(&piece.blob);
        let database = held.len().saturating_sub(SUM_BYTES);
        file.write_at(len, &[IoSlice::new(&held[..database])]).map_err(failed)?;
        sum.update(&held[..database]);
        held.drain(..database);
        len += database as u64;
        told(Progress::Copying(len, len + piece.remaining_bytes));
    }
    if sum.finish().as_ref() != held {
        return Err(MigrateError::Store("checksum mismatch in the source's snapshot".to_owned()));
    }
    let database = Reader::open(file, len).and_then(Database::new);
    database.map_err(|error| MigrateError::Store(format!("the source's snapshot: {error}")))
}

/// The size of a snapshot's trailing checksum.
const SUM_BYTES: usize = 32;

/// Truncates the snapshot to free its space. The file stays, and marks the migration as incomplete.
pub(super) fn empty(disk: &Arc<DirDisk>) -> Result<()> {
    let emptied = disk.open(MARK).and_then(|file| file.set_len(0));
    emptied.map_err(|error| MigrateError::Store(error.to_string()))
}
