//! Writes sorted versions to a sequence of non-overlapping tables (a ROW). Once a table reaches its target
//! size, it ends at the next key boundary.

use super::Output;
use crate::disk::Disk;
use crate::error::Result;
use crate::table::writer::{BLOCK_BYTES, TablePlan, TableRecord, Writer, file_name};
use crate::table::{Applied, Version};
use crate::types::Space;

/// Writes sorted versions to a sequence of non-overlapping tables.
#[derive(Debug)]
pub(super) struct RowWriter {
    plan: TablePlan,
    /// Target size of a table, bytes. Unlimited in level 0, where each additional table slows every read.
    bytes_max: u64,
    /// The applied position to record in the tables.
    applied: Applied,
    writer: Option<Writer>,
    /// Key of the last version.
    last: Option<(Space, Vec<u8>)>,
    done: Vec<TableRecord>,
}

impl RowWriter {
    /// Creates a writer. No file is created until the first version is added.
    pub(super) fn new(
        level: u8,
        compacted: i64,
        block_entries: usize,
        bytes_max: u64,
        applied: Applied,
    ) -> Self {
        let bytes_max = if level == 0 { u64::MAX } else { bytes_max };

        let plan = TablePlan { level, compacted, block_entries, block_bytes: BLOCK_BYTES };
        RowWriter { plan, bytes_max, applied, writer: None, last: None, done: Vec::new() }
    }

    /// Appends a version.
    ///
    /// # Errors
    /// [`crate::Error::Full`] and [`crate::Error::Io`] from the disk. After an error, only
    /// [`RowWriter::abort`] may be called.
    pub(super) fn add(
        &mut self,
        space: Space,
        key: &[u8],
        version: &Version,
        output: &mut Output<'_>,
    ) -> Result<()> {
        let same = self.last.as_ref().is_some_and(|(of, last)| *of == space && last == key);
        if !same {
            if self.writer.as_ref().is_some_and(|writer| writer.len() >= self.bytes_max) {
                self.end_table()?;
            }
            let last = self.last.get_or_insert((space, Vec::new()));
            last.0 = space;
            last.1.clear();
            last.1.extend_from_slice(key);
        }
        let writer = match &mut self.writer {
            Some(writer) => writer,
            None => self.writer.insert(Writer::create(output.disk, output.take_uid(), self.plan)?),
        };
        writer.add(space, key, version)
    }

    /// Finishes the last table, and returns all tables in key order; none if nothing was added.
    ///
    /// # Errors
    /// As [`RowWriter::add`].
    pub(super) fn finish(&mut self) -> Result<Vec<TableRecord>> {
        self.end_table()?;
        Ok(std::mem::take(&mut self.done))
    }

    /// Removes the written tables. Errors are ignored, because startup removes leftovers.
    pub(super) fn abort(self, disk: &dyn Disk) {
        if let Some(writer) = self.writer {
            writer.abort(disk);
        }
        for table in self.done {
            let _ = disk.remove(&file_name(table.uid));
        }
    }

    fn end_table(&mut self) -> Result<()> {
        if let Some(writer) = &mut self.writer {
            self.done.push(writer.finish(self.applied.clone())?);
            self.writer = None;
        }
        Ok(())
    }
}
