//! Defines the TLS configuration of one port.

use std::path::PathBuf;

use tokio_rustls::rustls::pki_types::ServerName;

use super::protocol::Protocol;

/// What the TLS of a port is made of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsSettings {
    /// Who connects to the port.
    pub audience: Audience,
    /// What the member shows.
    pub certificate: Certificate,
    /// What it shows where it connects itself, if that is another one.
    pub shown_to_servers: Option<PemFiles>,
    /// Certificates of the authorities that vouch for whoever connects. Without it nobody is asked for a certificate,
    /// unless `allowed` restricts the names: then every connection is rejected.
    pub trusted_ca: Option<PathBuf>,
    /// A list of certificates that are no longer good, whoever issued them.
    pub revoked: Option<PathBuf>,
    /// Who may connect among those with a good certificate.
    pub allowed: AllowedNames,
    /// Whether the name in its certificate tells who somebody is.
    pub names_users: bool,
    /// Whether who connects must come from an address that its certificate is for.
    pub checks_origin: bool,
    /// Versions and cipher suites.
    pub protocol: Protocol,
}

/// Who connects to a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// Clients of the store, and whoever asks for metrics.
    Clients,
    /// Other members.
    Peers,
}

impl Audience {
    /// What a log line says when a connection comes to nothing; etcd's words.
    pub(super) fn rejected(self) -> &'static str {
        match self {
            Audience::Clients => "rejected connection on client endpoint",
            Audience::Peers => "rejected connection on peer endpoint",
        }
    }

    /// What a log line calls the port.
    pub(super) fn name(self) -> &'static str {
        match self {
            Audience::Clients => "client",
            Audience::Peers => "peer",
        }
    }
}

/// Where a certificate is, in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PemFiles {
    /// The certificate, and those between it and its authority.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// Where a member's certificate comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Certificate {
    /// Files that somebody made.
    Files(PemFiles),
    /// The member makes one that vouches for itself, and keeps it in `dir`.
    Own {
        /// The directory.
        dir: PathBuf,
        /// Host names and addresses that it is for.
        hosts: Vec<String>,
        /// How long it is valid. At least 1.
        years: u32,
    },
}

/// Which names a certificate must have, beyond being good.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AllowedNames {
    /// Any.
    All,
    /// One of these as the common name of its subject.
    CommonNames(Vec<String>),
    /// One of these among the hosts that it is for.
    Hosts(Vec<ServerName<'static>>),
}
