//! Section Security: TLS for clients and between members, and what browsers may do.

use crate::config::allowed::Origins;
use crate::config::values::{Switch, Whole, Words};

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Security")]
pub(crate) struct SecurityFlags {
    /// Certificate for clients, in PEM, with those between it and its authority. Read again when it changes.
    #[arg(long, default_value = "")]
    pub(crate) cert_file: String,
    /// Key of the certificate for clients.
    #[arg(long, default_value = "")]
    pub(crate) key_file: String,
    /// Demand a certificate from clients, by one of the authorities in --trusted-ca-file.
    #[arg(long, default_value = "false")]
    pub(crate) client_cert_auth: Switch,
    /// Certificate that the member itself shows as a client.
    #[arg(long, default_value = "")]
    pub(crate) client_cert_file: String,
    /// Key of the certificate that the member itself shows as a client.
    #[arg(long, default_value = "")]
    pub(crate) client_key_file: String,
    /// List of revoked client certificates, in DER or PEM.
    #[arg(long, default_value = "")]
    pub(crate) client_crl_file: String,
    /// Host names or addresses, one of which a client certificate must be for, separated by commas.
    #[arg(long, default_value = "")]
    pub(crate) client_cert_allowed_hostname: Words,
    /// Certificates of the authorities to trust for clients; with it every client needs a certificate.
    #[arg(long, default_value = "")]
    pub(crate) trusted_ca_file: String,
    /// Make a certificate at the first start, if none is given; it is kept in the data directory.
    #[arg(long, default_value = "false")]
    pub(crate) auto_tls: Switch,
    /// Certificate for other members, in PEM, with those between it and its authority. Read again when it changes.
    #[arg(long, default_value = "")]
    pub(crate) peer_cert_file: String,
    /// Key of the certificate for other members.
    #[arg(long, default_value = "")]
    pub(crate) peer_key_file: String,
    /// Demand a certificate from other members, by one of the authorities in --peer-trusted-ca-file.
    #[arg(long, default_value = "false")]
    pub(crate) peer_client_cert_auth: Switch,
    /// Certificate that the member shows where it connects to another one, if not that of --peer-cert-file.
    #[arg(long, default_value = "")]
    pub(crate) peer_client_cert_file: String,
    /// Key of --peer-client-cert-file.
    #[arg(long, default_value = "")]
    pub(crate) peer_client_key_file: String,
    /// Certificates of the authorities to trust for other members; with it each needs a certificate. Without it, a member
    /// with --peer-cert-file accepts no peer over TLS.
    #[arg(long, default_value = "")]
    pub(crate) peer_trusted_ca_file: String,
    /// Common names, one of which a member's certificate must have, separated by commas.
    #[arg(long, default_value = "")]
    pub(crate) peer_cert_allowed_cn: Words,
    /// Host names or addresses, one of which a member's certificate must be for, separated by commas.
    #[arg(long, default_value = "")]
    pub(crate) peer_cert_allowed_hostname: Words,
    /// Make a certificate for other members at the first start; it encrypts, and vouches for nobody.
    #[arg(long, default_value = "false")]
    pub(crate) peer_auto_tls: Switch,
    /// List of revoked certificates of members, in DER or PEM.
    #[arg(long, default_value = "")]
    pub(crate) peer_crl_file: String,
    /// Do not ask whether a member connects from an address that its certificate is for.
    #[arg(long, default_value = "false")]
    pub(crate) peer_skip_client_san_verification: Switch,
    /// Years that certificates made at start are valid.
    #[arg(long, default_value = "1")]
    pub(crate) self_signed_cert_validity: Whole,
    /// Cipher suites to allow with TLS 1.2, by their names in Go, separated by commas; empty allows all. Weak ones are skipped.
    #[arg(long, default_value = "")]
    pub(crate) cipher_suites: Words,
    /// Oldest TLS version to allow: TLS1.2 or TLS1.3.
    #[arg(long, default_value = "TLS1.2")]
    pub(crate) tls_min_version: String,
    /// Newest TLS version to allow: TLS1.2 or TLS1.3.
    #[arg(long, default_value = "")]
    pub(crate) tls_max_version: String,
    /// Origins that browsers may call from, separated by commas; empty or * allows all.
    #[arg(long, default_value = "*")]
    pub(crate) cors: Origins,
    /// Host names that HTTP requests may be addressed to, separated by commas; empty or * allows all.
    #[arg(long, default_value = "*")]
    pub(crate) host_whitelist: String,
}
