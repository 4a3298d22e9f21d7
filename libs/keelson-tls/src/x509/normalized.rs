//! Builds copies of certificates in the one form that webpki accepts, so that it can build and validate their
//! paths.
//!
//! A copy is of version 3, and has the issuer, subject, key, validity, DNS names, IP addresses and name
//! constraints of its original. Only a CA that is not the leaf keeps its basic constraints. `chain` checks
//! the omitted fields on the originals.
//!
//! A copy has no signature. When webpki verifies a copy, [`Verifier`] verifies the original's signature over
//! the original's bytes, with the issuer's key that webpki chose. A copy's serial number is its position
//! among the presented certificates, so different originals never yield identical copies.

use std::net::IpAddr;

use parking_lot::Mutex;
use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};

use super::certificate::Parsed;
use super::der::{
    self, BIT_STRING, BOOLEAN, DNS, GENERALIZED_TIME, INTEGER, IP, OCTET_STRING, OID, SEQUENCE,
};
use super::rejection::Rejection;
use super::signature::KeyType;

/// The signature algorithm that every normalized certificate declares. The choice is arbitrary.
const PLACEHOLDER: AlgorithmIdentifier = alg_id::ED25519;

pub(super) struct Normalized<'a> {
    pub(super) original: &'a Parsed,
    pub(super) der: CertificateDer<'static>,
    /// The part of `der` that a signature would cover.
    signed: Vec<u8>,
}

impl<'a> Normalized<'a> {
    /// Builds the normalized copy of `original`. `position` is its index in the presented chain; the leaf is
    /// at 0.
    pub(super) fn new(original: &'a Parsed, position: usize) -> Normalized<'a> {
        let algorithm = der::write(SEQUENCE, &[PLACEHOLDER.as_ref()]);
        let signed = der::write(
            SEQUENCE,
            &[
                &der::write(0xa0, &[&der::write(INTEGER, &[&[2]])]),
                &der::write(INTEGER, &[&[1], &position.to_be_bytes()]),
                &algorithm,
                &original.issuer.der,
                &der::write(SEQUENCE, &[&time(original.not_before), &time(original.not_after)]),
                &original.subject.der,
                &original.key_info,
                &der::write(0xa3, &[&der::write(SEQUENCE, &[&extensions(original, position == 0)])]),
            ],
        );
        let der = der::write(SEQUENCE, &[&signed, &algorithm, &der::write(BIT_STRING, &[&[0]])]).into();
        Normalized { original, der, signed }
    }
}

/// webpki's signature verifier for one key type. It verifies the original certificate's signature in place of
/// the normalized copy's.
pub(super) struct Verifier<'a> {
    pub(super) key_type: KeyType,
    pub(super) copies: &'a [Normalized<'a>],
    /// Receives the rejection if a signature algorithm is not supported.
    pub(super) rejection: &'a Mutex<Option<Rejection>>,
}

impl SignatureVerificationAlgorithm for Verifier<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], _: &[u8]) -> Result<(), InvalidSignature> {
        let original =
            self.copies.iter().find(|copy| copy.signed == message).ok_or(InvalidSignature)?.original;
        match &original.algorithm {
            Ok(algorithm) if self.key_type.verify(key, *algorithm, &original.signed, &original.signature) => {
                Ok(())
            }
            Ok(_) => Err(InvalidSignature),
            Err(reason) => {
                let detail = format!("cannot verify the signature of {:?}: {reason}", original.subject.text);
                let remedy = "reissue that certificate with a SHA-256 signature";
                self.rejection.lock().get_or_insert(Rejection::unknown_authority(Some(detail), remedy));
                Err(InvalidSignature)
            }
        }
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.key_type.id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        PLACEHOLDER
    }
}

impl std::fmt::Debug for Verifier<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Verifier").field("key_type", &self.key_type).finish_non_exhaustive()
    }
}

fn extensions(original: &Parsed, is_leaf: bool) -> Vec<u8> {
    let extension = |number: u8, value: &[u8]| {
        der::write(
            SEQUENCE,
            &[&der::write(OID, &[&[0x55, 0x1d, number]]), &der::write(OCTET_STRING, &[value])],
        )
    };
    let dns = original.names.dns.iter().flat_map(|name| der::write(DNS, &[name.as_bytes()]));
    let ips = original.names.ips.iter().flat_map(|address| match address {
        IpAddr::V4(address) => der::write(IP, &[&address.octets()]),
        IpAddr::V6(address) => der::write(IP, &[&address.octets()]),
    });
    let names: Vec<u8> = dns.chain(ips).collect();
    let mut all = if names.is_empty() { names } else { extension(17, &der::write(SEQUENCE, &[&names])) };
    if is_leaf {
        return all;
    }
    if original.extensions.is_ca == Some(true) {
        // A limit of 128 or more is beyond any path that webpki builds.
        let limit = original.extensions.path_length_max.and_then(|limit| i8::try_from(limit).ok());
        let limit = limit.map(|limit| der::write(INTEGER, &[&limit.to_be_bytes()])).unwrap_or_default();
        all.extend(extension(19, &der::write(SEQUENCE, &[&der::write(BOOLEAN, &[&[0xff]]), &limit])));
    }
    if let Some(constraints) = &original.extensions.constraints {
        all.extend(extension(30, &constraints.for_webpki()));
    }
    all
}

/// Encodes Unix seconds as a GeneralizedTime. Clamps them, since webpki supports no time before 1970, and
/// jiff none on the last day of 9999.
fn time(seconds: i64) -> Vec<u8> {
    let time = jiff::Timestamp::from_second(seconds.max(0)).unwrap_or(jiff::Timestamp::MAX);
    der::write(GENERALIZED_TIME, &[time.strftime("%Y%m%d%H%M%SZ").to_string().as_bytes()])
}
