//! Answers with very many rows at once: transactions that read whole ranges, and ranges in another order than the keys'.
//!
//! To read, sort and encode them takes long, and a shard's other clients, and raft's heartbeats, would wait for it. So they are made by
//! whoever reads the whole history ([`super::readers`]), and put on the wire as they come from there.

use bytes::Bytes;
use prost::Message;
use tonic::Status;

use super::Context;
use super::unary::encoded;
use crate::protocol::error::status;

impl Context {
    /// Has an answer made elsewhere; gives what [`encoded`] makes of it.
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
