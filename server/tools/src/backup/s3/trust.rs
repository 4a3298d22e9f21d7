//! Decides which certificates of an S3 server are trusted.
//!
//! rustls follows the rules of the public web, and so rejects what the AWS CLI accepts from private servers:
//! a self-signed certificate with `CA:TRUE`, one of version 1, or a host in the common name. So the members'
//! verifier is used, which lacks only the last.

use std::io;
use std::sync::Arc;

use keelson_tls::verifier::{parse, verify_chain};
use keelson_tls::x509::{Parsed, Roots};
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, OtherError, SignatureScheme};

use super::variables::{Variables, is_true, read_file};
use crate::tls::{ServerTrust, client_config};

/// The TLS configuration that trusts the system's CAs and the certificates in `AWS_CA_BUNDLE`.
pub(super) fn tls_config(variables: &Variables) -> io::Result<ClientConfig> {
    let verifier = Verifier::new(variables)?;
    let mut config = client_config(ServerTrust::Insecure, None).map_err(io::Error::other)?;
    if !is_true(variables, "AWS_ALLOW_INVALID_CERTIFICATES") {
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
    }
    Ok(config)
}

#[derive(Debug)]
struct Verifier(Roots);

impl Verifier {
    fn new(variables: &Variables) -> io::Result<Verifier> {
        let uses_system = !is_true(variables, "AWS_DISABLE_SYSTEM_CERTIFICATES");
        let mut verifier =
            Verifier(if uses_system { keelson_tls::pem::system_roots() } else { Roots::default() });
        if let Some(path) = variables.get("AWS_CA_BUNDLE") {
            let added = read_file(path.as_ref()).and_then(|pem| verifier.add(&pem));
            added.map_err(|error| io::Error::other(format!("AWS_CA_BUNDLE {path:?}: {error}")))?;
        }
        if let Some(pem) = variables.get("AWS_PROXY_CA_CERTIFICATE") {
            verifier
                .add(pem)
                .map_err(|error| io::Error::other(format!("AWS_PROXY_CA_CERTIFICATE: {error}")))?;
        }
        Ok(verifier)
    }

    /// Trusts the usable certificates of a bundle, of which there must be one. A bundle is often a copy of a
    /// system's, with obsolete CAs in it.
    fn add(&mut self, pem: &str) -> io::Result<()> {
        let mut result = Err("no PEM certificate found".to_owned());
        for der in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            let der = der.map_err(|error| io::Error::other(format!("invalid PEM: {error}")))?;
            let added = Parsed::new(&der).and_then(|certificate| self.0.add(certificate));
            result = result.or(added);
        }
        result.map_err(io::Error::other)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // rustls prints only this kind of error with `Display`.
        let error = |text: String| Error::Other(OtherError(Arc::new(io::Error::other(text))));
        if self.0.is_empty() {
            let text = "no trusted CA found; install the package ca-certificates, or set AWS_CA_BUNDLE";
            return Err(error(text.to_owned()));
        }
        let mut leaf = parse(end_entity).map_err(|rejection| error(rejection.to_string()))?;
        // As an alternative name, the common name is also subject to the CAs' name constraints.
        if leaf.names.dns.is_empty()
            && leaf.names.ips.is_empty()
            && matches!(server_name, ServerName::DnsName(_))
        {
            leaf.names.dns.push(leaf.subject.common_name.clone());
        }
        verify_chain(&self.0, &leaf, intermediates, Some(server_name), now).map_err(|rejection| {
            let reason = rejection.explain(&leaf.subject.text, &leaf.issuer.text);
            error(format!("{reason} (AWS_CA_BUNDLE names the trusted CA file)"))
        })?;
        Ok(ServerCertVerified::assertion())
    }

    keelson_tls::verifies_signatures!();
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};

    use super::*;

    /// A certificate as `openssl req -x509` makes it.
    fn self_signed(common_name: &str, alt_name: Option<&str>) -> rcgen::Certificate {
        let mut params = CertificateParams::new(Vec::from_iter(alt_name.map(str::to_owned))).unwrap();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap()
    }

    #[test]
    fn a_self_signed_certificate_is_trusted_if_it_is_in_the_bundle_and_names_the_host() {
        for (common_name, alt_name, want) in [
            ("storage", Some("s3.test"), true),
            ("s3.test", None, true),
            ("s3.test", Some("other.test"), false),
            ("other.test", None, false),
        ] {
            let (known, other) = (self_signed(common_name, alt_name), self_signed(common_name, alt_name));
            let mut verifier = Verifier(Roots::default());
            verifier.add(&known.pem()).unwrap();
            let host = ServerName::try_from("s3.test").unwrap();
            let [known, other] = [known, other]
                .map(|it| verifier.verify_server_cert(it.der(), &[], &host, &[], UnixTime::now()));
            assert_eq!(
                (known.is_ok(), other.is_ok()),
                (want, false),
                "{common_name} {alt_name:?}: {known:?}"
            );
        }
    }
}
