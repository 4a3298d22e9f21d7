//! Serves a [`Query`], a read of this replica set's keys, from the local index.
//!
//! It waits until this member has applied the query's revision and epoch (the number of moves between sets),
//! reads, and only then checks whether a later move affects the result. A move appears in the replicated
//! state before it changes the index, so this check cannot miss one.

use std::sync::Arc;
use std::time::Duration;

use engine::{Direction, Engine, KeyMeta, Space};

use super::Remote;
use super::query::{Found, Page, Query, Subject};
use crate::admission::{Pacer, Turn};
use crate::replica::ReadKind;
use crate::state::{attachment_key, attachments};
use crate::types::sets::SentRow;
use crate::types::{Error, Result};

/// Bytes of values after which the response to [`Subject::Keys`] ends.
const KEYS_BYTES: usize = 1024 * 1024;

impl Remote {
    /// Serves a peer's query. `None` if the peer should try another member: this one is behind, or its copy
    /// is corrupt. A member that `lags` does not wait to catch up.
    ///
    /// A page of a client's list waits for its turn at `pacer`. The wait is bounded, since the peer would
    /// otherwise time out and repeat the query at another member.
    pub(crate) async fn serve(
        &self,
        query: Query,
        lags: bool,
        pacer: Option<impl FnOnce() -> Pacer>,
    ) -> Option<Found> {
        tokio::time::timeout(
            if lags { Duration::ZERO } else { self.election / 2 },
            self.applied.until_at(&self.engine, query.revision, query.epoch),
        )
        .await
        .ok()?;
        let turn = match (&query.subject, pacer) {
            (Subject::Rows(..), Some(pacer)) => {
                tokio::time::timeout(self.election / 4, pacer().turn()).await.ok()
            }
            _ => None,
        };
        self.read(query, turn).await.ok()
    }

    /// Executes a query on this member's index. This member must have applied the query's revision and epoch.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub(super) async fn read(
        &self,
        Query { revision, epoch, subject }: Query,
        turn: Option<Turn>,
    ) -> Result<Found> {
        let engine = Arc::clone(&self.engine);
        let kind = if matches!(subject, Subject::Keys(_)) { ReadKind::Get } else { ReadKind::Long };
        let look_up = move || Self::look_up(&engine, revision, &subject);
        let cached = self.disk.attempt(kind, None, &look_up);
        drop(turn);
        let found = match cached {
            Ok(found) => found,
            Err(miss) => miss.run(look_up).await,
        };
        let found = match found {
            Err(Error::Compacted) => return Ok(Found::Compacted),
            found => found?,
        };
        Ok(self.applied.moved_since(revision, epoch).map_or(found, Found::Moved))
    }

    fn look_up(engine: &Engine, revision: i64, subject: &Subject) -> Result<Found> {
        let _pin = engine.pin();
        let mut metas = Vec::new();
        Ok(match subject {
            Subject::Keys(keys) => {
                let (mut rows, mut bytes) = (Vec::new(), 0);
                for key in keys.iter().take(Page::KEYS_MAX) {
                    let row =
                        Self::rows(engine, Vec::from_iter(engine.get(Space::Kv, key, revision)?), true)?
                            .pop();
                    bytes += row.as_ref().map_or(0, SentRow::size);
                    rows.push(row);
                    if bytes >= KEYS_BYTES {
                        break;
                    }
                }
                Found::Keys(rows)
            }
            Subject::Count(keys) => Found::Count(engine.count(Space::Kv, keys, revision)?.cast_signed()),
            Subject::Changed(keys, since) => {
                Found::Changed(engine.has_changed(Space::Kv, keys, *since, revision)?)
            }
            Subject::Rows(keys, page) => {
                let direction = if page.is_descending { Direction::Backward } else { Direction::Forward };
                let keys_max = page.keys_max.clamp(1, Page::KEYS_MAX);
                engine.scan(Space::Kv, keys, revision, direction, keys_max, &mut metas)?;
                let (found, mut bytes, mut sent) = (metas.len(), 0, 0);
                let fit = metas.iter().take_while(|meta| {
                    let has_room = bytes < page.bytes_max.max(1) && sent < Page::BYTES_MAX;
                    let value = meta.value.as_ref().map_or(0, engine::Value::len);
                    bytes += meta.key.len() + value;
                    sent += meta.key.len() + if page.has_values { value } else { 0 };
                    has_room
                });
                metas.truncate(fit.count());
                let may_go_on = found == keys_max || metas.len() < found;
                Found::Rows(Self::rows(engine, metas, page.has_values)?, may_go_on)
            }
            Subject::Attached { lease, from } => {
                let keys = engine::KeyRange { start: attachment_key(*lease, from), ..attachments(*lease) };
                engine.scan(Space::Lease, &keys, revision, Direction::Forward, Page::KEYS_MAX, &mut metas)?;
                let (found, mut bytes) = (metas.len(), 0);
                metas.retain(|meta| {
                    let has_room = bytes < Page::BYTES_MAX;
                    bytes += meta.key.len();
                    has_room
                });
                let may_go_on = found == Page::KEYS_MAX || metas.len() < found;
                Found::Attached(metas.into_iter().map(|meta| meta.key.slice(8..)).collect(), may_go_on)
            }
        })
    }

    fn rows(engine: &Engine, metas: Vec<KeyMeta>, has_values: bool) -> Result<Vec<SentRow>> {
        let stored = metas.iter().filter_map(|meta| meta.value.as_ref());
        let mut values = if has_values { engine.values(stored)? } else { Vec::new() }.into_iter();
        let row = |meta: KeyMeta| SentRow {
            value_bytes: u32::try_from(meta.value.as_ref().map_or(0, engine::Value::len))
                .expect("a value lies in one batch"),
            value: values.next().unwrap_or_default(),
            key: meta.key,
            create: meta.create,
            modified: (meta.modified.main, meta.modified.sub),
            version: meta.version,
            lease: meta.lease,
        };
        Ok(metas.into_iter().map(row).collect())
    }
}
