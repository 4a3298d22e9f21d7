//! Buffers long responses in temporary files, so that they do not depend on the pace of their clients.
//!
//! A list is read from the store while it is sent, and fails if its revision is compacted meanwhile. gRPC can
//! report that at the end, but an HTTP status comes first. So the JSON gateway reads the whole response into a
//! file (a SPOOL) before it sends anything. Unlike a snapshot of the store, a spool keeps no memtable in memory,
//! and also covers the keys of other replica sets.
//!
//! INVARIANTS
//! * A member's spools take at most [`UNITS_MAX`] units of disk space, and half of what the disk can spare. A
//!   response that does not fit is not spooled.
//! * A spool is deleted [`HOLD_MAX`] after it is complete at the latest, even if its client never reads.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use engine::{Engine, Spool};
use futures_util::stream;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::body::Body;
use tonic::{Code, Status};

use super::Readers;
use crate::protocol::error::status;

/// A spool reserves its space in multiples of this, bytes. That also limits the number of files.
const UNIT_BYTES: usize = 32 << 20;
/// Number of units for all spools of a member. The longest gRPC message takes them all.
const UNITS_MAX: usize = 64;
/// Minimum size of a write to a spool, except for the last, bytes.
const BLOCK_BYTES: usize = 64 << 10;
/// How long a client may take to read a spooled response.
const HOLD_MAX: Duration = Duration::from_secs(10 * 60);

/// The spools of a member. Their disk I/O runs on the thread for long reads. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Spools {
    readers: Readers,
    units: Arc<Semaphore>,
}

impl Spools {
    pub(crate) fn new(readers: Readers) -> Spools {
        Spools { readers, units: Arc::new(Semaphore::new(UNITS_MAX)) }
    }

    /// Whether any spool exists.
    pub(super) fn are_in_use(&self) -> bool {
        self.units.available_permits() < UNITS_MAX
    }

    /// Reads the rest of a gRPC response, of about `len` bytes, into a spool in the directory of `engine`.
    /// Returns a body with the same data, or `body` itself if there is no room.
    ///
    /// # Errors
    /// The call's own status; [`Code::Unavailable`] if the spool cannot be written.
    pub(crate) async fn buffer(&self, engine: &Engine, mut body: Body, len: usize) -> Result<Body, Status> {
        let Some((mut spool, units)) = self.create(engine, len).await else { return Ok(body) };
        let mut block = BytesMut::new();
        while let Some(frame) = body.frame().await.transpose()? {
            let end = frame.trailers_ref().and_then(Status::from_header_map);
            if let Some(failed) = end.filter(|end| end.code() != Code::Ok) {
                return Err(failed);
            }
            block.extend_from_slice(&frame.into_data().unwrap_or_default());
            if block.len() >= BLOCK_BYTES {
                spool = self.push(spool, block.split().freeze()).await?;
            }
        }
        let spool = self.push(spool, block.freeze()).await?;
        let (client, mut blocks) = mpsc::channel(1);
        self.readers.begin(Some(units), send(spool, client));
        Ok(Body::new(StreamBody::new(stream::poll_fn(move |context| blocks.poll_recv(context)))))
    }

    async fn create(&self, engine: &Engine, len: usize) -> Option<(Spool, OwnedSemaphorePermit)> {
        let wanted = u32::try_from(len.div_ceil(UNIT_BYTES)).ok()?;
        let units = Arc::clone(&self.units).try_acquire_many_owned(wanted).ok()?;
        // The other spools may not be written yet.
        let bytes = ((UNITS_MAX - self.units.available_permits()) * UNIT_BYTES) as u64;
        let scratch = engine.scratch();
        let created = self.readers.finish(async move { Ok(Spool::create(scratch, bytes)) }).await;
        Some((created.ok()?.ok()?, units))
    }

    async fn push(&self, mut spool: Spool, block: Bytes) -> Result<Spool, Status> {
        let pushed = self.readers.finish(async move { Ok(spool.push(&block).map(|()| spool)) }).await;
        pushed.map_err(|error| status(&error))?.map_err(|error| failed(&error))
    }
}

/// Sends the blocks of `spool`, until the client has them all, disconnects, or has taken [`HOLD_MAX`].
async fn send(mut spool: Spool, client: mpsc::Sender<Result<Frame<Bytes>, Status>>) {
    let sending = async {
        while let Ok(slot) = client.reserve().await
            && let Some(block) = spool.pop()
        {
            slot.send(block.map(Frame::data).map_err(|error| failed(&error)));
        }
    };
    if tokio::time::timeout(HOLD_MAX, sending).await.is_err() {
        tracing::warn!(
            waited_seconds = HOLD_MAX.as_secs(),
            "aborted a JSON response that its client reads too slowly"
        );
    }
}

fn failed(error: &engine::Error) -> Status {
    Status::unavailable(format!("failed to buffer the response in a temporary file: {error}"))
}

#[cfg(test)]
mod tests {
    use engine::disk::MemoryDisk;
    use futures_util::StreamExt as _;

    use super::*;
    use crate::api::framing;

    fn start() -> (Spools, Engine) {
        let (readers, worker) = Readers::new(|| {});
        tokio::spawn(worker);
        let opened = Engine::open(Arc::new(MemoryDisk::new()), engine::Options::default()).unwrap();
        (Spools::new(readers), opened.engine)
    }

    /// A response of four blocks that ends with `end`.
    fn response(end: &Status) -> Body {
        let blocks = (0..4).map(|n| Ok(Frame::data(Bytes::from(vec![n; BLOCK_BYTES]))));
        Body::new(StreamBody::new(stream::iter(blocks).chain(stream::iter([framing::trailers(end)]))))
    }

    #[tokio::test(start_paused = true)]
    async fn a_spool_ends_at_its_deadline() {
        let (spools, engine) = start();
        let second = Duration::from_secs(1);
        for (pause, is_whole) in [(HOLD_MAX - second, true), (HOLD_MAX + second, false)] {
            let body = spools.buffer(&engine, response(&Status::ok("")), 4 * BLOCK_BYTES).await.unwrap();
            tokio::time::sleep(pause).await;
            assert_eq!(spools.are_in_use(), is_whole, "after {pause:?}");
            let len = body.collect().await.unwrap().to_bytes().len();
            assert_eq!(len == 4 * BLOCK_BYTES, is_whole, "{len} bytes after {pause:?}");
        }
    }

    #[tokio::test]
    async fn a_late_error_comes_first_unless_there_is_no_room() {
        let (spools, engine) = start();
        let compacted = Status::out_of_range("compacted");
        let error = spools.buffer(&engine, response(&compacted), 4 * BLOCK_BYTES).await.unwrap_err();
        assert_eq!((error.code(), spools.are_in_use()), (Code::OutOfRange, false));

        let body = spools.buffer(&engine, response(&compacted), UNITS_MAX * UNIT_BYTES + 1).await.unwrap();
        let trailers = body.collect().await.unwrap().trailers().and_then(Status::from_header_map);
        assert_eq!(trailers.map(|end| end.code()), Some(Code::OutOfRange));
    }
}
