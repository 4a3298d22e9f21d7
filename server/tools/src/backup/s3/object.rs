//! Adapts an S3 object to a file interface, with range reads, full downloads and multipart uploads.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::disk::File;
use object_store::ObjectStoreExt as _;
use object_store::buffered::BufWriter;
use object_store::path::Path as Key;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;

use super::client::Client;
use crate::backup::spool::Spool;
use crate::backup::storage::{UNAVAILABLE, Upload};

/// Maximum bytes transferred by one upload or download request. S3 allows 10,000 parts, which limits a file
/// to 78 GiB.
pub(super) const PART_BYTES: usize = 8 << 20;
/// Maximum number of parts of one upload in flight.
const PARALLEL_PARTS: usize = 4;
/// Read-ahead size. A smaller read fetches this many bytes, and later reads reuse them.
const READ_AHEAD_BYTES: u64 = 256 << 10;
/// How long the abort of a failed upload is retried.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens an object; each read is a request, unless the previous one has covered it.
pub(super) fn open(client: &Client, name: &str) -> io::Result<Arc<dyn File>> {
    let object = Object::find(client, name)?;
    Ok(Arc::new(ReadOnly { object, ahead: Mutex::default() }))
}

/// Copies an object to `spool`.
pub(super) fn download(client: &Client, name: &str, spool: &Spool) -> io::Result<Arc<dyn File>> {
    let object = Object::find(client, name)?;
    let failed = |error: io::Error| {
        let scratch = spool.directory.display();
        let text = format!(
            "cannot download it to {scratch}: {error}; set TMPDIR to a directory with room for the backup"
        );
        io::Error::new(UNAVAILABLE, text)
    };
    let file = spool.reserve(object.len).map_err(failed)?;
    for start in (0..object.len).step_by(PART_BYTES) {
        let bytes = object.read(start..object.len.min(start + PART_BYTES as u64))?;
        file.write_at(start, &[IoSlice::new(&bytes)]).map_err(failed)?;
    }
    Ok(file)
}

/// Starts the upload of an object.
pub(super) fn create(client: &Client, name: &str) -> io::Result<Box<dyn Upload>> {
    let writer = BufWriter::with_capacity(client.store(), client.key(name)?, PART_BYTES);
    Ok(Box::new(Writer { client: client.clone(), writer: Some(writer.with_max_concurrency(PARALLEL_PARTS)) }))
}

#[derive(Debug)]
struct Object {
    client: Client,
    key: Key,
    len: u64,
}

impl Object {
    fn find(client: &Client, name: &str) -> io::Result<Object> {
        Ok(Object { client: client.clone(), key: client.key(name)?, len: client.head(name)?.size })
    }

    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        let (store, key, len) = (self.client.store(), self.key.clone(), range.end - range.start);
        let bytes = self.client.run(async move { store.get_range(&key, range).await })?;
        if bytes.len() as u64 == len { Ok(bytes) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }
}

#[derive(Debug)]
struct ReadOnly {
    object: Object,
    /// The offset and the bytes of the last read-ahead.
    ahead: Mutex<(u64, Bytes)>,
}

impl File for ReadOnly {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let (object, len) = (&self.object, buf.len());
        let end = offset.checked_add(len as u64).filter(|end| *end <= object.len);
        let end = end.ok_or(io::ErrorKind::UnexpectedEof)?;
        if end - offset >= READ_AHEAD_BYTES {
            buf.copy_from_slice(&object.read(offset..end)?);
        } else if len > 0 {
            let (start, bytes) = &mut *self.ahead.lock();
            if offset < *start || end > *start + bytes.len() as u64 {
                *bytes = object.read(offset..object.len.min(offset + READ_AHEAD_BYTES))?;
                *start = offset;
            }
            buf.copy_from_slice(&bytes[(offset - *start) as usize..][..len]);
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.object.len)
    }

    crate::backup::storage::read_only!();
}

struct Writer {
    client: Client,
    /// The upload in progress; `None` once it has finished or failed.
    writer: Option<BufWriter>,
}

impl Writer {
    fn take(&mut self) -> io::Result<BufWriter> {
        self.writer.take().ok_or_else(|| io::Error::new(UNAVAILABLE, "upload failed"))
    }
}

impl Upload for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (mut writer, bytes) = (self.take()?, Bytes::copy_from_slice(bytes));
        self.writer = Some(self.client.run(async move {
            match writer.put(bytes).await {
                Ok(()) => Ok(writer),
                Err(error) => {
                    _ = tokio::time::timeout(ABORT_TIMEOUT, writer.abort()).await;
                    Err(error)
                }
            }
        })?);
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> io::Result<()> {
        let mut writer = self.take()?;
        self.client.run(async move { Ok(writer.shutdown().await) })?
    }
}

impl Drop for Writer {
    /// Aborts an unfinished upload. The storage keeps the parts of an upload, and bills for them, until it is
    /// aborted.
    fn drop(&mut self) {
        if let Some(mut writer) = self.writer.take() {
            _ = self.client.run_within(ABORT_TIMEOUT, async move { writer.abort().await });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fake::Fake;
    use super::*;

    #[test]
    fn an_object_appears_when_it_is_finished_and_reads_back() {
        let client = Fake::default().client();
        let scratch = tempfile::tempdir().unwrap();
        let spool = Spool::new(scratch.path());
        for len in [0, 1000, PART_BYTES + 12_345] {
            let name = len.to_string();
            let bytes: Vec<u8> = (0..=250).cycle().take(len).collect();
            let mut upload = create(&client, &name).unwrap();
            bytes.chunks(1 << 20).for_each(|chunk| upload.write(chunk).unwrap());
            assert_eq!(open(&client, &name).unwrap_err().kind(), io::ErrorKind::NotFound);
            upload.finish().unwrap();
            for file in [open(&client, &name).unwrap(), download(&client, &name, &spool).unwrap()] {
                let tail = len.saturating_sub(7);
                for range in [len / 2..len / 2 + len / 100, len / 2..len, 0..len / 200, tail..len, 0..len] {
                    let mut read = vec![0; range.len()];
                    file.read_at(range.start as u64, &mut read).unwrap();
                    assert!(read == bytes[range.clone()], "{range:?} of {len}");
                }
                assert_eq!(
                    file.read_at(len as u64, &mut [0]).unwrap_err().kind(),
                    io::ErrorKind::UnexpectedEof
                );
            }
        }
    }
}
