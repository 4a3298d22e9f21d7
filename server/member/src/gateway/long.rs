//! Converts a long protobuf message to JSON in chunks, each when the connection can send it.
//!
//! Any run of a message's top-level fields is a message of the same type. So each chunk is converted by itself,
//! and joined to the one before it: `{"kvs":[a]}` and `{"kvs":[b],"count":"2"}` make `{"kvs":[a,b],"count":"2"}`.
//!
//! INVARIANT: the JSON is complete only if the call has succeeded. An error after the HTTP status aborts the
//! response. That can happen if there was no room to spool it, or if its spool has expired.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use futures_util::{Stream, stream};
use prost::encoding::{self, DecodeContext};
use raft::Budget;
use tonic::{Code, Status};

use super::answers::{Messages, Writer};

struct Conversion {
    messages: Messages,
    writer: Writer,
    /// Bytes of the message that are not converted yet.
    left: usize,
    /// The number of the last converted field. Its list and the message are still open.
    last: Option<u32>,
}

/// The JSON of the message of `len` bytes with which `messages` continues, after its prefix. Each chunk is
/// charged to `budget` until it is sent.
pub(super) fn chunks(
    messages: Messages,
    len: usize,
    writer: Writer,
    budget: Arc<Budget>,
) -> impl Stream<Item = Result<Bytes, Status>> + Send {
    let conversion = Conversion { messages, writer, left: len, last: None };
    stream::try_unfold((conversion, budget), async |(mut conversion, budget)| {
        if conversion.left == 0 {
            return Ok(None);
        }
        let text = conversion.next(budget.list_piece_bytes()).await.inspect_err(|status| {
            tracing::warn!(error = status.message(), "aborting a JSON response that is partly sent");
        })?;
        Ok(Some((budget.hold_piece(text.into()), (conversion, budget))))
    })
}

impl Conversion {
    /// Converts the next fields: at least one, and no further one after `bytes_max`.
    async fn next(&mut self, bytes_max: usize) -> Result<Vec<u8>, Status> {
        let (len, first, last) = loop {
            let come = &self.messages.come;
            if let Some(fields) = complete_fields(&come[..come.len().min(self.left)], bytes_max) {
                break fields;
            }
            self.messages.read().await.map_err(|end| match end.code() {
                Code::Ok => Status::internal("the response ends within a field"),
                _ => end,
            })?;
        };
        let mut object = Vec::new();
        self.writer.write(self.messages.come.split_to(len).freeze(), &mut object).await?;
        self.left -= len;
        let is_list = |number| self.writer.kind.get_field(number).is_some_and(|field| field.is_list());
        let closing = |number| if is_list(number) { "]}" } else { "}" };
        let open = object.strip_suffix(closing(last).as_bytes()).unwrap_or_default();
        let (joint, skipped) = match self.last.replace(last) {
            None => ("", 0),
            Some(previous) if !is_list(previous) => (",", 1),
            Some(previous) if previous != first => ("],", 1),
            Some(_) => (",", open.iter().position(|byte| *byte == b'[').map_or(0, |at| at + 1)),
        };
        let rest = open.get(skipped..).ok_or_else(|| Status::internal("the response has an empty field"))?;
        let mut end = "";
        if self.left == 0 {
            self.messages.next().await.transpose()?;
            end = closing(last);
        }
        Ok([joint.as_bytes(), rest, end.as_bytes()].concat())
    }
}

/// The length of the complete fields with which `bytes` start, up to the one that reaches `bytes_max`, and the
/// numbers of the first and the last. `None` if there is none.
fn complete_fields(bytes: &[u8], bytes_max: usize) -> Option<(usize, u32, u32)> {
    let (mut rest, mut found) = (bytes, None::<(usize, u32, u32)>);
    while found.is_none_or(|(len, ..)| len < bytes_max)
        && let Ok((number, wire_type)) = encoding::decode_key(&mut rest)
        && encoding::skip_field(wire_type, number, &mut rest, DecodeContext::default()).is_ok()
    {
        found = Some((bytes.len() - rest.remaining(), found.map_or(number, |it| it.1), number));
    }
    found
}
