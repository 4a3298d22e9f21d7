//! One endpoint of a cluster: its connection, which is replaced if it falls silent, and its token.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;

use crate::delivery::{Delivery, Gated};
use crate::transport::Dialer;

/// An auth token; `None` without authentication.
pub(crate) type Token = Option<AsciiMetadataValue>;

#[derive(Debug)]
pub(crate) struct Member {
    /// Opens new channels to the member. `None` for the user's own channel.
    dialer: Option<Arc<Dialer>>,
    link: Mutex<Arc<Link>>,
    /// The token from the last login to this member; other members may reject it. Locked during a login, so
    /// that concurrent requests share one login.
    pub(crate) token: tokio::sync::Mutex<Option<Token>>,
}

impl Member {
    pub(crate) fn new(dialer: Dialer) -> Member {
        let dialer = Arc::new(dialer);
        Member { link: Mutex::new(Link::open(&dialer)), dialer: Some(dialer), token: Default::default() }
    }

    pub(crate) fn on_channel(channel: Channel) -> Member {
        let link = Link { channel, is_established: None, silent_since: Mutex::default() };
        Member { dialer: None, link: Mutex::new(Arc::new(link)), token: Default::default() }
    }

    /// The endpoint, for error messages.
    pub(crate) fn endpoint(&self) -> &str {
        self.dialer.as_ref().map_or("", |dialer| &dialer.address.authority)
    }

    /// The link for the next request. Replaces a link that has been silent for `silence_max`; requests in
    /// flight keep the old link.
    pub(crate) fn link(&self, silence_max: Duration) -> Arc<Link> {
        let mut link = self.link.lock();
        if let Some(dialer) = &self.dialer
            && link.is_silent_for(silence_max)
        {
            *link = Link::open(dialer);
        }
        Arc::clone(&link)
    }
}

/// A channel to a member. It reconnects by itself when its connection is closed, but not when it is only
/// silent.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) channel: Channel,
    is_established: Option<watch::Receiver<bool>>,
    /// The start time of the oldest request that timed out or was cancelled since the last response; `None`
    /// if there is no such request.
    silent_since: Mutex<Option<Instant>>,
}

impl Link {
    fn open(dialer: &Arc<Dialer>) -> Arc<Link> {
        let (channel, is_established) = dialer.channel();
        Arc::new(Link { channel, is_established: Some(is_established), silent_since: Mutex::default() })
    }

    pub(crate) fn gated(&self, delivery: Option<Delivery>) -> Gated {
        Gated { channel: self.channel.clone(), delivery, is_established: self.is_established.clone() }
    }

    /// Records that a request has ended with a response, or with the loss of the connection.
    pub(crate) fn record_response(&self) {
        *self.silent_since.lock() = None;
    }

    /// Records that a request that began at `start` has timed out or was cancelled.
    pub(crate) fn record_silence(&self, start: Instant) {
        let mut since = self.silent_since.lock();
        *since = Some(since.map_or(start, |since| since.min(start)));
    }

    pub(crate) fn is_silent_for(&self, duration: Duration) -> bool {
        self.silent_since.lock().is_some_and(|since| since.elapsed() >= duration)
    }
}
