//! Downloads a snapshot of the migration's source into the new data directory, and verifies its checksum.

use std::io::IoSlice;
use std::sync::Arc;

use engine::disk::{DirDisk, Disk as _};
use ring::digest::{Context, SHA256};

use super::{MARK, MigrateError, Progress, Result};
use crate::bolt::Reader;
use crate::client::{Client, ClientError};
use crate::protocol::pb::etcdserverpb::SnapshotRequest;
use crate::tools::import::Database;

/// Asks `client` for a copy and writes it to `disk`.
pub(super) async fn save(
    client: &Client,
    disk: &Arc<DirDisk>,
    told: &mut dyn FnMut(Progress),
) -> Result<Database> {
    let failed = |error: std::io::Error| {
        MigrateError::Store(format!("failed to write the source's snapshot: {error}"))
    };
    let file = disk.create(MARK).map_err(failed)?;
    let mut pieces =
        client.maintenance().snapshot(SnapshotRequest {}).await.map_err(ClientError::from)?.into_inner();
    let (mut len, mut sum, mut held) = (0u64, Context::new(&SHA256), Vec::new());
    while let Some(piece) = pieces.message().await.map_err(ClientError::from)? {
        // The last 32 bytes are the sum: so many are held back until others come.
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

/// Bytes of the sum behind a copy.
const SUM_BYTES: usize = 32;

/// Gives the copy's space back. The file stays, as a mark.
pub(super) fn empty(disk: &Arc<DirDisk>) -> Result<()> {
    let emptied = disk.open(MARK).and_then(|file| file.set_len(0));
    emptied.map_err(|error| MigrateError::Store(error.to_string()))
}
