//! Put, DeleteRange and Txn on a view: the ops to log, and the answer.
//!
//! A transaction is evaluated in two passes, as in etcd. First all compares, nested ones too, choose the
//! path on the state before it; along that path everything is checked that could refuse it. Then the
//! operations run in order, each seeing the writes before it. Nothing is written anywhere here: an error
//! leaves no trace.

use std::cell::{Cell, RefCell};
use std::cmp::Ordering;

use bytes::Bytes;
use engine::KeyRange;
use engine::batch::{Change, Op};
use engine::compression::Prepared;

use super::allowance::Allowance;
use super::overlay::{Layered, Overlay};
use super::range::{key_range, range};
use super::view::{Row, RowValue, View};
use crate::types::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, DeleteRangeAnswer, Put, PutAnswer, Txn, TxnAnswer,
    TxnOp, TxnOpAnswer,
};
use crate::types::{Error, Result, Write};

/// Keys that a transaction which writes may read and delete by ranges, and bytes of values that it may read: while it is evaluated, nothing
/// else is.
const BOUNDS: (usize, usize) = (100_000, 64 * 1024 * 1024);

/// What a [`Write`] came to.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The effects, in order; empty if nothing changes, and then no revision is taken. They have no checksums:
    /// see [`engine::batch::Encoder::checksummed_txn`].
    pub(crate) ops: Vec<Op>,
    /// The change of each op's key.
    pub(crate) rows: Vec<Changed>,
    /// The stored frames of the values that puts keep (`ignore_value`), in order.
    pub(crate) kept: Vec<Prepared>,
    /// The answer, as one of a transaction's operations would get it.
    pub(crate) answer: TxnOpAnswer,
}

/// A key before and after one operation.
#[derive(Debug)]
pub(crate) struct Changed {
    /// The length of the previous value; `None` if the key did not exist.
    pub(crate) old_value_bytes: Option<usize>,
    /// `None` if the key is deleted.
    pub(crate) row: Option<Row>,
}

/// What evaluation needs to know beside the keys.
pub(crate) struct Context<'a> {
    /// Newest compaction revision.
    pub(crate) compacted: i64,
    /// Whether a lease is there.
    pub(crate) lease_exists: &'a dyn Fn(i64) -> bool,
    /// Whether others wait meanwhile, so that a transaction may not look at very much.
    pub(crate) holds_up: bool,
    /// Original bytes of the rows in a response at most.
    pub(crate) response_bytes_max: usize,
}

/// Evaluates `write` on `view`; what it writes gets the revision after the view's.
///
/// # Errors
/// Those of [`Error`] that depend on state.
pub(crate) fn evaluate(view: &impl View, write: &Write, context: &Context<'_>) -> Result<Outcome> {
    let mut run = Run::new(view, context);
    let answer = match write {
        Write::Put(put) => TxnOpAnswer::Put(run.put(put)?),
        Write::DeleteRange(delete) => TxnOpAnswer::DeleteRange(run.delete_range(delete)?),
        Write::Txn(txn) => return evaluate_txn(view, txn, context),
    };
    Ok(Outcome { ops: run.ops, rows: run.rows, kept: run.kept, answer })
}

fn evaluate_txn(view: &impl View, txn: &Txn, context: &Context<'_>) -> Result<Outcome> {
    let view = &OfTxn::new(view, if context.holds_up { BOUNDS } else { (usize::MAX, usize::MAX) });
    let mut run = Run::new(view, context);
    let path = choose(view, txn)?;
    check_path(view, txn, &path, context)?;
    let answer = TxnOpAnswer::Txn(run.txn(txn, &path)?);
    Ok(Outcome { ops: run.ops, rows: run.rows, kept: run.kept, answer })
}

/// Evaluates a transaction that has no write in it.
///
/// # Errors
/// Those of [`Error`] that depend on state.
pub(crate) fn evaluate_read_only(
    view: &impl View,
    txn: &Txn,
    compacted: i64,
    response_bytes_max: usize,
) -> Result<TxnAnswer> {
    let context = Context { compacted, lease_exists: &|_| false, holds_up: false, response_bytes_max };
    let outcome = evaluate_txn(view, txn, &context)?;
    assert!(outcome.ops.is_empty(), "a read-only transaction wrote");
    let TxnOpAnswer::Txn(answer) = outcome.answer else { unreachable!("a transaction answers as one") };
    Ok(answer)
}

/// The deletion of a range that is all that `write` does, and if it is a transaction, which of its branches that is.
///
/// # Errors
/// Those of the comparisons, which have the same [`BOUNDS`] as in [`evaluate`], and fail there too.
pub(crate) fn lone_deletion<'a>(
    view: &impl View,
    write: &'a Write,
) -> Result<Option<(&'a DeleteRange, Option<bool>)>> {
    fn lone(ops: &[TxnOp]) -> Option<&DeleteRange> {
        if let [TxnOp::DeleteRange(delete)] = ops { of_range(delete) } else { None }
    }
    fn of_range(delete: &DeleteRange) -> Option<&DeleteRange> {
        (!delete.range_end.is_empty()).then_some(delete)
    }
    match write {
        Write::DeleteRange(delete) => Ok(of_range(delete).map(|delete| (delete, None))),
        Write::Txn(txn) if lone(&txn.success).is_some() || lone(&txn.failure).is_some() => {
            let succeeded = choose(&OfTxn::new(view, BOUNDS), txn)?.succeeded;
            Ok(lone(branch(txn, succeeded)).map(|delete| (delete, Some(succeeded))))
        }
        Write::Txn(_) | Write::Put(_) => Ok(None),
    }
}

/// Whether all that `write` does is to delete a range of more than `keys` keys.
pub(crate) fn deletes_many(view: &impl View, write: &Write, keys: usize) -> bool {
    // Whoever cannot be counted cannot be deleted either; evaluating it tells why.
    let Ok(Some((delete, _))) = lone_deletion(view, write) else { return false };
    let count = view.count(&key_range(&delete.key, &delete.range_end), view.revision());
    count.is_ok_and(|count| count.cast_unsigned() > keys as u64)
}

/// Whether `txn` writes nothing on `view`, because its comparison of a single key fails. Only the keys for
/// which `is_known` is true are compared.
pub(crate) fn is_refuted(view: &impl View, txn: &Txn, is_known: impl Fn(&[u8]) -> bool) -> bool {
    let is_cheap = |compare: &&Compare| compare.range_end.is_empty() && compare.since().is_none();
    let fails = |compare: &Compare| is_known(&compare.key) && holds(view, compare) == Ok(false);
    txn.failure.iter().all(|op| matches!(op, TxnOp::Range(_)))
        && txn.compare.iter().filter(is_cheap).any(fails)
}

/// A view for one transaction. It remembers the key last looked up, since most transactions compare one key and then write it; and it
/// ends one that looks at too much.
struct OfTxn<'a, V> {
    view: &'a V,
    /// The key, and what it has at the newest revision.
    last: RefCell<Option<(Vec<u8>, Option<Row>)>>,
    left: Left,
}

impl<'a, V> OfTxn<'a, V> {
    fn new(view: &'a V, (rows, bytes): (usize, usize)) -> Self {
        OfTxn {
            view,
            last: RefCell::default(),
            left: Left { rows: Cell::new(rows), bytes: Cell::new(bytes) },
        }
    }
}

/// What a transaction may still look at.
struct Left {
    /// Rows of ranges.
    rows: Cell<usize>,
    /// Bytes of values.
    bytes: Cell<usize>,
}

/// Takes `count` of what is left.
fn spend(left: &Cell<usize>, count: usize) -> Result<()> {
    left.set(left.get().checked_sub(count).ok_or(Error::TxnTooLarge)?);
    Ok(())
}

impl<V: View> View for OfTxn<'_, V> {
    fn revision(&self) -> i64 {
        self.view.revision()
    }

    fn get(&self, key: &[u8], revision: i64) -> Result<Option<Row>> {
        if revision != self.revision() {
            return self.view.get(key, revision);
        }
        if let Some((last, row)) = &*self.last.borrow()
            && last == key
        {
            return Ok(row.clone());
        }
        let row = self.view.get(key, revision)?;
        *self.last.borrow_mut() = Some((key.to_vec(), row.clone()));
        Ok(row)
    }

    fn rows(&self, range: &KeyRange, revision: i64, limit: usize, out: &mut Vec<Row>) -> Result<()> {
        let before = out.len();
        self.view.rows(range, revision, limit.min(self.left.rows.get().saturating_add(1)), out)?;
        spend(&self.left.rows, out.len() - before)
    }

    fn count(&self, range: &KeyRange, revision: i64) -> Result<i64> {
        self.view.count(range, revision)
    }

    fn has_changed(&self, range: &KeyRange, since: i64) -> Result<bool> {
        self.view.has_changed(range, since)
    }

    fn load(&self, value: &RowValue) -> Result<Bytes> {
        spend(&self.left.bytes, value.len())?;
        self.view.load(value)
    }

    fn load_with_frame(&self, value: &RowValue) -> Result<(Bytes, Option<Prepared>)> {
        spend(&self.left.bytes, value.len())?;
        self.view.load_with_frame(value)
    }

    fn load_all(&self, rows: &[Row]) -> Result<Vec<Bytes>> {
        spend(&self.left.bytes, rows.iter().map(|row| row.value.len()).sum())?;
        self.view.load_all(rows)
    }
}

/// Which branch runs, here and in the nested transactions of that branch.
struct Path {
    succeeded: bool,
    /// One for each nested transaction of the chosen branch, in order.
    nested: Vec<Path>,
}

fn branch(txn: &Txn, succeeded: bool) -> &[TxnOp] {
    if succeeded { &txn.success } else { &txn.failure }
}

fn choose(view: &impl View, txn: &Txn) -> Result<Path> {
    let mut succeeded = true;
    for compare in &txn.compare {
        if !holds(view, compare)? {
            succeeded = false;
            break;
        }
    }
    let nested = branch(txn, succeeded).iter().filter_map(|op| match op {
        TxnOp::Txn(nested) => Some(choose(view, nested)),
        _ => None,
    });
    Ok(Path { succeeded, nested: nested.collect::<Result<_>>()? })
}

fn holds(view: &impl View, compare: &Compare) -> Result<bool> {
    if let Some(since) = compare.since() {
        // A future revision belongs to another history, such as the one before a restore.
        return Ok(compare.required_revision() <= view.revision()
            && !view.has_changed(&key_range(&compare.key, &compare.range_end), since)?);
    }
    let mut rows = Vec::new();
    if compare.range_end.is_empty() {
        rows.extend(view.get(&compare.key, view.revision())?);
    } else {
        let keys = key_range(&compare.key, &compare.range_end);
        view.rows(&keys, view.revision(), usize::MAX, &mut rows)?;
    }
    if rows.is_empty() {
        // An absent key has no value to compare; its numbers are 0.
        return Ok(match &compare.target {
            CompareTarget::Value(_) => false,
            target => relation_holds(compare.result, number_of(None, target)),
        });
    }
    let is_equality = matches!(compare.result, CompareResult::Equal | CompareResult::NotEqual);
    for row in &rows {
        let ordering = match &compare.target {
            // The index has the length, which decides most comparisons without the value.
            CompareTarget::Value(want) if is_equality && row.value.len() != want.len() => {
                row.value.len().cmp(&want.len())
            }
            CompareTarget::Value(want) => view.load(&row.value)?.cmp(want),
            target => number_of(Some(row), target),
        };
        if !relation_holds(compare.result, ordering) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// How the number that `target` speaks of compares with what it wants.
fn number_of(row: Option<&Row>, target: &CompareTarget) -> Ordering {
    let (stored, want) = match target {
        CompareTarget::Version(want) => (row.map(|row| row.version), want),
        CompareTarget::Create(want) => (row.map(|row| row.create), want),
        CompareTarget::Mod(want) => (row.map(|row| row.modified), want),
        CompareTarget::Lease(want) => (row.map(|row| row.lease), want),
        CompareTarget::Value(_) | CompareTarget::Unknown => return Ordering::Equal,
    };
    stored.unwrap_or(0).cmp(want)
}

fn relation_holds(relation: CompareResult, ordering: Ordering) -> bool {
    match relation {
        CompareResult::Equal => ordering.is_eq(),
        CompareResult::NotEqual => ordering.is_ne(),
        CompareResult::Greater => ordering.is_gt(),
        CompareResult::Less => ordering.is_lt(),
        CompareResult::Unknown => true,
    }
}

/// Refuses, before anything is written, what cannot be done along the chosen path.
fn check_path(view: &impl View, txn: &Txn, path: &Path, context: &Context<'_>) -> Result<()> {
    let mut nested = path.nested.iter();
    for op in branch(txn, path.succeeded) {
        match op {
            TxnOp::Range(range) => {
                if range.revision > view.revision() {
                    return Err(Error::FutureRevision);
                }
                // Any revision but 0 is compared as it is, so −1 is refused once there was a compaction.
                if range.revision != 0 && range.revision < context.compacted {
                    return Err(Error::Compacted);
                }
            }
            TxnOp::Put(put) => {
                check_lease(put, context)?;
                if (put.ignore_value || put.ignore_lease) && view.get(&put.key, view.revision())?.is_none() {
                    return Err(Error::KeyNotFound);
                }
            }
            TxnOp::DeleteRange(_) => {}
            TxnOp::Txn(inner) => {
                let path = nested.next().expect("a path for each nested transaction");
                check_path(view, inner, path, context)?;
            }
            TxnOp::Unknown => unreachable!("it was refused"),
        }
    }
    Ok(())
}

fn check_lease(put: &Put, context: &Context<'_>) -> Result<()> {
    let is_there = put.lease == 0 || (context.lease_exists)(put.lease);
    if is_there { Ok(()) } else { Err(Error::LeaseNotFound) }
}

/// A transaction that runs.
struct Run<'a, V> {
    view: &'a V,
    context: &'a Context<'a>,
    /// The first `indexed` of `ops`, for the operations that follow them. Most transactions have only one
    /// operation, and leave it empty.
    own: Overlay,
    indexed: usize,
    ops: Vec<Op>,
    rows: Vec<Changed>,
    kept: Vec<Prepared>,
    allowance: Allowance,
}

impl<'a, V: View> Run<'a, V> {
    fn new(view: &'a V, context: &'a Context<'a>) -> Self {
        let allowance = Allowance::new(context.response_bytes_max);
        let (ops, rows) = (Vec::with_capacity(1), Vec::with_capacity(1));
        Run { view, context, own: Overlay::default(), indexed: 0, ops, rows, kept: Vec::new(), allowance }
    }

    /// The revision of its writes.
    fn own_revision(&self) -> i64 {
        self.view.revision() + 1
    }

    /// The revision that an operation's header shows now.
    fn revision(&self) -> i64 {
        self.view.revision() + i64::from(!self.ops.is_empty())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Row>> {
        Layered::new(self.view, &self.own, self.revision()).get(key, self.revision())
    }

    /// Makes the writes so far visible to the next operation.
    fn index_writes(&mut self) {
        let revision = self.own_revision();
        for (op, Changed { row, .. }) in self.ops[self.indexed..].iter().zip(&self.rows[self.indexed..]) {
            self.own.put(&op.key, revision, row.clone());
        }
        self.indexed = self.ops.len();
    }

    fn record(&mut self, op: Op, old_value_bytes: Option<usize>, row: Option<Row>) {
        self.ops.push(op);
        self.rows.push(Changed { old_value_bytes, row });
    }

    fn put(&mut self, put: &Put) -> Result<PutAnswer> {
        check_lease(put, self.context)?;
        let previous = self.get(&put.key)?;
        if (put.ignore_value || put.ignore_lease) && previous.is_none() {
            return Err(Error::KeyNotFound);
        }
        let old_lease = previous.as_ref().map_or(0, |row| row.lease);
        let lease = if put.ignore_lease { old_lease } else { put.lease };
        let mut answer = PutAnswer::default();
        if let Some(row) = previous.as_ref().filter(|_| put.prev_kv) {
            answer.prev_kv = Some(self.view.pair(row)?);
        }
        let value = match &previous {
            Some(row) if put.ignore_value => {
                let (value, frame) = self.view.load_with_frame(&row.value)?;
                self.kept.extend(frame);
                value
            }
            _ => put.value.clone(),
        };
        let (modified, old_value_bytes) = (self.own_revision(), previous.as_ref().map(|row| row.value.len()));
        let (create, version) = previous.map_or((modified, 1), |row| (row.create, row.version + 1));
        let row = Row {
            key: put.key.clone(),
            create,
            modified,
            version,
            lease,
            value: RowValue::Memory(value.clone()),
        };
        let change = Change::Put {
            create: (create != modified || version != 1).then_some(create),
            version,
            lease,
            value_crc: 0,
            value,
            value_at: 0,
        };
        self.record(Op { key: put.key.clone(), old_lease, change }, old_value_bytes, Some(row));
        Ok(answer)
    }

    fn delete_range(&mut self, delete: &DeleteRange) -> Result<DeleteRangeAnswer> {
        let keys: KeyRange = key_range(&delete.key, &delete.range_end);
        let mut rows = Vec::new();
        let now = self.revision();
        if delete.range_end.is_empty() {
            rows.extend(self.get(&delete.key)?);
        } else {
            Layered::new(self.view, &self.own, now).rows(&keys, now, usize::MAX, &mut rows)?;
        }
        let mut answer = DeleteRangeAnswer { deleted: rows.len() as i64, prev_kvs: Vec::new() };
        if delete.prev_kv {
            self.allowance.charge(rows.iter().map(Row::size))?;
        }
        for row in rows {
            if delete.prev_kv {
                answer.prev_kvs.push(self.view.pair(&row)?);
            }
            let old_value_bytes = Some(row.value.len());
            self.record(
                Op { key: row.key, old_lease: row.lease, change: Change::Delete },
                old_value_bytes,
                None,
            );
        }
        Ok(answer)
    }

    fn txn(&mut self, txn: &Txn, path: &Path) -> Result<TxnAnswer> {
        let mut answer = TxnAnswer { succeeded: path.succeeded, ..TxnAnswer::default() };
        let mut nested = path.nested.iter();
        let ops = branch(txn, path.succeeded);
        answer.answers.reserve_exact(ops.len());
        for op in ops {
            self.index_writes();
            let one = match op {
                TxnOp::Range(request) => {
                    let layered = Layered::new(self.view, &self.own, self.revision());
                    TxnOpAnswer::Range(range(&layered, request, self.context.compacted, &mut self.allowance)?)
                }
                TxnOp::Put(put) => TxnOpAnswer::Put(self.put(put)?),
                TxnOp::DeleteRange(delete) => TxnOpAnswer::DeleteRange(self.delete_range(delete)?),
                TxnOp::Txn(inner) => {
                    let path = nested.next().expect("a path for each nested transaction");
                    TxnOpAnswer::Txn(self.txn(inner, path)?)
                }
                TxnOp::Unknown => unreachable!("it was refused"),
            };
            answer.answers.push(one);
            answer.revisions.push(self.revision());
        }
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eval::{Fetched, Need};

    #[test]
    fn the_comparison_of_a_lone_deletion_fetches_a_bounded_number_of_keys() {
        let (key, range_end) = (Bytes::from("a"), Bytes::from("b"));
        let delete = DeleteRange { key: key.clone(), range_end: range_end.clone(), prev_kv: false };
        let compare =
            vec![Compare { key, range_end, result: CompareResult::Less, target: CompareTarget::Mod(9) }];
        let write =
            Write::Txn(Txn { compare, success: vec![TxnOp::DeleteRange(delete)], failure: Vec::new() });
        let view = Fetched::new(1, 0);
        assert!(!deletes_many(&view, &write, 1));
        let needs = view.take_needs().unwrap().ranges.into_iter().map(|(.., need)| need);
        assert_eq!(Vec::from_iter(needs), [Need::Rows(100_001), Need::Count]);
    }
}
