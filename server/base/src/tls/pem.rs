//! Loads key pairs and CA bundles from the contents of PEM files. Errors and warnings name the file.

use std::path::Path;
use std::sync::Arc;

pub(super) use keelson_tls::pem::system_roots;
use keelson_tls::pem::{self, PairError, Skipped};
use keelson_tls::x509::{Parsed, Roots};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::sign::SingleCertAndKey;

use super::files::Pair;
use super::settings::PemFiles;
use crate::errors::FileError;

/// A certificate with its key, ready to be presented; `paths` are where they come from.
pub(super) fn certified(paths: &PemFiles, pair: &Pair) -> Result<Arc<SingleCertAndKey>, FileError> {
    let (certified, leaf) = pem::key_pair(&pair.certificate, &pair.key).map_err(|error| match error {
        PairError::Certificate(reason) => FileError::new(&paths.certificate, reason),
        PairError::Key(reason) => FileError::new(&paths.key, reason),
    })?;
    if let Some(reason) = leaf.key.weakness() {
        let (path, subject) = (paths.certificate.display(), &leaf.subject.text);
        tracing::warn!(%path, subject, reason, "certificate has a weak key; reissue it with a stronger one");
    }
    Ok(Arc::new(SingleCertAndKey::from(certified)))
}

/// Parses a CA bundle. Weak and unsupported certificates are skipped with a warning, provided that a usable
/// one remains.
pub(super) fn roots(path: &Path, bytes: &[u8]) -> Result<Roots, FileError> {
    let (roots, skipped) = pem::roots(bytes).map_err(|reason| FileError::new(path, reason))?;
    for Skipped { subject, reason } in skipped {
        tracing::warn!(path = %path.display(), subject, reason, "skipped a weak or unsupported CA certificate");
    }
    Ok(roots)
}

/// The earliest expiry of the certificates in a PEM file, in Unix seconds. `None` if none can be parsed.
pub(super) fn expiry(bytes: &[u8]) -> Option<i64> {
    let parsed = CertificateDer::pem_slice_iter(bytes).filter_map(|der| Parsed::new(&der.ok()?).ok());
    parsed.map(|certificate| certificate.not_after).min()
}
