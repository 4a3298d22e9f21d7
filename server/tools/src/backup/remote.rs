//! Verifies members' checkpoints over the network, without copying them first. A backup can thus be validated
//! before any of it is written, and only metadata and the files to verify are transferred.
//!
//! The engine is synchronous, so it opens the checkpoints on a blocking thread. The calling task forwards
//! each of its file reads to the member as a request.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use engine::disk::File;
use tokio::sync::{mpsc, oneshot};

use super::Result;
use super::checkpoints::{Checkpoints, Unusable, Verified};
use super::entry::prefix;
use super::meter::Meter;
use super::source::{Source, keep_alive};
use super::storage::Files;

/// Runs [`Checkpoints::verify`] on the members' files, reading at most `rate` bytes a second. The returned
/// archive has its metadata, but cannot read keys. The outer error is a connection failure.
pub(super) async fn verify(
    sources: &mut [Source],
    names: BTreeSet<String>,
    rate: Option<u64>,
) -> Result<std::result::Result<Verified, Unusable>> {
    let mut ignore = |_| ();
    // Metadata alone is not limited.
    let meter = Meter::new(std::iter::empty(), rate.filter(|_| !names.is_empty()), &mut ignore);
    let (reads, mut requested) = mpsc::channel(1);
    let mut files = Files::new();
    for (number, source) in sources.iter().enumerate() {
        for file in &source.files {
            let remote =
                Remote { source: number, name: file.name.clone(), len: file.bytes, reads: reads.clone() };
            files.push((prefix(source.set) + &file.name, Arc::new(remote)));
        }
    }
    let sets: Vec<_> = sources.iter().filter_map(|source| source.set).collect();
    let mut opening = std::pin::pin!(blocking(move || Checkpoints::new(&sets, files).verify(&names)));
    loop {
        tokio::select! {
            opened = &mut opening => return Ok(opened),
            Some(Read { source, name, offset, len, response }) = requested.recv() => {
                _ = response.send(sources[source].read(&name, offset, len).await?);
                meter.add(len as u64).await;
                keep_alive(sources).await?;
            }
        }
    }
}

/// Runs `work` on another thread, so that connections are served meanwhile.
#[expect(clippy::disallowed_methods, reason = "a command's own thread; no simulation runs this")]
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

struct Read {
    source: usize,
    name: String,
    offset: u64,
    len: usize,
    response: oneshot::Sender<Vec<u8>>,
}

#[derive(Debug)]
struct Remote {
    source: usize,
    name: String,
    len: u64,
    reads: mpsc::Sender<Read>,
}

impl File for Remote {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let (response, received) = oneshot::channel();
        let read = Read { source: self.source, name: self.name.clone(), offset, len: buf.len(), response };
        self.reads.blocking_send(read).map_err(|_| io::ErrorKind::NotConnected)?;
        buf.copy_from_slice(&received.blocking_recv().map_err(|_| io::ErrorKind::NotConnected)?);
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.len)
    }

    super::storage::read_only!();
}
