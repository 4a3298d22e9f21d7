//! Implements the wait queue of a lock or an election: the keys under `NAME/`, ordered by create revision.
//!
//! Each waiter watches only its predecessor's key, so a deletion wakes one waiter.

use bytes::Bytes;
use raft::request::{
    At, Compare, CompareResult, CompareTarget, DeleteRange, KeyValue, Put, Range, SortOrder, SortTarget, Txn,
    TxnAnswer, TxnOp, TxnOpAnswer,
};
use raft::{Result, Store, WatchCreate};
use tokio::runtime::Handle;

/// The key range that holds the contenders for one lock or election.
#[derive(Debug, Clone)]
pub(super) struct Queue {
    /// The key prefix, `NAME/`.
    pub(super) start: Bytes,
    /// The exclusive end of the key range with the prefix `NAME/`.
    pub(super) end: Bytes,
}

impl Queue {
    pub(super) fn of(name: &[u8]) -> Queue {
        let with = |last: u8| [name, &[last]].concat().into();
        Queue { start: with(b'/'), end: with(b'/' + 1) }
    }

    /// Builds the range request for the head of the queue: the key with the lowest create revision.
    pub(super) fn first(&self) -> Range {
        Range {
            key: self.start.clone(),
            range_end: self.end.clone(),
            limit: 1,
            sort_order: SortOrder::Ascend,
            sort_target: SortTarget::Create,
            ..Range::default()
        }
    }

    /// The queue key for the holder of `lease`: the prefix, then the lease ID in hexadecimal.
    fn key(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let name = format!("{sign}{:x}", lease.unsigned_abs());
        [&self.start[..], name.as_bytes()].concat().into()
    }

    /// Waits until there is no key that was created before `revision`.
    async fn until_first(&self, store: &Store, revision: i64) -> Result<()> {
        let before =
            Range { sort_order: SortOrder::Descend, max_create_revision: revision - 1, ..self.first() };
        loop {
            let At { revision, answer } = store.range(before.clone()).await?;
            let Some(next) = answer.kvs.into_iter().next() else { return Ok(()) };
            until_deleted(store, next.key, revision).await?;
        }
    }
}

/// Waits until a key that existed at `revision` is deleted. Also returns if the history since then was
/// compacted, so the caller must check again.
async fn until_deleted(store: &Store, key: Bytes, revision: i64) -> Result<()> {
    store.check_read(&key, b"")?;
    let mut watch = store.watch_stream();
    watch.create(WatchCreate { key, start_revision: revision + 1, no_put: true, ..WatchCreate::default() });
    loop {
        let answer = watch.next().await?;
        if answer.canceled || !answer.events.is_empty() {
            return Ok(());
        }
    }
}

/// A contender's key in a queue.
#[derive(Debug, Clone)]
pub(super) struct Place {
    pub(super) key: Bytes,
    /// The key's create revision. If the stored key has a different one, it belongs to another contender.
    pub(super) created: i64,
}

impl Place {
    /// Runs `op` if the key's create revision is unchanged. Returns whether `op` ran, and the store's
    /// revision.
    pub(super) async fn while_owned(&self, store: &Store, op: TxnOp) -> Result<At<bool>> {
        let txn = Txn {
            compare: vec![is_created_at(&self.key, self.created)],
            success: vec![op],
            failure: Vec::new(),
        };
        let At { revision, answer } = store.txn(txn).await?;
        Ok(At { revision, answer: answer.succeeded })
    }

    /// Deletes the key.
    pub(super) async fn leave(&self, store: &Store) -> Result<At<bool>> {
        let delete = DeleteRange { key: self.key.clone(), ..DeleteRange::default() };
        self.while_owned(store, TxnOp::DeleteRange(delete)).await
    }
}

fn is_created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        key: key.clone(),
        range_end: Bytes::new(),
        result: CompareResult::Equal,
        target: CompareTarget::Create(revision),
    }
}

/// A client session that has joined the wait queue of a lock or election.
#[derive(Debug)]
pub(super) struct Entrant {
    queue: Queue,
    pub(super) place: Place,
    /// The key's value, which may differ from the requested one if the key already existed.
    pub(super) value: Bytes,
    /// The revision at which the session joined the queue.
    pub(super) revision: i64,
    is_first: bool,
}

impl Entrant {
    /// Adds the session with `lease` to the queue. A session that is already queued keeps its place.
    pub(super) async fn enter(store: &Store, name: &[u8], lease: i64, value: Bytes) -> Result<Entrant> {
        let queue = Queue::of(name);
        let key = queue.key(lease);
        let put = Put { key: key.clone(), value: value.clone(), lease, ..Put::default() };
        let own = Range { key: key.clone(), ..Range::default() };
        let txn = Txn {
            compare: vec![is_created_at(&key, 0)],
            success: vec![TxnOp::Put(put), TxnOp::Range(queue.first())],
            failure: vec![TxnOp::Range(own), TxnOp::Range(queue.first())],
        };
        let At { revision, answer } = store.txn(txn).await?;
        let TxnAnswer { succeeded, answers, .. } = answer;
        let mut found = answers.into_iter().filter_map(|answer| match answer {
            TxnOpAnswer::Range(answer) => answer.kvs.into_iter().next(),
            _ => None,
        });
        let KeyValue { create_revision: created, value, .. } = if succeeded {
            KeyValue { create_revision: revision, value, ..KeyValue::default() }
        } else {
            found.next().expect("a key that is not new is there")
        };
        let is_first = found.next().is_some_and(|first| first.create_revision == created);
        Ok(Entrant { queue, place: Place { key, created }, value, revision, is_first })
    }

    /// Waits until the session is first in the queue. Returns the revision then, or `None` if its key is
    /// gone, as after lease expiry. Dropping the future deletes the key.
    pub(super) async fn until_first(&self, store: &Store) -> Result<Option<i64>> {
        if self.is_first {
            return Ok(Some(self.revision));
        }
        let mut waiting = Waiting { store, place: &self.place, is_over: false };
        self.queue.until_first(store, self.place.created).await?;
        let own = Range { key: self.place.key.clone(), ..Range::default() };
        let At { revision, answer } = store.range(own).await?;
        waiting.is_over = true;
        let is_there = answer.kvs.first().is_some_and(|own| own.create_revision == self.place.created);
        Ok(is_there.then_some(revision))
    }
}

/// A guard that deletes a waiter's key if it is dropped before the wait completes.
struct Waiting<'a> {
    store: &'a Store,
    place: &'a Place,
    is_over: bool,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        // Without a runtime the member is shutting down; the key is deleted when its lease expires.
        if !self.is_over
            && let Ok(runtime) = Handle::try_current()
        {
            let (store, place) = (self.store.clone(), self.place.clone());
            runtime.spawn(async move {
                if let Err(error) = place.leave(&store).await {
                    tracing::info!(%error, "failed to delete the key of a canceled waiter; it remains until its lease expires");
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_named_after_leases_as_go_prints_them() {
        let queue = Queue::of(b"a");
        assert_eq!((&queue.start[..], &queue.end[..]), (&b"a/"[..], &b"a0"[..]));
        for (lease, want) in [
            (0x7b, "a/7b"),
            (-0x7b, "a/-7b"),
            (i64::MAX, "a/7fffffffffffffff"),
            (i64::MIN, "a/-8000000000000000"),
        ] {
            assert_eq!(queue.key(lease), want);
        }
    }
}
