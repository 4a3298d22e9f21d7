//! Reads and atomically replaces small, checksummed JSON files, such as `IDENTITY`.
//!
//! LAYOUT: one line of JSON, then one line with the CRC-32 of the first, as 8 hexadecimal digits.

use std::io::{self, IoSlice};
use std::sync::Arc;

use engine::disk::{Disk, File};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::types::{Error, Result};

/// Maximum size of a checksummed JSON file.
pub const BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Reads and decodes the file; `None` if it does not exist.
///
/// # Errors
/// [`Error::Storage`] if it is unreadable, corrupt, or does not decode as a `T`.
pub fn load<T: DeserializeOwned>(disk: &dyn Disk, name: &str) -> Result<Option<T>> {
    let failed = |reason: String| Error::Storage(format!("{name}: {reason}"));
    let names = disk.list().map_err(|error| failed(error.to_string()))?;
    if !names.iter().any(|found| found == name) {
        return Ok(None);
    }
    let bytes = disk.open(name).and_then(read_bytes).map_err(|error| failed(error.to_string()))?;
    decode(&bytes).map(Some).map_err(failed)
}

/// Reads the file `name`. The error distinguishes corruption from a failed I/O call.
pub fn read<T: DeserializeOwned>(opened: io::Result<Arc<dyn File>>, name: &str) -> engine::Result<T> {
    let bytes = opened.and_then(read_bytes).map_err(|error| engine::Error::io(name, &error))?;
    let line = checked(&bytes).map_err(|reason| engine::Error::Corrupt {
        file: name.to_owned(),
        offset: 0,
        reason,
    })?;
    serde_json::from_str(line).map_err(|error| engine::Error::refused(format!("{name}: {error}")))
}

/// Reads and decodes the file `name`; `None` if it does not exist. The error distinguishes corruption from a
/// failed I/O call.
pub fn read_optional<T: DeserializeOwned>(disk: &dyn Disk, name: &str) -> engine::Result<Option<T>> {
    match disk.open(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => read(opened, name).map(Some),
    }
}

/// Verifies the checksum of the file `name`, bypassing the page cache.
pub fn verify(disk: &dyn Disk, name: &str) -> engine::Result<()> {
    read::<serde::de::IgnoredAny>(disk.open_uncached(name), name).map(drop)
}

/// Converts a read error for a file that cannot be repaired from a peer. Adds recovery instructions if the
/// file is corrupt.
pub fn irreplaceable(error: engine::Error) -> Error {
    if !error.is_corruption() {
        return error.into();
    }
    Error::Storage(format!(
        "{error}; replace the member (remove it, add it again, and start it on a new directory), or without a quorum recover its \
         data with `keelson salvage`. Keep this directory until the cluster serves: it can hold the newest writes"
    ))
}

fn read_bytes(file: Arc<dyn File>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(file.len()?.min(BYTES_MAX)).expect("at most 64 MiB")];
    file.read_at(0, &mut bytes).map(|()| bytes)
}

/// Verifies and decodes the contents of a checksummed JSON file.
///
/// # Errors
/// The reason, if the bytes are corrupt or do not decode as a `T`.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> std::result::Result<T, String> {
    serde_json::from_str(checked(bytes)?).map_err(|error| error.to_string())
}

/// Encodes `value` as the text of a checksummed JSON file.
#[must_use]
pub fn encode(value: &impl Serialize) -> String {
    let line = serde_json::to_string(value).expect("plain data");
    format!("{line}\n{:08x}\n", crc32fast::hash(line.as_bytes()))
}

/// Replaces the file atomically and durably.
///
/// # Errors
/// [`Error::Storage`] if it cannot be written.
pub fn store(disk: &dyn Disk, name: &str, value: &impl Serialize) -> Result<()> {
    write(disk, name, value).map_err(|error| Error::Storage(format!("{name}: {error}")))
}

/// Replaces the file atomically and durably. Unlike [`store`], returns the raw I/O error.
pub fn write(disk: &dyn Disk, name: &str, value: &impl Serialize) -> io::Result<()> {
    let new = format!("{name}.new");
    if disk.list()?.contains(&new) {
        disk.remove(&new)?;
    }
    let file = disk.create(&new)?;
    file.write_at(0, &[IoSlice::new(encode(value).as_bytes())])?;
    file.sync()?;
    disk.rename(&new, name)?;
    disk.sync_dir()
}

fn checked(bytes: &[u8]) -> std::result::Result<&str, &'static str> {
    let text = std::str::from_utf8(bytes).map_err(|_| "invalid UTF-8")?;
    let (line, crc) = text.split_once('\n').ok_or("missing checksum")?;
    let crc = u32::from_str_radix(crc.trim_end_matches('\n'), 16).map_err(|_| "missing checksum")?;
    if crc == crc32fast::hash(line.as_bytes()) { Ok(line) } else { Err("checksum mismatch") }
}
