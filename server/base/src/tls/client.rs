//! TLS for the subcommands and discovery, which connect to a store as its clients. They verify a server as
//! members verify each other.

use std::path::Path;
use std::sync::Arc;

use keelson_tls::verifier::ServerVerifier;
use tokio_rustls::rustls::ClientConfig;

use super::files::{self, Pair};
use super::pem;
use super::protocol::Protocol;
use super::settings::PemFiles;
use crate::errors::FileError;

/// Which servers a client trusts.
#[derive(Debug, Clone, Copy)]
pub enum ServerTrust<'a> {
    /// Servers with a certificate from a CA in this file.
    CaFile(&'a Path),
    /// Servers with a certificate from a CA that the system trusts.
    System,
    /// Any server: its certificate is not verified.
    Insecure,
}

/// The configuration of a client that presents `certificate`, without ALPN.
///
/// # Errors
/// [`FileError`] for the first file that cannot be used.
pub fn client_config(
    trust: ServerTrust<'_>,
    certificate: Option<&PemFiles>,
) -> Result<ClientConfig, FileError> {
    let protocol = Protocol::default();
    let builder = ClientConfig::builder_with_provider(protocol.provider())
        .with_protocol_versions(&protocol.versions())
        .expect("the provider has suites for them")
        .dangerous();
    let check = |roots| Arc::new(ServerVerifier::Trusting(roots));
    let builder = builder.with_custom_certificate_verifier(match trust {
        ServerTrust::CaFile(path) => check(pem::roots(path, &files::read(path)?)?),
        ServerTrust::System => check(pem::system_roots()),
        ServerTrust::Insecure => Arc::new(ServerVerifier::Insecure),
    });
    Ok(match certificate {
        Some(paths) => builder.with_client_cert_resolver(pem::certified(paths, &Pair::read(paths)?)?),
        None => builder.with_no_client_auth(),
    })
}
