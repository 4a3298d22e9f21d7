//! Verifies X.509 certificates by the rules of Go's `crypto/x509`, which etcd uses.
//!
//! webpki builds and validates paths, but by the rules of the public web. It rejects certificates that
//! private CAs issue every day (version 1, `CA:TRUE` on a leaf), and does not check a root at all. So webpki
//! is given copies of the certificates in a form that it accepts, and each path that it finds is then checked
//! for the rest of Go's rules.
//!
//! READING ORDER
//! 1. `der` checks encodings, `signature` verifies signatures, and `syntax` parses host names, URIs and email
//!    addresses.
//! 2. `constraints` checks name constraints, and `policies` checks certificate policies.
//! 3. `certificate` parses one certificate, and `rejection` defines the error for a rejected one.
//! 4. `normalized` builds the copies for webpki, and `chain` accepts or rejects a chain.
//!
//! INVARIANTS
//! * Every certificate that Go rejects is rejected here too. `server/testdata/certificates/verdicts.txt`
//!   records which test certificates etcd accepts.
//! * A signature is always verified over the bytes that were signed, never over a copy.

mod certificate;
mod chain;
mod constraints;
mod der;
#[cfg(test)]
mod fuzz;
mod normalized;
mod policies;
mod rejection;
mod signature;
mod syntax;

pub use certificate::{AltNames, Name, Parsed, Usage};
pub use chain::Roots;
pub use rejection::Rejection;
pub use signature::{PublicKey, SCHEMES};
