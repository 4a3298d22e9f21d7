//! A deletion that is too large for one batch: of the keys of a range, or of those that a lease holds.
//!
//! It goes in parts. Each is a batch of its own, proposed when the one before it is applied, and batches of others go
//! between them, with lower revisions. Nobody sees the parts before the end makes them one transaction (see
//! [`crate::state`]). If leadership is lost before, they come to nothing.
//!
//! WHO WAITS. What the deletion reads and writes must be at its end as it was when it began. So whoever would change a key
//! that it is about waits for its end, and so does every lease that is to end, and another large deletion. Reads do not:
//! they see what was there before. While the end itself is on its way nothing is evaluated at all.
//!
//! A transaction is one too if all that it does is to delete a range; the keys that it compared wait as well.
//!
//! Other groups have locked what is theirs of it before it begins (see [`super::across`]); its end ends their locks.

use bytes::Bytes;
use engine::batch::{Change, Op};
use engine::{Direction, KeyRange, Space};

use super::HomeEvaluator;
use super::fetches::{Arrival, Rows, Supply};
use crate::eval::{Allowance, EngineView, Layered, Row, Touched, View, after, key_range, lone_deletion};
use crate::leader::terms::{BATCH_BYTES, Evaluator};
use crate::remote::Page;
use crate::state::{Note, attachments};
use crate::types::request::{AlarmKind, DeleteRangeAnswer, TxnAnswer, TxnOpAnswer};
use crate::types::sets::SentRow;
use crate::types::{Command, Error, Reply, Response, Result, Write};
use std::collections::VecDeque;
use std::sync::Arc;

/// Which keys are deleted.
#[derive(Debug, Clone)]
pub(super) enum Keys {
    Range {
        keys: KeyRange,
        prev_kv: bool,
        /// The transaction around it.
        txn: Option<Around>,
    },
    OfLease(i64),
}

/// The transaction that a deletion is all of.
#[derive(Debug, Clone)]
pub(super) struct Around {
    succeeded: bool,
    /// What it looked at.
    keys: Vec<KeyRange>,
}

impl Around {
    fn answer(self, deleted: DeleteRangeAnswer, revision: i64) -> TxnOpAnswer {
        let answers = vec![TxnOpAnswer::DeleteRange(deleted)];
        TxnOpAnswer::Txn(TxnAnswer { succeeded: self.succeeded, answers, revisions: vec![revision] })
    }
}

/// See the module's text.
pub(super) struct LargeDeletion {
    keys: Keys,
    /// Where the keys, or their attachments, are that no part has yet.
    rest: KeyRange,
    answer: DeleteRangeAnswer,
    /// For the previous values in the response.
    allowance: Allowance,
    reply: Option<Reply>,
    /// The first key in its parts and the last.
    bounds: (Bytes, Bytes),
    /// Number of the batch with its last part.
    seq: u64,
    /// The transaction over several groups that it is, if it is one.
    across: Option<u64>,
    /// With several replica sets, the keys come from their holders instead of this member's index.
    fetched: Option<FetchedKeys>,
}

/// The keys of the next parts.
#[derive(Default)]
struct FetchedKeys {
    rows: VecDeque<SentRow>,
    /// No further rows follow.
    is_complete: bool,
    is_awaited: bool,
    failure: Option<Error>,
}

impl LargeDeletion {
    pub(super) fn new(
        keys: Keys,
        reply: Option<Reply>,
        across: Option<u64>,
        response_bytes_max: usize,
    ) -> Self {
        let rest = match &keys {
            Keys::Range { keys, .. } => keys.clone(),
            Keys::OfLease(id) => attachments(*id),
        };
        let (answer, bounds) = Default::default();
        let allowance = Allowance::new(response_bytes_max);
        LargeDeletion { keys, rest, answer, allowance, reply, bounds, seq: 0, across, fetched: None }
    }

    /// Takes its keys from where its transaction got them.
    pub(super) fn with(self, supply: &Supply) -> Self {
        let row = |key: &Bytes| SentRow { key: key.clone(), ..SentRow::default() };
        let fetched = match supply {
            Supply::View(_) => Some(FetchedKeys::default()),
            Supply::Attached(keys) => Some(FetchedKeys {
                rows: keys.iter().map(row).collect(),
                is_complete: true,
                ..FetchedKeys::default()
            }),
            _ => None,
        };
        LargeDeletion { fetched, ..self }
    }

    /// Takes the next page of its range.
    pub(super) fn supply(&mut self, page: Result<Rows>) {
        let fetched = self.fetched.insert(FetchedKeys::default());
        match page {
            Ok((rows, Some(rest))) => (fetched.rows, self.rest) = (rows.into(), rest),
            Ok((rows, None)) => (fetched.rows, fetched.is_complete) = (rows.into(), true),
            Err(error) => fetched.failure = Some(error),
        }
    }

    /// Whether a change of somebody else must wait.
    pub(super) fn blocks(&self, op: &Op) -> bool {
        match &self.keys {
            Keys::Range { keys, txn, .. } => {
                let compared = txn.iter().flat_map(|txn| &txn.keys);
                std::iter::once(keys).chain(compared).any(|keys| keys.contains(&op.key))
            }
            Keys::OfLease(id) => {
                op.old_lease == *id || matches!(op.change, Change::Put { lease, .. } if lease == *id)
            }
        }
    }

    /// The changes of the next part, `keys_max` at most; none if all parts were taken.
    fn take(&mut self, engine: &engine::Engine, keys_max: usize) -> Result<Vec<Op>> {
        let ops = if self.fetched.is_some() {
            self.take_fetched(keys_max)?
        } else {
            self.take_stored(engine, keys_max)?
        };
        if let (Some(first), Some(last)) = (ops.first(), ops.last()) {
            if self.answer.deleted == 0 {
                self.bounds.0 = first.key.clone();
            }
            self.bounds.1 = last.key.clone();
        }
        self.answer.deleted += ops.len() as i64;
        Ok(ops)
    }

    fn take_fetched(&mut self, keys_max: usize) -> Result<Vec<Op>> {
        let fetched = self.fetched.as_mut().expect("its keys are fetched");
        fetched.failure.take().map_or(Ok(()), Err)?;
        let (mut ops, mut bytes) = (Vec::new(), 0);
        while let Some(row) = fetched.rows.pop_front_if(|_| ops.len() < keys_max && bytes < BATCH_BYTES) {
            bytes += row.key.len();
            let old_lease = if let Keys::OfLease(id) = self.keys { id } else { row.lease };
            ops.push(Op { key: row.key.clone(), old_lease, change: Change::Delete });
            if matches!(self.keys, Keys::Range { prev_kv: true, .. }) {
                self.allowance.charge([row.key.len() + row.value.len()])?;
                self.answer.prev_kvs.push(row.into());
            }
        }
        Ok(ops)
    }

    fn take_stored(&mut self, engine: &engine::Engine, keys_max: usize) -> Result<Vec<Op>> {
        let view = EngineView::latest(engine);
        let space = if matches!(self.keys, Keys::OfLease(_)) { Space::Lease } else { Space::Kv };
        let mut found = Vec::new();
        engine.scan(space, &self.rest, view.revision(), Direction::Forward, keys_max, &mut found)?;
        let (mut ops, mut bytes) = (Vec::with_capacity(found.len()), 0);
        for meta in found {
            if bytes >= BATCH_BYTES {
                break;
            }
            bytes += meta.key.len();
            self.rest.start = after(&meta.key);
            let (key, old_lease) = match self.keys {
                Keys::OfLease(id) => (meta.key.slice(8..), id),
                Keys::Range { prev_kv, .. } => {
                    let (key, lease) = (meta.key.clone(), meta.lease);
                    if prev_kv {
                        let row = Row::from(meta);
                        self.allowance.charge([row.size()])?;
                        self.answer.prev_kvs.push(view.pair(&row)?);
                    }
                    (key, lease)
                }
            };
            ops.push(Op { key, old_lease, change: Change::Delete });
        }
        Ok(ops)
    }
}

impl HomeEvaluator {
    /// What `command` deletes, if that is too much for one batch.
    pub(super) fn large_deletion_of(&self, command: &Command) -> Option<Keys> {
        let engine = &self.io.engine;
        // Whoever cannot be counted cannot be deleted either; evaluating it tells why.
        let (keys, count) = match command {
            Command::Write(write @ (Write::DeleteRange(_) | Write::Txn(_))) => match self.fetches.view() {
                Some(fetched) => counted_deletion(fetched, write)?,
                None => counted_deletion(
                    &Layered::new(&EngineView::latest(engine), &self.overlay, self.revision),
                    write,
                )?,
            },
            Command::LeaseRevoke(id) if self.leases.get(*id).is_some() => {
                let count = match &self.fetches.current {
                    Supply::Attached(keys) => keys.len() as u64,
                    _ => engine.count(Space::Lease, &attachments(*id), engine.revision()).ok()?,
                };
                (Keys::OfLease(*id), count)
            }
            _ => return None,
        };
        let is_refused = self.alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt);
        (count > self.io.config.part_keys as u64 && !is_refused).then_some(keys)
    }

    /// Whether `command` has to wait whatever it comes to.
    pub(super) fn waits_for_large_deletion(&self, command: &Command) -> bool {
        let Some(large) = &self.large else { return false };
        match command {
            Command::LeaseRevoke(_) => true,
            // It would be told that a lease lives on which is ending.
            Command::LeaseRenew(id) => matches!(large.keys, Keys::OfLease(ending) if ending == *id),
            _ => false,
        }
    }

    /// Whether a deletion is under way and its last part is applied.
    pub(super) fn is_part_due(&self) -> bool {
        // What is under way has the highest numbers.
        let applied = self.order.seq - self.in_flight.len() as u64;
        self.large.as_ref().is_some_and(|large| {
            large.seq <= applied && !large.fetched.as_ref().is_some_and(|fetched| fetched.is_awaited)
        })
    }

    /// Proposes the next part, or the end.
    pub(super) async fn next_part(&mut self) -> Result<()> {
        let mut large = self.large.take().expect("it is due");
        if let Some(fetched) = &mut large.fetched
            && fetched.rows.is_empty()
            && !fetched.is_complete
            && fetched.failure.is_none()
        {
            fetched.is_awaited = true;
            let has_values = matches!(large.keys, Keys::Range { prev_kv: true, .. });
            let page = Page { has_values, ..Page::of_keys(self.io.config.part_keys) };
            let (remote, rest) = (Arc::clone(&self.io.remote), large.rest.clone());
            let holder = self.sets.of_group(self.ranges.owner(&rest.start));
            self.fetches.running.spawn(async move {
                let rows = remote.at_newest(|revision| remote.page(&rest, revision, page));
                Arrival::Part(remote.unless_lost(&[holder], rows).await.map(|rows| rows.answer))
            });
            self.large = Some(large);
            return Ok(());
        }
        let ops = match large.take(&self.io.engine, self.io.config.part_keys) {
            Ok(ops) if ops.is_empty() => return self.end_parts(large).await,
            Ok(ops) => ops,
            Err(error) => return self.give_up(large, error).await,
        };
        let mut batch = self.new_batch(ops.iter().map(|op| op.key.len() + 16).sum());
        batch.encoder.note(&Note::Part.encode());
        batch.encoder.txn(&ops);
        self.propose(batch).await?;
        large.seq = self.order.seq;
        self.large = Some(large);
        Ok(())
    }

    async fn end_parts(&mut self, large: LargeDeletion) -> Result<()> {
        let first = self.io.applied.first_part().expect("parts are applied");
        let mut batch = self.new_batch(0);
        if let Some(number) = large.across {
            self.end_across(number, &mut batch);
        }
        self.revision += 1;
        let answer = match large.keys {
            Keys::Range { txn: None, .. } => Response::Op(TxnOpAnswer::DeleteRange(large.answer)),
            Keys::Range { txn: Some(txn), .. } => Response::Op(txn.answer(large.answer, self.revision)),
            Keys::OfLease(id) => {
                self.end_lease(id, &mut batch);
                Response::Done
            }
        };
        self.record(
            &mut batch,
            Ok((answer, true)),
            &[Note::PartsEnd { first, keys: large.bounds }],
            large.reply,
        );
        self.propose(batch).await?;
        // What is evaluated next must see it, and the overlay does not have it.
        self.drain().await?;
        self.start_waiting_across();
        self.retry_blocked().await
    }

    /// The keys cannot be read, or the response is too large. A new fence makes nothing of the parts that there are.
    async fn give_up(&mut self, large: LargeDeletion, error: Error) -> Result<()> {
        self.drain().await?;
        if let Some(number) = large.across {
            // The new fence ends its locks.
            self.end_across(number, &mut self.new_batch(0));
        }
        self.begin(self.order.term).await?;
        self.across.retry_now();
        self.start_waiting_across();
        let mut nothing = self.new_batch(0);
        self.record(&mut nothing, Err(error), &[], large.reply);
        self.retry_blocked().await
    }
}

/// The deletion of a range that is all that `write` does, and the number of its keys.
fn counted_deletion(view: &impl View, write: &Write) -> Option<(Keys, u64)> {
    let (delete, branch) = lone_deletion(view, write).ok()??;
    let keys = key_range(&delete.key, &delete.range_end);
    let count = view.count(&keys, view.revision()).ok()?;
    let around = |succeeded| Around { succeeded, keys: Touched::by(write).keys };
    Some((Keys::Range { keys, prev_kv: delete.prev_kv, txn: branch.map(around) }, count.cast_unsigned()))
}
