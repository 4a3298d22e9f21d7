//! Verifies X.509 certificates by the rules of Go's `crypto/x509`, which etcd uses.
//!
//! webpki builds and validates paths, but by the rules of the public web. It rejects certificates that private CAs issue every day
//! (version 1, `CA:TRUE` on a leaf), and does not check a root at all. So it works on normalized copies, and each path that it finds
//! is then checked for the rest of Go's rules.
//!
//! READING ORDER: `der`: encoding rules; `signature`: public keys and algorithms; `syntax`: host names, URIs and mailboxes;
//! `constraints`: name constraints; `policies`: certificate policies; `certificate`: one parsed certificate; `rejection`: why one
//! is rejected; `normalized`: the copies for webpki; `chain`: the verdict.
//!
//! WHAT IT DOES NOT KNOW: files, TLS, revocation, and which names are allowed.
//!
//! INVARIANTS
//! * What Go rejects is rejected. `server/testdata/certificates/verdicts.txt` has etcd's verdicts.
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

pub(super) use certificate::{Parsed, Usage};
pub(super) use chain::Roots;
pub(super) use rejection::Rejection;
pub(super) use signature::{PublicKey, SCHEMES};
