//! Builds large responses off the shard's thread: transactions that read whole ranges, and ranges that are
//! not in key order.
//!
//! Reading, sorting and encoding them would delay the shard's other clients and raft's heartbeats. So that
//! runs on the thread for long reads ([`super::readers`]), and the shard only sends the encoded bytes.

use bytes::Bytes;
use prost::Message;
use tonic::Status;

use super::Context;
use super::unary::encoded;
use crate::protocol::error::status;

impl Context {
    /// Runs the future `making` on the thread for long reads, and returns its response, encoded with the gRPC
    /// length prefix.
    ///
    /// # Errors
    /// Those of `making`; [`crate::protocol::error::Refusal::AnswerTooLarge`].
    pub(super) async fn apart<T: Message>(
        &self,
        making: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Result<Bytes, Status> {
        let made = async { Ok(making.await.and_then(|answer| Ok(encoded(&answer)?))) };
        self.readers.read(made).await.map_err(|error| status(&error))?
    }
}
