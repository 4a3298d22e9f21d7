//! Holds the parsed certificates, keys and trust roots for handshakes. All connections share them until a
//! file changes.

use std::sync::Arc;

use keelson_tls::verifier::ServerVerifier;
use keelson_tls::x509::Roots;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::time_provider::TimeProvider;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};

use super::acceptance::PeerCertificates;
use super::files::Files;
use super::pem::{self, certified};
use super::protocol::Protocol;
use super::revocation::Revoked;
use super::settings::{AllowedNames, Audience, Certificate, PemFiles, TlsSettings};
use super::verify::{Check, Trust};
use crate::errors::FileError;
use crate::util::clock;

/// The ALPN protocols that the server accepts, in order of preference.
const INSIDE: [&[u8]; 2] = [b"h2", b"http/1.1"];
/// The ALPN protocol for connections to peers.
const INSIDE_PEERS: &[u8] = b"http/1.1";

/// A port's parsed certificates, keys and trust roots, from which each connection's TLS configuration is
/// built.
pub(super) struct Material {
    protocol: Protocol,
    provider: Arc<CryptoProvider>,
    certificate: Arc<SingleCertAndKey>,
    shown_to_servers: Arc<SingleCertAndKey>,
    /// The trust settings for client certificates; `None` if none is requested.
    clients: Option<Arc<Trust>>,
    /// The trust settings for server certificates; `None` if they are not verified.
    servers: Option<Arc<Trust>>,
    /// The earliest expiry in each certificate file; see [`super::Tls::expiries`].
    pub(super) expiries: Vec<(&'static str, i64)>,
    /// On the peer port, with the verdict of its own trust settings.
    pub(super) certificates: PeerCertificates,
}

impl Material {
    /// Parses `files`, which `settings` name.
    ///
    /// # Errors
    /// [`FileError`] for the first that cannot be used.
    pub(super) fn new(settings: &TlsSettings, files: &Files) -> Result<Material, FileError> {
        let provider = settings.protocol.provider();
        let certificate = match &settings.certificate {
            Certificate::Files(paths) => certified(paths, &files.own)?,
            Certificate::Own { dir, .. } => {
                let paths = PemFiles { certificate: dir.clone(), key: dir.clone() };
                certified(&paths, &files.own)?
            }
        };
        let shown_to_servers = match (&settings.shown_to_servers, &files.shown_to_servers) {
            (Some(paths), Some(pair)) => certified(paths, pair)?,
            _ => Arc::clone(&certificate),
        };
        let roots = match (&settings.trusted_ca, &files.trusted_ca) {
            (Some(path), Some(bytes)) => Some(pem::roots(path, bytes)?),
            _ if settings.trusts_members() => Some(pem::system_roots()),
            // No name can be verified without a CA, so none is allowed.
            _ if settings.allowed != AllowedNames::All => Some(Roots::default()),
            _ => None,
        };
        let mut clients = roots.map(Trust::of);
        if let Some(trust) = &mut clients {
            trust.allowed =
                if settings.trusts_members() { AllowedNames::All } else { settings.allowed.clone() };
            if let (Some(path), Some(bytes)) = (&settings.revoked, &files.revoked) {
                trust.revoked = Revoked::parse(path, bytes)?;
            }
        }
        let clients = clients.map(Arc::new);
        // As in etcd, only a member with an automatic certificate connects to peers without verifying them.
        let verifies_servers =
            settings.audience == Audience::Peers && matches!(settings.certificate, Certificate::Files(_));
        let servers =
            clients.clone().or_else(|| verifies_servers.then(|| Arc::new(Trust::of(pem::system_roots()))));
        let pem_files = [
            ("serving", Some(&files.own.certificate)),
            ("dialing", files.shown_to_servers.as_ref().map(|pair| &pair.certificate)),
            ("ca", files.trusted_ca.as_ref()),
        ];
        let mut certificates = PeerCertificates::new(files);
        let own_trust = clients.as_ref().filter(|_| settings.audience == Audience::Peers);
        certificates.own_rejection = own_trust.and_then(|trust| certificates.rejection_by_itself(trust));
        Ok(Material {
            certificates,
            expiries: pem_files
                .into_iter()
                .filter_map(|(name, file)| Some((name, pem::expiry(file?)?)))
                .collect(),
            protocol: settings.protocol.clone(),
            provider,
            certificate,
            shown_to_servers,
            clients,
            servers,
        })
    }

    /// Whether a revocation list has one of `serials`.
    pub(super) fn revokes(&self, serials: &[Vec<u8>]) -> bool {
        self.clients.as_ref().is_some_and(|trust| serials.iter().any(|serial| trust.revoked.contains(serial)))
    }

    /// A new certificate verifier for an incoming connection; `None` if clients need no certificate.
    /// With `member_hosts`, the certificate must be for one of those.
    pub(super) fn client_check(&self, member_hosts: Option<Vec<String>>) -> Option<Arc<Check>> {
        self.clients.as_ref().map(|trust| Arc::new(Check::new(Arc::clone(trust), member_hosts)))
    }

    /// A new certificate verifier for an outgoing connection; `None` if any server certificate is accepted.
    pub(super) fn server_check(&self) -> Option<Arc<Check>> {
        self.servers.as_ref().map(|trust| Arc::new(Check::new(Arc::clone(trust), None)))
    }

    /// Builds the TLS configuration for one incoming connection. It cannot be shared, since `check` records
    /// the certificate that the client presents.
    pub(super) fn server_config(&self, check: Option<Arc<Check>>) -> ServerConfig {
        let builder = ServerConfig::builder_with_details(Arc::clone(&self.provider), Arc::new(Calendar));
        let builder = builder
            .with_protocol_versions(&self.protocol.versions())
            .expect("a protocol has suites for one of its versions");
        let builder = match check {
            Some(check) => builder.with_client_cert_verifier(check),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::clone(&self.certificate) as _);
        config.alpn_protocols = INSIDE.map(<[u8]>::to_vec).to_vec();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config
    }

    /// The configuration for one connection to a peer. Without a check, any server certificate is accepted.
    pub(super) fn client_config(&self, check: Option<Arc<Check>>) -> ClientConfig {
        let builder = ClientConfig::builder_with_details(Arc::clone(&self.provider), Arc::new(Calendar));
        let builder = builder
            .with_protocol_versions(&self.protocol.versions())
            .expect("a protocol has suites for one of its versions")
            .dangerous();
        let builder = match check {
            Some(check) => builder.with_custom_certificate_verifier(check),
            None => builder.with_custom_certificate_verifier(Arc::new(ServerVerifier::Insecure)),
        };
        let mut config = builder.with_client_cert_resolver(Arc::clone(&self.shown_to_servers) as _);
        config.alpn_protocols = vec![INSIDE_PEERS.to_vec()];
        config.resumption = Resumption::disabled();
        config
    }
}

/// Supplies the process's wall clock to rustls.
#[derive(Debug)]
struct Calendar;

impl TimeProvider for Calendar {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(clock::since_epoch()))
    }
}
