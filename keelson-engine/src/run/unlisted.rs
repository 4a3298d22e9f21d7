//! Reads a small run (a value file) without the manifest, relying on the run's own checksums.

use bytes::Bytes;

use super::format::{BLOCK_BYTES, Block, encode_footer, file_name};
use crate::disk::Disk;
use crate::encoding::envelope::{HEADER_LEN, TRAILER_LEN};
use crate::error::{Error, Result};

/// Reads the values of run `uid` without its manifest record; `None` unless the run is a single intact block
/// of at most `BLOCK_BYTES`.
pub(crate) fn only_block(disk: &dyn Disk, uid: u32) -> Result<Option<Bytes>> {
    let name = file_name(uid);
    let failed = |source| Error::io(&name, &source);
    let file = disk.open_sealed(&name).map_err(failed)?;
    let footer_len = encode_footer(&[Block { len: 0, crc: 0 }]).len();
    let len = file.len().map_err(failed)?.checked_sub((HEADER_LEN + footer_len + TRAILER_LEN) as u64);
    let Some(len) = len.filter(|len| *len <= BLOCK_BYTES) else { return Ok(None) };
    let mut values = vec![0; len as usize + footer_len];
    file.read_at(HEADER_LEN as u64, &mut values).map_err(failed)?;
    let footer = values.split_off(len as usize);
    let block = Block { len: len as u32, crc: crc32fast::hash(&values) };
    Ok((footer == encode_footer(&[block])).then(|| values.into()))
}
