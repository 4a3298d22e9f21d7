//! Defines the TLS configuration of one port.

use std::path::PathBuf;

use tokio_rustls::rustls::pki_types::ServerName;

use super::protocol::Protocol;

/// The TLS configuration of a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsSettings {
    /// Whether the port serves clients or peers.
    pub audience: Audience,
    /// The certificate that the member presents.
    pub certificate: Certificate,
    /// The certificate for outgoing connections, if it differs from `certificate`.
    pub shown_to_servers: Option<PemFiles>,
    /// The CA certificates that verify incoming connections. Without them no client certificate is requested,
    /// unless `allowed` restricts the names: then every connection is rejected. On the peer port, an empty list of
    /// common names instead accepts the other members, with certificates from the system's CAs.
    pub trusted_ca: Option<PathBuf>,
    /// A file of certificate revocation lists. Serial numbers on them are rejected, regardless of the issuer.
    pub revoked: Option<PathBuf>,
    /// Restricts which valid certificates are accepted, by name.
    pub allowed: AllowedNames,
    /// Whether a certificate's common name identifies a user.
    pub names_users: bool,
    /// Whether the remote address must match the certificate's SANs.
    pub checks_origin: bool,
    /// Versions and cipher suites.
    pub protocol: Protocol,
}

impl TlsSettings {
    /// Whether peers are verified as `members` describes.
    pub(crate) fn trusts_members(&self) -> bool {
        let allows_no_name = matches!(&self.allowed, AllowedNames::CommonNames(names) if names.is_empty());
        self.audience == Audience::Peers && self.trusted_ca.is_none() && allows_no_name
    }
}

/// Whether a port serves clients or peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// Clients of the store, and metrics scrapers.
    Clients,
    /// Other members.
    Peers,
}

impl Audience {
    /// etcd's log message for a rejected connection.
    pub(super) fn rejected(self) -> &'static str {
        match self {
            Audience::Clients => "rejected connection on client endpoint",
            Audience::Peers => "rejected connection on peer endpoint",
        }
    }

    /// The port's name in log lines.
    pub(super) fn name(self) -> &'static str {
        match self {
            Audience::Clients => "client",
            Audience::Peers => "peer",
        }
    }
}

/// The paths of a certificate and its key, both in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PemFiles {
    /// The certificate, followed by any intermediate CAs.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// Where a member's certificate comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Certificate {
    /// Files that the operator provides.
    Files(PemFiles),
    /// A self-signed certificate that the member generates, and stores in `dir`.
    Own {
        /// The directory.
        dir: PathBuf,
        /// The host names and IP addresses for its SANs.
        hosts: Vec<String>,
        /// Its validity period. At least 1.
        years: u32,
    },
}

/// The names that a certificate must have, in addition to being valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AllowedNames {
    /// Any name is allowed.
    All,
    /// One of these as the common name of its subject.
    CommonNames(Vec<String>),
    /// One of these among its SANs.
    Hosts(Vec<ServerName<'static>>),
}
