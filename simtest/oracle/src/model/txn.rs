//! Validates and executes transactions, in these steps:
//! 1. Validate the request, and reject duplicate keys.
//! 2. Evaluate all compares, including nested ones, against the state before the transaction.
//! 3. Check the preconditions of the chosen operations.
//! 4. Execute the operations, each of which sees the writes before it.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::model::draft::Draft;
use crate::model::{check_put, range, refuse};
use crate::op::{Compare, Delete, KeyValue, OpAnswer, Operand, Refusal, Txn, TxnAnswer, TxnOp};

/// Maximum number of compares, or of operations in a branch. Nested transactions share their parent's limit.
pub const OPERATIONS_MAX: usize = 128;

/// Executes `txn`, writing to `draft`.
pub(crate) fn run(draft: &mut Draft<'_>, txn: &Txn) -> Result<TxnAnswer, Refusal> {
    check(txn, OPERATIONS_MAX)?;
    check_intervals(&txn.success)?;
    check_intervals(&txn.failure)?;
    let way = choose(draft, txn)?;
    admit(draft, &way)?;
    let mut answer = execute(draft, &way)?;
    answer.revision = draft.revision();
    Ok(answer)
}

/// Validates a transaction without reading the store. `budget` is how many operations it may have.
fn check(txn: &Txn, budget: usize) -> Result<(), Refusal> {
    let most = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let Some(left) = budget.checked_sub(most) else { return Err(refuse::too_many_operations()) };
    if txn.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(refuse::empty_key());
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            TxnOp::Range(range) => range::check(range)?,
            TxnOp::Put(put) => check_put(put)?,
            TxnOp::Delete(delete) if delete.key.is_empty() => return Err(refuse::empty_key()),
            TxnOp::Delete(_) => {}
            TxnOp::Txn(inner) => check(inner, left)?,
            TxnOp::Nothing => return Err(refuse::key_not_found()),
        }
    }
    Ok(())
}

/// Rejects a branch that puts a key twice, or puts one that it deletes at the same level or above. Both
/// branches of a nested transaction may put the same key, since only one runs. Returns the keys put and the
/// ranges deleted.
fn check_intervals(operations: &[TxnOp]) -> Result<(BTreeSet<Bytes>, Vec<Delete>), Refusal> {
    let mut deletes: Vec<Delete> = operations
        .iter()
        .filter_map(|operation| match operation {
            TxnOp::Delete(delete) => Some(delete.clone()),
            _ => None,
        })
        .collect();
    let mut puts = BTreeSet::new();
    let deleted = |deletes: &[Delete], key: &Bytes| {
        // etcd's check does not treat a zero byte as an open-ended range.
        let covers = |delete: &Delete| match &delete.range_end[..] {
            [0] => false,
            _ => range::contains(&delete.key, &delete.range_end, key),
        };
        deletes.iter().any(covers)
    };
    for operation in operations {
        let TxnOp::Txn(inner) = operation else { continue };
        let (puts_then, deletes_then) = check_intervals(&inner.success)?;
        let (puts_else, deletes_else) = check_intervals(&inner.failure)?;
        let inside: BTreeSet<Bytes> = puts_then.union(&puts_else).cloned().collect();
        if inside.iter().any(|key| puts.contains(key) || deleted(&deletes, key)) {
            return Err(refuse::duplicate_key());
        }
        puts.extend(inside);
        deletes.extend(deletes_then);
        deletes.extend(deletes_else);
    }
    for operation in operations {
        let TxnOp::Put(put) = operation else { continue };
        if puts.contains(&put.key) || deleted(&deletes, &put.key) {
            return Err(refuse::duplicate_key());
        }
        puts.insert(put.key.clone());
    }
    Ok((puts, deletes))
}

/// The branch that a transaction takes, with the branches of those inside it.
struct Way<'a> {
    succeeded: bool,
    operations: Vec<Step<'a>>,
}

enum Step<'a> {
    Do(&'a TxnOp),
    Inner(Way<'a>),
}

fn choose<'a>(draft: &Draft<'_>, txn: &'a Txn) -> Result<Way<'a>, Refusal> {
    let mut succeeded = true;
    for compare in &txn.compare {
        succeeded = succeeded
            && match compare.since() {
                Some(since) => !draft.has_changed(&compare.key, &compare.range_end, since)?,
                None => holds(draft, compare),
            };
    }
    let branch = if succeeded { &txn.success } else { &txn.failure };
    let step = |operation: &'a TxnOp| match operation {
        TxnOp::Txn(inner) => choose(draft, inner).map(Step::Inner),
        other => Ok(Step::Do(other)),
    };
    Ok(Way { succeeded, operations: branch.iter().map(step).collect::<Result<_, _>>()? })
}

/// Whether every key in the range satisfies the compare. An empty range compares as one key with all fields
/// zero, except that a value compare fails.
fn holds(draft: &Draft<'_>, compare: &Compare) -> bool {
    let pairs = draft.pairs(&compare.key, &compare.range_end, draft.revision());
    if pairs.is_empty() {
        return compare.target != VALUE && satisfies(compare, &KeyValue::default());
    }
    pairs.iter().all(|pair| satisfies(compare, pair))
}

const VERSION: i32 = 0;
const CREATE: i32 = 1;
const MOD: i32 = 2;
const VALUE: i32 = 3;
const LEASE: i32 = 4;

fn satisfies(compare: &Compare, pair: &KeyValue) -> bool {
    let operand = compare.operand.as_ref();
    let order = match compare.target {
        VERSION => pair.version.cmp(&match operand {
            Some(Operand::Version(version)) => *version,
            _ => 0,
        }),
        CREATE => pair.create_revision.cmp(&match operand {
            Some(Operand::CreateRevision(revision)) => *revision,
            _ => 0,
        }),
        MOD => pair.mod_revision.cmp(&match operand {
            Some(Operand::ModRevision(revision)) => *revision,
            _ => 0,
        }),
        VALUE => pair.value[..].cmp(match operand {
            Some(Operand::Value(value)) => value,
            _ => &[],
        }),
        LEASE => pair.lease.cmp(&match operand {
            Some(Operand::Lease(lease)) => *lease,
            _ => 0,
        }),
        // An unknown target compares as equal.
        _ => std::cmp::Ordering::Equal,
    };
    match compare.result {
        0 => order.is_eq(),
        1 => order.is_gt(),
        2 => order.is_lt(),
        3 => order.is_ne(),
        _ => true,
    }
}

/// Checks each chosen operation, in order, against the state before the transaction.
fn admit(draft: &Draft<'_>, way: &Way<'_>) -> Result<(), Refusal> {
    for step in &way.operations {
        match step {
            Step::Do(TxnOp::Range(range)) => draft.admit_range(range)?,
            Step::Do(TxnOp::Put(put)) => draft.admit_put(put)?,
            Step::Do(_) => {}
            Step::Inner(inner) => admit(draft, inner)?,
        }
    }
    Ok(())
}

fn execute(draft: &mut Draft<'_>, way: &Way<'_>) -> Result<TxnAnswer, Refusal> {
    let mut responses = Vec::with_capacity(way.operations.len());
    for step in &way.operations {
        responses.push(match step {
            Step::Do(TxnOp::Range(range)) => OpAnswer::Range(draft.range(range)?),
            Step::Do(TxnOp::Put(put)) => OpAnswer::Put(draft.put(put)),
            Step::Do(TxnOp::Delete(delete)) => OpAnswer::Delete(draft.delete(delete)),
            Step::Do(TxnOp::Txn(_) | TxnOp::Nothing) => OpAnswer::Nothing,
            Step::Inner(inner) => OpAnswer::Txn(execute(draft, inner)?),
        });
    }
    Ok(TxnAnswer { revision: 0, succeeded: way.succeeded, responses })
}
