//! Ends an open connection once the other side's certificate is revoked.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use keelson_tls::verifier::parse;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::{RELOAD_INTERVAL, Tls};
use crate::util::clock;

/// A TLS stream whose reads and writes fail once a revocation list has one of the other side's certificates.
pub struct Revocable<S> {
    stream: S,
    tls: Arc<Tls>,
    /// Serial numbers of the presented certificates; empty if the port has no revocation file.
    serials: Vec<Vec<u8>>,
    /// When none of `serials` was last found revoked.
    checked_at: Instant,
}

impl<S> Revocable<S> {
    /// Wraps `stream`. `presented` returns the certificates that the other side presented on it.
    pub fn new(
        tls: &Arc<Tls>,
        stream: S,
        presented: impl FnOnce(&S) -> Option<&[CertificateDer<'static>]>,
    ) -> Revocable<S> {
        let presented = presented(&stream).filter(|_| tls.settings.revoked.is_some()).unwrap_or_default();
        let serials = presented.iter().filter_map(|it| Some(parse(it).ok()?.serial)).collect();
        Revocable { stream, tls: Arc::clone(tls), serials, checked_at: clock::now() }
    }

    fn checked(&mut self) -> io::Result<Pin<&mut S>>
    where
        S: Unpin,
    {
        if !self.serials.is_empty() && clock::now().duration_since(self.checked_at) >= RELOAD_INTERVAL {
            if self.tls.material().revokes(&self.serials) {
                let port = self.tls.settings.audience.name();
                tracing::warn!(port, "closing a connection whose certificate was revoked");
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "certificate revoked"));
            }
            self.checked_at = clock::now();
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Revocable<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().checked()?.poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Revocable<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().checked()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().checked()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
