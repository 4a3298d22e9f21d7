//! Parses the contents of PEM files: key pairs and CA bundles.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::files::Pair;
use super::key;
use super::settings::PemFiles;
use super::x509::{Parsed, Roots};
use crate::errors::FileError;

/// A certificate with its key, ready to be presented; `paths` are where they come from.
pub(super) fn certified(paths: &PemFiles, pair: &Pair) -> Result<Arc<SingleCertAndKey>, FileError> {
    const SUPPORTED: &str = "use RSA of 1024 to 8192 bits, ECDSA on P-256, P-384 or P-521, or Ed25519";
    let chain = certificates(&paths.certificate, &pair.certificate)?;
    let leaf = parse(&paths.certificate, 0, &chain[0])?;
    if let Some(reason) = leaf.key.unsupported() {
        return Err(FileError::new(&paths.certificate, format!("{reason}; {SUPPORTED}")));
    }
    let path = &paths.key;
    let key = PrivateKeyDer::from_pem_slice(&pair.key)
        .map_err(|_| FileError::new(path, "no private key found, or it is encrypted"))?;
    let key = key::load(key.secret_der()).ok_or_else(|| {
        FileError::new(path, format!("its private key is malformed or not supported; {SUPPORTED}"))
    })?;
    if !key::is_pair(&*key, &leaf.key) {
        return Err(FileError::new(path, "tls: private key does not match public key"));
    }
    if let Some(reason) = leaf.key.weakness() {
        let (path, subject) = (paths.certificate.display(), &leaf.subject.text);
        tracing::warn!(%path, subject, reason, "certificate has a weak key; reissue it with a stronger one");
    }
    Ok(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key))))
}

/// The certificates of a CA bundle. Weak and unsupported ones are skipped with a warning, if another is left.
pub(super) fn roots(path: &Path, bytes: &[u8]) -> Result<Roots, FileError> {
    let (mut roots, mut skipped) = (Roots::default(), Vec::new());
    for (index, der) in certificates(path, bytes)?.iter().enumerate() {
        let certificate = parse(path, index, der)?;
        let subject = certificate.subject.text.clone();
        skipped.extend(roots.add(certificate).err().map(|reason| (subject, reason)));
    }
    if let Some((subject, reason)) = skipped.first().filter(|_| roots.is_empty()) {
        let remedy = "use a CA with an ECDSA or Ed25519 key, or RSA of at least 2048 bits";
        return Err(FileError::new(
            path,
            format!("no usable CA certificate: {subject:?}: {reason}; {remedy}"),
        ));
    }
    for (subject, reason) in skipped {
        tracing::warn!(path = %path.display(), subject, reason, "skipped a weak or unsupported CA certificate");
    }
    Ok(roots)
}

/// The usable CAs that the system trusts, found as Go finds them: `SSL_CERT_FILE` and `SSL_CERT_DIR` override where.
pub(super) fn system_roots() -> Roots {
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

/// When the first certificate of a PEM file expires, in seconds since 1970. `None` if none can be parsed.
pub(super) fn expiry(bytes: &[u8]) -> Option<i64> {
    let parsed = CertificateDer::pem_slice_iter(bytes).filter_map(|der| Parsed::new(&der.ok()?).ok());
    parsed.map(|certificate| certificate.not_after).min()
}

/// The certificates in a PEM file, at least one.
fn certificates(path: &Path, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let found = CertificateDer::pem_slice_iter(bytes).collect::<Result<Vec<_>, _>>();
    let found = found.map_err(|error| FileError::new(path, format!("invalid PEM: {error}")))?;
    if found.is_empty() {
        return Err(FileError::new(path, "no certificate found"));
    }
    Ok(found)
}

fn parse(path: &Path, index: usize, der: &[u8]) -> Result<Parsed, FileError> {
    let failed =
        |reason| format!("cannot parse certificate {}: x509: {reason}; remove or reissue it", index + 1);
    Parsed::new(der).map_err(|reason| FileError::new(path, failed(reason)))
}
