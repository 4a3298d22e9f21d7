//! Parses public keys, and verifies signatures with the algorithms that Go accepts: RSA (PKCS #1 v1.5 and
//! PSS), ECDSA on the four NIST curves, each with SHA-256, SHA-384 or SHA-512, and Ed25519. SHA-1 and MD5 are
//! rejected.
//!
//! ring verifies the combinations that it has, RustCrypto the rest.

use std::ops::RangeInclusive;

use ring::signature::{self as ring_signature, UnparsedPublicKey, VerificationAlgorithm};
use rsa::sha2::{Sha256, Sha384, Sha512};
use rsa::signature::hazmat::PrehashVerifier as _;
use tokio_rustls::rustls::SignatureScheme;
use tokio_rustls::rustls::pki_types::{AlgorithmIdentifier, alg_id};
use x509_parser::signature_algorithm::RsaSsaPssParams;

use super::der::{self, BIT_STRING, INTEGER, NULL, OID, SEQUENCE};

/// The schemes that a handshake may be signed with, in order of preference.
pub const SCHEMES: [SignatureScheme; 10] = [
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP521_SHA512,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PSS_SHA512,
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA512,
];

/// Supported RSA key sizes for signature verification, bits. Go has the same minimum; only a root may exceed
/// 8192 bits.
const RSA_BITS: RangeInclusive<usize> = 1024..=16384;
/// Smallest RSA key that is not weak.
const RSA_STRONG_BITS: usize = 2048;

const ID_RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];
const ID_MGF1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 8];
const ID_EC: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
const ID_ED25519: &[u8] = &[0x2b, 0x65, 0x70];
const ECDSA_P224: AlgorithmIdentifier = AlgorithmIdentifier::from_slice(&[
    6, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1, 6, 5, 0x2b, 0x81, 4, 0, 0x21,
]);

/// A type of key that can verify signatures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyType {
    Rsa,
    P224,
    P256,
    P384,
    P521,
    Ed25519,
}

impl KeyType {
    pub(super) const ALL: [KeyType; 6] =
        [KeyType::Rsa, KeyType::P224, KeyType::P256, KeyType::P384, KeyType::P521, KeyType::Ed25519];

    /// The key type's algorithm identifier in a certificate.
    pub(super) fn id(self) -> AlgorithmIdentifier {
        match self {
            KeyType::Rsa => alg_id::RSA_ENCRYPTION,
            KeyType::P224 => ECDSA_P224,
            KeyType::P256 => alg_id::ECDSA_P256,
            KeyType::P384 => alg_id::ECDSA_P384,
            KeyType::P521 => alg_id::ECDSA_P521,
            KeyType::Ed25519 => alg_id::ED25519,
        }
    }

    /// Whether `signature` is a valid signature of `message` under `key`, a public key of this type.
    pub(super) fn verify(self, key: &[u8], algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        let with_ring = |verifier: &'static dyn VerificationAlgorithm| {
            UnparsedPublicKey::new(verifier, key).verify(message, signature).is_ok()
        };
        macro_rules! with_curve {
            ($curve:ident, $hash:expr) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).is_ok_and(|key| {
                    $curve::ecdsa::Signature::from_der(signature)
                        .and_then(|signature| key.verify_prehash($hash.of(message).as_ref(), &signature))
                        .is_ok()
                })
            };
        }
        use {Algorithm::*, Hash::*};
        match (self, algorithm) {
            (KeyType::Ed25519, Ed25519) => with_ring(&ring_signature::ED25519),
            (KeyType::P256, Ecdsa(Sha256)) => with_ring(&ring_signature::ECDSA_P256_SHA256_ASN1),
            (KeyType::P256, Ecdsa(Sha384)) => with_ring(&ring_signature::ECDSA_P256_SHA384_ASN1),
            (KeyType::P384, Ecdsa(Sha256)) => with_ring(&ring_signature::ECDSA_P384_SHA256_ASN1),
            (KeyType::P384, Ecdsa(Sha384)) => with_ring(&ring_signature::ECDSA_P384_SHA384_ASN1),
            (KeyType::P224, Ecdsa(hash)) => with_curve!(p224, hash),
            (KeyType::P256, Ecdsa(hash)) => with_curve!(p256, hash),
            (KeyType::P384, Ecdsa(hash)) => with_curve!(p384, hash),
            (KeyType::P521, Ecdsa(hash)) => with_curve!(p521, hash),
            (KeyType::Rsa, _) => match (RsaKey::parse(key), algorithm) {
                (Some(rsa), _) if !rsa.is_usable() => false,
                (Some(rsa), _) if !(2048..=8192).contains(&rsa.bits()) => {
                    rsa.verify(algorithm, message, signature).is_some()
                }
                (Some(_), Pkcs1(Sha256)) => with_ring(&ring_signature::RSA_PKCS1_2048_8192_SHA256),
                (Some(_), Pkcs1(Sha384)) => with_ring(&ring_signature::RSA_PKCS1_2048_8192_SHA384),
                (Some(_), Pkcs1(Sha512)) => with_ring(&ring_signature::RSA_PKCS1_2048_8192_SHA512),
                (Some(_), Pss(Sha256)) => with_ring(&ring_signature::RSA_PSS_2048_8192_SHA256),
                (Some(_), Pss(Sha384)) => with_ring(&ring_signature::RSA_PSS_2048_8192_SHA384),
                (Some(_), Pss(Sha512)) => with_ring(&ring_signature::RSA_PSS_2048_8192_SHA512),
                _ => false,
            },
            _ => false,
        }
    }
}

/// The public key of a certificate.
#[derive(Debug, Clone)]
pub struct PublicKey {
    /// The key's type; `None` for an unsupported one, such as DSA or Ed448.
    key_type: Option<KeyType>,
    bytes: Vec<u8>,
}

impl PublicKey {
    /// Parses a `SubjectPublicKeyInfo`. An unknown algorithm is no error, but an unknown curve is, as in Go.
    pub(super) fn parse(info: &[u8]) -> Result<PublicKey, &'static str> {
        let Some([(SEQUENCE, id), (BIT_STRING, [0, bytes @ ..])]) =
            der::sequence(info).as_deref().and_then(pair)
        else {
            return Err("malformed public key");
        };
        let key_type = KeyType::ALL.into_iter().find(|key_type| key_type.id().as_ref() == id);
        let is_uncompressed = bytes.first() == Some(&4);
        let is_valid = match key_type {
            Some(KeyType::Rsa) => RsaKey::parse(bytes).is_some(),
            Some(KeyType::P224) => is_uncompressed && p224::PublicKey::from_sec1_bytes(bytes).is_ok(),
            Some(KeyType::P256) => is_uncompressed && p256::PublicKey::from_sec1_bytes(bytes).is_ok(),
            Some(KeyType::P384) => is_uncompressed && p384::PublicKey::from_sec1_bytes(bytes).is_ok(),
            Some(KeyType::P521) => is_uncompressed && p521::PublicKey::from_sec1_bytes(bytes).is_ok(),
            Some(KeyType::Ed25519) => bytes.len() == 32,
            None => match der::elements(id).as_deref() {
                Some([(OID, ID_EC), ..]) => return Err("unsupported elliptic curve"),
                Some([(OID, ID_RSA | ID_ED25519), ..]) => false,
                _ => true,
            },
        };
        is_valid.then(|| PublicKey { key_type, bytes: bytes.to_vec() }).ok_or("malformed public key")
    }

    /// The size of an RSA key.
    pub(super) fn rsa_bits(&self) -> Option<usize> {
        self.rsa().map(|key| key.bits())
    }

    /// The reason why this key cannot verify signatures; `None` if it can.
    pub fn unsupported(&self) -> Option<String> {
        match (self.key_type, self.rsa()) {
            (None, _) => Some("its key is not RSA, ECDSA or Ed25519".to_owned()),
            (_, Some(key)) if !RSA_BITS.contains(&key.bits()) => {
                Some(format!("its RSA key has {} bits", key.bits()))
            }
            (_, Some(key)) if !key.is_usable() => Some("its RSA key has an invalid exponent".to_owned()),
            _ => None,
        }
    }

    /// The reason why this key is too weak for a CA; `None` if it is not.
    pub fn weakness(&self) -> Option<String> {
        let bits = self.rsa_bits().filter(|bits| *bits < RSA_STRONG_BITS)?;
        Some(format!("its RSA key has {bits} bits, fewer than {RSA_STRONG_BITS}"))
    }

    /// Whether `signature` is a valid handshake signature of `message` under this key. TLS 1.3 has no PKCS #1
    /// v1.5, and ties each scheme to one curve.
    pub fn verify_handshake(
        &self,
        scheme: SignatureScheme,
        is_tls13: bool,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let Some(key_type) = self.key_type else { return false };
        let is_for = |curve| !is_tls13 || key_type == curve;
        let algorithm = match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 if is_for(KeyType::P256) => Algorithm::Ecdsa(Hash::Sha256),
            SignatureScheme::ECDSA_NISTP384_SHA384 if is_for(KeyType::P384) => Algorithm::Ecdsa(Hash::Sha384),
            SignatureScheme::ECDSA_NISTP521_SHA512 if is_for(KeyType::P521) => Algorithm::Ecdsa(Hash::Sha512),
            SignatureScheme::ED25519 => Algorithm::Ed25519,
            SignatureScheme::RSA_PSS_SHA256 => Algorithm::Pss(Hash::Sha256),
            SignatureScheme::RSA_PSS_SHA384 => Algorithm::Pss(Hash::Sha384),
            SignatureScheme::RSA_PSS_SHA512 => Algorithm::Pss(Hash::Sha512),
            SignatureScheme::RSA_PKCS1_SHA256 if !is_tls13 => Algorithm::Pkcs1(Hash::Sha256),
            SignatureScheme::RSA_PKCS1_SHA384 if !is_tls13 => Algorithm::Pkcs1(Hash::Sha384),
            SignatureScheme::RSA_PKCS1_SHA512 if !is_tls13 => Algorithm::Pkcs1(Hash::Sha512),
            _ => return false,
        };
        key_type.verify(&self.bytes, algorithm, message, signature)
    }

    fn rsa(&self) -> Option<RsaKey<'_>> {
        (self.key_type == Some(KeyType::Rsa)).then(|| RsaKey::parse(&self.bytes)).flatten()
    }
}

/// A signature algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Algorithm {
    Pkcs1(Hash),
    /// RSA-PSS with MGF1 of the same hash, and a salt as long as the hash.
    Pss(Hash),
    Ecdsa(Hash),
    Ed25519,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl Algorithm {
    /// Parses a signature algorithm identifier.
    ///
    /// # Errors
    /// Why a signature with this identifier is never valid.
    pub(super) fn of(id: &x509_parser::x509::AlgorithmIdentifier<'_>) -> Result<Algorithm, String> {
        let insecure = |name| Err(format!("insecure algorithm {name}"));
        match id.algorithm.to_id_string().as_str() {
            "1.2.840.113549.1.1.11" => Ok(Algorithm::Pkcs1(Hash::Sha256)),
            "1.2.840.113549.1.1.12" => Ok(Algorithm::Pkcs1(Hash::Sha384)),
            "1.2.840.113549.1.1.13" => Ok(Algorithm::Pkcs1(Hash::Sha512)),
            "1.2.840.113549.1.1.10" => Algorithm::pss(id).ok_or_else(|| {
                "unsupported RSA-PSS parameters: the hash must be SHA-2, and the salt as long as the hash"
                    .to_owned()
            }),
            "1.2.840.10045.4.3.2" => Ok(Algorithm::Ecdsa(Hash::Sha256)),
            "1.2.840.10045.4.3.3" => Ok(Algorithm::Ecdsa(Hash::Sha384)),
            "1.2.840.10045.4.3.4" => Ok(Algorithm::Ecdsa(Hash::Sha512)),
            "1.3.101.112" if id.parameters.is_none() => Ok(Algorithm::Ed25519),
            "1.2.840.113549.1.1.4" => insecure("MD5-RSA"),
            "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" => insecure("SHA1-RSA"),
            "1.2.840.10045.4.1" => insecure("ECDSA-SHA1"),
            other => Err(format!("unsupported algorithm {other}")),
        }
    }

    fn pss(id: &x509_parser::x509::AlgorithmIdentifier<'_>) -> Option<Algorithm> {
        let parameters = id.parameters.as_ref()?;
        let parsed = RsaSsaPssParams::try_from(parameters).ok()?;
        let oid = parsed.hash_algorithm_oid();
        let (hash, salt_bytes) = match oid.to_id_string().as_str() {
            "2.16.840.1.101.3.4.2.1" => (Hash::Sha256, 32),
            "2.16.840.1.101.3.4.2.2" => (Hash::Sha384, 48),
            "2.16.840.1.101.3.4.2.3" => (Hash::Sha512, 64),
            _ => return None,
        };
        // With the hash known, DER leaves one choice: whether its two identifiers have NULL parameters.
        let (oid, null) = (der::write(OID, &[oid.as_bytes()]), der::write(NULL, &[]));
        let ids = [der::write(SEQUENCE, &[&oid, &null]), der::write(SEQUENCE, &[&oid])];
        let masks = ids.each_ref().map(|id| der::write(SEQUENCE, &[&der::write(OID, &[ID_MGF1]), id]));
        let [(0xa0, id), (0xa1, mask), (0xa2, [INTEGER, 1, salt])] = der::elements(parameters.data)?[..]
        else {
            return None;
        };
        let is_supported = ids.iter().any(|known| known == id) && masks.iter().any(|known| known == mask);
        (is_supported && *salt == salt_bytes).then_some(Algorithm::Pss(hash))
    }
}

impl Hash {
    fn of(self, message: &[u8]) -> ring::digest::Digest {
        let algorithm = match self {
            Hash::Sha256 => &ring::digest::SHA256,
            Hash::Sha384 => &ring::digest::SHA384,
            Hash::Sha512 => &ring::digest::SHA512,
        };
        ring::digest::digest(algorithm, message)
    }
}

/// The modulus and exponent of an RSA public key: positive, big-endian, without leading zeros.
struct RsaKey<'a> {
    modulus: &'a [u8],
    exponent: &'a [u8],
}

impl<'a> RsaKey<'a> {
    fn parse(bytes: &'a [u8]) -> Option<RsaKey<'a>> {
        let [(INTEGER, modulus), (INTEGER, exponent)] = der::sequence(bytes)?[..] else { return None };
        let positive = |number: &'a [u8]| match number {
            [0, rest @ ..] if rest.first().is_some_and(|first| *first >= 0x80) => Some(rest),
            [1..=0x7f, ..] => Some(number),
            _ => None,
        };
        Some(RsaKey { modulus: positive(modulus)?, exponent: positive(exponent)? })
    }

    fn bits(&self) -> usize {
        self.modulus.len() * 8 - self.modulus[0].leading_zeros() as usize
    }

    /// Whether the key has a supported size and, as Go requires, an odd exponent from 3 to 2^31 - 1.
    fn is_usable(&self) -> bool {
        let exponent =
            self.exponent.iter().try_fold(0_i32, |sum, byte| Some(sum.checked_mul(256)? + i32::from(*byte)));
        RSA_BITS.contains(&self.bits()) && exponent.is_some_and(|exponent| exponent >= 3 && exponent % 2 == 1)
    }

    fn verify(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> Option<()> {
        let number =
            |bytes: &[u8]| rsa::BoxedUint::from_be_slice(bytes, u32::try_from(bytes.len() * 8).ok()?).ok();
        let key =
            rsa::PublicKey::new_with_size_limits(number(self.modulus)?, number(self.exponent)?, RSA_BITS)
                .ok()?;
        macro_rules! with_padding {
            ($padding:ident, $hash:expr) => {{
                let signature =
                    rsa::$padding::Signature::from_bytes_with_max_len(signature, self.modulus.len()).ok()?;
                let digest = $hash.of(message);
                match $hash {
                    Hash::Sha256 => rsa::$padding::VerifyingKey::<Sha256>::new(key)
                        .verify_prehash(digest.as_ref(), &signature),
                    Hash::Sha384 => rsa::$padding::VerifyingKey::<Sha384>::new(key)
                        .verify_prehash(digest.as_ref(), &signature),
                    Hash::Sha512 => rsa::$padding::VerifyingKey::<Sha512>::new(key)
                        .verify_prehash(digest.as_ref(), &signature),
                }
                .ok()
            }};
        }
        match algorithm {
            _ if signature.len() != self.modulus.len() => None,
            Algorithm::Pkcs1(hash) => with_padding!(pkcs1v15, hash),
            Algorithm::Pss(hash) => with_padding!(pss, hash),
            Algorithm::Ecdsa(_) | Algorithm::Ed25519 => None,
        }
    }
}

fn pair<T: Copy>(items: &[T]) -> Option<[T; 2]> {
    items.try_into().ok()
}
