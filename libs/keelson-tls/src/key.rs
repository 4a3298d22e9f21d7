//! Loads the private keys that sign TLS handshakes. The `ring` crate handles the common key types. RustCrypto
//! handles the others that Go supports: P-521, RSA of other sizes than 2048, 3072 and 4096 bits or with a
//! small exponent, and EC keys stored without their public half.

use std::sync::Arc;

use rsa::pkcs1::DecodeRsaPrivateKey as _;
use rsa::pkcs8::DecodePrivateKey as _;
use rsa::sha2::{Sha256, Sha384, Sha512};
use rsa::signature::SignatureEncoding;
use tokio_rustls::rustls::crypto::ring::sign::any_supported_type;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::sign::{Signer, SigningKey};
use tokio_rustls::rustls::{Error, SignatureAlgorithm, SignatureScheme};

use crate::x509::{PublicKey, SCHEMES};

/// Loads a key in PKCS #8, PKCS #1 or SEC 1. As in Go, the label of its PEM block does not matter. `None` if
/// it is not supported.
pub fn load(der: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let formats =
        [PrivateKeyDer::Pkcs8(der.into()), PrivateKeyDer::Pkcs1(der.into()), PrivateKeyDer::Sec1(der.into())];
    if let Some(key) = formats.iter().find_map(|key| any_supported_type(key).ok()) {
        return Some(key);
    }
    macro_rules! curve {
        ($curve:ident, $scheme:ident) => {
            if let Ok(key) = $curve::SecretKey::from_der(der) {
                let key = $curve::ecdsa::SigningKey::from(key);
                let signers = vec![Scheme::new::<$curve::ecdsa::DerSignature>(SignatureScheme::$scheme, key)];
                return Some(Arc::new(Key { algorithm: SignatureAlgorithm::ECDSA, signers }));
            }
        };
    }
    curve!(p256, ECDSA_NISTP256_SHA256);
    curve!(p384, ECDSA_NISTP384_SHA384);
    curve!(p521, ECDSA_NISTP521_SHA512);

    let key =
        rsa::PrivateKey::from_pkcs8_der(der).ok().or_else(|| rsa::PrivateKey::from_pkcs1_der(der).ok())?;
    macro_rules! padding {
        ($padding:ident, $hash:ident, $scheme:ident) => {
            Scheme::new::<rsa::$padding::Signature>(
                SignatureScheme::$scheme,
                rsa::$padding::SigningKey::<$hash>::new(key.clone()),
            )
        };
    }
    // The shortest hash first: 1024 bits have no room for PSS with SHA-512.
    let signers = vec![
        padding!(pss, Sha256, RSA_PSS_SHA256),
        padding!(pss, Sha384, RSA_PSS_SHA384),
        padding!(pss, Sha512, RSA_PSS_SHA512),
        padding!(pkcs1v15, Sha256, RSA_PKCS1_SHA256),
        padding!(pkcs1v15, Sha384, RSA_PKCS1_SHA384),
        padding!(pkcs1v15, Sha512, RSA_PKCS1_SHA512),
    ];
    Some(Arc::new(Key { algorithm: SignatureAlgorithm::RSA, signers }))
}

/// Whether `private` and `public` form a key pair, tested by signing and verifying a message.
pub(crate) fn is_pair(private: &dyn SigningKey, public: &PublicKey) -> bool {
    const MESSAGE: &[u8] = b"keelson key pair check";
    private.choose_scheme(&SCHEMES).is_some_and(|signer| {
        signer
            .sign(MESSAGE)
            .is_ok_and(|signature| public.verify_handshake(signer.scheme(), true, MESSAGE, &signature))
    })
}

/// A signing key implemented with RustCrypto.
#[derive(Debug)]
struct Key {
    algorithm: SignatureAlgorithm,
    /// The key's signature schemes, in order of preference.
    signers: Vec<Scheme>,
}

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let signer = self.signers.iter().find(|signer| offered.contains(&signer.scheme))?;
        Some(Box::new(signer.clone()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.algorithm
    }
}

type Sign = dyn Fn(&[u8]) -> Result<Vec<u8>, rsa::signature::Error> + Send + Sync;

/// A signature scheme and its signing function.
#[derive(Clone)]
struct Scheme {
    scheme: SignatureScheme,
    sign: Arc<Sign>,
}

impl Scheme {
    fn new<S: SignatureEncoding>(
        scheme: SignatureScheme,
        key: impl rsa::signature::Signer<S> + Send + Sync + 'static,
    ) -> Scheme {
        Scheme { scheme, sign: Arc::new(move |message| Ok(key.try_sign(message)?.to_vec())) }
    }
}

impl Signer for Scheme {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        (self.sign)(message).map_err(|error| Error::General(format!("failed to sign the handshake: {error}")))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}

impl std::fmt::Debug for Scheme {
    /// Formats the value without the private key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.scheme.fmt(f)
    }
}
