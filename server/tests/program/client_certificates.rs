//! `keelson-client` with the kinds of certificates that etcd accepts and the public web does not.
//!
//! With SERVER_BINARY=PATH the member runs that binary, which may be etcd.

use std::path::Path;
use std::process::{Command, Stdio};

use client::{Client, ClientBuilder};

use crate::common::program::{Lines, Running, member, port};
use crate::common::soon;

/// A file of `server/testdata/certificates`.
fn file(name: &str) -> &'static str {
    let files = concat!("\n", include_str!("../../testdata/certificates/files.txt"));
    files.split("\n== ").find_map(|file| file.strip_prefix(name)?.strip_prefix('\n')).expect(name)
}

/// Starts a member in `dir` that serves TLS as `flags` say.
fn start(dir: &Path, flags: &str) -> ((Running, Lines), ClientBuilder) {
    let url = format!("https://127.0.0.1:{}", port());
    let mut args = member(dir, 1, port());
    args.push(format!("--listen-client-urls={url}"));
    args.extend(flags.split(' ').map(str::to_owned));
    let mut command =
        Command::new(std::env::var_os("SERVER_BINARY").unwrap_or(env!("CARGO_BIN_EXE_keelson").into()));
    command.args(args).current_dir(dir).env_clear().stderr(Stdio::piped());
    (Running::ready(&mut command), Client::builder([url]))
}

#[tokio::test]
async fn self_signed_version_1_and_p521_certificates_are_accepted() {
    // A version 1 certificate names no host, so it cannot be a server's.
    for ([server, server_key, server_ca], [client, client_key, client_ca]) in [
        (["self-signed", "leaf", "self-signed"], ["version-1", "leaf", "root"]),
        (["key-p521", "p521", "root"], ["key-p521", "sec1", "root"]),
        (["below-root-version-1", "leaf", "root-version-1"], ["self-signed", "leaf", "self-signed"]),
    ] {
        let (crt, key) = (|name| file(&format!("{name}.crt")), |name| file(&format!("{name}.key")));
        let dir = tempfile::tempdir().expect("a directory");
        for (name, pem) in [("crt", crt(server)), ("key", key(server_key)), ("ca", crt(client_ca))] {
            std::fs::write(dir.path().join(name), pem).expect("written");
        }
        let (_member, builder) =
            start(dir.path(), "--cert-file=crt --key-file=key --trusted-ca-file=ca --client-cert-auth");
        let builder = builder.client_certificate(crt(client), key(client_key));
        soon(builder.clone().ca_certificate(crt(server_ca)).connect()).await.expect(server);
        let error = soon(builder.ca_certificate(crt("root-p521")).connect()).await.expect_err("another CA");
        assert!(error.to_string().contains("certificate signed by unknown authority"), "{error}");
    }
}

#[tokio::test]
async fn an_automatic_certificate_is_trusted_by_its_file_or_not_verified() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_member, builder) = start(dir.path(), "--auto-tls");
    let certificate = std::fs::read(dir.path().join("data/fixtures/client/cert.pem")).expect("generated");
    soon(builder.clone().ca_certificate(certificate).connect()).await.expect("trusted");
    soon(builder.clone().insecure_skip_tls_verify().connect()).await.expect("not verified");
    soon(builder.connect()).await.expect_err("the system does not trust it");
}
