//! Defines the function that opens connections to peers. The store's owner supplies it, and so controls
//! sockets, TLS or a simulated network.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

use super::version::Build;

/// A connection to another member, ready for its first byte.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Connection for T {}

/// A connection being made.
pub type Dialing = Pin<Box<dyn Future<Output = io::Result<Box<dyn Connection>>> + Send>>;

/// Opens connections to peer URLs, and holds the build that this member announces in the handshake. Cheap
/// to clone.
#[derive(Clone)]
pub struct Dialer {
    dial: Arc<dyn Fn(Vec<String>) -> Dialing + Send + Sync>,
    build: Arc<Build>,
}

impl Dialer {
    /// A dialer that connects by `dial`.
    pub fn new(dial: impl Fn(Vec<String>) -> Dialing + Send + Sync + 'static) -> Self {
        Dialer { dial: Arc::new(dial), build: Arc::default() }
    }

    /// Sets the build that the member announces in every hello, and with it the highest cluster version that
    /// it allows.
    #[must_use]
    pub fn announcing(self, build: Build) -> Self {
        Dialer { build: Arc::new(build), ..self }
    }

    /// The build that the member announces.
    #[must_use]
    pub fn build(&self) -> &Build {
        &self.build
    }

    /// A dialer that always fails, for a member without peers.
    #[must_use]
    pub fn nobody() -> Self {
        Dialer::new(|_| Box::pin(async { Err(io::ErrorKind::NetworkUnreachable.into()) }))
    }

    /// Connects to the member with these peer URLs.
    pub fn dial(&self, urls: Vec<String>) -> Dialing {
        (self.dial)(urls)
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dialer")
    }
}
