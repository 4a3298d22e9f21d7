//! Extracts the identity in a verified certificate: its common name, DNS names and IP addresses.

use std::net::IpAddr;

use keelson_tls::x509::Parsed;

/// The names in a certificate that was verified.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names {
    /// The common name of its subject: a user's name. Empty if it has none.
    pub common_name: String,
    /// Its DNS SANs.
    pub(crate) dns_names: Vec<String>,
    /// Its IP address SANs.
    pub(crate) ip_addresses: Vec<IpAddr>,
}

impl Names {
    /// The names in `certificate`.
    pub(super) fn of(certificate: &Parsed) -> Names {
        Names {
            common_name: certificate.subject.common_name.clone(),
            dns_names: certificate.names.dns.clone(),
            ip_addresses: certificate.names.ips.iter().map(IpAddr::to_canonical).collect(),
        }
    }
}
