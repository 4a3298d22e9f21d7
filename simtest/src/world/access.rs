//! Connects clients to members over the simulated network.

use std::time::Duration;

use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint};

use super::network::{Host, Network, Port};
use super::{CLIENTS, Trace};
use crate::client::balancer::Balancer;
use crate::client::{Client, Token};
use crate::workload;

/// How administrators reach members: as root, once authentication is on.
#[derive(Clone)]
pub(super) struct Access {
    pub(super) network: Network,
    pub(super) root: Token,
    pub(super) bursts: workload::Bursts,
    pub(super) trace: Trace,
}

impl Access {
    pub(super) fn client(&self, host: Host) -> Client {
        Client::with_token(self.channel(host), self.root.clone())
    }

    /// A client that balances over `members`, which are counted from 0.
    pub(super) fn balancer(&self, members: &[usize]) -> Balancer {
        let network = self.network.clone();
        Balancer::new(members, self.root.clone(), move |member| {
            let network = network.clone();
            async move { network.connect(CLIENTS, member + 1, Port::Client).await }
        })
    }

    /// A new channel to each of the first `members` hosts.
    pub(super) fn channels(&self, members: usize) -> Vec<Channel> {
        (1..=members).map(|host| self.channel(host)).collect()
    }

    /// A channel to `host` that connects lazily and reconnects after failures.
    pub(super) fn channel(&self, host: Host) -> Channel {
        let (network, connect_timeout) =
            (self.network.clone(), self.network.connect_delay() + Duration::from_secs(1));
        let connector = tower::service_fn(move |_: http::Uri| {
            let network = network.clone();
            async move { network.connect(CLIENTS, host, Port::Client).await.map(TokioIo::new) }
        });
        Endpoint::from_static("http://member")
            .connect_timeout(connect_timeout)
            .http2_keep_alive_interval(Duration::from_secs(10))
            .keep_alive_timeout(Duration::from_secs(5))
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(connector)
    }
}
