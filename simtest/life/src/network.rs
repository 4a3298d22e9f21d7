//! The members' addresses, and a proxy in front of each peer port that can silence one member's links.
//!
//! Member `n` of a life has three consecutive ports: for clients, the proxy's, which it advertises to its
//! peers, and the one behind that.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use testbed::{Member, Proxy, Silence, check_ports_free};
use tokio_rustls::rustls::ClientConfig;

use super::client::Endpoint;
use super::{Result, setup_failed};

/// Members are numbered from 1 to at most this: two sets of three, each with a standby.
pub(super) const MEMBERS_MAX: u16 = 8;

pub(super) struct Network {
    first_port: u16,
    tls: Option<Arc<ClientConfig>>,
    /// In the order of the members' numbers.
    proxies: Vec<Proxy>,
}

impl Network {
    /// Starts the proxies of `members` members. Fails if any of their ports is in use.
    pub(super) fn start(first_port: u16, members: u16, tls: Option<ClientConfig>) -> io::Result<Network> {
        check_ports_free(first_port..first_port + 3 * members)?;
        let mut network = Network { first_port, tls: tls.map(Arc::new), proxies: Vec::new() };
        for member in 1..=members {
            network.proxies.push(Proxy::start(network.port(member, 1), network.port(member, 2))?);
        }
        Ok(network)
    }

    pub(super) fn endpoint(&self, member: u16) -> Endpoint {
        Endpoint { port: self.port(member, 0), tls: self.tls.clone() }
    }

    pub(super) fn peer_url(&self, member: u16) -> String {
        self.place(member, PathBuf::new()).peer_url()
    }

    /// A member's name and addresses.
    pub(super) fn place(&self, member: u16, data: PathBuf) -> Member {
        let direct = Member::new(&format!("m{member}"), data, self.port(member, 0), self.port(member, 2));
        Member { proxy_port: Some(self.port(member, 1)), ..direct.with_tls(self.tls.is_some()) }
    }

    /// Silences the connections to a member, and those that its process has opened. `None` ends the silence.
    pub(super) fn silence(&self, member_and_pid: Option<(u16, u32)>) -> Result {
        (1..).zip(&self.proxies).try_for_each(|(number, proxy)| {
            let silence = match member_and_pid {
                None => Silence::None,
                Some((member, _)) if member == number => Silence::All,
                Some((_, pid)) => Silence::OpenedBy(pid),
            };
            proxy.set_silence(silence).map_err(|error| setup_failed("a silent link", error))
        })
    }

    fn port(&self, member: u16, offset: u16) -> u16 {
        self.first_port + 3 * (member - 1) + offset
    }
}
