//! Generates and stores the self-signed certificate of `--auto-tls`. It encrypts traffic, but authenticates
//! the member only to clients that trust `cert.pem`.
//!
//! It is stored in the data directory, which does not exist yet when the certificate is first needed. So
//! [`pair`] loads or generates it without writing, and [`keep`] saves it later. An expired certificate is
//! replaced.

use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;
use x509_parser::time::ASN1Time;

use super::files::{self, Pair};
use crate::errors::FileError;
use crate::util::clock;

const CERTIFICATE: &str = "cert.pem";
const KEY: &str = "key.pem";
const YEAR_SECONDS: i64 = 365 * 24 * 60 * 60;

/// Loads the self-signed certificate and key in `dir`. Generates new ones for `hosts` if they are missing or
/// have expired.
///
/// # Errors
/// [`FileError`] if the existing files cannot be read, or a host is not a valid name.
pub(super) fn pair(dir: &Path, hosts: &[String], years: u32) -> Result<Pair, FileError> {
    let (certificate, key) = (dir.join(CERTIFICATE), dir.join(KEY));
    if certificate.exists() && key.exists() {
        let kept = Pair { certificate: files::read(&certificate)?, key: files::read(&key)? };
        if is_current(&kept.certificate) {
            return Ok(kept);
        }
    }
    let failed = |error: &dyn std::fmt::Display| {
        FileError::new(dir, format!("failed to generate a certificate: {error}"))
    };
    let now = seconds_since_epoch();
    let until = now.saturating_add(YEAR_SECONDS.saturating_mul(years.into()));
    let date = |seconds| ASN1Time::from_timestamp(seconds).map(|time| time.to_datetime());
    let mut params = CertificateParams::new(hosts).map_err(|error| failed(&error))?;
    params.not_before = date(now).map_err(|error| failed(&error))?;
    params.not_after = date(until).map_err(|error| failed(&error))?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "keelson");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    let certificate = params.self_signed(&key).map_err(|error| failed(&error))?;
    tracing::warn!(years, "automatically generate certificates");
    Ok(Pair { certificate: certificate.pem().into_bytes(), key: key.serialize_pem().into_bytes() })
}

/// Writes a certificate and its key to `dir`, unless they are already there.
///
/// # Errors
/// [`FileError`].
#[allow(clippy::disallowed_methods, reason = "certificates are no part of the store")]
pub(super) fn keep(dir: &Path, pair: &Pair) -> Result<(), FileError> {
    if files::read(&dir.join(CERTIFICATE)).is_ok_and(|kept| kept == pair.certificate) {
        return Ok(());
    }
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(|error| FileError::new(dir, error))?;
    // Write the certificate last: if it is missing, the pair is generated again.
    for (name, bytes) in [(KEY, &pair.key), (CERTIFICATE, &pair.certificate)] {
        let path = dir.join(name);
        let file =
            std::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path);
        file.and_then(|mut file| file.write_all(bytes)).map_err(|error| FileError::new(&path, error))?;
        tracing::info!(path = %path.display(), "wrote generated TLS file");
    }
    Ok(())
}

/// Whether a PEM certificate has not expired. An unparsable one counts as current, so that the error is
/// reported when it is used.
fn is_current(pem: &[u8]) -> bool {
    let Ok(der) = CertificateDer::from_pem_slice(pem) else { return true };
    let Ok((_, certificate)) = X509Certificate::from_der(&der) else { return true };
    certificate.validity().not_after.timestamp() > seconds_since_epoch()
}

fn seconds_since_epoch() -> i64 {
    i64::try_from(clock::since_epoch().as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_made_once_and_again_when_it_has_run_out() {
        let root = tempfile::tempdir().expect("a directory");
        let dir = root.path().join("fixtures/client");
        let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
        let old = pair(&dir, &hosts, 0).expect("made");
        assert!(!dir.exists(), "nothing is written before the directory is known to be ours");
        keep(&dir, &old).expect("written");
        let new = pair(&dir, &hosts, 1).expect("made");
        assert!(new != old, "the old one was good for no time at all");
        keep(&dir, &new).expect("written");
        assert!(pair(&dir, &hosts, 1).expect("read") == new, "the next start has the same");
    }
}
