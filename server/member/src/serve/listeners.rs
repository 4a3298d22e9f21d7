//! Binds a member's ports, accepts their connections, and responds on them until the store is open.

use std::sync::Arc;
use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use hyper::service::service_fn;
use tonic::body::Body;

use super::connection::Connections;
use super::connection::listener::{Listener, Security};
use super::request::front::Surface;
use super::request::unread;
use super::shard::Arrival;
use crate::config::ListenUrl;
use crate::descriptors::{Budget, Class};
use crate::errors::ServeError;
use crate::http as pages;
use crate::runtime::executor::Executor;
use crate::settings::ListenSettings;
use crate::util::flag::{Flag, FlagPole};
use crate::util::task::spawn;

/// Pause after a failed accept, which is most likely due to a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const CLIENT_SURFACES: [Surface; 3] = [Surface::Client, Surface::Grpc, Surface::Http];

/// Responds to a request without a store. It is a trait object, since hyper's whole server is generated for
/// each type of service.
type Respond = Arc<dyn Fn(&mut Request<Incoming>) -> axum::response::Response + Send + Sync>;

/// All listeners, and the budget that their connections share.
#[derive(Clone)]
pub(super) struct Listeners {
    pub(super) bound: Vec<Arc<Listener>>,
    pub(super) budget: Arc<Budget>,
}

impl Listeners {
    pub(super) fn bind(listen: &ListenSettings, status: &[ListenUrl]) -> Result<Listeners, ServeError> {
        let client = if listen.client_http.is_empty() { Surface::Client } else { Surface::Grpc };
        let all = [
            (listen.client.as_slice(), client),
            (&listen.client_http, Surface::Http),
            (&listen.metrics, Surface::Metrics),
            (&listen.peer, Surface::Peer),
            (status, Surface::Status),
        ];
        let urls = all.into_iter().flat_map(|(urls, surface)| urls.iter().map(move |url| (url, surface)));
        let bind = |(url, surface)| {
            let tls = if surface == Surface::Peer { &listen.peer_tls } else { &listen.tls };
            Listener::bind(url, surface, listen.reuse_port, tls.as_ref()).map(Arc::new)
        };
        Ok(Listeners { bound: urls.map(bind).collect::<Result<_, _>>()?, budget: Budget::start() })
    }

    /// Responds to probes as a member without a store, until the returned flag is raised or dropped.
    pub(super) fn serve_probes(&self, listen: &ListenSettings) -> FlagPole {
        self.serve_early(&[Surface::Metrics, Surface::Status], listen, Arc::new(without_store))
    }

    /// Serves peers with `respond` until the returned flags are dropped. Clients are rejected meanwhile, so
    /// that they fail over at once instead of timing out in the listen backlog.
    pub(super) fn serve_only_peers(
        &self,
        listen: &ListenSettings,
        respond: impl Fn(&mut Request<Incoming>) -> axum::response::Response + Send + Sync + 'static,
    ) -> [FlagPole; 2] {
        let clients = self.serve_early(&CLIENT_SURFACES, listen, Arc::new(without_store));
        [self.serve_early(&[Surface::Peer], listen, Arc::new(respond)), clients]
    }

    /// Serves the listeners of `surfaces` with `respond` until the returned flag is raised or dropped. The
    /// store may take long to open, while the member waits for its peers or copies their data.
    fn serve_early(&self, surfaces: &[Surface], listen: &ListenSettings, respond: Respond) -> FlagPole {
        let (ended, shedding) = (FlagPole::new(), FlagPole::new());
        shedding.set(true);
        for listener in self.bound.iter().filter(|listener| surfaces.contains(&listener.surface)) {
            // A gRPC client would use an endpoint that completes the handshake.
            let shedding = CLIENT_SURFACES.contains(&listener.surface).then(|| shedding.clone());
            let (connections, over) = (Connections::new(listen, Executor::default()), ended.flag());
            let respond = respond.clone();
            let serve = move |Arrival { socket, remote, security, .. }| {
                let respond = respond.clone();
                let answer = move |mut request: Request<Incoming>| {
                    unread::respond(respond(&mut request).map(Body::new), request)
                };
                let connection = connections.shed_by(shedding.as_ref().map(FlagPole::flag)).serve(
                    socket,
                    security,
                    remote,
                    move |_| service_fn(answer),
                    over.clone(),
                );
                spawn(connection);
            };
            spawn(accept(Arc::clone(listener), serve, Arc::clone(&self.budget), ended.flag()));
        }
        ended
    }
}

fn without_store(request: &mut Request<Incoming>) -> axum::response::Response {
    pages::without_store(request.uri().path())
}

pub(super) fn announce(listener: &Listener) {
    let (traffic, address) = (listener.surface.traffic(), &listener.address);
    match listener.surface {
        Surface::Metrics => tracing::info!(address, "serving metrics"),
        Surface::Status => tracing::info!(address, "serving the status page"),
        Surface::Peer => tracing::info!(address, "serving peer traffic"),
        Surface::Client | Surface::Grpc | Surface::Http => {
            if !matches!(listener.security, Security::Tls(_)) {
                tracing::info!(
                    traffic,
                    address,
                    "serving client traffic insecurely; this is strongly discouraged!"
                );
            }
            if !matches!(listener.security, Security::Clear) {
                tracing::info!(traffic, address, "serving client traffic securely");
            }
        }
    }
}

/// Accepts connections within the budget, and passes them to `give`, until `stopping` is raised.
pub(super) async fn accept(
    listener: Arc<Listener>,
    give: impl Fn(Arrival),
    budget: Arc<Budget>,
    mut stopping: Flag,
) {
    let class = match listener.surface {
        Surface::Peer => Class::Unidentified,
        Surface::Metrics => Class::Metrics,
        Surface::Client | Surface::Grpc | Surface::Http | Surface::Status => Class::Client,
    };
    loop {
        let accepted = async {
            let socket = listener.accept().await?;
            let remote = socket.remote();
            Ok::<_, std::io::Error>((budget.admit(socket.into_stream()?, class, remote.ip()).await, remote))
        };
        let accepted = tokio::select! {
            accepted = accepted => accepted,
            () = stopping.raised() => return,
        };
        match accepted {
            Ok((socket, remote)) => {
                let security = listener.security.clone();
                give(Arrival { socket, remote, surface: listener.surface, security });
                if class != Class::Client {
                    // The next one may displace another, so handshakes must advance meanwhile.
                    tokio::task::yield_now().await;
                }
            }
            Err(error) => {
                tracing::warn!(address = listener.address, %error, "failed to accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}
