//! The flags that place a member in a cluster on 127.0.0.1. etcd and Keelson share them.

use std::path::{Path, PathBuf};

/// A member's name, directory and addresses.
#[derive(Debug, Clone)]
pub struct Member {
    /// Its `--name`.
    pub name: String,
    /// Its `--data-dir`.
    pub data_dir: PathBuf,
    /// Where it listens for clients.
    pub client_port: u16,
    /// Where it listens for peers.
    pub peer_port: u16,
    /// The port of a [`Proxy`](crate::Proxy) to `peer_port`, which its peers then connect to.
    pub proxy_port: Option<u16>,
    /// `http` or `https`.
    pub client_scheme: &'static str,
    /// `http` or `https`.
    pub peer_scheme: &'static str,
}

impl Member {
    /// A member without TLS or a proxy.
    pub fn new(name: &str, data_dir: PathBuf, client_port: u16, peer_port: u16) -> Member {
        let (name, client_scheme, peer_scheme) = (name.to_owned(), "http", "http");
        Member { name, data_dir, client_port, peer_port, proxy_port: None, client_scheme, peer_scheme }
    }

    /// Sets both schemes.
    #[must_use]
    pub fn with_tls(self, has_tls: bool) -> Member {
        let scheme = if has_tls { "https" } else { "http" };
        Member { client_scheme: scheme, peer_scheme: scheme, ..self }
    }

    /// Where clients connect.
    pub fn client_url(&self) -> String {
        format!("{}://127.0.0.1:{}", self.client_scheme, self.client_port)
    }

    /// Where peers connect.
    pub fn peer_url(&self) -> String {
        format!("{}://127.0.0.1:{}", self.peer_scheme, self.proxy_port.unwrap_or(self.peer_port))
    }

    /// The flags for its directory and its listeners, which do not say who it is.
    pub fn local_flags(&self) -> Vec<String> {
        vec![
            path_flag("data-dir", &self.data_dir),
            format!("--listen-client-urls={}", self.client_url()),
            format!("--advertise-client-urls={}", self.client_url()),
            format!("--listen-peer-urls={}://127.0.0.1:{}", self.peer_scheme, self.peer_port),
        ]
    }

    /// All its flags but [`initial_cluster`].
    pub fn flags(&self) -> Vec<String> {
        let mut flags = self.local_flags();
        flags.push(format!("--name={}", self.name));
        flags.push(format!("--initial-advertise-peer-urls={}", self.peer_url()));
        flags
    }
}

/// The flag that lists `members`, in this order.
pub fn initial_cluster(members: &[Member]) -> String {
    let entries = members.iter().map(|member| format!("{}={}", member.name, member.peer_url()));
    format!("--initial-cluster={}", Vec::from_iter(entries).join(","))
}

/// `--NAME=PATH`.
pub fn path_flag(name: &str, path: &Path) -> String {
    format!("--{name}={}", path.display())
}
