//! The queue of watch responses between a follower's thread and its consumer.
//!
//! It holds a fixed number of bytes in memory. When those are used, responses go to unnamed files if it has a
//! directory for them; otherwise the sender waits. A file is freed once its last response has been received.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::{FollowError, Result, local_error};
use crate::protocol::pb::etcdserverpb::WatchResponse;
use crate::protocol::pb::mvccpb::Event;

/// Bytes of encoded responses that a follower keeps in memory.
pub(super) const MEMORY_BYTES: u32 = 256 << 20;

pub(super) struct Sender {
    queue: mpsc::UnboundedSender<Result<Item>>,
    memory: Arc<Semaphore>,
    memory_bytes: u32,
    directory: Option<PathBuf>,
    /// The file that is being appended to, and its length.
    file: Option<(Arc<File>, u64)>,
}

pub(super) struct Receiver(mpsc::UnboundedReceiver<Result<Item>>);

/// An encoded response. A decoded one would keep the connection's buffers alive.
enum Item {
    InMemory { encoded: Vec<u8>, _permit: OwnedSemaphorePermit },
    InFile { file: Arc<File>, offset: u64, len: usize },
}

pub(super) fn channel(memory_bytes: u32, directory: Option<PathBuf>) -> (Sender, Receiver) {
    let (queue, receiver) = mpsc::unbounded_channel();
    let memory = Arc::new(Semaphore::new(memory_bytes as usize));
    (Sender { queue, memory, memory_bytes, directory, file: None }, Receiver(receiver))
}

impl Sender {
    pub(super) async fn send(&mut self, response: WatchResponse) -> Result<()> {
        let encoded = response.encode_to_vec();
        let bytes = u32::try_from(encoded.len()).unwrap_or(u32::MAX).min(self.memory_bytes);
        let item = match &self.directory {
            Some(directory) if self.memory.available_permits() < bytes as usize => {
                let failed = |error| {
                    local_error(&format!("failed to queue changes in {}", directory.display()), &error)
                };
                let (file, offset) = match self.file.take() {
                    Some(open) => open,
                    None => (Arc::new(tempfile::tempfile_in(directory).map_err(failed)?), 0),
                };
                file.write_all_at(&encoded, offset).map_err(failed)?;
                self.file = Some((Arc::clone(&file), offset + encoded.len() as u64));
                Item::InFile { file, offset, len: encoded.len() }
            }
            _ => {
                // Otherwise each change between memory and disk would open another file.
                self.file.take_if(|(file, _)| Arc::strong_count(file) == 1);
                let permit = Arc::clone(&self.memory).acquire_many_owned(bytes).await;
                Item::InMemory { encoded, _permit: permit.expect("the semaphore is never closed") }
            }
        };
        // Without a receiver, the thread is about to end.
        _ = self.queue.send(Ok(item));
        Ok(())
    }

    /// Ends the queue: the receiver gets `error` after the queued responses.
    pub(super) fn fail(&self, error: FollowError) {
        _ = self.queue.send(Err(error));
    }
}

impl Receiver {
    /// The events of the next response. Cancel-safe.
    pub(super) async fn receive(&mut self) -> Result<Vec<Event>> {
        let failed = |error: &dyn std::fmt::Display| local_error("failed to read queued changes", error);
        let encoded = match self.0.recv().await.ok_or_else(|| failed(&"the watch has ended"))?? {
            Item::InMemory { encoded, .. } => encoded,
            Item::InFile { file, offset, len } => {
                let mut encoded = vec![0; len];
                file.read_exact_at(&mut encoded, offset).map_err(|error| failed(&error))?;
                encoded
            }
        };
        Ok(WatchResponse::decode(&encoded[..]).map_err(|error| failed(&error))?.events)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::protocol::pb::mvccpb::KeyValue;

    fn response(mod_revision: i64) -> WatchResponse {
        let pair = KeyValue { mod_revision, value: vec![0; 40].into(), ..KeyValue::default() };
        WatchResponse {
            events: vec![Event { kv: Some(pair), ..Event::default() }],
            ..WatchResponse::default()
        }
    }

    #[tokio::test]
    async fn responses_beyond_the_memory_go_through_a_file_in_order() {
        let directory = tempfile::tempdir().unwrap();
        let (mut sender, mut receiver) = channel(100, Some(directory.path().to_owned()));
        for (sent, received) in [(1..6, 1..3), (6..12, 3..12), (12..16, 12..16)] {
            for revision in sent {
                sender.send(response(revision)).await.unwrap();
            }
            for revision in received {
                assert_eq!(receiver.receive().await.unwrap(), response(revision).events);
            }
        }
    }

    #[tokio::test]
    async fn without_a_directory_the_sender_waits() {
        let (mut sender, mut receiver) = channel(60, None);
        sender.send(response(1)).await.unwrap();
        assert!(sender.send(response(2)).now_or_never().is_none());
        receiver.receive().await.unwrap();
        sender.send(response(2)).await.unwrap();
    }
}
