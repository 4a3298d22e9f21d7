//! Encodes a version as a record of the external sort by revision.

use bytes::Bytes;

use super::pages::PastVersion;
use crate::batch::{put_varint, zigzag};
use crate::bulk::SortKey;
use crate::encoding::fields::{Fields, Reason};
use crate::table::{KeyMeta, Version};
use crate::types::{FileId, Pointer, Revision, Value};

const TOMBSTONE: u8 = 0;
const INLINE: u8 = 1;
const POINTER: u8 = 2;
const COMPRESSED: u8 = 3;
/// The flag that marks a key's newest version in a sort record. It shares a byte with the value's kind.
const NEWEST: u8 = 4;

/// The key by which a change is sorted. Revisions are never negative.
pub(super) fn sort_key(revision: Revision) -> SortKey {
    (revision.main.cast_unsigned(), revision.sub.into())
}

/// Appends the record of a version. Its revision is in the sort key.
pub(super) fn encode(key: &[u8], version: &Version, newest: bool, out: &mut Vec<u8>) {
    let kind = match version.value {
        None => TOMBSTONE,
        Some(Value::Inline(_)) => INLINE,
        Some(Value::Pointer(pointer)) if pointer.compression.is_some() => COMPRESSED,
        Some(Value::Pointer(_)) => POINTER,
    };
    out.push(if newest { kind | NEWEST } else { kind });
    for number in [version.create, version.version, version.lease] {
        put_varint(out, zigzag(number));
    }
    put_varint(out, key.len() as u64);
    out.extend_from_slice(key);
    match &version.value {
        None => {}
        Some(Value::Inline(bytes)) => {
            put_varint(out, bytes.len() as u64);
            out.extend_from_slice(bytes);
        }
        Some(Value::Pointer(pointer)) => {
            for number in [pointer.file.encode(), pointer.offset, pointer.len, pointer.crc] {
                out.extend_from_slice(&number.to_le_bytes());
            }
            if let Some(compression) = pointer.compression {
                put_varint(out, compression.original_len().into());
                put_varint(out, compression.dictionary().into());
            }
        }
    }
}

/// Decodes a sort record. Its key and inline value are slices of `whole`, not copies.
pub(super) fn decode((main, sub): SortKey, whole: &Bytes) -> Result<PastVersion, Reason> {
    let mut fields = Fields::new(whole, 0);
    let kind = fields.u8()?;
    let (create, version, lease) = (fields.zigzag()?, fields.zigzag()?, fields.zigzag()?);
    let modified = Revision { main: main.cast_signed(), sub: sub as u32 };
    let key = fields.shared_string(whole)?;
    let value = match kind & !NEWEST {
        TOMBSTONE => None,
        INLINE => Some(Value::Inline(fields.shared_string(whole)?)),
        kind @ (POINTER | COMPRESSED) => {
            let file = FileId::decode(fields.u32()?);
            let pointer = Pointer::new(file, fields.u32()?, fields.u32()?, fields.u32()?);
            let compression = (kind == COMPRESSED).then(|| fields.compression()).transpose()?;
            Some(Value::Pointer(pointer.with_compression(compression)))
        }
        _ => return Err("unknown value type"),
    };
    let meta = KeyMeta { key, create, modified, version, lease, value };
    Ok(PastVersion { meta, newest: kind & NEWEST != 0 })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn value() -> impl Strategy<Value = Option<Value>> {
        let pointer =
            |(uid, offset, len, crc)| Value::Pointer(Pointer::new(FileId::run(uid), offset, len, crc));
        prop_oneof![
            Just(None),
            proptest::collection::vec(any::<u8>(), 0..9).prop_map(|bytes| Some(Value::Inline(bytes.into()))),
            (0..9u32, any::<u32>(), any::<u32>(), any::<u32>()).prop_map(move |parts| Some(pointer(parts))),
        ]
    }

    proptest! {
        #![proptest_config(tiers::proptest(256))]
        #[test]
        fn a_version_is_decoded_as_it_was(main in 0..i64::MAX, sub: u32, value in value(), newest: bool) {
            let version = Version { main, sub, origin: None, create: 1, version: 2, lease: -3, weight: 0, value };
            let (modified, mut record) = (version.modified(), Vec::new());
            encode(b"key", &version, newest, &mut record);
            let meta = KeyMeta { key: "key".into(), create: 1, modified, version: 2, lease: -3, value: version.value };
            prop_assert_eq!(decode(sort_key(modified), &record.into()), Ok(PastVersion { meta, newest }));
        }
    }
}
