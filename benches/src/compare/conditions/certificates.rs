//! A CA and one ECDSA P-256 certificate for 127.0.0.1, which members and clients share.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};

use crate::client::{Failure, tls};

/// The certificate's common name, which is its user if authentication is enabled.
pub(crate) const COMMON_NAME: &str = "keelson-load";

/// Writes new certificates to `directory`. This process and its loads use them from now on.
///
/// # Errors
/// [`Failure`] if they cannot be written.
pub(crate) fn install(directory: &Path) -> Result<(), Failure> {
    let texts =
        generate().map_err(|error| Failure::Transport(format!("cannot generate certificates: {error}")))?;
    for (path, text) in files(directory).iter().zip(texts) {
        fs::write(path, text)?;
    }
    tls::set_files(files(directory));
    Ok(())
}

/// The flags with which a member requires the certificates in `directory` from clients and peers.
pub(crate) fn flags(directory: &Path) -> Vec<String> {
    let mut flags = Vec::new();
    for prefix in ["--", "--peer-"] {
        flags.push(format!("{prefix}client-cert-auth"));
        for (name, path) in ["trusted-ca-file", "cert-file", "key-file"].iter().zip(files(directory)) {
            flags.push(format!("{prefix}{name}={}", path.display()));
        }
    }
    flags
}

fn files(directory: &Path) -> [PathBuf; 3] {
    ["ca.pem", "cert.pem", "key.pem"].map(|name| directory.join(name))
}

/// The contents of [`files`].
fn generate() -> Result<[String; 3], rcgen::Error> {
    let new_key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
    let (mut ca, ca_key) = (CertificateParams::default(), new_key()?);
    ca.distinguished_name.push(DnType::CommonName, "keelson-load CA");
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let (mut leaf, key) = (CertificateParams::new(["127.0.0.1".to_owned()])?, new_key()?);
    leaf.distinguished_name.push(DnType::CommonName, COMMON_NAME);
    leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok([
        ca.self_signed(&ca_key)?.pem(),
        leaf.signed_by(&key, &Issuer::new(ca, ca_key))?.pem(),
        key.serialize_pem(),
    ])
}
