//! Mutual TLS: a CA and one ECDSA P-256 certificate for 127.0.0.1, which members and clients share.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// The certificate's common name, which is its user if authentication is enabled.
pub const COMMON_NAME: &str = "keelson-load";

/// Writes new certificates to the [`files`] of `directory`.
pub fn write(directory: &Path) -> io::Result<()> {
    let texts =
        generate().map_err(|error| io::Error::other(format!("cannot generate certificates: {error}")))?;
    files(directory).iter().zip(texts).try_for_each(|(path, text)| fs::write(path, text))
}

/// The files of the CA, the certificate and the key.
pub fn files(directory: &Path) -> [PathBuf; 3] {
    ["ca.pem", "cert.pem", "key.pem"].map(|name| directory.join(name))
}

/// The flags with which a member requires the certificates in `directory` from clients and peers.
pub fn flags(directory: &Path) -> Vec<String> {
    let mut flags = Vec::new();
    for prefix in ["--", "--peer-"] {
        flags.push(format!("{prefix}client-cert-auth"));
        for (name, path) in ["trusted-ca-file", "cert-file", "key-file"].iter().zip(files(directory)) {
            flags.push(format!("{prefix}{name}={}", path.display()));
        }
    }
    flags
}

/// The configuration of a gRPC client that trusts `ca`, and may have the files of a certificate and its key.
pub fn client_config(ca: &Path, own: Option<(&Path, &Path)>) -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    for certificate in read(ca)? {
        roots.add(certificate).map_err(|error| error.to_string())?;
    }
    #[expect(deprecated, reason = "it lacks post-quantum key exchange, for which rustls would need aws-lc")]
    let mut provider = ring::default_provider();
    // As Go's clients do. The default, P-384, would dominate a benchmark with many connections.
    provider.kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1];
    let builder = ClientConfig::builder_with_provider(Arc::new(provider));
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    let builder = builder.with_root_certificates(roots);
    let mut config = match own {
        Some((certificate, key)) => {
            let chain = read(certificate)?;
            let key = PrivateKeyDer::from_pem_file(key).map_err(|error| named(key, error))?;
            builder.with_client_auth_cert(chain, key).map_err(|error| error.to_string())?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

fn read(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let read = CertificateDer::pem_file_iter(path).map_err(|error| named(path, error))?;
    read.collect::<Result<_, _>>().map_err(|error| named(path, error))
}

fn named(path: &Path, error: impl std::fmt::Display) -> String {
    format!("{}: {error}", path.display())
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
