//! Predicts whether the peers will accept a member's certificate. Open connections do not show that, since a
//! certificate is verified only in a handshake.

use base64::Engine as _;
use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use super::files::Files;
use super::verify::Trust;
use crate::util::clock;

/// The largest CA file that a member reports. The system's bundle is larger.
const TRUSTED_BYTES_MAX: usize = 64 * 1024;

/// The certificates of a member's peer port, in PEM. They are public: a key in the same file is left out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerCertificates {
    serving: String,
    dialing: String,
    /// Empty if the member has no CA file, or a very large one.
    pub(crate) trusted: String,
    /// Why the member's own CAs, revocations or allowed names reject its certificate, after they accepted an
    /// earlier one. A configuration in which they never did is not a mistake.
    pub own_rejection: Option<String>,
}

impl PeerCertificates {
    pub(super) fn new(files: &Files) -> PeerCertificates {
        let trusted = files.trusted_ca.as_deref().filter(|bytes| bytes.len() <= TRUSTED_BYTES_MAX);
        PeerCertificates {
            serving: certificates_only(&files.own.certificate),
            dialing: certificates_only(&files.shown_to_servers.as_ref().unwrap_or(&files.own).certificate),
            trusted: trusted.map(certificates_only).unwrap_or_default(),
            own_rejection: None,
        }
    }

    /// Why the CAs of `peer` reject these certificates at the Unix time `seconds`, if they do. `urls` are where
    /// the peer reaches this member.
    #[must_use]
    pub fn rejection_by(&self, peer: &PeerCertificates, urls: &[String], seconds: u64) -> Option<String> {
        let (roots, _) = keelson_tls::pem::roots(peer.trusted.as_bytes()).ok()?;
        let urls = urls.iter().filter_map(|url| url.parse::<http::Uri>().ok());
        let secure = urls.filter(|url| url.scheme_str() == Some("https"));
        let hosts =
            Vec::from_iter(secure.filter_map(|url| Some(url.host()?.trim_matches(['[', ']']).to_owned())));
        if hosts.is_empty() {
            return None;
        }
        self.rejection(&Trust::of(roots), &hosts, seconds)
    }

    /// Why the member's own `trust` rejects these certificates now, if it does.
    pub(super) fn rejection_by_itself(&self, trust: &Trust) -> Option<String> {
        let leaf = keelson_tls::verifier::parse(chain(&self.serving).first()?).ok()?;
        let names = super::Names::of(&leaf);
        let addresses = names.ip_addresses.iter().map(ToString::to_string);
        let hosts = Vec::from_iter(addresses.chain(names.dns_names.iter().cloned()));
        self.rejection(trust, &hosts, clock::since_epoch().as_secs())
    }

    /// Verifies the dialing certificate as a client's, and the serving one for any of `hosts`.
    fn rejection(&self, trust: &Trust, hosts: &[String], seconds: u64) -> Option<String> {
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds));
        let check = |pem: &str, host: Option<&ServerName<'_>>| {
            let chain = chain(pem);
            let (leaf, others) = chain.split_first()?;
            trust.check(leaf, others, host, now).explanation()
        };
        let hosts = hosts.iter().filter_map(|host| ServerName::try_from(host.as_str()).ok());
        let served = Vec::from_iter(hosts.map(|host| check(&self.serving, Some(&host))));
        check(&self.dialing, None).or_else(|| served.into_iter().min().flatten())
    }
}

fn chain(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect()
}

fn certificates_only(file: &[u8]) -> String {
    let encoded = CertificateDer::pem_slice_iter(file)
        .flatten()
        .map(|der| base64::prelude::BASE64_STANDARD.encode(der));
    encoded.fold(String::new(), |pem, text| {
        pem + "-----BEGIN CERTIFICATE-----\n" + &text + "\n-----END CERTIFICATE-----\n"
    })
}
