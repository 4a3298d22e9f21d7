//! Section Security: TLS for clients and between members, and what browsers may do.

use crate::config::allowed::Origins;
use crate::values::{Switch, Whole, Words};

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Security")]
pub(crate) struct SecurityFlags {
    /// Server certificate for client connections, in PEM, with any intermediate certificates. Reloaded when the file changes.
    #[arg(long, default_value = "")]
    pub(crate) cert_file: String,
    /// Private key file for --cert-file.
    #[arg(long, default_value = "")]
    pub(crate) key_file: String,
    /// Require clients to present a certificate signed by a CA in --trusted-ca-file.
    #[arg(long, default_value = "false")]
    pub(crate) client_cert_auth: Switch,
    /// Client certificate that etcd presents when it connects to its own client URLs.
    #[arg(long, default_value = "")]
    pub(crate) client_cert_file: String,
    /// Private key file for --client-cert-file.
    #[arg(long, default_value = "")]
    pub(crate) client_key_file: String,
    /// File of certificate revocation lists (CRL) for client certificates, in DER or PEM.
    #[arg(long, default_value = "")]
    pub(crate) client_crl_file: String,
    /// Comma-separated host names or IP addresses. A client certificate must be valid for one of them. An empty flag allows none.
    #[arg(long, default_value = "")]
    pub(crate) client_cert_allowed_hostname: Words,
    /// CA bundle used to verify client certificates. If set, every client must present a certificate.
    #[arg(long, default_value = "")]
    pub(crate) trusted_ca_file: String,
    /// Generate a self-signed certificate for client connections if none is configured. It is stored in the data directory.
    #[arg(long, default_value = "false")]
    pub(crate) auto_tls: Switch,
    /// Certificate for peer connections, in PEM, with any intermediate certificates. Reloaded when the file changes.
    #[arg(long, default_value = "")]
    pub(crate) peer_cert_file: String,
    /// Private key file for --peer-cert-file.
    #[arg(long, default_value = "")]
    pub(crate) peer_key_file: String,
    /// Require peers to present a certificate signed by a CA in --peer-trusted-ca-file.
    #[arg(long, default_value = "false")]
    pub(crate) peer_client_cert_auth: Switch,
    /// Client certificate for outgoing peer connections. Empty means --peer-cert-file.
    #[arg(long, default_value = "")]
    pub(crate) peer_client_cert_file: String,
    /// Private key file for --peer-client-cert-file.
    #[arg(long, default_value = "")]
    pub(crate) peer_client_key_file: String,
    /// CA bundle used to verify peer certificates. If set, every peer must present a certificate. Without it, a member with
    /// --peer-cert-file rejects all peers over TLS.
    #[arg(long, default_value = "")]
    pub(crate) peer_trusted_ca_file: String,
    /// Comma-separated common names (CN) allowed in peer certificates. An empty flag allows none.
    #[arg(long, default_value = "")]
    pub(crate) peer_cert_allowed_cn: Words,
    /// Comma-separated host names or IP addresses. A peer certificate must be valid for one of them. An empty flag allows none.
    #[arg(long, default_value = "")]
    pub(crate) peer_cert_allowed_hostname: Words,
    /// Generate a self-signed certificate for peer connections. Traffic is encrypted, but peers are not authenticated.
    #[arg(long, default_value = "false")]
    pub(crate) peer_auto_tls: Switch,
    /// File of certificate revocation lists (CRL) for peer certificates, in DER or PEM.
    #[arg(long, default_value = "")]
    pub(crate) peer_crl_file: String,
    /// Skip checking a peer's source address against the subject alternative names (SAN) of its certificate.
    #[arg(long, default_value = "false")]
    pub(crate) peer_skip_client_san_verification: Switch,
    /// Validity of generated self-signed certificates, in years.
    #[arg(long, default_value = "1")]
    pub(crate) self_signed_cert_validity: Whole,
    /// Comma-separated cipher suites allowed with TLS 1.2, by their Go names. The default is all supported suites. Weak suites are
    /// skipped.
    #[arg(long, default_value = "")]
    pub(crate) cipher_suites: Words,
    /// Minimum TLS version: TLS1.2 or TLS1.3.
    #[arg(long, default_value = "TLS1.2")]
    pub(crate) tls_min_version: String,
    /// Maximum TLS version: TLS1.2 or TLS1.3.
    #[arg(long, default_value = "")]
    pub(crate) tls_max_version: String,
    /// Comma-separated origins of the web pages whose requests are served. '*' allows all.
    /// Clients other than browsers need no entry.
    #[arg(long, default_value = "")]
    pub(crate) cors: Origins,
    /// Comma-separated host names allowed in the Host header of HTTP requests. '*' allows all, and an empty flag none.
    #[arg(long, default_value = "*")]
    pub(crate) host_whitelist: String,
}
