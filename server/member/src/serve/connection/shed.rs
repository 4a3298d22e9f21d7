//! Closes gRPC connections while this member cannot keep up with the raft log, so that clients fail over to
//! other members. This is called shedding.
//!
//! A gRPC client uses every endpoint that completes the HTTP/2 handshake, whatever its responses or its
//! health service say. So while the member sheds, open connections get GOAWAY, and new ones must fail before
//! the server's SETTINGS.
//!
//! Health probes and metrics share the port, and may use HTTP/2 too. But an HTTP client sends its request at
//! once, whereas a gRPC client waits for SETTINGS. So the member sends nothing until a request has arrived,
//! and closes a connection that sends no request in time. If that request is one that the member rejects,
//! GOAWAY follows.
//!
//! This module only follows a flag, and does not decide when to shed. While the flag is set, `request::front`
//! also rejects calls, and the gRPC services end their streams, other than keepalives that still succeed.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt as _, ReadBuf};
use tokio::sync::Notify;

use super::filtered::{Filtered, ReadFilter};
use super::pings::{HEADER_BYTES, HEADERS, PREFACE};
use crate::serve::request::front::is_shed;
use crate::util::flag::Flag;

/// Timeout for the first request of a new connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum bytes that are read while waiting for the first request.
const GREETING_BYTES_MAX: u64 = 4096;

/// Decides when one connection is shed. Cheap to clone.
#[derive(Clone)]
pub(super) struct Shed {
    /// Raised while the member sheds its clients; `None` at a listener without gRPC.
    shedding: Option<Flag>,
    /// Notified when the member rejects a call on this connection, which then closes. Set only if the
    /// connection was admitted during shedding.
    rejected: Option<Arc<Notify>>,
}

/// Replays the first bytes of a stream, which were read already.
pub(super) struct Replayed {
    first: Bytes,
}

impl Shed {
    /// Admits a new connection; `None` if it is to be closed. Waits only while `shedding` is raised.
    pub(super) async fn admit<S: AsyncRead + Unpin>(
        mut stream: S,
        mut shedding: Option<Flag>,
    ) -> Option<(Filtered<S, Replayed>, Shed)> {
        let (mut first, mut rejected) = (Vec::new(), None);
        if let Some(shedding) = shedding.as_mut().filter(|shedding| shedding.is_raised()) {
            let request = async {
                let mut greeting = (&mut stream).take(GREETING_BYTES_MAX);
                while !has_request(&first) {
                    greeting.read_buf(&mut first).await.ok().filter(|len| *len > 0)?;
                }
                Some(())
            };
            tokio::select! {
                biased;
                () = shedding.lowered() => {}
                arrived = tokio::time::timeout(REQUEST_TIMEOUT, request) => {
                    arrived.ok()??;
                    rejected = Some(Arc::default());
                }
            }
        }
        Some((Replayed { first: first.into() }.wrap(stream), Shed { shedding, rejected }))
    }

    /// Records a request on the connection.
    pub(super) fn observe(&self, path: &str) {
        if let Some(rejected) = self.rejected.as_ref().filter(|_| is_shed(path)) {
            rejected.notify_one();
        }
    }

    /// Waits until the connection must take no further requests: it is shed, or `stopping` is raised.
    pub(super) async fn until_closing(self, stopping: &mut Flag) {
        let Some(mut shedding) = self.shedding else { return stopping.raised().await };
        let shed = async {
            if let Some(rejected) = self.rejected {
                tokio::select! {
                    biased;
                    () = shedding.lowered() => {}
                    () = rejected.notified() => {}
                }
            }
            shedding.raised().await;
        };
        tokio::select! {
            biased;
            () = stopping.raised() => {}
            () = shed => {}
        }
    }
}

/// Whether the first bytes of a connection include the start of a request.
fn has_request(first: &[u8]) -> bool {
    let Some(mut frames) = first.strip_prefix(PREFACE) else { return !PREFACE.starts_with(first) };
    while let [high, middle, low, kind, ..] = *frames {
        if kind == HEADERS {
            return true;
        }
        let len = u32::from_be_bytes([0, high, middle, low]) as usize;
        frames = frames.get(HEADER_BYTES + len..).unwrap_or_default();
    }
    false
}

impl ReadFilter for Replayed {
    fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.first.is_empty() {
            return stream.poll_read(context, buffer);
        }
        let len = self.first.len().min(buffer.remaining());
        buffer.put_slice(&self.first[..len]);
        self.first.advance(len);
        Poll::Ready(Ok(()))
    }
}
