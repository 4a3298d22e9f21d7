//! Signs and verifies JWTs with ring.
//!
//! Keys are in ring's formats: public keys as in a certificate, without the algorithm identifier; private
//! keys in PKCS#8, or for RSA also PKCS#1; HMAC secrets as raw bytes.

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::signature::{self, Signer, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, EncodingKey};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    self as ring_signature, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _, RsaEncoding,
    RsaKeyPair, UnparsedPublicKey, VerificationAlgorithm,
};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |algorithm, key| Ok(Box::new(Signing { algorithm: *algorithm, key: key.clone() })),
    verifier_factory: |algorithm, key| Ok(Box::new(Verifying::new(*algorithm, key)?)),
    key_utils: KeyUtils::new_unimplemented(),
};

/// Installs ring as the crypto provider of `jsonwebtoken`. Must be called before any token is signed or
/// verified.
pub(super) fn install() {
    // Fails only if a provider is already installed.
    let _ = PROVIDER.install_default();
}

/// The ring primitives that implement a JWT signing algorithm.
enum Method {
    Secret(hmac::Algorithm),
    Rsa(&'static dyn RsaEncoding, &'static dyn VerificationAlgorithm),
    Ec(&'static EcdsaSigningAlgorithm, &'static dyn VerificationAlgorithm),
    Ed,
}

fn method(algorithm: Algorithm) -> Method {
    use ring_signature as by;
    match algorithm {
        Algorithm::HS256 => Method::Secret(hmac::HMAC_SHA256),
        Algorithm::HS384 => Method::Secret(hmac::HMAC_SHA384),
        Algorithm::HS512 => Method::Secret(hmac::HMAC_SHA512),
        Algorithm::RS256 => Method::Rsa(&by::RSA_PKCS1_SHA256, &by::RSA_PKCS1_2048_8192_SHA256),
        Algorithm::RS384 => Method::Rsa(&by::RSA_PKCS1_SHA384, &by::RSA_PKCS1_2048_8192_SHA384),
        Algorithm::RS512 => Method::Rsa(&by::RSA_PKCS1_SHA512, &by::RSA_PKCS1_2048_8192_SHA512),
        Algorithm::PS256 => Method::Rsa(&by::RSA_PSS_SHA256, &by::RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => Method::Rsa(&by::RSA_PSS_SHA384, &by::RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => Method::Rsa(&by::RSA_PSS_SHA512, &by::RSA_PSS_2048_8192_SHA512),
        Algorithm::ES256 => Method::Ec(&by::ECDSA_P256_SHA256_FIXED_SIGNING, &by::ECDSA_P256_SHA256_FIXED),
        Algorithm::ES384 => Method::Ec(&by::ECDSA_P384_SHA384_FIXED_SIGNING, &by::ECDSA_P384_SHA384_FIXED),
        Algorithm::EdDSA => Method::Ed,
        other => unreachable!("{other:?} is no method that can be chosen"),
    }
}

/// Derives the public key; `None` if `private` is not valid for the algorithm. An HMAC secret is its own
/// public key.
pub(super) fn public_key(algorithm: Algorithm, private: &[u8]) -> Option<Vec<u8>> {
    Some(match method(algorithm) {
        Method::Secret(_) => private.to_vec(),
        Method::Rsa(..) => rsa(private).ok()?.public_key().as_ref().to_vec(),
        Method::Ec(by, _) => {
            let pair = EcdsaKeyPair::from_pkcs8(by, private, &SystemRandom::new()).ok()?;
            pair.public_key().as_ref().to_vec()
        }
        Method::Ed => {
            Ed25519KeyPair::from_pkcs8_maybe_unchecked(private).ok()?.public_key().as_ref().to_vec()
        }
    })
}

fn rsa(private: &[u8]) -> std::result::Result<RsaKeyPair, ring::error::KeyRejected> {
    RsaKeyPair::from_pkcs8(private).or_else(|_| RsaKeyPair::from_der(private))
}

struct Signing {
    algorithm: Algorithm,
    key: EncodingKey,
}

impl Signer<Vec<u8>> for Signing {
    fn try_sign(&self, message: &[u8]) -> std::result::Result<Vec<u8>, signature::Error> {
        let (key, chance) = (self.key.as_bytes(), SystemRandom::new());
        let failed = |_| signature::Error::new();
        Ok(match method(self.algorithm) {
            Method::Secret(by) => hmac::sign(&hmac::Key::new(by, key), message).as_ref().to_vec(),
            Method::Rsa(by, _) => {
                let pair = rsa(key).map_err(|_| signature::Error::new())?;
                let mut signed = vec![0; pair.public().modulus_len()];
                pair.sign(by, &chance, message, &mut signed).map_err(failed)?;
                signed
            }
            Method::Ec(by, _) => {
                let pair = EcdsaKeyPair::from_pkcs8(by, key, &chance).map_err(|_| signature::Error::new())?;
                pair.sign(&chance, message).map_err(failed)?.as_ref().to_vec()
            }
            Method::Ed => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(key);
                pair.map_err(|_| signature::Error::new())?.sign(message).as_ref().to_vec()
            }
        })
    }
}

impl JwtSigner for Signing {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

struct Verifying {
    algorithm: Algorithm,
    /// A public key, or a secret.
    key: Vec<u8>,
}

impl Verifying {
    fn new(algorithm: Algorithm, key: &DecodingKey) -> Result<Verifying> {
        match key.kind() {
            DecodingKeyKind::SecretOrDer(bytes) if key.family() == algorithm.family() => {
                Ok(Verifying { algorithm, key: bytes.clone() })
            }
            _ => Err(ErrorKind::InvalidKeyFormat.into()),
        }
    }
}

impl Verifier<Vec<u8>> for Verifying {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> std::result::Result<(), signature::Error> {
        let verified = match method(self.algorithm) {
            Method::Secret(by) => hmac::verify(&hmac::Key::new(by, &self.key), message, signed),
            Method::Rsa(_, by) | Method::Ec(_, by) => {
                UnparsedPublicKey::new(by, &self.key).verify(message, signed)
            }
            Method::Ed => UnparsedPublicKey::new(&ring_signature::ED25519, &self.key).verify(message, signed),
        };
        verified.map_err(|_| signature::Error::new())
    }
}

impl JwtVerifier for Verifying {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}
