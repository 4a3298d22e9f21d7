//! The messages that the tool sends and reads: those of `keelson-proto`, their gRPC framing, and constructors
//! of the frequent requests. A message without fields is `()`.

use bytes::{BufMut, Bytes, BytesMut};
pub(crate) use keelson_proto::etcdserverpb::alarm_request::AlarmAction;
use keelson_proto::etcdserverpb::compare::TargetUnion;
pub(crate) use keelson_proto::etcdserverpb::compare::{CompareResult, CompareTarget};
use keelson_proto::etcdserverpb::request_op::Request;
pub(crate) use keelson_proto::etcdserverpb::watch_create_request::FilterType;
pub(crate) use keelson_proto::etcdserverpb::watch_request::RequestUnion;
pub(crate) use keelson_proto::etcdserverpb::*;
pub(crate) use keelson_proto::keelsonpb::{
    GroupListResponse, OwnedRange, RangeListResponse, RangeMoveRequest, RangePolicySetRequest,
    SetListResponse,
};
pub(crate) use keelson_proto::mvccpb::event::EventType;
pub(crate) use keelson_proto::mvccpb::*;
use prost::Message;

/// Paths of the methods called.
pub(crate) mod path {
    pub(crate) const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";
    pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
    pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
    pub(crate) const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
    pub(crate) const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
    pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";
    pub(crate) const COMPACT: &str = "/etcdserverpb.KV/Compact";
    pub(crate) const LEASE_GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
    pub(crate) const LEASE_KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
    pub(crate) const LEASE_REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
    pub(crate) const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";
    pub(crate) const DEFRAGMENT: &str = "/etcdserverpb.Maintenance/Defragment";
    pub(crate) const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
    pub(crate) const CHECKPOINT: &str = "/keelsonpb.Backups/Checkpoint";
    pub(crate) const GROUP_LIST: &str = "/keelsonpb.Groups/GroupList";
    pub(crate) const RANGE_LIST: &str = "/keelsonpb.Groups/RangeList";
    pub(crate) const RANGE_MOVE: &str = "/keelsonpb.Groups/RangeMove";
    pub(crate) const RANGE_POLICY_SET: &str = "/keelsonpb.Groups/RangePolicySet";
    pub(crate) const SET_LIST: &str = "/keelsonpb.Sets/SetList";
    pub(crate) const STATUS: &str = "/etcdserverpb.Maintenance/Status";
    pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
}

/// Keelson's compare target for the last change in a range.
pub(crate) const COMPARE_TARGET_LAST_CHANGE: i32 = 1000;

/// A message as one gRPC frame: a zero byte (not compressed), the length as four bytes big-endian, the message.
pub(crate) fn frame(message: &impl Message) -> Bytes {
    Framer::default().frame(message)
}

/// Frames one message after the other in the same memory, once the frame before has been sent and dropped.
#[derive(Debug, Default)]
pub(crate) struct Framer(BytesMut);

impl Framer {
    /// As [`frame`].
    pub(crate) fn frame(&mut self, message: &impl Message) -> Bytes {
        let len = message.encoded_len();
        self.0.reserve(5 + len);
        self.0.put_u8(0);
        self.0.put_u32(u32::try_from(len).expect("no request of the tool reaches 4 GiB"));
        message.encode(&mut self.0).expect("the buffer was sized for the message");
        self.0.split().freeze()
    }
}

/// The end of the range of all keys with `prefix`: the prefix with its last byte below 0xff raised by one.
/// `\0` (no end) if there is no such byte.
pub(crate) fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end.into();
        }
    }
    Bytes::from_static(b"\0")
}

/// A read of all keys that begin with `prefix`.
pub(crate) fn get_prefix(prefix: &str) -> RangeRequest {
    let (key, range_end) = prefix_range(prefix);
    RangeRequest { key, range_end, ..Default::default() }
}

/// A deletion of all keys that begin with `prefix`.
pub(crate) fn delete_prefix(prefix: &str) -> DeleteRangeRequest {
    let (key, range_end) = prefix_range(prefix);
    DeleteRangeRequest { key, range_end, prev_kv: false }
}

/// A watcher of the keys that begin with `prefix`, from `start_revision` on; 0 is what is yet to come.
pub(crate) fn watch_prefix(prefix: &str, start_revision: i64) -> WatchCreateRequest {
    let (key, range_end) = prefix_range(prefix);
    WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
}

/// A watcher of all keys from `start_revision` on.
pub(crate) fn watch_all(start_revision: i64) -> WatchCreateRequest {
    let everything = Bytes::from_static(b"\0");
    WatchCreateRequest {
        key: everything.clone(),
        range_end: everything,
        start_revision,
        ..Default::default()
    }
}

/// A put; `lease` 0 is none.
pub(crate) fn put(key: Bytes, value: Bytes, lease: i64) -> PutRequest {
    PutRequest { key, value, lease, ..Default::default() }
}

/// As [`put`], in a transaction.
pub(crate) fn put_op(key: Bytes, value: Bytes, lease: i64) -> RequestOp {
    RequestOp { request: Some(Request::RequestPut(put(key, value, lease))) }
}

/// A read of one key, in a transaction.
pub(crate) fn get_op(key: Bytes) -> RequestOp {
    RequestOp { request: Some(Request::RequestRange(RangeRequest { key, ..Default::default() })) }
}

/// A deletion of one key, in a transaction.
pub(crate) fn delete_op(key: Bytes) -> RequestOp {
    RequestOp { request: Some(Request::RequestDeleteRange(DeleteRangeRequest { key, ..Default::default() })) }
}

/// The compare that holds if the mod revision of `key` is `revision`.
pub(crate) fn mod_revision_is(key: Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Mod as i32,
        key,
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::ModRevision(revision)),
    }
}

/// A [`TxnResponse`] that skips the responses to writes, so that the measured loops do not decode them.
#[derive(Message)]
pub(crate) struct TxnOutcome {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(bool, tag = "2")]
    pub(crate) succeeded: bool,
    #[prost(message, repeated, tag = "3")]
    pub(crate) responses: Vec<OpOutcome>,
}

/// A [`ResponseOp`] that is empty unless it responds to a read.
#[derive(Message)]
pub(crate) struct OpOutcome {
    #[prost(message, optional, tag = "1")]
    pub(crate) range: Option<RangeResponse>,
}

impl TxnOutcome {
    /// The key's mod revision after a [`guarded`] write; 0 if the guard failed because the key does not exist.
    pub(crate) fn mod_revision(&self) -> i64 {
        if self.succeeded {
            return revision_of(&self.header);
        }
        let read = self.responses.first().and_then(|response| response.range.as_ref());
        read.and_then(|range| range.kvs.first()).map_or(0, |kv| kv.mod_revision)
    }
}

/// The revision in a header; 0 if there is none.
pub(crate) fn revision_of(header: &Option<ResponseHeader>) -> i64 {
    header.as_ref().map_or(0, |header| header.revision)
}

/// What all of kube-apiserver's writes are: `then` if the key's mod revision is `expected`, else read the key.
pub(crate) fn guarded(key: Bytes, expected: i64, then: RequestOp) -> TxnRequest {
    TxnRequest {
        compare: vec![mod_revision_is(key.clone(), expected)],
        success: vec![then],
        failure: vec![get_op(key)],
    }
}

/// The update that kube-apiserver writes: put if the key's mod revision is `expected`, else read the key.
pub(crate) fn update_request(key: Bytes, value: Bytes, expected: i64) -> TxnRequest {
    guarded(key.clone(), expected, put_op(key, value, 0))
}

fn prefix_range(prefix: &str) -> (Bytes, Bytes) {
    (Bytes::copy_from_slice(prefix.as_bytes()), prefix_end(prefix.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_prefix_and_message() {
        let bytes = frame(&put(Bytes::from_static(b"a"), Bytes::from_static(b"xy"), 0));
        assert_eq!(&bytes[..], b"\0\0\0\0\x07\x0a\x01a\x12\x02xy");
    }

    #[test]
    fn a_framer_uses_its_memory_again() {
        let mut framer = Framer::default();
        let put = |byte: u8| put(Bytes::from_static(b"a"), vec![byte; 1024].into(), 0);
        let first = framer.frame(&put(1));
        let second = framer.frame(&put(2));
        assert_ne!(first.as_ptr(), second.as_ptr(), "the first is still in use");
        assert_eq!((first[20], second[20]), (1, 2));
        let place = second.as_ptr();
        drop((first, second));
        assert_eq!(framer.frame(&put(3)).as_ptr(), place);
    }

    #[test]
    fn an_expected_revision_of_zero_is_on_the_wire() {
        let request = update_request(Bytes::from_static(b"k"), Bytes::new(), 0);
        assert!(
            request.compare[0].encode_to_vec().ends_with(&[0x30, 0x00]),
            "a missing oneof would compare nothing"
        );
    }

    #[test]
    fn prefix_ends() {
        for (prefix, want, why) in [
            (&b"a/"[..], &b"a0"[..], "last byte raised"),
            (b"a\xff", b"b", "0xff is dropped"),
            (b"\xff\xff", b"\0", "nothing to raise: no end"),
            (b"", b"\0", "everything"),
        ] {
            assert_eq!(&prefix_end(prefix)[..], want, "{why}");
        }
    }
}
