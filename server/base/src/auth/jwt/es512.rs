//! ES512 (RFC 7518, section 3.4): ECDSA on P-521 with SHA-512, which neither `jsonwebtoken` nor ring has.

use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use p521::ecdsa::signature::{Signer as _, Verifier as _};
use p521::ecdsa::{Signature, SigningKey, VerifyingKey};
use p521::pkcs8::DecodePublicKey as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use x509_parser::pem::parse_x509_pem;

use super::keys::{broken, file};
use super::{JwtError, JwtSettings};

const HEADER: &str = r#"{"alg":"ES512","typ":"JWT"}"#;

/// The ES512 key that verifies tokens, and the one that signs them, if configured.
pub(super) struct Keys {
    verifying: VerifyingKey,
    signing: Option<SigningKey>,
}

impl Keys {
    /// Reads the files that `settings` name.
    pub(super) fn read(settings: &JwtSettings) -> Result<Keys, JwtError> {
        let signing = settings.private_key.as_deref().map(private_key).transpose()?;
        let public = settings.public_key.as_deref().map(public_key).transpose()?;
        match (signing.as_ref().map(VerifyingKey::from), public) {
            (None, None) => Err(JwtError::MissingKey),
            (Some(own), Some(public)) if own != public => Err(JwtError::KeyMismatch),
            (Some(verifying), _) | (None, Some(verifying)) => Ok(Keys { verifying, signing }),
        }
    }

    /// Signs `claims`; `None` without a private key.
    pub(super) fn encode(&self, claims: &impl Serialize) -> Option<String> {
        let claims = serde_json::to_vec(claims).expect("plain data");
        let message = format!("{}.{}", BASE64.encode(HEADER), BASE64.encode(claims));
        let signature: Signature = self.signing.as_ref()?.sign(message.as_bytes());
        Some(format!("{message}.{}", BASE64.encode(signature.to_bytes())))
    }

    /// The claims of a token with a valid signature.
    pub(super) fn decode<T: DeserializeOwned>(&self, token: &str) -> Option<T> {
        let (message, signature) = token.rsplit_once('.')?;
        let signature = Signature::from_slice(&BASE64.decode(signature).ok()?).ok()?;
        self.verifying.verify(message.as_bytes(), &signature).ok()?;
        let (header, claims) = message.split_once('.')?;
        let header: serde_json::Value = serde_json::from_slice(&BASE64.decode(header).ok()?).ok()?;
        if header.get("alg")? != "ES512" {
            return None;
        }
        serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()
    }
}

fn private_key(path: &Path) -> Result<SigningKey, JwtError> {
    let key = PrivateKeyDer::from_pem_slice(&file(path)?);
    let key = key.map_err(|_| broken(path, "no private key found, or it is encrypted"))?;
    let key = p521::SecretKey::from_der(key.secret_der());
    Ok(key.map_err(|_| broken(path, "ES512 needs a private key on the curve P-521"))?.into())
}

fn public_key(path: &Path) -> Result<VerifyingKey, JwtError> {
    let (_, pem) = parse_x509_pem(&file(path)?).map_err(|_| broken(path, "no public key found"))?;
    let certificate = pem.parse_x509().ok();
    let der = certificate.as_ref().map_or(&pem.contents[..], |certificate| certificate.public_key().raw);
    VerifyingKey::from_public_key_der(der)
        .map_err(|_| broken(path, "ES512 needs a public key on the curve P-521"))
}
