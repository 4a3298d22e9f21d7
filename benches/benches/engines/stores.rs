//! The four engines behind one interface. Every commit is atomic.

use std::fs::File;
use std::path::Path;

use fjall::Readable as _;
use redb::{ReadableDatabase, ReadableTable};
use serde::{Deserialize, Serialize};

use crate::Result;

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Engine {
    Keelson,
    Fjall,
    Redb,
    Sled,
}

pub(crate) enum Store {
    Keelson(engine::Db),
    /// Only `pop_all` uses a transaction; the other rows use the plain handles within these.
    Fjall(fjall::SingleWriterTxKeyspace, fjall::SingleWriterTxDatabase),
    Redb(redb::Database),
    /// The file is synced separately, because sled's flush calls `sync_file_range`, which leaves the data in
    /// the disk's cache.
    Sled(sled::Db, File),
}

/// What one phase reads from.
pub(crate) enum Reader<'s> {
    Keelson(engine::db::Snapshot),
    Fjall(&'s fjall::Keyspace),
    Redb(Box<redb::ReadOnlyTable<&'static [u8], &'static [u8]>>),
    Sled(&'s sled::Db),
}

const TABLE: redb::TableDefinition<&[u8], &[u8]> = redb::TableDefinition::new("data");

impl Engine {
    pub(crate) const ALL: [Engine; 4] = [Engine::Keelson, Engine::Fjall, Engine::Redb, Engine::Sled];

    /// The engine's name, with the version that Cargo.toml pins.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Engine::Keelson => "Keelson",
            Engine::Fjall => "fjall 3.1.13",
            Engine::Redb => "redb 5.0.1",
            Engine::Sled => "sled 0.34.7",
        }
    }

    #[allow(clippy::disallowed_methods, reason = "the file is sled's")]
    pub(crate) fn open(self, directory: &Path, cache_bytes: Option<u64>) -> Result<Store> {
        Ok(match self {
            Engine::Keelson => {
                let mut options = engine::DbOptions::default();
                if let Some(bytes) = cache_bytes {
                    options.engine.block_cache_bytes = bytes;
                }
                Store::Keelson(engine::Db::open(directory, options)?)
            }
            Engine::Fjall => {
                let mut builder = fjall::SingleWriterTxDatabase::builder(directory);
                if let Some(bytes) = cache_bytes {
                    builder = builder.cache_size(bytes);
                }
                let db = builder.open()?;
                Store::Fjall(db.keyspace("data", fjall::KeyspaceCreateOptions::default)?, db)
            }
            Engine::Redb => {
                let mut builder = redb::Database::builder();
                if let Some(bytes) = cache_bytes {
                    builder.set_cache_size(bytes.try_into()?);
                }
                Store::Redb(builder.create(directory.join("db"))?)
            }
            Engine::Sled => {
                let mut config = sled::Config::new().path(directory);
                if let Some(bytes) = cache_bytes {
                    config = config.cache_capacity(bytes);
                }
                Store::Sled(config.open()?, File::open(directory.join("db"))?)
            }
        })
    }
}

impl Store {
    /// Commits `pairs` atomically, and syncs them.
    pub(crate) fn commit<'p>(&self, pairs: impl Iterator<Item = (&'p [u8], &'p [u8])>) -> Result<()> {
        match self {
            Store::Keelson(db) => {
                let mut transaction = db.begin();
                pairs.for_each(|(key, value)| transaction.put(key, value));
                transaction.commit()?;
            }
            Store::Fjall(keyspace, db) => {
                let mut batch = db.inner().batch().durability(Some(fjall::PersistMode::SyncData));
                pairs.for_each(|(key, value)| batch.insert(keyspace.inner(), key, value));
                batch.commit()?;
            }
            Store::Redb(db) => {
                let transaction = db.begin_write()?;
                let mut table = transaction.open_table(TABLE)?;
                for (key, value) in pairs {
                    table.insert(key, value)?;
                }
                drop(table);
                transaction.commit()?;
            }
            Store::Sled(db, file) => {
                let pairs: Vec<_> = pairs.collect();
                if let [(key, value)] = pairs[..] {
                    // A batch would take a lock on the whole store.
                    db.insert(key, value)?;
                } else {
                    let mut batch = sled::Batch::default();
                    pairs.into_iter().for_each(|(key, value)| batch.insert(key, value));
                    db.apply_batch(batch)?;
                }
                db.flush()?;
                file.sync_data()?;
            }
        }
        Ok(())
    }

    /// Commits each pair alone without a sync, and then syncs once.
    pub(crate) fn commit_each_unsynced<'p>(
        &self,
        pairs: impl Iterator<Item = (&'p [u8], &'p [u8])>,
    ) -> Result<()> {
        match self {
            Store::Keelson(db) => {
                let db = db.unsynced();
                for (key, value) in pairs {
                    db.put(key, value)?;
                }
                db.sync()?;
            }
            Store::Fjall(keyspace, db) => {
                for (key, value) in pairs {
                    // Like Keelson's, this commit stays in the process. `insert` would add a system call.
                    let mut batch = db.inner().batch().durability(None);
                    batch.insert(keyspace.inner(), key, value);
                    batch.commit()?;
                }
                db.persist(fjall::PersistMode::SyncData)?;
            }
            Store::Redb(db) => {
                for (key, value) in pairs {
                    let mut transaction = db.begin_write()?;
                    transaction.set_durability(redb::Durability::None)?;
                    transaction.open_table(TABLE)?.insert(key, value)?;
                    transaction.commit()?;
                }
                db.begin_write()?.commit()?;
            }
            Store::Sled(db, file) => {
                for (key, value) in pairs {
                    db.insert(key, value)?;
                }
                db.flush()?;
                file.sync_data()?;
            }
        }
        Ok(())
    }

    /// Takes and deletes the first key until none is left, in one commit. Returns the number of keys.
    pub(crate) fn pop_all(&self) -> Result<u64> {
        let mut count = 0;
        match self {
            Store::Keelson(db) => {
                let mut transaction = db.begin();
                while transaction.pop_first(..)?.is_some() {
                    count += 1;
                }
                transaction.commit()?;
            }
            Store::Fjall(keyspace, db) => {
                let mut transaction = db.write_tx().durability(Some(fjall::PersistMode::SyncData));
                while let Some(pair) = transaction.first_key_value(keyspace) {
                    transaction.remove(keyspace, pair.into_inner()?.0);
                    count += 1;
                }
                transaction.commit()?;
            }
            Store::Redb(db) => {
                let transaction = db.begin_write()?;
                let mut table = transaction.open_table(TABLE)?;
                while table.pop_first()?.is_some() {
                    count += 1;
                }
                drop(table);
                transaction.commit()?;
            }
            Store::Sled(db, file) => {
                // sled's transactions cannot scan, so this is not atomic.
                while db.pop_min()?.is_some() {
                    count += 1;
                }
                db.flush()?;
                file.sync_data()?;
            }
        }
        Ok(count)
    }

    pub(crate) fn reader(&self) -> Result<Reader<'_>> {
        Ok(match self {
            Store::Keelson(db) => Reader::Keelson(db.snapshot()),
            Store::Fjall(keyspace, _) => Reader::Fjall(keyspace.inner()),
            Store::Redb(db) => Reader::Redb(Box::new(db.begin_read()?.open_table(TABLE)?)),
            Store::Sled(db, _) => Reader::Sled(db),
        })
    }
}

impl Reader<'_> {
    /// Visits the value of a key that must exist.
    pub(crate) fn get(&self, key: &[u8], visit: impl Fn(&[u8], &[u8])) -> Result<()> {
        const MISSING: &str = "a committed key is missing";
        match self {
            Reader::Keelson(snapshot) => snapshot.get_with(key, |value| visit(key, value))?.ok_or(MISSING)?,
            Reader::Fjall(keyspace) => visit(key, &keyspace.get(key)?.ok_or(MISSING)?),
            Reader::Redb(table) => visit(key, table.get(key)?.ok_or(MISSING)?.value()),
            Reader::Sled(db) => visit(key, &db.get(key)?.ok_or(MISSING)?),
        }
        Ok(())
    }

    /// Visits up to `limit` pairs from `start` on, and returns their number.
    pub(crate) fn scan(&self, start: &[u8], limit: usize, visit: impl Fn(&[u8], &[u8])) -> Result<u64> {
        match self {
            Reader::Keelson(snapshot) => {
                visit_lent(snapshot.range(start..), engine::db::Iter::next_ref, limit, visit)
            }
            Reader::Fjall(keyspace) => {
                visit_all(keyspace.range(start..).take(limit).map(fjall::Guard::into_inner), |key, value| {
                    visit(key, value)
                })
            }
            Reader::Redb(table) => {
                visit_all(table.range(start..)?.take(limit), |key, value| visit(key.value(), value.value()))
            }
            Reader::Sled(db) => visit_all(db.range(start..).take(limit), |key, value| visit(key, value)),
        }
    }

    /// Visits all pairs from the last one down, and returns their number.
    pub(crate) fn scan_backwards(&self, visit: impl Fn(&[u8], &[u8])) -> Result<u64> {
        match self {
            Reader::Keelson(snapshot) => {
                visit_lent(snapshot.range(..), engine::db::Iter::next_back_ref, usize::MAX, visit)
            }
            Reader::Fjall(keyspace) => {
                visit_all(keyspace.iter().rev().map(fjall::Guard::into_inner), |key, value| visit(key, value))
            }
            Reader::Redb(table) => {
                visit_all(table.iter()?.rev(), |key, value| visit(key.value(), value.value()))
            }
            Reader::Sled(db) => visit_all(db.iter().rev(), |key, value| visit(key, value)),
        }
    }
}

fn visit_lent(
    mut rows: engine::db::Iter<'static>,
    next: impl for<'r> Fn(&'r mut engine::db::Iter<'static>) -> Option<engine::Result<(&'r [u8], &'r [u8])>>,
    limit: usize,
    visit: impl Fn(&[u8], &[u8]),
) -> Result<u64> {
    let mut count = 0;
    while count < limit
        && let Some((key, value)) = next(&mut rows).transpose()?
    {
        visit(key, value);
        count += 1;
    }
    Ok(count as u64)
}

fn visit_all<T, E: std::error::Error + Send + Sync + 'static>(
    pairs: impl Iterator<Item = std::result::Result<(T, T), E>>,
    visit: impl Fn(&T, &T),
) -> Result<u64> {
    let mut count = 0;
    for pair in pairs {
        let (key, value) = pair?;
        visit(&key, &value);
        count += 1;
    }
    Ok(count)
}
