//! The bodies of the fuzz targets in `fuzz/`, and the seeded tests that run them.
//!
//! Each body has `seeds`, valid inputs, and `check`, which returns whether an input was accepted and panics if a property does not
//! hold. The targets include the bodies and their parsers by path, so a body names no other part of this crate.
//! Those for HTTP/2, gRPC and X.509 are in `serve::connection::fuzz`, `serve::request::fuzz` and `tls::x509::fuzz`.

pub(crate) mod bolt;
mod catalogue;
#[path = "../../../fuzz/mutate.rs"]
pub(crate) mod mutate;
pub(crate) mod wal;

#[test]
fn mutated_bbolt_files_are_read_or_rejected() {
    mutate::run(4000, &bolt::seeds(), bolt::check);
}

#[test]
fn mutated_etcd_logs_are_read_or_rejected() {
    mutate::run(4000, &wal::seeds(), wal::check);
}

#[test]
fn mutated_catalogues_are_read_or_reported() {
    mutate::run(600, &catalogue::seeds(), catalogue::check);
}
