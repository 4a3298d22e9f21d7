//! Decompresses etcd snapshots for an import: gzip files, and single-file zip archives as k3s and RKE2 write
//! them.
//!
//! The format is recognized by content. A database needs random access, so it is unpacked first, into a file
//! without a name in the new data directory. Sizes that the archive declares are not trusted: unpacking stops
//! at a limit, and after the first chunk if that is not the start of a database.

use std::io::{self, IoSlice, Read};
use std::sync::Arc;

use engine::disk::{Disk, File};
use flate2::read::{DeflateDecoder, MultiGzDecoder};
use rawzip::{CompressionMethod, ReaderAt, ZipLocator};

use crate::bolt::Reader;
use crate::data_dir::UNPACKING;

/// Largest unpacked snapshot. etcd recommends at most 8 GiB.
const UNPACKED_BYTES_MAX: u64 = 256 << 30;
/// Bytes unpacked at once; the first chunk holds both meta pages of a database.
const CHUNK_BYTES: u64 = 1 << 20;
/// Maximum number of entries in a zip archive, directories included.
const ENTRIES_MAX: usize = 1000;

/// How a snapshot is compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Gzip,
    Zip,
}

impl Format {
    /// The format of `file`; `None` if it is not compressed. A database starts with zeros.
    pub(super) fn of(file: &dyn File) -> io::Result<Option<Format>> {
        let mut magic = [0; 2];
        if file.len()? >= 2 {
            file.read_at(0, &mut magic)?;
        }
        Ok(match &magic {
            [0x1f, 0x8b] => Some(Format::Gzip),
            b"PK" => Some(Format::Zip),
            // xz, zstd, bzip2
            [0xfd, b'7'] | [0x28, 0xb5] | b"BZ" => {
                return Err(io::Error::other("only gzip and zip are unpacked: decompress it first"));
            }
            _ => None,
        })
    }

    /// Unpacks `file` into a file on `disk` that disappears when it is dropped.
    ///
    /// # Errors
    /// The reason: a corrupt archive, one without exactly one file, content that is no database or too large,
    /// a failed write.
    pub(super) fn unpack(self, file: Arc<dyn File>, disk: &dyn Disk) -> Result<Arc<dyn File>, String> {
        let unpack = || {
            // The other half is for the store.
            let bytes_max = UNPACKED_BYTES_MAX.min(disk.free_bytes()? / 2);
            let target = disk.create(UNPACKING)?;
            disk.remove(UNPACKING)?;
            let input = Input { len: file.len()?, file, offset: 0 };
            match self {
                Format::Gzip => copy(MultiGzDecoder::new(input), &target, bytes_max)?,
                Format::Zip => unzip(input, &target, bytes_max)?,
            }
            Ok(target)
        };
        unpack().map_err(|error: io::Error| format!("failed to unpack the snapshot: {error}"))
    }
}

fn unzip(input: Input, target: &Arc<dyn File>, bytes_max: u64) -> io::Result<()> {
    let corrupt =
        |error: rawzip::Error| io::Error::other(format!("corrupt or truncated zip archive: {error}"));
    let (mut buffer, len) = (vec![0; rawzip::RECOMMENDED_BUFFER_SIZE], input.len);
    let archive = ZipLocator::new().locate_in_reader(input, &mut buffer, len);
    let archive = archive.map_err(|(_, error)| corrupt(error))?;
    let (mut entries, mut files, mut count) = (archive.entries(&mut buffer), Vec::new(), 0);
    while let Some(entry) = entries.next_entry().map_err(corrupt)? {
        count += 1;
        if count > ENTRIES_MAX {
            return Err(io::Error::other(format!("the zip archive has more than {ENTRIES_MAX} entries")));
        }
        // macOS adds the attributes of each file there.
        if !entry.is_dir() && !entry.file_path().as_bytes().starts_with(b"__MACOSX/") {
            files.push((entry.wayfinder(), entry.compression_method(), entry.flags().is_encrypted()));
        }
    }
    let unsupported = |what: &str| io::Error::other(format!("{what}; extract the snapshot and import that"));
    let [(place, method, is_encrypted)] = files[..] else {
        return Err(unsupported(&format!("the zip archive has {} files instead of one", files.len())));
    };
    if is_encrypted {
        return Err(unsupported("the zip archive is encrypted"));
    }
    let entry = archive.get_entry(place).map_err(corrupt)?;
    if method == CompressionMethod::STORE {
        copy(entry.verifying_reader(entry.reader()), target, bytes_max)
    } else if method == CompressionMethod::DEFLATE {
        copy(entry.verifying_reader(DeflateDecoder::new(entry.reader())), target, bytes_max)
    } else {
        Err(unsupported("the zip archive uses a compression method other than deflate"))
    }
}

/// Writes all of `content` to `target`.
fn copy(mut content: impl Read, target: &Arc<dyn File>, bytes_max: u64) -> io::Result<()> {
    let (mut chunk, mut len) = (Vec::new(), 0);
    loop {
        chunk.clear();
        let read = content.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)? as u64;
        if read == 0 {
            return Ok(());
        }
        if len + read > bytes_max {
            return Err(io::Error::other(format!(
                "it exceeds {bytes_max} bytes, the lesser of {} GiB and half the free space of the data directory; \
                 unpack it elsewhere and import that",
                UNPACKED_BYTES_MAX >> 30
            )));
        }
        target.write_at(len, &[IoSlice::new(&chunk)])?;
        if len == 0 {
            Reader::open(Arc::clone(target), read).map_err(io::Error::other)?;
        }
        len += read;
    }
}

/// The compressed file, as the decoders read it.
struct Input {
    file: Arc<dyn File>,
    len: u64,
    /// The offset of the next sequential read.
    offset: u64,
}

impl ReaderAt for Input {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let left = usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX);
        let len = buffer.len().min(left);
        self.file.read_at(offset, &mut buffer[..len])?;
        Ok(len)
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.read_at(buffer, self.offset)?;
        self.offset += len as u64;
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;

    use super::*;
    use crate::bolt::{Database, Plan};

    #[test]
    fn endless_content_stops_at_the_limit_or_at_the_first_chunk() {
        let head = Database::new("key", Plan::default(), Vec::new()).head;
        for (start, reason, written) in [
            (&head[..], "it exceeds 3145728 bytes", 3 * CHUNK_BYTES),
            (&[], "not an etcd database", CHUNK_BYTES),
        ] {
            let target = MemoryDisk::new().create("unpacked").unwrap();
            let error = copy(start.chain(io::repeat(0)), &target, 3 * CHUNK_BYTES).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
            assert_eq!(target.len().unwrap(), written, "{reason}");
        }
    }
}
