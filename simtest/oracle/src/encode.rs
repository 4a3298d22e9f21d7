//! Converts requests to protobuf messages.

use keelson_proto::etcdserverpb as pb;

use crate::op::{Compare, Delete, Operand, Put, Range, Request, Txn, TxnOp, WatchCreate, WatchRequest};

/// The encoded size of `request` in bytes, if the request size limit applies to it.
#[must_use]
pub fn limited_len(request: &Request) -> Option<usize> {
    use prost::Message as _;
    match request {
        Request::Put(request) => Some(put(request).encoded_len()),
        Request::Delete(request) => Some(delete(request).encoded_len()),
        Request::Txn(request) => Some(txn(request).encoded_len()),
        _ => None,
    }
}

/// Converts a range request to protobuf.
pub fn range(range: &Range) -> pb::RangeRequest {
    pb::RangeRequest {
        key: range.key.clone(),
        range_end: range.range_end.clone(),
        limit: range.limit,
        revision: range.revision,
        sort_order: range.sort_order,
        sort_target: range.sort_target,
        serializable: range.serializable,
        keys_only: range.keys_only,
        count_only: range.count_only,
        min_mod_revision: range.min_mod_revision,
        max_mod_revision: range.max_mod_revision,
        min_create_revision: range.min_create_revision,
        max_create_revision: range.max_create_revision,
    }
}

/// Converts a put request to protobuf.
pub fn put(put: &Put) -> pb::PutRequest {
    pb::PutRequest {
        key: put.key.clone(),
        value: put.value.clone(),
        lease: put.lease,
        prev_kv: put.prev_kv,
        ignore_value: put.ignore_value,
        ignore_lease: put.ignore_lease,
    }
}

/// Converts a delete request to protobuf.
pub fn delete(delete: &Delete) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: delete.key.clone(),
        range_end: delete.range_end.clone(),
        prev_kv: delete.prev_kv,
    }
}

/// Converts a transaction to protobuf.
pub fn txn(txn: &Txn) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: txn.compare.iter().map(compare).collect(),
        success: txn.success.iter().map(operation).collect(),
        failure: txn.failure.iter().map(operation).collect(),
    }
}

fn compare(compare: &Compare) -> pb::Compare {
    use pb::compare::TargetUnion;
    pb::Compare {
        result: compare.result,
        target: compare.target,
        key: compare.key.clone(),
        range_end: compare.range_end.clone(),
        target_union: compare.operand.as_ref().map(|operand| match operand {
            Operand::Version(version) => TargetUnion::Version(*version),
            Operand::CreateRevision(revision) => TargetUnion::CreateRevision(*revision),
            Operand::ModRevision(revision) => TargetUnion::ModRevision(*revision),
            Operand::Value(value) => TargetUnion::Value(value.clone()),
            Operand::Lease(lease) => TargetUnion::Lease(*lease),
        }),
    }
}

fn operation(operation: &TxnOp) -> pb::RequestOp {
    use pb::request_op::Request;
    let request = match operation {
        TxnOp::Range(inner) => Some(Request::RequestRange(range(inner))),
        TxnOp::Put(inner) => Some(Request::RequestPut(put(inner))),
        TxnOp::Delete(inner) => Some(Request::RequestDeleteRange(delete(inner))),
        TxnOp::Txn(inner) => Some(Request::RequestTxn(txn(inner))),
        TxnOp::Nothing => None,
    };
    pb::RequestOp { request }
}

/// Converts a watch request to protobuf.
pub fn watch(request: &WatchRequest) -> pb::WatchRequest {
    use pb::watch_request::RequestUnion;
    let request = match request {
        WatchRequest::Create(create) => RequestUnion::CreateRequest(watch_create(create)),
        WatchRequest::Cancel { watch_id } => {
            RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: *watch_id })
        }
        WatchRequest::Progress => RequestUnion::ProgressRequest(pb::WatchProgressRequest {}),
    };
    pb::WatchRequest { request_union: Some(request) }
}

fn watch_create(create: &WatchCreate) -> pb::WatchCreateRequest {
    use pb::watch_create_request::FilterType;
    let filters = [(create.no_put, FilterType::Noput), (create.no_delete, FilterType::Nodelete)];
    pb::WatchCreateRequest {
        key: create.key.clone(),
        range_end: create.range_end.clone(),
        start_revision: create.start_revision,
        progress_notify: create.progress_notify,
        filters: filters.into_iter().filter(|(wanted, _)| *wanted).map(|(_, kind)| kind as i32).collect(),
        prev_kv: create.prev_kv,
        watch_id: create.watch_id,
        fragment: create.fragment,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_transaction_keeps_its_shape() {
        use pb::compare::TargetUnion;
        use pb::request_op::Request;
        let key = || Bytes::from("k");
        let compare = |operand| Compare { key: key(), range_end: key(), result: 3, target: 2, operand };
        let inner = Txn { compare: vec![compare(None)], ..Txn::default() };
        let sent = txn(&Txn {
            compare: vec![compare(Some(Operand::ModRevision(9))), compare(Some(Operand::Lease(8)))],
            success: vec![TxnOp::Nothing, TxnOp::Txn(inner)],
            failure: vec![TxnOp::Delete(Delete { key: key(), range_end: Bytes::new(), prev_kv: true })],
        });
        let operands: Vec<_> = sent.compare.iter().map(|compare| compare.target_union.clone()).collect();
        assert_eq!(operands, [Some(TargetUnion::ModRevision(9)), Some(TargetUnion::Lease(8))]);
        assert_eq!((sent.compare[0].result, sent.compare[0].target), (3, 2));
        assert_eq!(sent.success[0].request, None);
        let Some(Request::RequestTxn(inner)) = &sent.success[1].request else { panic!("no transaction") };
        assert_eq!(inner.compare[0].target_union, None);
        let delete = pb::DeleteRangeRequest { key: key(), range_end: Bytes::new(), prev_kv: true };
        assert_eq!(sent.failure[0].request, Some(Request::RequestDeleteRange(delete)));
    }

    #[test]
    fn a_watch_is_filtered_as_it_asks() {
        for (no_put, no_delete, filters) in
            [(false, false, &[][..]), (true, false, &[0]), (false, true, &[1]), (true, true, &[0, 1])]
        {
            let create = watch_create(&WatchCreate { no_put, no_delete, ..WatchCreate::default() });
            assert_eq!(create.filters, filters, "no puts: {no_put}, no deletes: {no_delete}");
        }
    }
}
