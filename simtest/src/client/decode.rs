//! Converts protobuf responses to the types in `op`.

use raft::request::{Member, OwnedRange};
use server_base::protocol::pb::etcdserverpb as pb;
use server_base::protocol::pb::{keelsonpb, mvccpb};
use tonic::Status;

use crate::op::{
    Answer, DeleteAnswer, Event, HashAnswer, KeyValue, OpAnswer, PutAnswer, RangeAnswer, StatusAnswer,
    TxnAnswer, WatchMessage,
};

/// The header's revision; 0 without a header.
pub(super) fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

fn pair(pair: mvccpb::KeyValue) -> KeyValue {
    KeyValue {
        key: pair.key,
        create_revision: pair.create_revision,
        mod_revision: pair.mod_revision,
        version: pair.version,
        value: pair.value,
        lease: pair.lease,
    }
}

pub(super) fn member(member: pb::Member) -> Member {
    Member {
        id: member.id,
        name: member.name,
        peer_urls: member.peer_ur_ls,
        client_urls: member.client_ur_ls,
        is_learner: member.is_learner,
    }
}

pub(super) fn ranges(answer: keelsonpb::RangeListResponse) -> Vec<OwnedRange> {
    let range = |range: keelsonpb::OwnedRange| OwnedRange {
        start: range.key,
        end: (!range.range_end.is_empty()).then_some(range.range_end),
        group: range.group,
        keys: range.keys,
    };
    answer.ranges.into_iter().map(range).collect()
}

pub(super) fn range(answer: pb::RangeResponse) -> RangeAnswer {
    RangeAnswer {
        revision: revision(answer.header),
        kvs: answer.kvs.into_iter().map(pair).collect(),
        more: answer.more,
        count: answer.count,
        ties: Vec::new(),
    }
}

/// Merges the chunks of a RangeStream response. Only the last has the header, `more` and `count`.
#[derive(Debug, Default)]
pub(super) struct Pieces {
    whole: pb::RangeResponse,
    complete: bool,
}

impl Pieces {
    pub(super) fn take(&mut self, piece: pb::RangeStreamResponse) {
        let Some(piece) = piece.range_response else { return };
        self.whole.kvs.extend(piece.kvs);
        self.complete = piece.header.is_some();
        if self.complete {
            (self.whole.header, self.whole.more, self.whole.count) = (piece.header, piece.more, piece.count);
        }
    }

    /// Returns the merged response.
    ///
    /// # Errors
    /// If the last chunk had no header.
    pub(super) fn whole(self) -> Result<RangeAnswer, Status> {
        if self.complete {
            Ok(range(self.whole))
        } else {
            Err(Status::internal("a streamed range whose last piece has no header"))
        }
    }
}

pub(super) fn put(answer: pb::PutResponse) -> PutAnswer {
    PutAnswer { revision: revision(answer.header), prev_kv: answer.prev_kv.map(pair) }
}

pub(super) fn delete(answer: pb::DeleteRangeResponse) -> DeleteAnswer {
    DeleteAnswer {
        revision: revision(answer.header),
        deleted: answer.deleted,
        prev_kvs: answer.prev_kvs.into_iter().map(pair).collect(),
    }
}

pub(super) fn txn(answer: pb::TxnResponse) -> TxnAnswer {
    TxnAnswer {
        revision: revision(answer.header),
        succeeded: answer.succeeded,
        responses: answer.responses.into_iter().map(operation).collect(),
    }
}

fn operation(answer: pb::ResponseOp) -> OpAnswer {
    use pb::response_op::Response;
    match answer.response {
        Some(Response::ResponseRange(inner)) => OpAnswer::Range(range(inner)),
        Some(Response::ResponsePut(inner)) => OpAnswer::Put(put(inner)),
        Some(Response::ResponseDeleteRange(inner)) => OpAnswer::Delete(delete(inner)),
        Some(Response::ResponseTxn(inner)) => OpAnswer::Txn(txn(inner)),
        None => OpAnswer::Nothing,
    }
}

pub(super) fn keep_alive(answer: pb::LeaseKeepAliveResponse) -> Answer {
    Answer::KeepAlive { revision: revision(answer.header), ttl: answer.ttl }
}

pub(super) fn hash(answer: &pb::HashKvResponse) -> HashAnswer {
    HashAnswer {
        revision: revision(answer.header),
        hash: answer.hash,
        hash_revision: answer.hash_revision,
        compacted: answer.compact_revision,
    }
}

pub(super) fn status(answer: pb::StatusResponse) -> StatusAnswer {
    StatusAnswer {
        revision: revision(answer.header),
        db_size: answer.db_size,
        db_size_in_use: answer.db_size_in_use,
        leader: answer.leader,
        raft_index: answer.raft_index,
        raft_applied_index: answer.raft_applied_index,
        errors: answer.errors,
    }
}

pub(super) fn watch(message: pb::WatchResponse) -> WatchMessage {
    WatchMessage {
        revision: revision(message.header),
        watch_id: message.watch_id,
        created: message.created,
        canceled: message.canceled,
        compact_revision: message.compact_revision,
        cancel_reason: message.cancel_reason,
        fragment: message.fragment,
        events: message.events.into_iter().map(event).collect(),
    }
}

fn event(event: mvccpb::Event) -> Event {
    let deleted = event.r#type == mvccpb::event::EventType::Delete as i32;
    Event { deleted, kv: event.kv.map(pair).unwrap_or_default(), prev_kv: event.prev_kv.map(pair) }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn header(revision: i64) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { revision, ..pb::ResponseHeader::default() })
    }

    fn stored(key: &'static str) -> mvccpb::KeyValue {
        mvccpb::KeyValue {
            key: Bytes::from(key),
            create_revision: 2,
            mod_revision: 3,
            version: 4,
            value: Bytes::from("v"),
            lease: 5,
        }
    }

    fn plain(key: &'static str) -> KeyValue {
        KeyValue {
            key: Bytes::from(key),
            create_revision: 2,
            mod_revision: 3,
            version: 4,
            value: Bytes::from("v"),
            lease: 5,
        }
    }

    #[test]
    fn a_streamed_range_is_whole_only_with_its_end() {
        let piece = |key, header| {
            let answer = pb::RangeResponse { header, kvs: vec![stored(key)], more: true, count: 9 };
            pb::RangeStreamResponse { range_response: Some(answer) }
        };
        let mut pieces = Pieces::default();
        pieces.take(piece("a", None));
        pieces.take(piece("b", header(7)));
        let whole = pieces.whole().expect("it ended");
        assert_eq!((whole.revision, whole.more, whole.count), (7, true, 9));
        assert_eq!(whole.kvs, [plain("a"), plain("b")]);
        for (headers, why) in
            [(&[][..], "nothing came"), (&[None], "cut off"), (&[header(7), None], "it goes on")]
        {
            let mut pieces = Pieces::default();
            headers.iter().for_each(|header| pieces.take(piece("a", *header)));
            pieces.whole().expect_err(why);
        }
    }

    #[test]
    fn answers_and_events_keep_what_they_say() {
        use pb::response_op::Response;
        let responses = [
            Some(Response::ResponsePut(pb::PutResponse { header: header(0), prev_kv: Some(stored("p")) })),
            Some(Response::ResponseTxn(pb::TxnResponse { succeeded: true, ..pb::TxnResponse::default() })),
            None,
        ];
        let responses = responses.into_iter().map(|response| pb::ResponseOp { response }).collect();
        let answer = txn(pb::TxnResponse { header: header(8), succeeded: false, responses });
        assert_eq!((answer.revision, answer.succeeded), (8, false));
        let put = OpAnswer::Put(PutAnswer { revision: 0, prev_kv: Some(plain("p")) });
        let inner = OpAnswer::Txn(TxnAnswer { succeeded: true, ..TxnAnswer::default() });
        assert_eq!(answer.responses, [put, inner, OpAnswer::Nothing]);

        let kinds = [mvccpb::event::EventType::Put, mvccpb::event::EventType::Delete];
        let events = kinds.map(|kind| mvccpb::Event {
            r#type: kind as i32,
            kv: Some(stored("k")),
            prev_kv: (kind == mvccpb::event::EventType::Delete).then(|| stored("old")),
        });
        let message = pb::WatchResponse { header: header(3), events: events.into(), ..Default::default() };
        let message = watch(message);
        let put = Event { deleted: false, kv: plain("k"), prev_kv: None };
        let delete = Event { deleted: true, kv: plain("k"), prev_kv: Some(plain("old")) };
        assert_eq!((message.revision, message.events), (3, vec![put, delete]));
    }
}
