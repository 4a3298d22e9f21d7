//! The write methods of the `etcdserverpb.KV` service. Range reads are in `range`.

use std::sync::Arc;

use bytes::Bytes;
use prost::{Message as _, encoding};
use raft::Store;
use raft::request::{Txn, TxnOp};
use tonic::Status;

use super::Context;
use super::unary::{Unary, encoded};
use crate::metrics::grpc::Method;
use crate::protocol::error::{Refusal, status};
use crate::protocol::limits::Exceeded;
use crate::protocol::nested::NestedTxn;
use crate::protocol::pb::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, PutRequest, TxnResponse,
};
use crate::protocol::translate;

/// Overhead in bytes of etcd's raft entry beyond the request and its length prefix: a ten-byte ID, three tags
/// and a length.
const LOG_BYTES: usize = 15;

impl Context {
    /// Rejects a request of `len` bytes that is too large for etcd's log. A validation error takes
    /// precedence.
    fn refuse_large(&self, len: usize, request: impl FnOnce() -> TxnOp) -> Result<(), Status> {
        if len + encoding::encoded_len_varint(len as u64) + LOG_BYTES <= self.limits.max_request_bytes {
            return Ok(());
        }
        self.store.check(&request()).map_err(|error| status(&error))?;
        Err(Refusal::TooLarge.into())
    }
}

impl Unary for PutRequest {
    const METHOD: Method = Method::KvPut;

    async fn answer(self, context: &Arc<Context>, store: &Store) -> Result<Bytes, Status> {
        let len = self.encoded_len();
        let put = translate::put(self);
        context.refuse_large(len, || TxnOp::Put(put.clone()))?;
        let at = store.put(put).await.map_err(|error| status(&error))?;
        Ok(encoded(&translate::put_answer(context.header(at.revision), at.answer))?)
    }
}

impl Unary for DeleteRangeRequest {
    const METHOD: Method = Method::KvDeleteRange;

    async fn answer(self, context: &Arc<Context>, store: &Store) -> Result<Bytes, Status> {
        let len = self.encoded_len();
        let delete = translate::delete_range(self);
        context.refuse_large(len, || TxnOp::DeleteRange(delete.clone()))?;
        let at = store.delete_range(delete).await.map_err(|error| status(&error))?;
        Ok(encoded(&translate::delete_range_answer(context.header(at.revision), at.answer))?)
    }
}

impl Unary for NestedTxn {
    const METHOD: Method = Method::KvTxn;

    async fn answer(self, context: &Arc<Context>, store: &Store) -> Result<Bytes, Status> {
        let len = self.encoded_len();
        let txn = translate::txn(self.request);
        if self.is_too_deep {
            // Unless `--max-txn-ops` was raised, etcd rejects it too, for its number of operations.
            context.store.check(&TxnOp::Txn(txn)).map_err(|error| status(&error))?;
            return Err(Exceeded::TxnDepth.into());
        }
        if !txn.is_read_only() {
            context.refuse_large(len, || TxnOp::Txn(txn.clone()))?;
        }
        if !store.is_long_txn_in_cluster(&txn).await {
            return Ok(encoded(&run(context, store, txn).await?)?);
        }
        let (apart, store) = (Arc::clone(context), store.clone());
        context.apart(async move { run(&apart, &store, txn).await }).await
    }
}

async fn run(context: &Context, store: &Store, txn: Txn) -> Result<TxnResponse, Status> {
    let at = store.txn(txn).await.map_err(|error| status(&error))?;
    Ok(translate::txn_answer(context.header(at.revision), at.answer))
}

impl Unary for CompactionRequest {
    const METHOD: Method = Method::KvCompact;

    async fn answer(self, context: &Arc<Context>, store: &Store) -> Result<Bytes, Status> {
        // Versions below the revision are unreadable once this returns. Table merges reclaim their disk space
        // later, so `physical` has nothing to wait for.
        let at = store.compact(self.revision).await.map_err(|error| status(&error))?;
        Ok(encoded(&CompactionResponse { header: context.header(at.revision) })?)
    }
}
