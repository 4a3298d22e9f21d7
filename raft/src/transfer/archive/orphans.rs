//! Finds the keys that are attached to a lease that does not exist, and so never expire. Migrations by
//! earlier releases left such keys.

use std::sync::Arc;

use bytes::Bytes;
use engine::disk::Disk;
use engine::{Direction, KeyRange, Options, Space};

use super::Archive;
use crate::state::{attachments, holder};
use crate::types::{Error, Result};

impl Archive {
    /// Returns the keys that are attached to a nonexistent lease, each with the lease's ID, as of the last
    /// flush of the store in `disk`. The store may belong to one of several replica sets. Opening it writes
    /// to `disk`.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub fn keys_without_lease(disk: Arc<dyn Disk>, options: Options) -> Result<Vec<(Bytes, i64)>> {
        let archive = Archive::open_part(disk, options)?;
        let (revision, mut rest) = (archive.at(archive.revision()), KeyRange::all());
        let (mut orphans, mut found) = (Vec::new(), Vec::new());
        loop {
            archive.engine.scan(Space::Lease, &rest, revision, Direction::Forward, 1, &mut found)?;
            let Some(first) = found.pop() else { return Ok(orphans) };
            let lease = holder(&first.key)
                .ok_or_else(|| Error::Storage("malformed key in the lease index".to_owned()))?;
            rest.start = if archive.stored.home.leases.get(lease).is_some() {
                let Some(next) = attachments(lease).end else { return Ok(orphans) };
                next
            } else {
                orphans.push((first.key.slice(size_of::<i64>()..), lease));
                [&first.key[..], b"\0"].concat().into()
            };
        }
    }
}
