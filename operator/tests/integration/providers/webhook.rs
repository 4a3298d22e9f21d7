use std::sync::Arc;

use serde_json::{Value, json};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::{TlsAcceptor, rustls};

use super::{ask, check, providers, request, stub};

#[tokio::test]
async fn a_webhook_gets_a_signed_request() {
    let (url, received) = stub(|_| (202, String::new())).await;
    let folder = tempfile::tempdir().expect("a folder");
    let secret = folder.path().join("secret");
    std::fs::write(&secret, "Jefe\n").expect("it is written");
    let configured = json!({ "webhook": { "url": format!("{url}/machines?x=y"), "secretFile": secret } });
    let providers = providers(configured, &[]).expect("it is complete");
    assert_eq!(ask(&providers, &request("test://a", true)).await, Ok(false));
    let (text, headers) = received.lock().expect("no test panics inside")[0].clone();
    let body = text.strip_prefix("POST /machines?x=y ").expect("its own path");
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, b"Jefe");
    let signature: String =
        ring::hmac::sign(&key, body.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(headers["x-keelson-signature"], format!("sha256={signature}"));
    let body: Value = serde_json::from_str(body).expect("JSON");
    assert_eq!((&body["providerID"], &body["replace"]), (&"test://a".into(), &true.into()));
}

#[tokio::test]
async fn errors_and_oversized_responses_are_reported() {
    for (code, body, want) in [
        (200, String::new(), Ok(true)),
        (500, "no such rack".to_owned(), Err("500 Internal Server Error: no such rack")),
        (200, "x".repeat(9 << 20), Err("larger than 8 MiB")),
    ] {
        let (url, _) = stub(move |_| (code, body.clone())).await;
        let providers = providers(json!({ "webhook": { "url": url } }), &[]).expect("complete");
        check(ask(&providers, &request("test://a", true)).await, want, "webhook");
    }
}

#[tokio::test]
async fn the_ca_file_is_trusted_and_can_be_rotated() {
    let (plain, _) = stub(|_| (200, String::new())).await;
    let [right, wrong] = [(); 2]
        .map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate"));
    let key = PrivatePkcs8KeyDer::from(right.signing_key.serialize_der());
    #[expect(deprecated, reason = "it lacks post-quantum key exchange, for which rustls would need aws-lc")]
    let provider = rustls::crypto::ring::default_provider();
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .and_then(|config| {
            config.with_no_client_auth().with_single_cert(vec![right.cert.der().clone()], key.into())
        });
    let acceptor = TlsAcceptor::from(Arc::new(config.expect("a TLS configuration")));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("https://{}/", listener.local_addr().expect("bound"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut tls) = acceptor.accept(stream).await {
                let mut inner =
                    TcpStream::connect(plain.trim_start_matches("http://")).await.expect("the stub");
                let _ = copy_bidirectional(&mut tls, &mut inner).await;
            }
        }
    });
    let ca_file = tempfile::NamedTempFile::new().expect("a file");
    let configured = json!({ "webhook": { "url": url, "caFile": ca_file.path() } });
    assert!(providers(configured.clone(), &[]).expect_err("it is empty").contains("no PEM certificate"));
    std::fs::write(&ca_file, wrong.cert.pem()).expect("written");
    let providers = providers(configured, &[]).expect("complete");
    check(ask(&providers, &request("test://a", true)).await, Err("certificate"), "another CA");
    std::fs::write(&ca_file, right.cert.pem()).expect("written");
    check(ask(&providers, &request("test://a", true)).await, Ok(true), "the right CA");
}
