//! Outgoing TCP connections: `dns` resolves names, and `dial` connects. Callers add TLS and HTTP on top.

pub(crate) mod dial;
pub(crate) mod dns;
