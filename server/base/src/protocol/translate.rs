//! Converts between protobuf messages and the store's request and response types. Keys and values are moved,
//! not copied.

use bytes::Bytes;
use raft::auth::{Access, Permission};
use raft::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, DeleteRangeAnswer, KeyValue, Member, Put, PutAnswer,
    Range, RangeAnswer, SortOrder, SortTarget, Txn, TxnAnswer, TxnOp, TxnOpAnswer,
};

use crate::protocol::pb::authpb::{self, permission::Type};
use crate::protocol::pb::etcdserverpb::{self as pb, compare, range_request, request_op, response_op};
use crate::protocol::pb::mvccpb;

/// Keelson's own compare target: the revision of the last put or deletion in the range. Only `LESS` is
/// defined for it.
const LAST_CHANGE: i32 = 1000;

#[inline]
pub fn range(request: pb::RangeRequest) -> Range {
    let sort_order = match range_request::SortOrder::try_from(request.sort_order) {
        Ok(range_request::SortOrder::None) => SortOrder::None,
        Ok(range_request::SortOrder::Ascend) => SortOrder::Ascend,
        Ok(range_request::SortOrder::Descend) => SortOrder::Descend,
        Err(_) => SortOrder::Unknown,
    };
    let sort_target = match range_request::SortTarget::try_from(request.sort_target) {
        Ok(range_request::SortTarget::Key) => SortTarget::Key,
        Ok(range_request::SortTarget::Version) => SortTarget::Version,
        Ok(range_request::SortTarget::Create) => SortTarget::Create,
        Ok(range_request::SortTarget::Mod) => SortTarget::Mod,
        Ok(range_request::SortTarget::Value) => SortTarget::Value,
        Err(_) => SortTarget::Unknown,
    };
    Range {
        key: request.key,
        range_end: request.range_end,
        limit: request.limit,
        revision: request.revision,
        sort_order,
        sort_target,
        serializable: request.serializable,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    }
}

#[inline]
pub fn put(request: pb::PutRequest) -> Put {
    let pb::PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
    Put { key, value, lease, prev_kv, ignore_value, ignore_lease }
}

#[inline]
pub fn delete_range(request: pb::DeleteRangeRequest) -> DeleteRange {
    let pb::DeleteRangeRequest { key, range_end, prev_kv } = request;
    DeleteRange { key, range_end, prev_kv }
}

#[inline]
pub fn txn(request: pb::TxnRequest) -> Txn {
    Txn {
        compare: request.compare.into_iter().map(condition).collect(),
        success: request.success.into_iter().map(operation).collect(),
        failure: request.failure.into_iter().map(operation).collect(),
    }
}

fn operation(operation: pb::RequestOp) -> TxnOp {
    match operation.request {
        Some(request_op::Request::RequestRange(request)) => TxnOp::Range(range(request)),
        Some(request_op::Request::RequestPut(request)) => TxnOp::Put(put(request)),
        Some(request_op::Request::RequestDeleteRange(request)) => TxnOp::DeleteRange(delete_range(request)),
        Some(request_op::Request::RequestTxn(request)) => TxnOp::Txn(txn(request)),
        None => TxnOp::Unknown,
    }
}

/// Converts a protobuf comparison. As in etcd, the union's value is used only if it matches the target;
/// otherwise the operand is 0 or empty.
fn condition(condition: pb::Compare) -> Compare {
    use compare::{CompareTarget as Target, TargetUnion as Union};
    let pb::Compare { result, target, key, range_end, target_union } = condition;
    if target == LAST_CHANGE && result == compare::CompareResult::Less as i32 {
        let bound = if let Some(Union::ModRevision(bound)) = target_union { bound } else { 0 };
        return Compare::unchanged_since(key, range_end, bound.saturating_sub(1));
    }
    let target = match (Target::try_from(target), target_union) {
        // All negative numbers compare alike with a version, and the lowest encode
        // `Compare::unchanged_since`.
        (Ok(Target::Version), Some(Union::Version(n))) => CompareTarget::Version(n.max(-1)),
        (Ok(Target::Version), _) => CompareTarget::Version(0),
        (Ok(Target::Create), Some(Union::CreateRevision(n))) => CompareTarget::Create(n),
        (Ok(Target::Create), _) => CompareTarget::Create(0),
        (Ok(Target::Mod), Some(Union::ModRevision(n))) => CompareTarget::Mod(n),
        (Ok(Target::Mod), _) => CompareTarget::Mod(0),
        (Ok(Target::Value), Some(Union::Value(value))) => CompareTarget::Value(value),
        (Ok(Target::Value), _) => CompareTarget::Value(Bytes::new()),
        (Ok(Target::Lease), Some(Union::Lease(n))) => CompareTarget::Lease(n),
        (Ok(Target::Lease), _) => CompareTarget::Lease(0),
        (Err(_), _) => CompareTarget::Unknown,
    };
    let result = match compare::CompareResult::try_from(result) {
        Ok(compare::CompareResult::Equal) => CompareResult::Equal,
        Ok(compare::CompareResult::Greater) => CompareResult::Greater,
        Ok(compare::CompareResult::Less) => CompareResult::Less,
        Ok(compare::CompareResult::NotEqual) => CompareResult::NotEqual,
        Err(_) => CompareResult::Unknown,
    };
    Compare { key, range_end, result, target }
}

#[inline]
pub fn pair(pair: KeyValue) -> mvccpb::KeyValue {
    let KeyValue { key, create_revision, mod_revision, version, value, lease } = pair;
    mvccpb::KeyValue { key, create_revision, mod_revision, version, value, lease }
}

#[inline]
pub(crate) fn pairs(pairs: Vec<KeyValue>) -> Vec<mvccpb::KeyValue> {
    pairs.into_iter().map(pair).collect()
}

type Header = Option<pb::ResponseHeader>;

#[inline]
pub fn range_answer(header: Header, answer: RangeAnswer) -> pb::RangeResponse {
    pb::RangeResponse { header, kvs: pairs(answer.kvs), more: answer.more, count: answer.count }
}

#[inline]
pub fn put_answer(header: Header, answer: PutAnswer) -> pb::PutResponse {
    pb::PutResponse { header, prev_kv: answer.prev_kv.map(pair) }
}

#[inline]
pub fn delete_range_answer(header: Header, answer: DeleteRangeAnswer) -> pb::DeleteRangeResponse {
    pb::DeleteRangeResponse { header, deleted: answer.deleted, prev_kvs: pairs(answer.prev_kvs) }
}

/// Converts a transaction's result to protobuf. The header of an operation's response has only a revision;
/// that of a nested transaction is empty.
pub fn txn_answer(header: Header, answer: TxnAnswer) -> pb::TxnResponse {
    let TxnAnswer { succeeded, answers, revisions } = answer;
    let operation = |(answer, revision)| {
        let header = Some(pb::ResponseHeader { revision, ..pb::ResponseHeader::default() });
        let response = match answer {
            TxnOpAnswer::Range(answer) => response_op::Response::ResponseRange(range_answer(header, answer)),
            TxnOpAnswer::Put(answer) => response_op::Response::ResponsePut(put_answer(header, answer)),
            TxnOpAnswer::DeleteRange(answer) => {
                response_op::Response::ResponseDeleteRange(delete_range_answer(header, answer))
            }
            TxnOpAnswer::Txn(answer) => {
                response_op::Response::ResponseTxn(txn_answer(Some(pb::ResponseHeader::default()), answer))
            }
        };
        pb::ResponseOp { response: Some(response) }
    };
    pb::TxnResponse {
        header,
        succeeded,
        responses: answers.into_iter().zip(revisions).map(operation).collect(),
    }
}

pub fn member(member: Member) -> pb::Member {
    let Member { id, name, peer_urls, client_urls, is_learner } = member;
    pb::Member { id, name, peer_ur_ls: peer_urls, client_ur_ls: client_urls, is_learner }
}

/// Converts a protobuf permission; `None` if its type is unknown. (etcd accepts unknown types, which permit
/// nothing.)
pub fn permission_of(permission: authpb::Permission) -> Option<Permission> {
    let authpb::Permission { perm_type, key, range_end } = permission;
    let access = match Type::try_from(perm_type).ok()? {
        Type::Read => Access::Read,
        Type::Write => Access::Write,
        Type::Readwrite => Access::ReadWrite,
    };
    Some(Permission { access, key, range_end })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_that_no_enum_has_are_kept_as_unknown() {
        for (sort_order, sort_target, want, why) in [
            (0, 0, (SortOrder::None, SortTarget::Key), "the default"),
            (2, 4, (SortOrder::Descend, SortTarget::Value), "the largest of each"),
            (3, 0, (SortOrder::Unknown, SortTarget::Key), "no such order"),
            (0, 5, (SortOrder::None, SortTarget::Unknown), "no such target"),
            (-1, 0, (SortOrder::Unknown, SortTarget::Key), "below zero"),
        ] {
            let got = range(pb::RangeRequest { sort_order, sort_target, ..pb::RangeRequest::default() });
            assert_eq!((got.sort_order, got.sort_target), want, "{sort_order} {sort_target}: {why}");
        }
        let unknown = pb::Compare { result: 9, target: 9, ..pb::Compare::default() };
        assert_eq!(condition(unknown.clone()).result, CompareResult::Unknown);
        assert_eq!(condition(unknown).target, CompareTarget::Unknown);
    }

    #[test]
    fn the_union_counts_only_if_it_is_of_the_targets_kind() {
        use compare::TargetUnion as Union;
        for (target, union, want, why) in [
            (0, Some(Union::Version(3)), CompareTarget::Version(3), "its own kind"),
            (0, Some(Union::ModRevision(3)), CompareTarget::Version(0), "another kind"),
            (3, None, CompareTarget::Value(Bytes::new()), "none"),
            (4, Some(Union::Lease(-1)), CompareTarget::Lease(-1), "below zero"),
        ] {
            let given = pb::Compare { target, target_union: union, ..pb::Compare::default() };
            assert_eq!(condition(given).target, want, "{why}");
        }
    }

    #[test]
    fn only_the_last_change_with_less_means_unchanged() {
        use compare::TargetUnion as Union;
        for (target, result, union, want, why) in [
            (1000, 2, Union::ModRevision(8), Some(7), "below 8"),
            (1000, 2, Union::ModRevision(1), Some(0), "never changed"),
            (1000, 2, Union::ModRevision(i64::MAX), Some(1 << 62), "a probe"),
            (1000, 2, Union::ModRevision(i64::MIN), None, "no revision is that low"),
            (1000, 2, Union::Version(8), None, "another kind"),
            (1000, 0, Union::ModRevision(8), None, "another relation"),
            (0, 2, Union::Version(i64::MIN), None, "an ordinary compare"),
        ] {
            let given = pb::Compare { target, result, target_union: Some(union), ..pb::Compare::default() };
            assert_eq!(condition(given).since(), want, "{why}");
        }
    }

    #[test]
    fn an_operation_without_a_kind_is_kept_as_unknown() {
        let empty = pb::TxnRequest { success: vec![pb::RequestOp { request: None }], ..Default::default() };
        assert_eq!(txn(empty).success, [TxnOp::Unknown]);
    }

    #[test]
    fn only_the_outer_header_says_who_answered() {
        let nested = TxnAnswer { succeeded: true, ..TxnAnswer::default() };
        let answer = TxnAnswer {
            succeeded: true,
            answers: vec![TxnOpAnswer::Put(PutAnswer::default()), TxnOpAnswer::Txn(nested)],
            revisions: vec![7, 7],
        };
        let outer = pb::ResponseHeader { cluster_id: 1, member_id: 2, revision: 7, raft_term: 3 };
        let got = txn_answer(Some(outer), answer);
        let headers = [0, 1].map(|n: usize| match &got.responses[n].response {
            Some(response_op::Response::ResponsePut(put)) => put.header,
            Some(response_op::Response::ResponseTxn(txn)) => txn.header,
            other => panic!("unexpected {other:?}"),
        });
        let only_revision = pb::ResponseHeader { revision: 7, ..Default::default() };
        assert_eq!(headers, [Some(only_revision), Some(pb::ResponseHeader::default())]);
        assert_eq!(got.header, Some(outer));
    }
}
