//! Fuzzes the parser of certificates and the verification of chains.
//!
//! INPUT (little-endian)
//! ```text
//! | flags u8 | and for the root, the leaf and each intermediate: | len u16 | DER |
//! ```
//! PROPERTIES
//! * An accepted leaf is valid for the time, usage and host that it was verified for.
//! * No forgery is accepted: if the root has the key of a test CA, an accepted leaf must be one of the
//!   certificates in the test data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

use ring::signature::{Ed25519KeyPair, KeyPair as _};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime, alg_id};

use super::certificate::{Parsed, Usage};
use super::chain::Roots;
use super::der::{self, BIT_STRING, SEQUENCE};
use super::signature::{Algorithm, PublicKey, SCHEMES};

/// Flag: all signatures are made valid, so that mutations reach the rules behind them.
const RESIGN: u8 = 1;
/// Flag: the leaf is a server's.
const SERVER: u8 = 2;
/// Flag: the server is reached by name.
const BY_NAME: u8 = 4;
/// 2030, in seconds since the epoch.
const NOW: u32 = 1_900_000_000;

/// The certificates of each file in the test data.
static FILES: LazyLock<BTreeMap<String, Vec<CertificateDer<'static>>>> = LazyLock::new(|| {
    let files = concat!("\n", include_str!("../../../../server/testdata/certificates/files.txt"));
    let file = |text: &str| {
        let (name, pem) = text.split_once(".crt\n")?;
        Some((name.to_owned(), CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect()))
    };
    files.split("\n== ").filter_map(file).collect()
});

/// The public keys and the signed bytes of all those certificates.
static GENUINE: LazyLock<BTreeSet<Vec<u8>>> = LazyLock::new(|| {
    let parsed = FILES.values().flatten().filter_map(|der| Parsed::new(der).ok());
    parsed.flat_map(|certificate| [certificate.key_info, certificate.signed]).collect()
});

/// The chains that etcd gave a verdict on, if they parse.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    let verdicts = include_str!("../../../../server/testdata/certificates/verdicts.txt");
    for line in verdicts.lines().filter(|line| !line.starts_with('#')) {
        let names: Vec<&str> = line.split_whitespace().collect();
        let mut chain = Vec::new();
        for der in FILES[names[2]].last().into_iter().chain(&FILES[names[0]]) {
            chain.extend(u16::try_from(der.len()).expect("a small certificate").to_le_bytes());
            chain.extend_from_slice(der);
        }
        if parse(&chain).is_some_and(|chain| chain.len() >= 2) {
            seeds.extend([0, RESIGN | SERVER].map(|flags| [&[flags], &chain[..]].concat()));
        }
    }
    seeds
}

/// Returns whether all certificates parse.
pub(crate) fn check(input: &[u8]) -> bool {
    let Some((flags, rest)) = input.split_first() else { return false };
    let Some(mut chain) = parse(rest) else { return false };
    if flags & RESIGN != 0 {
        chain.iter_mut().for_each(resign);
    }
    let [root, leaf, others @ ..] = &chain[..] else { return false };
    // The upper flags choose a scheme for a handshake, which anybody can attempt with any key.
    if let Some(scheme) = SCHEMES.iter().rev().nth(usize::from(!flags >> 4)) {
        leaf.key.verify_handshake(*scheme, false, b"handshake", &leaf.signature);
    }
    let host = if flags & BY_NAME == 0 { "127.0.0.1" } else { "a.example.com" };
    let host = (flags & SERVER != 0).then(|| ServerName::try_from(host).expect("a host"));
    let usage = if host.is_some() { Usage::Server } else { Usage::Client };
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW.into()));
    let mut roots = Roots::default();
    if roots.add(root.clone()).is_ok() && roots.verify(leaf, others, usage, host.as_ref(), now).is_ok() {
        assert!((leaf.not_before..=leaf.not_after).contains(&NOW.into()), "accepted outside its validity");
        assert!(!leaf.extensions.forbidden_usages.contains(&usage), "accepted for another usage");
        assert!(host.is_none_or(|host| leaf.is_valid_for(&host)), "accepted for another host");
        if GENUINE.contains(&root.key_info) && leaf.der != root.der {
            assert!(GENUINE.contains(&leaf.signed), "a forgery is accepted: {}", leaf.subject.text);
        }
    }
    true
}

fn parse(mut bytes: &[u8]) -> Option<Vec<Parsed>> {
    let mut chain = Vec::new();
    while let Some((len, rest)) = bytes.split_first_chunk() {
        let (der, rest) = rest.split_at(rest.len().min(u16::from_le_bytes(*len).into()));
        chain.push(Parsed::new(der).ok()?);
        bytes = rest;
    }
    Some(chain)
}

/// Gives `certificate` a fixed key, and a signature by that key.
fn resign(certificate: &mut Parsed) {
    static KEY: LazyLock<Ed25519KeyPair> =
        LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("any seed is a key"));
    let algorithm = der::write(SEQUENCE, &[alg_id::ED25519.as_ref()]);
    let key = der::write(BIT_STRING, &[&[0], KEY.public_key().as_ref()]);
    certificate.key_info = der::write(SEQUENCE, &[&algorithm, &key]);
    certificate.key = PublicKey::parse(&certificate.key_info).expect("an Ed25519 key");
    certificate.algorithm = Ok(Algorithm::Ed25519);
    certificate.signature = KEY.sign(&certificate.signed).as_ref().to_vec();
}

#[test]
fn mutated_certificates_are_verified_or_rejected() {
    crate::mutate::run(1500, &seeds(), check);
}
