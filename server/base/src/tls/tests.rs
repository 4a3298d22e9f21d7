//! Handshakes with the certificates in `server/testdata/certificates`, compared with the verdicts that etcd
//! gave on them. `scripts/tests/compat/certificate-verdicts.sh` records those.

use std::path::{Path, PathBuf};

use keelson_tls::verifier::ServerVerifier;
use keelson_tls::{key, x509};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ClientConfig, ServerConfig};

use super::*;

const FILES: &str = include_str!("../../../testdata/certificates/files.txt");
const VERDICTS: &str = include_str!("../../../testdata/certificates/verdicts.txt");

/// Certificates that etcd verifies and Keelson does not, with the reason. There is no list for the opposite.
const STRICTER: [(&str, &str); 3] = [
    ("below-root-rsa1024", "one factored CA key forges every identity"),
    ("via-ca-rsa1024", "the same for an intermediate"),
    ("intermediates-7", "webpki builds paths with at most six intermediates"),
];

#[tokio::test]
async fn verdicts_are_etcds() {
    let dir = unpack();
    let (mut rows, mut wrong) = (0, Vec::new());
    for line in VERDICTS.lines().filter(|line| !line.starts_with('#')) {
        let [certificate, key, ca, recorded @ ..] = &line.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("not a row: {line}")
        };
        let (files, ca) = (pair(dir.path(), certificate, key), dir.path().join(format!("{ca}.crt")));
        let trusting =
            |audience| Tls::open(settings(audience, pair(dir.path(), "ordinary", "leaf"), Some(&ca))).ok();
        let (clients, peers) = (trusting(Audience::Clients), trusting(Audience::Peers));
        let own = Tls::open(settings(Audience::Clients, files.clone(), None)).ok();
        let got = [
            accepts(clients.as_ref(), presenting_client(&files, "TLS1.3")).await.is_some(),
            accepts(clients.as_ref(), presenting_client(&files, "TLS1.2")).await.is_some(),
            accepts(peers.as_ref(), presenting_client(&files, "TLS1.3")).await.is_some(),
            match &peers {
                Some(peers) => dial(peers, &files).await.is_ok(),
                None => false,
            },
            match client_config(ServerTrust::CaFile(&ca), None) {
                Ok(config) => connect(config, serve(&files)).await.is_ok(),
                Err(_) => false,
            },
            accepts(own.as_ref(), client_config(ServerTrust::Insecure, None).expect("no files"))
                .await
                .is_some(),
        ];
        let mut want: Vec<bool> = recorded.iter().map(|verdict| *verdict == "yes").collect();
        if STRICTER.iter().any(|(name, _)| name == certificate) {
            assert_eq!(want[..5], [true; 5], "{certificate} is listed without need");
            want[..5].fill(false);
        }
        // No client here can sign with P-224, which only TLS 1.2 allows. The script checks it with OpenSSL.
        want[1] &= *key != "p224";
        if got[..] != want {
            wrong.push(format!("{line}\n    but got {got:?}"));
        }
        rows += 1;
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(rows > 150, "the record is short: {rows}");
}

#[tokio::test]
async fn a_certificate_is_worthless_without_its_key() {
    let dir = unpack();
    let ca = dir.path().join("shared.crt");
    let tls = Tls::open(settings(Audience::Peers, pair(dir.path(), "shared", "rsa2048"), Some(&ca)))
        .expect("usable");
    let stolen = pair(dir.path(), "shared", "rsa4096");
    for version in ["TLS1.2", "TLS1.3"] {
        assert!(accepts(Some(&tls), presenting_client(&stolen, version)).await.is_none(), "{version}");
    }
    let error = dial(&tls, &stolen).await.expect_err("another key");
    assert!(error.to_string().contains("invalid signature"), "{error}");
    connect(client_config(ServerTrust::Insecure, None).expect("no files"), serve(&stolen))
        .await
        .expect_err("the same");
    for (certificate, key) in [("shared", "rsa4096"), ("key-p521", "p256"), ("version-1", "p256")] {
        let error =
            Tls::open(settings(Audience::Clients, pair(dir.path(), certificate, key), None)).expect_err(key);
        assert!(error.reason.contains("private key does not match public key"), "{error}");
    }
}

#[tokio::test]
async fn the_common_name_is_decoded_as_in_go() {
    let dir = unpack();
    let ca = dir.path().join("root.crt");
    let tls = Tls::open(settings(Audience::Clients, pair(dir.path(), "ordinary", "leaf"), Some(&ca)))
        .expect("usable");
    for (certificate, want) in [("version-1", "version-1"), ("bmp-common-name", "Jürgen")] {
        let session =
            accepts(Some(&tls), presenting_client(&pair(dir.path(), certificate, "leaf"), "TLS1.3")).await;
        assert_eq!(session.and_then(|session| session.client).expect("accepted").common_name, want);
    }
}

#[tokio::test]
async fn a_rejection_names_subject_cause_and_remedy() {
    let dir = unpack();
    for (certificate, ca, cause, remedy) in [
        ("forged", "root", "its key does not verify the signature", "add its CA to the trusted CA file"),
        ("missing-intermediate", "root", "signed by unknown authority", "any intermediate CAs"),
        ("expired", "root", "was valid until 2021-01-01T00:00:00Z", "renew"),
        ("below-root-expired", "root-expired", r#""CN=root-expired" was valid until"#, "renew"),
        ("only-clientAuth", "root", "incompatible key usage", "with serverAuth"),
        ("other-address", "root", "valid for 10.9.8.7, not 127.0.0.1", "subject alternative names"),
        ("signed-rsa2048-sha1", "root-rsa2048", "insecure algorithm SHA1-RSA", "SHA-256"),
        ("below-root-not-ca", "root-not-ca", "not authorized to sign", "CA:TRUE"),
        ("via-ca-rsa1024", "root", "1024 bits", "stronger CA"),
    ] {
        let (files, ca) = (pair(dir.path(), certificate, "leaf"), dir.path().join(format!("{ca}.crt")));
        let tls = Tls::open(settings(Audience::Peers, files.clone(), Some(&ca))).expect("usable");
        let config = client_config(ServerTrust::CaFile(&ca), None).expect("usable");
        for error in [dial(&tls, &files).await, connect(config, serve(&files)).await] {
            let error = error.expect_err(certificate).to_string();
            // That file is another one's leaf alone.
            let name = certificate.replace("missing-intermediate", "via-ca-ordinary");
            let subject = format!("subject \"CN={name}\"");
            assert!([&subject, cause, remedy].iter().all(|part| error.contains(part)), "{error}");
        }
    }
}

#[tokio::test]
async fn without_a_peer_ca_no_peer_is_verified() {
    let dir = unpack();
    let files = pair(dir.path(), "ordinary", "leaf");
    let insecure = settings(Audience::Peers, files.clone(), None);
    let closed = TlsSettings { allowed: AllowedNames::CommonNames(Vec::new()), ..insecure.clone() };
    for (settings, is_open) in [(closed, false), (insecure, true)] {
        let tls = Tls::open(settings).expect("usable");
        let anonymous = client_config(ServerTrust::Insecure, None).expect("no files");
        for client in [anonymous, presenting_client(&files, "TLS1.3")] {
            assert_eq!(accepts(Some(&tls), client).await.is_some(), is_open);
        }
        dial(&tls, &files).await.expect_err("the system does not trust this CA");
    }
}

/// Every byte of a certificate is either signed or fixed, and no corruption makes the parser panic.
#[test]
fn a_corrupted_certificate_is_rejected() {
    let dir = unpack();
    let read = |name: &str| std::fs::read(dir.path().join(name)).expect("unpacked");
    let roots = pem::roots(Path::new("root"), &read("root.crt")).expect("usable");
    let now = tokio_rustls::rustls::pki_types::UnixTime::since_unix_epoch(clock::since_epoch());
    let is_valid = |der: &[u8]| {
        x509::Parsed::new(der)
            .is_ok_and(|leaf| roots.verify(&leaf, &[], x509::Usage::Client, None, now).is_ok())
    };
    for name in
        ["version-1.crt", "marked-ca.crt", "spiffe.crt", "via-ca-permits.crt", "via-ca-mapped-policy.crt"]
    {
        // The last one of a chain, which the root has signed.
        let der = CertificateDer::pem_slice_iter(&read(name)).last().expect("one").expect("PEM").to_vec();
        assert!(is_valid(&der), "{name}");
        for (at, bit) in (0..der.len()).flat_map(|at| [(at, 0x01), (at, 0x20), (at, 0x80)]) {
            let mut corrupted = der.clone();
            corrupted[at] ^= bit;
            assert!(!is_valid(&corrupted), "{name}: byte {at}, bit {bit:#x}");
        }
    }
}

fn unpack() -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    for file in format!("\n{FILES}").split("\n== ").skip(1) {
        let (name, content) = file.split_once('\n').expect("a name");
        std::fs::write(dir.path().join(name), content).expect("written");
    }
    dir
}

fn pair(dir: &Path, certificate: &str, key: &str) -> PemFiles {
    PemFiles { certificate: dir.join(format!("{certificate}.crt")), key: dir.join(format!("{key}.key")) }
}

fn settings(audience: Audience, files: PemFiles, trusted_ca: Option<&PathBuf>) -> TlsSettings {
    TlsSettings {
        audience,
        certificate: Certificate::Files(files),
        shown_to_servers: None,
        trusted_ca: trusted_ca.cloned(),
        revoked: None,
        allowed: AllowedNames::All,
        names_users: true,
        checks_origin: audience == Audience::Peers,
        protocol: Protocol::default(),
    }
}

/// Presents `files` without checking them. A key that cannot be loaded is replaced; the script covers those
/// with OpenSSL.
fn unchecked(files: &PemFiles) -> Arc<SingleCertAndKey> {
    let chain = CertificateDer::pem_file_iter(&files.certificate).and_then(Iterator::collect).expect("PEM");
    let load = |path: &Path| key::load(PrivateKeyDer::from_pem_file(path).expect("PEM").secret_der());
    let key =
        load(&files.key).or_else(|| load(&files.key.with_file_name("leaf.key"))).expect("an ordinary key");
    Arc::new(CertifiedKey::new(chain, key).into())
}

fn presenting_client(files: &PemFiles, version: &str) -> ClientConfig {
    let protocol = Protocol::parse(version, version, &[]).expect("a version");
    ClientConfig::builder_with_provider(protocol.provider())
        .with_protocol_versions(&protocol.versions())
        .expect("suites")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier::Insecure))
        .with_client_cert_resolver(unchecked(files))
}

/// A connection to a server that presents `files`.
fn serve(files: &PemFiles) -> DuplexStream {
    let config = ServerConfig::builder_with_provider(Protocol::default().provider())
        .with_safe_default_protocol_versions()
        .expect("suites")
        .with_no_client_auth()
        .with_cert_resolver(unchecked(files));
    let (ours, theirs) = tokio::io::duplex(1 << 16);
    tokio::spawn(async move { TlsAcceptor::from(Arc::new(config)).accept(theirs).await?.write_u8(1).await });
    ours
}

/// Succeeds once the server has sent a byte.
async fn connect(config: ClientConfig, stream: DuplexStream) -> io::Result<u8> {
    let name = ServerName::try_from("127.0.0.1").expect("an address");
    TlsConnector::from(Arc::new(config)).connect(name, stream).await?.read_u8().await
}

async fn dial(tls: &Tls, files: &PemFiles) -> io::Result<u8> {
    tls.connect(serve(files), "127.0.0.1").await?.read_u8().await
}

/// `None` too if the server did not start.
async fn accepts(tls: Option<&Tls>, client: ClientConfig) -> Option<Session> {
    let (ours, theirs) = tokio::io::duplex(1 << 16);
    tokio::spawn(connect(client, theirs));
    let (_, session) = tls?.accept(ours, "test", Some([127, 0, 0, 1].into())).await?;
    Some(session)
}
