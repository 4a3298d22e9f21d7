//! Defines the index from leases to their attached keys, in [`Space::Lease`]. Each index key is a lease ID
//! followed by an attached key.

use bytes::BufMut as _;
use bytes::{Bytes, BytesMut};
use engine::{KeyRange, Revision, Space, Value, Write};

/// The key of an attachment in [`Space::Lease`].
pub fn attachment_key(lease: i64, key: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(8 + key.len());
    bytes.put_i64(lease);
    bytes.put_slice(key);
    bytes.freeze()
}

/// The key range of a lease's attachments in [`Space::Lease`].
pub fn attachments(lease: i64) -> KeyRange {
    let start = attachment_key(lease, b"");
    // Negative lease IDs sort after all others.
    let end = lease.cast_unsigned().checked_add(1).map(|next| attachment_key(next.cast_signed(), b""));
    KeyRange { start, end }
}

/// The lease ID at the start of an attachment key; `None` if the key is too short.
pub fn holder(key: &[u8]) -> Option<i64> {
    key.first_chunk().map(|id| i64::from_be_bytes(*id))
}

pub fn attachment(lease: i64, key: &[u8], revision: Revision, weight: i8) -> Write {
    let attached = weight > 0;
    Write {
        space: Space::Lease,
        key: attachment_key(lease, key),
        revision,
        create: if attached { revision.main } else { 0 },
        version: i64::from(attached),
        lease: 0,
        weight,
        value: attached.then(|| Value::Inline(Bytes::new())),
    }
}
