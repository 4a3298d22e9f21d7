//! Implements the store's side of etcd's KV service: ranges, puts, deletions, transactions and compaction.

use std::sync::Arc;
use std::time::Duration;

use engine::{Engine, Space};

use super::Store;
use crate::admission::{Pacer, Profile};
use crate::eval::{
    Allowance, EngineView, View, check_delete_range, check_put, check_range, check_range_stream, check_txn,
    comes_in_pieces, evaluate_read_only, key_range, range, read_revision, rows_to_read,
};
use crate::read::{RangePieces, RangeRead};
use crate::replica::ReadKind;
use crate::types::request::{
    At, Compare, DeleteRange, DeleteRangeAnswer, Put, PutAnswer, Range, RangeAnswer, Txn, TxnAnswer, TxnOp,
    TxnOpAnswer,
};
use crate::types::{Budget, Command, Counters, Error, Response, Result, Write};

/// A read of more rows than this delays other requests noticeably.
pub(super) const LONG_ROWS: usize = 256;

impl Store {
    /// Reads keys. Reads the disk for values that are not recent.
    ///
    /// # Errors
    /// [`Error::EmptyKey`], [`Error::FutureRevision`], [`Error::Compacted`], [`Error::ResponseTooLarge`], and if leadership cannot be
    /// confirmed [`Error::NoLeader`].
    pub async fn range(&self, request: Range) -> Result<At<RangeAnswer>> {
        check_range(&request)?;
        let pacer = self.admit_read(&Profile::of_range(&request))?;
        self.before_read(request.serializable).await?;
        Counters::add(&self.parts.counters.ranges, 1);
        let own = |store: &Store, request: &Range, view: &EngineView<'_>| {
            store.check_read(&request.key, &request.range_end)?;
            let mut allowance = Allowance::new(store.parts.remote.response_bytes_max);
            range(view, request, view.engine().compacted(), &mut allowance)
        };
        if let Some(response) = self.read_own(pacer.as_ref(), &request, own).await.map_err(oversized)? {
            return Ok(response);
        }
        let check = || self.check_read(&request.key, &request.range_end);
        let allowance = || Allowance::new(self.parts.remote.response_bytes_max);
        let read =
            |view: &_, compacted| check().and_then(|()| range(view, &request, compacted, &mut allowance()));
        // Boxed, so that the future of a read on the fast path stays small.
        Box::pin(self.shard.remote.evaluate(read)).await.map_err(oversized)
    }

    /// Opens a range that may be too large for one response.
    ///
    /// # Errors
    /// As [`Store::range`].
    pub async fn range_read(&self, request: Range) -> Result<At<RangeRead>> {
        if !comes_in_pieces(&request) {
            let At { revision, answer } = self.range(request).await?;
            return Ok(At { revision, answer: RangeRead::Whole(answer) });
        }
        check_range(&request)?;
        let pacer = self.admit_read(&Profile::of_range(&request))?.expect("only a list comes in pieces");
        self.before_read(request.serializable).await?;
        Counters::add(&self.parts.counters.ranges, 1);
        let (engine, remote) = (&self.parts.engine, &self.shard.remote);
        let keys = key_range(&request.key, &request.range_end);
        let revision_of = |newest| self.list_revision(&request, newest);
        let own = |store: &Store, request: &Range, view: &EngineView<'_>| {
            let revision = store.list_revision(request, view.revision())?;
            Ok((revision, view.count(&key_range(&request.key, &request.range_end), revision)?))
        };
        let (newest, revision, count) = match self.read_own(Some(&pacer), &request, own).await? {
            Some(At { revision: newest, answer: (revision, count) }) => (newest, revision, count),
            None if request.revision > 0 => {
                let newest = engine.revision();
                let revision = revision_of(newest)?;
                (newest, revision, remote.count(&keys, revision).await?)
            }
            None => {
                let count = |newest| {
                    let (revision, keys) = (revision_of(newest), &keys);
                    async move { remote.count(keys, revision?).await }
                };
                let At { revision, answer } = Box::pin(remote.at_newest(count)).await?;
                (revision, revision, answer)
            }
        };
        let pieces = RangePieces::new(
            Arc::clone(remote),
            Arc::clone(self.answers()),
            pacer,
            &request,
            revision,
            count,
        );
        Ok(At { revision: newest, answer: RangeRead::Pieces(Box::new(pieces)) })
    }

    /// Opens a range like [`Store::range_read`], but accepts only the requests that etcd's `RangeStream` does.
    ///
    /// # Errors
    /// As [`Store::range`]; [`Error::StreamSortOrder`] for any order but key order; [`Error::StreamRevisionFilters`]
    /// for a request with revision filters.
    pub async fn range_stream(&self, request: Range) -> Result<At<RangeRead>> {
        check_range_stream(&request)?;
        self.range_read(request).await
    }

    /// Whether `range` is a long read that needs all its rows in memory at once. Costs a key count. A caller that also serves other
    /// requests should run such a read on another thread.
    #[must_use]
    pub fn is_long(&self, range: &Range) -> bool {
        !comes_in_pieces(range) && rows_read(&self.parts.engine, range) > LONG_ROWS
    }

    /// Whether a read-only transaction reads so many rows that it should run on another thread; see [`Store::is_long`]. Always `false` for
    /// a transaction that writes.
    #[must_use]
    pub fn is_long_txn(&self, txn: &Txn) -> bool {
        txn.is_read_only()
            && reads_of(txn).map(|range| rows_read(&self.parts.engine, &range)).sum::<usize>() > LONG_ROWS
    }

    /// As [`Store::is_long_txn`], but also counts the keys in other replica sets. If that fails, or takes more
    /// than a heartbeat interval, the transaction is taken to be long.
    pub async fn is_long_txn_in_cluster(&self, txn: &Txn) -> bool {
        if self.is_long_txn(txn) {
            return true;
        }
        if !txn.is_read_only() || self.parts.applied.division().is_some() || self.check_txn_read(txn).is_err()
        {
            return false;
        }
        let mut ranges = Vec::from_iter(reads_of(txn));
        ranges.retain(|range| !range.range_end.is_empty() && !range.count_only);
        if ranges.iter().map(rows_to_read).fold(0, usize::saturating_add) <= LONG_ROWS {
            return false;
        }
        let counting = async {
            let mut rows = 0;
            for range in ranges {
                let keys = key_range(&range.key, &range.range_end);
                let count = self.shard.remote.count(&keys, self.parts.engine.revision()).await.ok()?;
                rows += usize::try_from(count).ok()?.min(rows_to_read(&range));
            }
            Some(rows)
        };
        let time = Duration::from_millis(self.parts.config.heartbeat_ms);
        // Boxed, so that the future of an ordinary transaction stays small.
        let rows = Box::pin(tokio::time::timeout(time, counting)).await;
        rows.ok().flatten().is_none_or(|rows| rows > LONG_ROWS)
    }

    /// The memory budget for responses that clients are slow to read.
    #[must_use]
    pub fn answers(&self) -> &Arc<Budget> {
        &self.parts.config.answers
    }

    /// Checks that a request is well-formed, independently of the state. Every method does this itself; call it before rejecting a request
    /// for another reason, so that validation errors take precedence.
    ///
    /// # Errors
    /// The validation errors of [`Error`], which do not depend on the state.
    pub fn check(&self, request: &TxnOp) -> Result<()> {
        match request {
            TxnOp::Range(range) => check_range(range),
            TxnOp::Put(put) => check_put(put),
            TxnOp::DeleteRange(delete) => check_delete_range(delete),
            TxnOp::Txn(txn) => check_txn(txn, self.parts.config.max_txn_ops),
            TxnOp::Unknown => Err(Error::KeyNotFound),
        }
    }

    /// Writes a key.
    ///
    /// # Errors
    /// Those of [`Error`] about keys, leases and space; [`Error::LeaderChanged`] if the outcome is
    /// unknown.
    pub async fn put(&self, put: Put) -> Result<At<PutAnswer>> {
        check_put(&put)?;
        self.write(
            Write::Put(put),
            |answer| if let TxnOpAnswer::Put(answer) = answer { Some(answer) } else { None },
        )
        .await
    }

    /// Deletes keys.
    ///
    /// # Errors
    /// [`Error::EmptyKey`], [`Error::ResponseTooLarge`]; [`Error::LeaderChanged`] if the outcome is unknown.
    pub async fn delete_range(&self, delete: DeleteRange) -> Result<At<DeleteRangeAnswer>> {
        check_delete_range(&delete)?;
        let wanted = |answer| if let TxnOpAnswer::DeleteRange(answer) = answer { Some(answer) } else { None };
        self.write(Write::DeleteRange(delete), wanted).await.map_err(oversized)
    }

    /// Runs a transaction.
    ///
    /// # Errors
    /// Any of [`Error`].
    pub async fn txn(&self, txn: Txn) -> Result<At<TxnAnswer>> {
        check_txn(&txn, self.parts.config.max_txn_ops)?;
        Counters::add(&self.parts.counters.txns, 1);
        let wanted = |answer| if let TxnOpAnswer::Txn(answer) = answer { Some(answer) } else { None };
        if !txn.is_read_only() {
            return self.write(Write::Txn(txn), wanted).await;
        }
        let pacer = self.admit_read(&Profile::of_txn(&txn))?;
        self.before_read(txn.is_serializable()).await?;
        let own = |store: &Store, txn: &Txn, view: &EngineView<'_>| {
            store.check_txn_read(txn)?;
            // Not the engine's compaction revision, which is also 0 if there was no compaction. The engine reports a
            // later compaction itself.
            let compacted = store.parts.applied.compacted().min(view.revision());
            evaluate_read_only(view, txn, compacted, store.parts.remote.response_bytes_max)
        };
        if let Some(response) = self.read_own(pacer.as_ref(), &txn, own).await.map_err(oversized)? {
            return Ok(response);
        }
        let (check, bytes_max) = (|| self.check_txn_read(&txn), self.parts.remote.response_bytes_max);
        let read =
            |view: &_, compacted| check().and_then(|()| evaluate_read_only(view, &txn, compacted, bytes_max));
        Box::pin(self.shard.remote.evaluate(read)).await.map_err(oversized)
    }

    /// Compacts the history before `revision`. Once this returns, reads below it fail.
    ///
    /// # Errors
    /// [`Error::Compacted`] if `revision` is already compacted; [`Error::FutureRevision`].
    pub async fn compact(&self, revision: i64) -> Result<At<()>> {
        self.check_root()?;
        let At { revision, .. } = self.submit(Command::Compact(revision)).await?;
        Ok(At { revision, answer: () })
    }

    /// Confirms that this member's applied state is the newest; returns its revision.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if no quorum confirms it.
    pub async fn linearizable_barrier(&self) -> Result<i64> {
        self.confirm().await?;
        Ok(self.parts.engine.revision())
    }

    /// Admits a read. Returns its pacer, or `None` for a point read.
    fn admit_read(&self, profile: &Profile<'_>) -> Result<Option<Pacer>> {
        self.parts.gate.admit_read(profile, self.sender(), &self.shard.lanes)
    }

    /// Evaluates a read in one step at the newest revision; `None` if other replica sets have keys too. With a pacer, it waits for its turn.
    /// If it needs the disk, a reader thread evaluates it.
    async fn read_own<R: Clone + Send + Sync + 'static, T: Send + 'static>(
        &self,
        pacer: Option<&Pacer>,
        request: &R,
        read: impl Fn(&Store, &R, &EngineView<'_>) -> Result<T> + Send + 'static,
    ) -> Result<Option<At<T>>> {
        let own = move |store: &Store, request: &R| {
            let newest = || read_newest(&store.parts.engine, |view| read(store, request, view));
            store.parts.applied.read_undivided(newest).transpose()
        };
        let disk = &self.parts.remote.disk;
        // Boxed, so that the future of a cached get stays small.
        let Some(pacer) = pacer else {
            let miss = match disk.attempt(ReadKind::Get, None, || own(self, request)) {
                Ok(response) => return response,
                Err(miss) => miss,
            };
            let (store, request) = (self.clone(), request.clone());
            return Box::pin(miss.run(move || own(&store, &request))).await;
        };
        let turn = pacer.turn().await;
        let (store, request) = (self.clone(), request.clone());
        Box::pin(disk.step(turn, move || own(&store, &request))).await
    }

    /// Checks the caller's permission for a list, and returns the revision to read at.
    fn list_revision(&self, request: &Range, newest: i64) -> Result<i64> {
        self.check_read(&request.key, &request.range_end)?;
        read_revision(request.revision, newest, self.parts.engine.compacted())
    }

    /// Waits until the applied state is new enough for a read.
    async fn before_read(&self, is_serializable: bool) -> Result<()> {
        if is_serializable { self.check_complete() } else { self.confirm().await }
    }

    async fn write<T>(&self, write: Write, wanted: impl Fn(TxnOpAnswer) -> Option<T>) -> Result<At<T>> {
        let At { revision, answer } = self.submit(Command::Write(write)).await?;
        let Response::Op(answer) = answer else { unreachable!("a write answers as an operation") };
        let answer = wanted(answer).expect("an operation answers in its own kind");
        Ok(At { revision, answer })
    }
}

/// Maps `TxnTooLarge` to `ResponseTooLarge`. For requests other than write transactions, only the response can be too large.
fn oversized(error: Error) -> Error {
    if error == Error::TxnTooLarge { Error::ResponseTooLarge } else { error }
}

/// Runs `read` at the newest revision, and retries if a compaction overtakes that revision.
pub(super) fn read_newest<T>(
    engine: &Engine,
    mut read: impl FnMut(&EngineView<'_>) -> Result<T>,
) -> Result<At<T>> {
    loop {
        let view = EngineView::latest(engine);
        match read(&view) {
            Err(Error::Compacted) if view.revision() < engine.compacted() => {}
            read => return read.map(|answer| At { revision: view.revision(), answer }),
        }
    }
}

/// The ranges whose rows a read-only transaction may read, for its comparisons or in either branch.
fn reads_of(txn: &Txn) -> impl Iterator<Item = Range> {
    let by_rows = txn.compare.iter().filter(|compare| compare.since().is_none());
    let compared = by_rows.map(|Compare { key, range_end, .. }| Range {
        key: key.clone(),
        range_end: range_end.clone(),
        ..Range::default()
    });
    compared.chain(txn.success.iter().chain(&txn.failure).filter_map(|op| match op {
        TxnOp::Range(range) => Some(range.clone()),
        _ => None,
    }))
}

/// Estimates the number of rows that `range` reads.
fn rows_read(engine: &Engine, range: &Range) -> usize {
    if range.range_end.is_empty() || range.count_only {
        return 1;
    }
    let keys = key_range(&range.key, &range.range_end);
    // If counting fails, so will the read. If it needs the disk, the read is taken to be long.
    let count = engine::cached_only(|| engine.count(Space::Kv, &keys, engine.revision()))
        .map_or(LONG_ROWS as u64 + 1, |count| count.unwrap_or(0));
    usize::try_from(count).unwrap_or(usize::MAX).min(rows_to_read(range))
}
