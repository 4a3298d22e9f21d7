//! Encrypts and decrypts backup files in the `age` format. Each file is encrypted separately on its way to
//! the destination, and decrypted in memory as it is read.
//!
//! INVARIANT: no checksum of plaintext is stored unencrypted, since it would let an attacker confirm a guess
//! of the data. The content-based name of a table file contains such a checksum, and so does the ID of a
//! restored cluster. Both are therefore masked: see [`content_id`] and
//! [`Backup::concealed`](super::Backup::concealed).

use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write as _};
use std::sync::Arc;

use age::DecryptError;
use age::stream::{StreamReader, StreamWriter};
use engine::disk::File;
use parking_lot::Mutex;

use super::Result;
use super::catalogue::{Catalogue, Part};
use super::entry::{Stored, hash};
use super::keys::{Identities, Recipients};
use super::storage::{Decrypt, corrupt};

impl Catalogue {
    /// Makes the catalogue read encrypted backups with these keys, and reject plain ones.
    #[must_use]
    pub fn with_identities(mut self, identities: Identities) -> Catalogue {
        self.identities = Some(Box::new(identities));
        self
    }
}

/// The content ID of an encrypted file: a hash of its content's identifier, its length and the recipients.
/// The salt is `store`, the member's store ID, which is recorded only inside the encrypted files.
pub(super) fn content_id(recipients: &Recipients, store: u64, content: &str, bytes: u64) -> String {
    let keys: Vec<&str> = recipients.keys.keys().map(String::as_str).collect();
    format!("{:032x}", hash(&format!("{store} {content} {bytes} {}", keys.join(" "))))
}

/// A file that is being written to the destination.
pub(super) struct Output<'a> {
    catalogue: &'a Catalogue,
    stored: &'a str,
    writer: Writer,
}

enum Writer {
    Plain(Part),
    Encrypted(StreamWriter<BufWriter<Part>>),
}

impl<'a> Output<'a> {
    pub(super) fn create(
        catalogue: &'a Catalogue,
        stored: &'a str,
        recipients: Option<&Recipients>,
    ) -> Result<Self> {
        let part = catalogue.create(stored)?;
        let failed = |error| catalogue.unwritten(stored, &error);
        let writer = match recipients {
            Some(recipients) => {
                // age garbles an error from writing its header, so the buffer defers that write.
                Writer::Encrypted(recipients.encryptor()?.wrap_output(BufWriter::new(part)).map_err(failed)?)
            }
            None => Writer::Plain(part),
        };
        Ok(Output { catalogue, stored, writer })
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<()> {
        let written = match &mut self.writer {
            Writer::Plain(part) => part.write_all(bytes),
            Writer::Encrypted(stream) => stream.write_all(bytes),
        };
        written.map_err(|error| self.catalogue.unwritten(self.stored, &error))
    }

    /// Completes the file, whose name on the member is `name`.
    pub(super) fn finish(self, name: &str) -> Result<Stored> {
        let Output { catalogue, stored, writer } = self;
        match writer {
            Writer::Plain(part) => catalogue.end(part, name),
            Writer::Encrypted(stream) => {
                let part = stream.finish().and_then(|buffer| Ok(buffer.into_inner()?));
                let part = part.map_err(|error| catalogue.unwritten(stored, &error))?;
                let file = catalogue.end(part, name)?;
                catalogue.add_receipt(&file)?;
                Ok(file)
            }
        }
    }
}

impl Decrypt for Identities {
    fn decrypt(&self, file: Arc<dyn File>) -> io::Result<Option<Arc<dyn File>>> {
        let input = BufReader::new(Cursor { len: file.len()?, file, at: 0 });
        let keys = self.keys.iter().map(|key| &**key as _);
        let mut stream = match age::Decryptor::new_buffered(input).and_then(|header| header.decrypt(keys)) {
            Ok(stream) => stream,
            Err(DecryptError::NoMatchingKeys) => return Ok(None),
            Err(DecryptError::Io(error)) => return Err(error),
            Err(_) => return Err(corrupt("invalid age header")),
        };
        let len = io::copy(&mut stream, &mut io::sink())?;
        Ok(Some(Arc::new(Plaintext { len, stream: Mutex::new(stream) })))
    }
}

/// The decrypted view of an encrypted file. A read decrypts the 64 KiB chunks that it touches, and the last
/// one is cached.
struct Plaintext {
    len: u64,
    stream: Mutex<StreamReader<BufReader<Cursor>>>,
}

impl std::fmt::Debug for Plaintext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Plaintext").field("len", &self.len).finish_non_exhaustive()
    }
}

impl File for Plaintext {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let mut stream = self.stream.lock();
        stream.seek(SeekFrom::Start(offset))?;
        stream.read_exact(buf)
    }

    /// Always misses: a scattered read decrypts a whole chunk, which costs as much as a read from the disk.
    fn read_cached_at(&self, _: u64, _: &mut [u8]) -> io::Result<bool> {
        Ok(false)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.len)
    }

    super::storage::read_only!();
}

/// Adapts a file to the standard I/O traits, for the decryptor.
struct Cursor {
    file: Arc<dyn File>,
    len: u64,
    at: u64,
}

impl Read for Cursor {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let len = self.len.saturating_sub(self.at).min(buf.len() as u64) as usize;
        self.file.read_at(self.at.min(self.len), &mut buf[..len])?;
        self.at += len as u64;
        Ok(len)
    }
}

impl Seek for Cursor {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let at = match to {
            SeekFrom::Start(at) => Some(at),
            SeekFrom::Current(by) => self.at.checked_add_signed(by),
            SeekFrom::End(by) => self.len.checked_add_signed(by),
        };
        self.at = at.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.at)
    }
}
