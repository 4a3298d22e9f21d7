//! Reads the catalogue entries of an S3 location.
//!
//! INVARIANT: only the writer uses the index. Restores and checks read the entries themselves.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectStoreExt as _;
use raft::sealed_json;

use super::client::{Client, Listing, classify};
use super::index::{self, Index};
use crate::backup::storage::{Entry, REJECTED, corrupt};

/// The number of entries that are read concurrently.
const PARALLEL_ENTRIES: usize = 32;
/// Maximum number of entries whose text is in memory at once.
const BATCH_ENTRIES: usize = 256;
/// The index is rewritten once it lacks this many entries.
const UNINDEXED_MAX: usize = 8;

/// The bytes of an entry; `None` if it has just been removed.
type Fetched = io::Result<Option<Bytes>>;

/// Reads entries with one request each, in the order of `names`.
pub(super) fn load(client: &Client, names: &[String]) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for names in names.chunks(BATCH_ENTRIES) {
        entries.extend(fetch(client, names)?.into_iter().map(decode));
    }
    Ok(entries)
}

/// As [`load`], but takes unchanged entries from the index, and updates that.
pub(super) fn load_indexed(client: &Client, names: &[String], listing: &Listing) -> io::Result<Vec<Entry>> {
    let (old, mut new) = (read_index(client, listing)?, Index::default());
    let (mut entries, mut unindexed) = (BTreeMap::new(), Vec::new());
    for name in names {
        if let Some(listed) = listing.get(name)
            && let Some(text) = old.get(name, &listed.version)
            && let Ok(backup) = sealed_json::decode(text.as_bytes())
        {
            new.insert(name, &listed.version, &text);
            entries.insert(name, Ok(Some(backup)));
        } else {
            unindexed.push(name.clone());
        }
    }
    for names in unindexed.chunks(BATCH_ENTRIES) {
        for (name, fetched) in names.iter().zip(fetch(client, names)?) {
            if let (Ok(Some(bytes)), Some(listed)) = (&fetched, listing.get(name)) {
                new.insert(name, &listed.version, &String::from_utf8_lossy(bytes));
            }
            entries.insert(name, decode(fetched));
        }
    }
    if unindexed.len() >= UNINDEXED_MAX
        && let Err(error) = new.encode().and_then(|bytes| client.put(index::NAME, bytes))
    {
        eprintln!("keelson: warning: cannot write the cache {}: {error}", index::NAME);
    }
    Ok(names.iter().map(|name| entries.remove(name).unwrap_or(Ok(None))).collect())
}

/// Reads the index, which counts as empty if it is missing or unusable.
fn read_index(client: &Client, listing: &Listing) -> io::Result<Index> {
    let Some(listed) = listing.get(index::NAME) else { return Ok(Index::default()) };
    let fetched = client.run(get(client.clone(), index::NAME.to_owned(), index::BYTES_MAX))?;
    let index =
        fetched.and_then(|bytes| Index::decode(&bytes.unwrap_or_default(), listed.version.modified_ms));
    Ok(index.unwrap_or_else(|error| {
        eprintln!("keelson: warning: ignoring the cache {}, which is safe to delete: {error}", index::NAME);
        Index::default()
    }))
}

fn fetch(client: &Client, names: &[String]) -> io::Result<Vec<Fetched>> {
    let gets =
        Vec::from_iter(names.iter().map(|name| get(client.clone(), name.clone(), sealed_json::BYTES_MAX)));
    client.run(stream::iter(gets).buffered(PARALLEL_ENTRIES).try_collect())
}

/// Reads an object. The outer error is a failure of the storage as a whole.
async fn get(client: Client, name: String, bytes_max: u64) -> object_store::Result<Fetched> {
    match client.store().get(&client.key(&name)?).await {
        Ok(found) if found.meta.size > bytes_max => Ok(Err(corrupt("object is too large"))),
        Ok(found) => Ok(Ok(Some(found.bytes().await?))),
        Err(object_store::Error::NotFound { .. }) => Ok(Ok(None)),
        Err(error) if classify(&error).kind() == REJECTED => Ok(Err(classify(&error))),
        Err(error) => Err(error),
    }
}

fn decode(fetched: Fetched) -> Entry {
    fetched?.map(|bytes| sealed_json::decode(&bytes).map_err(corrupt)).transpose()
}
