//! Connections to one member's client port, for the generated gRPC clients.
//!
//! Nothing here retries or has a time limit. A connection that cannot be opened is the status `Unavailable`.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use hyper_util::rt::TokioIo;
use keelson_proto::etcdserverpb as pb;
use keelson_proto::rpc::etcdserverpb::kv_client::KvClient;
use keelson_proto::rpc::etcdserverpb::lease_client::LeaseClient;
use keelson_proto::rpc::etcdserverpb::watch_client::WatchClient;
use oracle::encode;
use oracle::op::{WatchCreate, WatchRequest};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Uri};
use tonic::{Status, Streaming};

pub(super) type Kv = KvClient<Channel>;

/// A member's client port on 127.0.0.1.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) port: u16,
    pub(super) tls: Option<Arc<ClientConfig>>,
}

impl Endpoint {
    /// Opens a connection for the KV service.
    pub(super) async fn kv(&self) -> Result<Kv, Status> {
        Ok(KvClient::new(self.connect().await?).max_decoding_message_size(usize::MAX))
    }

    /// Opens a connection for the lease service.
    pub(super) async fn leases(&self) -> Result<LeaseClient<Channel>, Status> {
        Ok(LeaseClient::new(self.connect().await?))
    }

    /// Opens a connection, and watches all keys from the revision `from` on.
    pub(super) async fn watch(&self, from: i64) -> Result<Watch, Status> {
        let mut client = WatchClient::new(self.connect().await?).max_decoding_message_size(usize::MAX);
        let (key, range_end) = (Bytes::from_static(b"\0"), Bytes::from_static(b"\0"));
        let create = WatchCreate { key, range_end, start_revision: from, ..Default::default() };
        let (requests, queued) = mpsc::unbounded_channel();
        requests.send(encode::watch(&WatchRequest::Create(create))).expect("the receiver is alive");
        let responses = client.watch(UnboundedReceiverStream::new(queued)).await?.into_inner();
        Ok(Watch { requests, responses })
    }

    async fn connect(&self) -> Result<Channel, Status> {
        let endpoint = self.clone();
        let dial = tower::service_fn(move |_: Uri| endpoint.clone().dial());
        // With https here, tonic would demand a TLS configuration of its own.
        let target = Channel::from_shared(format!("http://127.0.0.1:{}", self.port)).expect("a valid URL");
        let channel = target.connect_with_connector(dial).await;
        channel.map_err(|error| Status::unavailable(format!("{error:?}")))
    }

    async fn dial(self) -> io::Result<TokioIo<Box<dyn Stream>>> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, self.port));
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match self.tls {
            Some(tls) => Box::new(TlsConnector::from(tls).connect(address.ip().into(), stream).await?),
            None => Box::new(stream),
        };
        Ok(TokioIo::new(stream))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://127.0.0.1:{}", if self.tls.is_some() { "https" } else { "http" }, self.port)
    }
}

/// A stream with one watch.
pub(super) struct Watch {
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl Watch {
    /// The next response. The end of the stream is an error. Dropping the future loses nothing.
    pub(super) async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        self.responses.message().await?.ok_or_else(|| Status::unavailable("the watch stream has ended"))
    }

    pub(super) fn request_progress(&self) {
        // If the stream has ended, `next` reports why.
        let _ = self.requests.send(encode::watch(&WatchRequest::Progress));
    }
}

/// The revision in a response's header.
pub(super) fn revision_of(header: Option<&pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}
