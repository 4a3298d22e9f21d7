//! Decodes an HTTP/2 header block, and encodes it again with a valid `:authority`.
//!
//! The HPACK library cannot stop within a block, and its Huffman decoder is slow and builds a table for each
//! string. So this module passes a block to the library one field at a time, and first checks each field
//! against a limit on decoding work.

use std::io;

use http::uri::Authority;
use loona_hpack::{Decoder, Encoder};

use super::{HEADER_LIST_BYTES, invalid};

const AUTHORITY: &[u8] = b":authority";
/// The value that replaces an invalid `:authority`. It is not `localhost`, which `--host-whitelist` may
/// allow.
pub(super) const REPLACEMENT: &[u8] = b"authority.invalid";
/// Maximum size of the HPACK dynamic table: HTTP/2's default, which the server does not raise.
const TABLE_BYTES_MAX: usize = 4096;
/// Bytes that HTTP/2 adds to the size of a header list for each field.
const FIELD_BYTES: usize = 32;
/// Maximum number of pseudo-headers in a request. They precede all other fields.
const PSEUDO_HEADERS_MAX: usize = 5;
/// Maximum number of Huffman-coded bytes in a header block. Each string is charged an extra
/// [`HUFFMAN_STRING_BYTES`].
const HUFFMAN_BYTES_MAX: usize = 64 * 1024;
const HUFFMAN_STRING_BYTES: usize = 64;
/// The cost of decoding one Huffman-coded byte, in bytes charged to the connection's read budget.
const HUFFMAN_WEIGHT: usize = 64;

/// Whether h2 would reject the `:authority` in `block`, which must be the connection's first header block.
pub(super) fn needs_repair(block: &[u8]) -> io::Result<bool> {
    let (mut decoder, mut fields) = (decoder(), Fields { rest: block, huffman_bytes: 0 });
    for _ in 0..PSEUDO_HEADERS_MAX {
        match fields.decode_next(&mut decoder)? {
            Some((name, value)) if name == AUTHORITY => return Ok(is_rejected(&value)),
            Some((name, _)) if name.starts_with(b":") => {}
            _ => break,
        }
    }
    Ok(false)
}

/// Repairs the header blocks of one connection. It must be given all of them, starting with the first.
pub(super) struct Transcoder {
    decoder: Decoder<'static>,
    encoder: Encoder<'static>,
}

impl Transcoder {
    pub(super) fn new() -> Transcoder {
        let mut encoder = Encoder::new();
        encoder.set_max_table_size(0);
        Transcoder { decoder: decoder(), encoder }
    }

    /// Re-encodes a header block with a valid `:authority`. Also returns the CPU cost, expressed as an
    /// equivalent number of bytes read.
    ///
    /// # Errors
    /// If the block is malformed or exceeds a limit. The connection cannot go on.
    pub(super) fn repair(&mut self, block: &[u8]) -> io::Result<(Vec<u8>, usize)> {
        let (mut fields, mut repaired, mut list_bytes) =
            (Fields { rest: block, huffman_bytes: 0 }, Vec::new(), 0);
        while let Some((name, value)) = fields.decode_next(&mut self.decoder)? {
            list_bytes += name.len() + value.len() + FIELD_BYTES;
            if list_bytes > HEADER_LIST_BYTES as usize {
                return Err(invalid("header list is too large"));
            }
            let value = if name == AUTHORITY && is_rejected(&value) { REPLACEMENT } else { &value };
            self.encoder.encode_header_into((&name, value), &mut repaired)?;
        }
        Ok((repaired, list_bytes + HUFFMAN_WEIGHT * fields.huffman_bytes))
    }
}

fn is_rejected(authority: &[u8]) -> bool {
    Authority::try_from(authority).is_err()
}

fn decoder() -> Decoder<'static> {
    let mut decoder = Decoder::new();
    decoder.set_max_allowed_table_size(TABLE_BYTES_MAX);
    decoder
}

/// Finds where the fields of a block end (RFC 7541, sections 5 and 6).
struct Fields<'a> {
    rest: &'a [u8],
    /// The Huffman-coded bytes seen so far, which count against [`HUFFMAN_BYTES_MAX`].
    huffman_bytes: usize,
}

impl Fields<'_> {
    fn decode_next(&mut self, decoder: &mut Decoder<'_>) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
        let start = self.rest;
        if start.is_empty() {
            return Ok(None);
        }
        self.skip_field().ok_or_else(|| invalid("malformed header field"))?;
        if self.huffman_bytes > HUFFMAN_BYTES_MAX {
            return Err(invalid("too many Huffman-coded bytes in a header block"));
        }
        let decoded = decoder.decode(&start[..start.len() - self.rest.len()]);
        Ok(decoded.map_err(|error| invalid(&error.to_string()))?.pop())
    }

    /// Skips a field, and the updates of the table's size before it.
    fn skip_field(&mut self) -> Option<()> {
        let name_index = loop {
            match *self.rest.first()? {
                0x80..=0xff => return self.integer(0x7f).map(drop),
                0x40..=0x7f => break self.integer(0x3f)?,
                0x20..=0x3f => _ = self.integer(0x1f)?,
                _ => break self.integer(0x0f)?,
            }
        };
        if name_index == 0 {
            self.skip_string()?;
        }
        self.skip_string()
    }

    fn skip_string(&mut self) -> Option<()> {
        let is_huffman = self.rest.first()? & 0x80 != 0;
        let len = self.integer(0x7f)?;
        self.rest = self.rest.get(len..)?;
        if is_huffman {
            self.huffman_bytes += len + HUFFMAN_STRING_BYTES;
        }
        Some(())
    }

    fn integer(&mut self, mask: u8) -> Option<usize> {
        let mut value = usize::from(self.rest.split_off_first()? & mask);
        if value < usize::from(mask) {
            return Some(value);
        }
        for shift in [0, 7, 14, 21] {
            let byte = self.rest.split_off_first()?;
            value += usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }
}
