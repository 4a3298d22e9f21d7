//! Parses the contents of PEM files: key pairs and CA bundles. Errors do not name the file, and never quote a
//! key.

use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;

use crate::key;
use crate::x509::{Parsed, Roots};

/// Which half of a key pair cannot be used, and why.
#[derive(Debug)]
pub enum PairError {
    /// The certificate chain.
    Certificate(String),
    /// The private key.
    Key(String),
}

/// A CA certificate that is too weak or not supported.
#[derive(Debug)]
pub struct Skipped {
    /// The skipped certificate's subject.
    pub subject: String,
    /// The reason why the certificate is not trusted.
    pub reason: String,
}

/// Returns a certificate chain with its key, ready to be presented, and the parsed leaf.
///
/// # Errors
/// [`PairError`] if either is malformed or not supported, or they do not match.
pub fn key_pair(chain: &[u8], key: &[u8]) -> Result<(CertifiedKey, Parsed), PairError> {
    const SUPPORTED: &str = "use RSA of 1024 to 8192 bits, ECDSA on P-256, P-384 or P-521, or Ed25519";
    let chain = certificates(chain).map_err(PairError::Certificate)?;
    let leaf = parse(0, &chain[0]).map_err(PairError::Certificate)?;
    if let Some(reason) = leaf.key.unsupported() {
        return Err(PairError::Certificate(format!("{reason}; {SUPPORTED}")));
    }
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_| PairError::Key("no private key found, or it is encrypted".to_owned()))?;
    let key = key::load(key.secret_der()).ok_or_else(|| {
        PairError::Key(format!("its private key is malformed or not supported; {SUPPORTED}"))
    })?;
    if !key::is_pair(&*key, &leaf.key) {
        return Err(PairError::Key("tls: private key does not match public key".to_owned()));
    }
    Ok((CertifiedKey::new(chain, key), leaf))
}

/// Parses a CA bundle into its usable roots and the certificates that were skipped.
///
/// # Errors
/// If a certificate is malformed, or none is usable.
pub fn roots(bundle: &[u8]) -> Result<(Roots, Vec<Skipped>), String> {
    let (mut roots, mut skipped) = (Roots::default(), Vec::new());
    for (index, der) in certificates(bundle)?.iter().enumerate() {
        let certificate = parse(index, der)?;
        let subject = certificate.subject.text.clone();
        skipped.extend(roots.add(certificate).err().map(|reason| Skipped { subject, reason }));
    }
    if let Some(Skipped { subject, reason }) = skipped.first().filter(|_| roots.is_empty()) {
        let remedy = "use a CA with an ECDSA or Ed25519 key, or RSA of at least 2048 bits";
        return Err(format!("no usable CA certificate: {subject:?}: {reason}; {remedy}"));
    }
    Ok((roots, skipped))
}

/// Loads the usable CAs from the system's trust store. As in Go, `SSL_CERT_FILE` and `SSL_CERT_DIR` override
/// its location.
#[must_use]
pub fn system_roots() -> Roots {
    let found = rustls_native_certs::load_native_certs();
    for error in &found.errors {
        tracing::warn!(%error, "failed to read system CA certificates");
    }
    let mut roots = Roots::default();
    for der in &found.certs {
        if let Err(reason) = Parsed::new(der).and_then(|certificate| roots.add(certificate)) {
            tracing::debug!(reason, "skipped a system CA certificate");
        }
    }
    roots
}

/// The certificates in a PEM file, at least one.
fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found = CertificateDer::pem_slice_iter(bytes).collect::<Result<Vec<_>, _>>();
    let found = found.map_err(|error| format!("invalid PEM: {error}"))?;
    if found.is_empty() {
        return Err("no certificate found".to_owned());
    }
    Ok(found)
}

fn parse(index: usize, der: &[u8]) -> Result<Parsed, String> {
    Parsed::new(der).map_err(|reason| {
        format!("cannot parse certificate {}: x509: {reason}; remove or reissue it", index + 1)
    })
}
