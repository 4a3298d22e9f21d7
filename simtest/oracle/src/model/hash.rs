//! Computes etcd's HashKV on the model: CRC-32C over the bucket name, and then over the bbolt key and value
//! of each version in revision order. A version at or below the compaction revision is included only if it is
//! visible at the hashed revision.

use keelson_proto::mvccpb;
use prost::Message as _;

use crate::model::Model;

/// The bucket of etcd's database that has the keys.
const BUCKET: &[u8] = b"key";

impl Model {
    /// The hash of all versions up to `revision`, given the compaction revision `compacted`.
    ///
    /// Returns `None` if the model has already dropped versions that it needs, or if no key exists at
    /// `revision`. In the latter case etcd's hash depends on how far its compaction has progressed.
    #[must_use]
    pub fn hash(&self, revision: i64, compacted: i64) -> Option<u32> {
        if compacted < self.forgotten {
            return None;
        }
        let mut stored = Vec::new();
        let mut has_keys = false;
        for (key, versions) in &self.keys {
            let newer = versions.partition_point(|version| version.revision <= revision);
            for (at, version) in versions[..newer].iter().enumerate() {
                let is_visible = at + 1 == newer && version.pair.is_some();
                has_keys |= is_visible;
                if is_visible || version.revision > compacted {
                    stored.push((version.revision, version.sub, key, &version.pair));
                }
            }
        }
        stored.sort_unstable_by_key(|(revision, sub, ..)| (*revision, *sub));
        let mut crc = crc32c::crc32c(BUCKET);
        for (revision, sub, key, pair) in stored {
            let mut bytes = revision.to_be_bytes().to_vec();
            bytes.push(b'_');
            bytes.extend(sub.to_be_bytes());
            let mut written = mvccpb::KeyValue { key: key.clone(), ..Default::default() };
            match pair {
                None => bytes.push(b't'),
                Some(pair) => {
                    written.create_revision = pair.create_revision;
                    written.mod_revision = pair.mod_revision;
                    written.version = pair.version;
                    written.value = pair.value.clone();
                    written.lease = pair.lease;
                }
            }
            bytes.extend(written.encode_to_vec());
            crc = crc32c::crc32c_append(crc, &bytes);
        }
        has_keys.then_some(crc)
    }
}
