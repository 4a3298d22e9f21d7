//! Loads the key files of `--auth-token=jwt` as etcd does: private keys in PKCS#8, PKCS#1 or SEC 1, public
//! ones by themselves or in a certificate, all in PEM; an HMAC secret is the file's raw content.

use std::path::Path;

use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use x509_parser::certificate::X509Certificate;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use super::{JwtError, JwtSettings, crypto};

/// Minimum size of an RSA key, bits.
const RSA_BITS_MIN: usize = 2048;

/// The key that verifies tokens, and the one that signs them, if configured.
pub(super) struct Keys {
    pub(super) verifying: DecodingKey,
    pub(super) signing: Option<EncodingKey>,
}

/// Reads the files that `settings` name, for `method`.
///
/// # Errors
/// [`JwtError`].
pub(super) fn read(settings: &JwtSettings, method: Algorithm) -> Result<Keys, JwtError> {
    let private = settings.private_key.as_deref().map(|path| private_key(path, method)).transpose()?;
    // An HMAC secret has no public key, and etcd ignores one that is given.
    let public = settings.public_key.as_deref().filter(|_| method.family() != AlgorithmFamily::Hmac);
    let public = public.map(|path| public_key(path, method)).transpose()?;
    let public = match (&private, public) {
        (None, None) => return Err(JwtError::MissingKey),
        (None, Some(public)) => public,
        (Some((_, own)), Some(public)) if *own != public => return Err(JwtError::KeyMismatch),
        (Some((_, own)), _) => own.clone(),
    };
    let signing = private.map(|(private, _)| match method.family() {
        AlgorithmFamily::Hmac => EncodingKey::from_secret(&private).expect("it is not empty"),
        AlgorithmFamily::Rsa => EncodingKey::from_rsa_der(&private),
        AlgorithmFamily::Ec => EncodingKey::from_ec_der(&private),
        AlgorithmFamily::Ed => EncodingKey::from_ed_der(&private),
    });
    let verifying = match method.family() {
        AlgorithmFamily::Hmac => DecodingKey::from_secret(&public).expect("it is not empty"),
        AlgorithmFamily::Rsa => DecodingKey::from_rsa_der(&public),
        AlgorithmFamily::Ec => DecodingKey::from_ec_der(&public),
        AlgorithmFamily::Ed => DecodingKey::from_ed_der(&public),
    };
    Ok(Keys { verifying, signing })
}

pub(super) fn broken(path: &Path, reason: impl ToString) -> JwtError {
    JwtError::File { path: path.to_owned(), reason: reason.to_string() }
}

pub(super) fn file(path: &Path) -> Result<Vec<u8>, JwtError> {
    let found = std::fs::metadata(path).map_err(|error| broken(path, error))?;
    // Open only regular files: reading a pipe could block forever.
    if !found.is_file() {
        return Err(broken(path, "not a regular file"));
    }
    std::fs::read(path).map_err(|error| broken(path, error))
}

/// Reads a private key or HMAC secret from `path`. Returns it with the matching public key.
fn private_key(path: &Path, method: Algorithm) -> Result<(Vec<u8>, Vec<u8>), JwtError> {
    let text = file(path)?;
    let private = if method.family() == AlgorithmFamily::Hmac {
        // `echo $SECRET` writes a newline even if the variable is unset.
        if text.trim_ascii().is_empty() {
            return Err(JwtError::MissingKey);
        }
        text
    } else {
        match PrivateKeyDer::from_pem_slice(&text) {
            Ok(PrivateKeyDer::Sec1(key)) => in_pkcs8(key.secret_sec1_der(), method),
            Ok(key) => key.secret_der().to_vec(),
            Err(_) => return Err(broken(path, "no private key found, or it is encrypted")),
        }
    };
    let public = crypto::public_key(method, &private);
    let public =
        public.ok_or_else(|| broken(path, format!("the private key is not valid for {method:?}")))?;
    Ok((private, public))
}

/// Reads a public key in ring's format.
fn public_key(path: &Path, method: Algorithm) -> Result<Vec<u8>, JwtError> {
    let text = file(path)?;
    let (_, pem) = parse_x509_pem(&text).map_err(|_| broken(path, "no public key found"))?;
    let wrong = || broken(path, format!("the public key is not valid for {method:?}"));
    let certificate;
    let key = match pem.label.as_str() {
        "RSA PUBLIC KEY" if method.family() == AlgorithmFamily::Rsa => return Ok(pem.contents),
        "CERTIFICATE" => {
            (_, certificate) = X509Certificate::from_der(&pem.contents).map_err(|_| wrong())?;
            certificate.public_key().clone()
        }
        _ => SubjectPublicKeyInfo::from_der(&pem.contents).map_err(|_| wrong())?.1,
    };
    let fits = match (key.parsed().map_err(|_| wrong())?, method) {
        (PublicKey::RSA(rsa), _) if method.family() == AlgorithmFamily::Rsa => {
            if rsa.key_size() < RSA_BITS_MIN {
                return Err(broken(path, format!("RSA keys must have at least {RSA_BITS_MIN} bits")));
            }
            true
        }
        (PublicKey::EC(point), Algorithm::ES256) => point.key_size() == 256,
        (PublicKey::EC(point), Algorithm::ES384) => point.key_size() == 384,
        (PublicKey::Unknown(bytes), Algorithm::EdDSA) => bytes.len() == 32,
        _ => false,
    };
    if fits { Ok(key.subject_public_key.data.to_vec()) } else { Err(wrong()) }
}

/// Wraps a SEC 1 key, as `openssl ecparam` writes it, in PKCS#8.
fn in_pkcs8(sec1: &[u8], method: Algorithm) -> Vec<u8> {
    // The object identifiers of an elliptic curve key, and of the curves.
    const EC_KEY: &[u8] = &[0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
    const P256: &[u8] = &[0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
    const P384: &[u8] = &[0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x22];
    const VERSION: &[u8] = &[0x02, 0x01, 0x00];
    let curve = if method == Algorithm::ES384 { P384 } else { P256 };
    let kind = tagged(0x30, &[EC_KEY, curve].concat());
    tagged(0x30, &[VERSION, &kind, &tagged(0x04, sec1)].concat())
}

/// Encodes a DER value, which must be shorter than 64 KiB.
fn tagged(tag: u8, value: &[u8]) -> Vec<u8> {
    let len = u16::try_from(value.len()).expect("keys are short");
    let [high, low] = len.to_be_bytes();
    let head: &[u8] = match len {
        0..0x80 => &[tag, low],
        0x80..0x100 => &[tag, 0x81, low],
        _ => &[tag, 0x82, high, low],
    };
    [head, value].concat()
}
