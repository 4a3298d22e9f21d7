//! Verifies what the other side presents in a handshake: its certificate chain, and its signature.

use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, SignatureScheme};

use crate::x509::{Parsed, Rejection, Roots, Usage};

/// Implements the rustls verifier methods that check handshake signatures, which prove that the remote side
/// has its certificate's private key.
/// The calling module must import the rustls types of their signatures.
#[macro_export]
macro_rules! verifies_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            $crate::verifier::verify_signature(message, certificate, signed, false)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            $crate::verifier::verify_signature(message, certificate, signed, true)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            $crate::x509::SCHEMES.to_vec()
        }
    };
}

/// Verifies server certificates, and can be shared by many connections. Its errors give the full reason for a
/// rejection.
#[derive(Debug)]
pub enum ServerVerifier {
    /// Accepts a certificate for the server's host that these roots verify.
    Trusting(Roots),
    /// Accepts any certificate, and verifies only that the server has its private key.
    Insecure,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // rustls prints only this kind of error with `Display`.
        let error = |text: String| Error::Other(OtherError(Arc::new(std::io::Error::other(text))));
        if let ServerVerifier::Trusting(roots) = self {
            let leaf = parse(end_entity).map_err(|rejection| error(rejection.to_string()))?;
            verify_chain(roots, &leaf, intermediates, Some(server_name), now)
                .map_err(|rejection| error(rejection.explain(&leaf.subject.text, &leaf.issuer.text)))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    verifies_signatures!();
}

/// Verifies `leaf` with the intermediates `others`: as a server certificate if `host` is given, otherwise as
/// a client certificate. Returns the parsed intermediates.
///
/// # Errors
/// The reason why the certificate is rejected.
pub fn verify_chain(
    roots: &Roots,
    leaf: &Parsed,
    others: &[CertificateDer<'_>],
    host: Option<&ServerName<'_>>,
    now: UnixTime,
) -> Result<Vec<Parsed>, Rejection> {
    if roots.is_empty() {
        let remedy =
            "specify the CA with --peer-trusted-ca-file on a member, or with --cacert for a subcommand";
        let rejection = Rejection::new("tls: failed to verify certificate: no CA is trusted", remedy);
        return Err(rejection.with_error(CertificateError::UnknownIssuer));
    }
    let others = others.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let usage = if host.is_some() { Usage::Server } else { Usage::Client };
    roots.verify(leaf, &others, usage, host, now)?;
    Ok(others)
}

/// Verifies that the other side has the private key of `certificate`.
///
/// # Errors
/// If the certificate is malformed, or its key did not sign `message`.
pub fn verify_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    is_tls13: bool,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = parse(certificate).map_err(|rejection| rejection.error)?;
    if !certificate.key.verify_handshake(signed.scheme, is_tls13, message, signed.signature()) {
        return Err(CertificateError::BadSignature.into());
    }
    Ok(HandshakeSignatureValid::assertion())
}

/// Parses a presented certificate.
///
/// # Errors
/// If it is malformed.
pub fn parse(der: &CertificateDer<'_>) -> Result<Parsed, Rejection> {
    let rejection = |reason| {
        Rejection::new(format!("tls: failed to parse certificate: x509: {reason}"), "reissue the certificate")
    };
    Parsed::new(der).map_err(rejection)
}
