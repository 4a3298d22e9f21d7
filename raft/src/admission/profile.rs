//! Defines the properties of a request that admission control uses: its method, keys and cost.

use std::slice;

use crate::types::auth::Caller;
use crate::types::policy::{Class, Keys, Method, Policy};
use crate::types::request::{Compare, CompareTarget, Range, Txn, TxnOp, TxnOpAnswer};
use crate::types::{Command, Response, Write};

/// The fixed cost of an operation, or of a key that it deletes or returns, in addition to its bytes. etcd's
/// quota uses the same overhead.
const OPERATION_COST: u64 = 256;

/// The method, keys and cost of a request.
pub(crate) struct Profile<'a> {
    pub(super) method: Method,
    /// Bytes of keys and values, with [`OPERATION_COST`] for each operation.
    pub(crate) cost: u64,
    keys: KeyList<'a>,
}

/// A list of keys that needs no allocation for the most common requests.
enum KeyList<'a> {
    One(Keys<'a>),
    Many(Vec<Keys<'a>>),
}

impl<'a> Profile<'a> {
    pub(crate) fn without_keys(method: Method) -> Self {
        Profile { method, cost: OPERATION_COST, keys: KeyList::Many(Vec::new()) }
    }

    pub(crate) fn of_range(range: &'a Range) -> Self {
        let method = if range.range_end.is_empty() { Method::Get } else { Method::List };
        Profile::single(method, (&range.key, &range.range_end), 0)
    }

    pub(crate) fn of_txn(txn: &'a Txn) -> Self {
        let mut keys = Vec::with_capacity(txn.compare.len() + txn.success.len() + txn.failure.len());
        let value_bytes = collect_keys(txn, &mut keys);
        let method = match txn.is_read_only() {
            false => Method::Write,
            true if keys.iter().all(|(_, range_end)| range_end.is_empty()) => Method::Get,
            true => Method::List,
        };
        let key_bytes: usize = keys.iter().map(|(key, range_end)| key.len() + range_end.len()).sum();
        let operations = (txn.success.len().max(txn.failure.len())).max(1) as u64;
        Profile {
            method,
            cost: (key_bytes + value_bytes) as u64 + operations * OPERATION_COST,
            keys: KeyList::Many(keys),
        }
    }

    pub(crate) fn of_write(write: &'a Write) -> Self {
        match write {
            Write::Put(put) => Profile::single(Method::Write, (&put.key, b""), put.value.len()),
            Write::DeleteRange(delete) => Profile::single(Method::Write, (&delete.key, &delete.range_end), 0),
            Write::Txn(txn) => Profile::of_txn(txn),
        }
    }

    /// The profile of `command`; `None` for administrative commands, which have no class and are never
    /// delayed.
    pub(crate) fn of_command(command: &'a Command) -> Option<Self> {
        match command {
            Command::Write(write) => Some(Profile::of_write(write)),
            Command::LeaseGrant(_) | Command::LeaseRenew(_) | Command::LeaseRevoke(_) => {
                Some(Profile::without_keys(Method::Lease))
            }
            Command::Compact(_) => Some(Profile::without_keys(Method::Compact)),
            _ => None,
        }
    }

    /// The extra cost of the keys that a write deleted or read, which is known only from its response.
    pub(crate) fn cost_of_response(response: &Response) -> u64 {
        fn keys(answer: &TxnOpAnswer) -> u64 {
            match answer {
                TxnOpAnswer::Put(_) => 0,
                TxnOpAnswer::DeleteRange(deleted) => deleted.deleted.cast_unsigned().saturating_sub(1),
                TxnOpAnswer::Range(read) => (read.kvs.len() as u64).saturating_sub(1),
                TxnOpAnswer::Txn(txn) => txn.answers.iter().map(keys).sum(),
            }
        }
        if let Response::Op(answer) = response { keys(answer) * OPERATION_COST } else { 0 }
    }

    /// Whether the request changed something, and so waited for a commit of its own.
    pub(crate) fn is_committed(response: &Response) -> bool {
        fn changes(answer: &TxnOpAnswer) -> bool {
            match answer {
                TxnOpAnswer::Put(_) => true,
                TxnOpAnswer::DeleteRange(deleted) => deleted.deleted > 0,
                TxnOpAnswer::Range(_) => false,
                TxnOpAnswer::Txn(txn) => txn.answers.iter().any(changes),
            }
        }
        if let Response::Op(answer) = response { changes(answer) } else { true }
    }

    pub(super) fn keys(&self) -> &[Keys<'a>] {
        match &self.keys {
            KeyList::One(keys) => slice::from_ref(keys),
            KeyList::Many(keys) => keys,
        }
    }

    pub(super) fn class(&self, policy: &Policy, caller: &Caller) -> Class {
        policy.classify_sized(self.method, self.keys(), user_of(caller), self.cost).0
    }

    fn single(method: Method, keys: Keys<'a>, value_bytes: usize) -> Self {
        Profile {
            method,
            cost: (keys.0.len() + keys.1.len() + value_bytes) as u64 + OPERATION_COST,
            keys: KeyList::One(keys),
        }
    }
}

/// Whether a request is of [`Class::System`].
pub(crate) fn is_first_class(policy: &Policy, profile: &Profile<'_>, caller: &Caller) -> bool {
    profile.class(policy, caller) == Class::System
}

pub(super) fn user_of(caller: &Caller) -> Option<&str> {
    if let Caller::User { name, .. } = caller { Some(name) } else { None }
}

/// Appends to `keys` the keys of the compares and both branches of `txn`, including nested transactions.
/// Returns the total bytes of their values, since the request holds them all in memory.
fn collect_keys<'a>(txn: &'a Txn, keys: &mut Vec<Keys<'a>>) -> usize {
    keys.extend(txn.compare.iter().map(|compare| (&compare.key[..], &compare.range_end[..])));
    let compared = |compare: &Compare| match &compare.target {
        CompareTarget::Value(value) => value.len(),
        _ => 0,
    };
    let mut value_bytes = txn.compare.iter().map(compared).sum();
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            TxnOp::Range(range) => keys.push((&range.key, &range.range_end)),
            TxnOp::DeleteRange(delete) => keys.push((&delete.key, &delete.range_end)),
            TxnOp::Put(put) => {
                keys.push((&put.key, b""));
                value_bytes += put.value.len();
            }
            TxnOp::Txn(nested) => value_bytes += collect_keys(nested, keys),
            TxnOp::Unknown => {}
        }
    }
    value_bytes
}
