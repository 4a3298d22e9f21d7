//! Compares the history of the new store with the source's, by etcd's HashKV.

use engine::Revision;
use raft::request::KeyValue;
use raft::{Asker, ImportTail, LoggedRequest, PastChange};

use super::{MigrateError, Result, beside};
use crate::client::Failover;
use crate::protocol::stored::Hasher;

/// Compacts `store`, which ends at `revision`, to the source's compaction revision, and checks that both have
/// the same hash. Returns the hash, or `None` if the source can no longer hash `revision`: the caller must
/// then catch up and retry.
///
/// # Errors
/// [`MigrateError::Differs`].
pub(super) async fn verify(
    source: &Failover,
    store: ImportTail,
    revision: i64,
    bump_marker: Option<Revision>,
) -> Result<(ImportTail, Option<u32>)> {
    let hashed = |mut store| beside(move || hash(&mut store, bump_marker).map(|hash| (store, hash)));
    let (there, here) = tokio::join!(source.hash_kv(revision), hashed(store));
    let (mut store, mut here) = here?;
    let there = match there {
        Ok(there) if there.compact_revision >= here.compacted => there,
        Err(error) if !error.is_compacted() => return Err(error.into()),
        // At the compaction revision, etcd 3.4 returns no hash, and later versions return the one from before
        // the compaction.
        _ => {
            let newest = source.hash_kv(0).await?;
            if newest.header.is_none_or(|it| it.revision != revision)
                || newest.compact_revision < here.compacted
            {
                return Ok((store, None));
            }
            newest
        }
    };
    if there.compact_revision > here.compacted {
        store.apply(&Asker::default(), LoggedRequest::Compact(there.compact_revision))?;
        (store, here) = hashed(store).await?;
    }
    if here.hash != there.hash {
        return Err(MigrateError::Differs { revision, here: here.hash, there: there.hash });
    }
    Ok((store, Some(here.hash)))
}

/// The history's hash, as etcd's HashKV computes it.
struct Hash {
    hash: u32,
    compacted: i64,
}

/// The hash that the source must report. etcd counts the marker of a revision bump as a live key, so it is
/// added at its revision.
fn hash(store: &mut ImportTail, bump_marker: Option<Revision>) -> Result<Hash> {
    let mut marker = bump_marker.map(|revision| PastChange {
        revision,
        pair: KeyValue::default(),
        deleted: false,
        newest: true,
    });
    let mut hasher = Hasher::new(-1, false);
    let mut hash = Hash { hash: 0, compacted: -1 };
    store.history(|compacted, live_keys| {
        hasher = Hasher::new(compacted, live_keys || bump_marker.is_some());
        hash.compacted = compacted;
        |change: PastChange| {
            if let Some(marker) = marker.take_if(|marker| marker.revision < change.revision) {
                hasher.add(marker);
            }
            hasher.add(change);
        }
    })?;
    if let Some(marker) = marker {
        hasher.add(marker);
    }
    hash.hash = hasher.crc;
    Ok(hash)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use engine::disk::MemoryDisk;
    use raft::request::Member;
    use raft::{Import, ImportedChange, Origin};

    use super::*;

    /// Recorded from etcd 3.7.3, restored with `--bump-revision 100 --mark-compacted` from a snapshot at
    /// revision 2.
    #[test]
    fn the_hash_of_a_bumped_store_is_etcds() {
        let at = |main| Revision { main, sub: 0 };
        let put = |key: &'static str, main| {
            let (key, value) = (key.into(), "v".into());
            let pair =
                KeyValue { key, create_revision: main, mod_revision: main, version: 1, value, lease: 0 };
            ImportedChange { revision: at(main), pair, deleted: false }
        };
        let delete = |key: &'static str, main| {
            let pair = KeyValue { key: key.into(), ..KeyValue::default() };
            ImportedChange { revision: at(main), pair, deleted: true }
        };
        let changes = [put("a", 2), put("b", 103), delete("a", 104), delete("b", 105)];
        for (count, want, why) in [
            (1, 569142963, "the marker is last"),
            (2, 2393298451, "a put follows it"),
            (4, 3644149623, "it is the only live key"),
        ] {
            let identity = raft::Identity::new(Origin::alone(1, Member { id: 1, ..Member::default() }), 1);
            let (disk, options) = (Arc::new(MemoryDisk::new()), engine::Options::default());
            let mut import = Import::begin(disk, options, identity, 102, &[], Default::default()).unwrap();
            changes[..count].iter().for_each(|change| import.add(change.clone()).unwrap());
            assert_eq!(hash(&mut import.into_tail().unwrap(), Some(at(102))).unwrap().hash, want, "{why}");
        }
    }
}
