//! Outgoing TCP connections: `dns` resolves names, and `dial` connects. It knows no TLS or HTTP.

pub(crate) mod dial;
pub(crate) mod dns;
