//! Verifies certificates and loads private keys for rustls, by the rules of Go's `crypto/tls`, which etcd
//! uses.
//!
//! Keelson's server, its subcommands and `keelson-client` share this crate, so they accept the same
//! certificates. Files, sockets, revocation and allowed names are left to them.
//!
//! READING ORDER
//! 1. [`x509`] parses certificates and verifies chains.
//! 2. [`key`] loads private keys, and [`pem`] the contents of PEM files.
//! 3. [`verifier`] plugs the verification into rustls.

pub mod key;
pub mod pem;
pub mod verifier;
pub mod x509;

#[cfg(test)]
#[path = "../../../simtest/fuzz/mutate.rs"]
mod mutate;
