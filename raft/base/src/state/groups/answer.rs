//! Fills in the revisions of a response that was built before its transaction had one. Two placeholders stand
//! for that revision and the previous one, until a cut in the home log assigns them.

use crate::types::request::{KeyValue, TxnOpAnswer};

/// Placeholder for the revision that a transaction will be assigned.
pub(crate) const OWN: i64 = i64::MAX;
/// Placeholder for the revision just before the one that a transaction will be assigned.
pub const BEFORE: i64 = OWN - 1;

/// Replaces the placeholders in a response, given the assigned `revision`.
pub fn number(answer: &mut TxnOpAnswer, revision: i64) {
    let now = |number: &mut i64| match *number {
        OWN => *number = revision,
        BEFORE => *number = revision - 1,
        _ => {}
    };
    let pair = |pair: &mut KeyValue| {
        now(&mut pair.create_revision);
        now(&mut pair.mod_revision);
    };
    match answer {
        TxnOpAnswer::Range(answer) => answer.kvs.iter_mut().for_each(pair),
        TxnOpAnswer::Put(answer) => answer.prev_kv.iter_mut().for_each(pair),
        TxnOpAnswer::DeleteRange(answer) => answer.prev_kvs.iter_mut().for_each(pair),
        TxnOpAnswer::Txn(answer) => {
            answer.revisions.iter_mut().for_each(now);
            answer.answers.iter_mut().for_each(|answer| number(answer, revision));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::request::{PutAnswer, TxnAnswer};

    #[test]
    fn every_number_gets_its_revision() {
        let pair =
            |create_revision, mod_revision| KeyValue { create_revision, mod_revision, ..KeyValue::default() };
        let put = |kv| TxnOpAnswer::Put(PutAnswer { prev_kv: Some(kv) });
        let txn = |revisions, answers| TxnOpAnswer::Txn(TxnAnswer { succeeded: true, revisions, answers });
        let mut answer =
            txn(vec![BEFORE, OWN], vec![put(pair(3, 5)), txn(vec![OWN], vec![put(pair(3, OWN))])]);
        number(&mut answer, 9);
        assert_eq!(answer, txn(vec![8, 9], vec![put(pair(3, 5)), txn(vec![9], vec![put(pair(3, 9))])]));
    }
}
