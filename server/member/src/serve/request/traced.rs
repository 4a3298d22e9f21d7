//! Builds the spans of a traced call: one for the whole call and a child for its operation, with etcd's names
//! and attributes.
//!
//! Sampling and export are in [`Traces`].

use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use http::{HeaderMap, Response};
use http_body::Body as _;
use opentelemetry::trace::{Span as _, Status as Outcome, TraceContextExt as _};
use opentelemetry::{Context, KeyValue};
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::{Code, Status};

use super::describe::DecodedRequest;
use super::tap::{Kept, Watched, Watcher};
use crate::logging::traces::Traces;
use crate::protocol::pb::etcdserverpb::RequestOp;
use crate::protocol::pb::etcdserverpb::request_op::Request;
use crate::util::clock;

/// A traced call in progress. If dropped early, its span ends as cancelled.
pub(super) struct Traced {
    traces: Arc<Traces>,
    call: Context,
    path: &'static str,
    request: Option<Arc<Mutex<Kept>>>,
    has_ended: bool,
}

impl Traced {
    /// Starts tracing a call of the method at `path`; `None` if it is not sampled.
    pub(super) fn begin(traces: &Arc<Traces>, path: &'static str, headers: &HeaderMap) -> Option<Traced> {
        let call = traces.begin(path, headers)?;
        Some(Traced { traces: Arc::clone(traces), call, path, request: None, has_ended: false })
    }

    /// Attaches the shared buffer that collects the call's request message.
    pub(super) fn asks(&mut self, request: Option<&Arc<Mutex<Kept>>>) {
        self.request = request.cloned();
    }

    /// Records the response. The call's span ends with the response body.
    pub(super) fn answered(mut self, response: Response<Body>) -> Response<Body> {
        self.tell_of_operation();
        match Status::from_header_map(response.headers()) {
            Some(status) => self.end(&status),
            None if response.body().is_end_stream() => self.end(&Status::ok("")),
            None => return response.map(|body| Body::new(Watched::new(body, self))),
        }
        response
    }

    /// Emits the child span for a unary call's operation, starting when its request was completely received.
    fn tell_of_operation(&self) {
        let Some(request) = &self.request else { return };
        let request = request.lock();
        let decoded = request.message().and_then(|message| DecodedRequest::read(self.path, message));
        let (Some(whole), Some(decoded)) = (request.whole(), decoded) else { return };
        let Some((name, attributes)) = operation(&decoded) else { return };
        let began = clock::since_epoch().saturating_sub(whole.elapsed());
        self.traces.step(&self.call, name, attributes, SystemTime::UNIX_EPOCH + began).end();
    }
}

impl Watcher for Traced {
    fn pass(&mut self, _: &Bytes) {}

    fn end(&mut self, status: &Status) {
        self.has_ended = true;
        let span = self.call.span();
        if is_servers_fault(status.code()) {
            span.set_status(Outcome::error(status.message().to_owned()));
        }
        span.set_attribute(KeyValue::new("rpc.response.status_code", name(status.code())));
        span.end();
    }
}

impl Drop for Traced {
    fn drop(&mut self) {
        if !self.has_ended {
            self.end(&Status::cancelled(""));
        }
    }
}

/// Whether `code` marks a span as failed, by OpenTelemetry's conventions for servers.
fn is_servers_fault(code: Code) -> bool {
    matches!(
        code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    )
}

fn name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

/// etcd's span name and attributes for an operation; `None` if etcd has no span for it.
fn operation(decoded: &DecodedRequest) -> Option<(&'static str, Vec<KeyValue>)> {
    let text =
        |name: &'static str, bytes: &[u8]| KeyValue::new(name, String::from_utf8_lossy(bytes).into_owned());
    let len = |name: &'static str, len: usize| KeyValue::new(name, i64::try_from(len).unwrap_or(i64::MAX));
    Some(match decoded {
        DecodedRequest::Range(range) => (
            "range",
            vec![
                text("range_begin", &range.key),
                text("range_end", &range.range_end),
                KeyValue::new("rev", range.revision),
                KeyValue::new("limit", range.limit),
                KeyValue::new("count_only", range.count_only),
                KeyValue::new("keys_only", range.keys_only),
            ],
        ),
        DecodedRequest::Put(put) => ("put", vec![text("key", &put.key)]),
        DecodedRequest::DeleteRange(range) => {
            ("delete_range", vec![text("range_begin", &range.key), text("range_end", &range.range_end)])
        }
        DecodedRequest::Txn(txn) => {
            let compared = txn.compare.iter().find(|compare| !compare.key.is_empty());
            let (kind, key, lease) =
                (first_kind(&txn.success), first_key(&txn.success), first_lease(&txn.success));
            (
                "txn",
                vec![
                    text("compare_first_key", compared.map_or(&[], |compare| &compare.key)),
                    text("success_first_key", key),
                    KeyValue::new("success_first_type", kind),
                    KeyValue::new("success_first_lease", lease),
                    len("compare_len", txn.compare.len()),
                    len("success_len", txn.success.len()),
                    len("failure_len", txn.failure.len()),
                    KeyValue::new("read_only", decoded.is_read_only()),
                ],
            )
        }
        DecodedRequest::Compact(compact) => (
            "compact",
            vec![KeyValue::new("is_physical", compact.physical), KeyValue::new("rev", compact.revision)],
        ),
        DecodedRequest::LeaseGrant(grant) => {
            ("lease_grant", vec![KeyValue::new("id", grant.id), KeyValue::new("ttl", grant.ttl)])
        }
        DecodedRequest::LeaseRevoke(revoke) => ("lease_revoke", vec![KeyValue::new("id", revoke.id)]),
        DecodedRequest::Alarm(_) => return None,
    })
}

fn first_kind(ops: &[RequestOp]) -> &'static str {
    let mut kinds = ops.iter().filter_map(|op| op.request.as_ref()).map(|request| match request {
        Request::RequestRange(_) => "range",
        Request::RequestPut(_) => "put",
        Request::RequestDeleteRange(_) => "delete_range",
        Request::RequestTxn(_) => "txn",
    });
    kinds.next().unwrap_or_default()
}

fn first_key(ops: &[RequestOp]) -> &[u8] {
    let mut keys = ops.iter().filter_map(|op| match op.request.as_ref()? {
        Request::RequestRange(range) => Some(&range.key),
        Request::RequestPut(put) => Some(&put.key),
        Request::RequestDeleteRange(range) => Some(&range.key),
        Request::RequestTxn(_) => None,
    });
    keys.find(|key| !key.is_empty()).map_or(&[], |key| key)
}

/// The lease of the first put; -1 if there is no put.
fn first_lease(ops: &[RequestOp]) -> i64 {
    let mut leases = ops.iter().filter_map(|op| match op.request.as_ref()? {
        Request::RequestPut(put) => Some(put.lease),
        _ => None,
    });
    leases.next().unwrap_or(-1)
}
