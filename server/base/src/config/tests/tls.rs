//! TLS configuration for clients and peers: when it is enabled, the resulting settings, and invalid
//! combinations.

use super::*;
use crate::tls::{AllowedNames, Certificate, PemFiles};

const SECURE: &str = "--listen-client-urls=https://127.0.0.1:1 --advertise-client-urls=https://h:1";
const FILES: &str = "--cert-file=/c --key-file=/k";
const SECURE_PEER: &str = "--listen-peer-urls=https://127.0.0.1:1";
const PEER_FILES: &str = "--peer-cert-file=/c --peer-key-file=/k --peer-trusted-ca-file=/ca";

fn pem(certificate: &str, key: &str) -> PemFiles {
    PemFiles { certificate: certificate.into(), key: key.into() }
}

#[test]
fn a_listener_that_speaks_it_needs_a_certificate() {
    assert!(config("").client_tls.is_none());

    let plain = config(FILES);
    assert!(plain.client_tls.is_none(), "the URLs decide");
    assert!(
        told(&plain.notices, "ignoring key and cert files: http://localhost:2379"),
        "{:?}",
        plain.notices
    );

    let secure =
        config(&format!("{SECURE} {FILES} --client-cert-auth --trusted-ca-file=/ca --client-crl-file=/r"));
    assert_eq!(texts(&secure.listen_client_urls), "https://127.0.0.1:1");
    let tls = secure.client_tls.expect("asked for");
    assert_eq!(tls.certificate, Certificate::Files(pem("/c", "/k")));
    assert_eq!((tls.trusted_ca, tls.revoked), (Some("/ca".into()), Some("/r".into())));
    assert_eq!(tls.allowed, AllowedNames::All);
    assert!(tls.names_users);

    let metrics = config(&format!("{FILES} --listen-metrics-urls=https://127.0.0.1:3"));
    assert!(metrics.client_tls.is_some(), "those who ask for metrics are clients too");

    let own = config(&format!(
        "{SECURE},http://127.0.0.1:1 --data-dir=/d --auto-tls --self-signed-cert-validity=2"
    ));
    let wanted =
        Certificate::Own { dir: "/d/fixtures/client".into(), hosts: vec!["127.0.0.1".into()], years: 2 };
    assert_eq!(own.client_tls.expect("asked for").certificate, wanted);
}

#[test]
fn a_restriction_needs_a_listener_with_tls() {
    for flag in [
        "--client-cert-auth",
        "--trusted-ca-file=/ca",
        "--client-crl-file=/r",
        "--client-cert-allowed-cn=a",
        "--client-cert-allowed-hostname=a",
        "--peer-client-cert-auth",
        "--peer-trusted-ca-file=/ca",
        "--peer-crl-file=/r",
        "--peer-cert-allowed-cn=a",
        "--peer-cert-allowed-hostname=a",
    ] {
        let error = try_config(&format!("{FILES} --peer-auto-tls {flag}"), &[]).expect_err(flag).to_string();
        let name = flag.split('=').next().expect("a name");
        assert!(error.contains(&format!("{name}: no URL in --listen-")), "{flag}: {error}");
    }
    let both = "https://127.0.0.1:1,http://127.0.0.1:2";
    for args in [
        format!("{SECURE} --listen-client-urls={both} {FILES} --trusted-ca-file=/ca --client-cert-auth"),
        format!("--listen-peer-urls={both} {PEER_FILES} --peer-client-cert-auth"),
        format!("{SECURE} {FILES} --client-cert-allowed-hostname="),
        format!("--initial-advertise-peer-urls=https://proxy:1 {PEER_FILES}"),
        "--client-cert-auth=false --peer-client-cert-auth=false --trusted-ca-file= --peer-trusted-ca-file="
            .to_owned(),
    ] {
        config(&args);
    }
}

/// The TLS settings that kubeadm, kamaji-etcd and the chart pass as flags, and kOps and Kubespray as variables.
#[test]
fn the_tls_settings_of_managers_are_accepted() {
    let args = format!(
        "{SECURE} {FILES} --client-cert-auth=true --trusted-ca-file=/ca {PEER_FILES} \
         --listen-peer-urls=https://127.0.0.1:2 --peer-client-cert-auth=true --listen-metrics-urls=http://127.0.0.1:3"
    );
    config(&args);
    config(&format!("{args} --client-cert-auth=false"));
    let variable = |flag: &str| format!("ETCD{}", flag[1..].to_ascii_uppercase().replace('-', "_"));
    let pairs = args.split_whitespace().filter_map(|flag| flag.split_once('='));
    let variables: Vec<_> = pairs.map(|(flag, value)| (variable(flag), value)).collect();
    let mut variables: Vec<_> = variables.iter().map(|(name, value)| (name.as_str(), *value)).collect();
    variables.extend([
        ("ETCD_ENABLE_V2", "false"),
        ("ETCD_PROXY", "off"),
        ("ETCD_PEER_CA_FILE", "/ca"),
        ("ETCD_PORT", "tcp://10.0.0.1:2379"),
    ]);
    try_config("", &variables).expect("accepted");
}

#[test]
fn both_schemes_share_a_port() {
    let urls =
        "--listen-client-urls=https://127.0.0.1:1,http://127.0.0.1:1 --advertise-client-urls=http://h:1";
    let both = config(&format!("{urls} {FILES}"));
    assert_eq!(both.listen_client_urls.len(), 1);
    assert_eq!(both.listen_client_urls[0].encryption, Encryption::Optional);
    assert!(both.client_tls.is_some());
}

#[test]
fn names_may_be_chosen() {
    let trusting = format!("{SECURE} {FILES} --trusted-ca-file=/ca");
    let allowed = |more: &str| config(&format!("{trusting} {more}")).client_tls.expect("asked for").allowed;
    let AllowedNames::Hosts(hosts) = allowed("--client-cert-allowed-hostname=b,10.0.0.1") else {
        panic!("hosts")
    };
    assert_eq!(hosts.iter().map(|host| host.to_str().into_owned()).collect::<Vec<_>>(), ["10.0.0.1", "b"]);
    let names = AllowedNames::CommonNames(vec!["a b".to_owned()]);
    assert_eq!(allowed("--client-cert-allowed-cn="), AllowedNames::CommonNames(Vec::new()));
    let file = "cert-file: /c\nkey-file: /k\nlisten-client-urls: https://127.0.0.1:1\n";
    let nested =
        "client-transport-security: {cert-file: /c, key-file: /k, trusted-ca-file: /ca, allowed-cn: ['a b']}";
    let config = from_file(&format!("{file}{nested}")).expect("sound");
    assert_eq!(config.client_tls.expect("asked for").allowed, names, "only a file can say that to etcd");
}

#[test]
fn what_does_not_fit_together_is_refused() {
    for (args, want) in [
        ("", "must be provided for client url https://127.0.0.1:1 with HTTPS scheme"),
        ("--cert-file=/c", "KeyFile and CertFile must both be present[key: , cert: /c]"),
        ("--cert-file=/c --key-file=/k --client-cert-auth", "--client-cert-auth: a CA is required"),
        ("--cert-file=/c --key-file=/k --client-crl-file=/r", "--client-crl-file: a CA is required"),
        ("--auto-tls --client-cert-allowed-hostname=h", "--client-cert-allowed-hostname: a CA is required"),
        ("--auto-tls --trusted-ca-file=/ca --client-cert-allowed-hostname=a/b", "is neither a host name nor"),
        (
            "--auto-tls --trusted-ca-file=/ca --client-cert-allowed-hostname=a --client-cert-allowed-cn=a",
            "mutually exclusive",
        ),
        ("--auto-tls --trusted-ca-file=", "--trusted-ca-file: it is empty"),
        ("--auto-tls --self-signed-cert-validity=0", "must be from 1 to 1000 years"),
    ] {
        let error = load_with(&words(&format!("{SECURE} {args}")), &[]).expect_err(args);
        assert!(error.to_string().contains(want), "{args}: {error}");
        assert_eq!(error.exit_code(), 1, "{args}");
    }
}

#[test]
fn members_have_certificates_for_each_other() {
    assert!(config("").peer_tls.is_none());
    assert!(
        config("--peer-cert-file=/c --peer-key-file=/k").peer_tls.is_some(),
        "a peer's URL may change to https"
    );
    let tls = |args: &str| config(args).peer_tls.expect("asked for");
    let same = tls(&format!("{SECURE_PEER} {PEER_FILES} --peer-crl-file=/r --peer-cert-allowed-cn=a,b"));
    assert_eq!((same.certificate, same.shown_to_servers), (Certificate::Files(pem("/c", "/k")), None));
    assert_eq!((same.trusted_ca, same.revoked), (Some("/ca".into()), Some("/r".into())));
    assert_eq!(same.allowed, AllowedNames::CommonNames(vec!["a".to_owned(), "b".to_owned()]));
    assert!(same.checks_origin);

    let other = tls(&format!(
        "--initial-cluster=a=http://h:1,b=https://h:1 {PEER_FILES} --peer-client-cert-file=/cc --peer-client-key-file=/ck \
         --peer-skip-client-san-verification"
    ));
    assert_eq!(other.shown_to_servers, Some(pem("/cc", "/ck")), "one that only connects by it needs it too");
    assert!(!other.checks_origin);

    let own = tls(&format!("{SECURE_PEER} --data-dir=/d --peer-auto-tls"));
    let wanted =
        Certificate::Own { dir: "/d/fixtures/peer".into(), hosts: vec!["127.0.0.1".into()], years: 1 };
    assert_eq!((own.certificate, own.trusted_ca), (wanted, None));
}

#[test]
fn members_trust_nobody_blindly() {
    for (args, want) in [
        ("", "cannot listen on TLS for https://127.0.0.1:1: KeyFile and CertFile are not presented"),
        ("--peer-cert-file=/c", "KeyFile and CertFile must both be present[key: , cert: /c]"),
        (
            "--peer-cert-file=/c --peer-key-file=/k --peer-client-cert-auth --peer-insecure-accept-any",
            "--peer-client-cert-auth: a CA is required",
        ),
        ("--peer-auto-tls --peer-client-cert-auth", "--peer-client-cert-auth: a CA is required"),
        (
            "--peer-auto-tls --peer-trusted-ca-file=/ca",
            "--peer-auto-tls: self-signed certificates cannot be verified against a CA",
        ),
        (
            "--peer-auto-tls --peer-client-cert-file=/cc",
            "must both be present or both absent: key: , cert: /cc",
        ),
    ] {
        let error = load_with(&words(&format!("{SECURE_PEER} {args}")), &[]).expect_err(args);
        assert!(error.to_string().contains(want), "{args}: {error}");
    }
}

#[test]
fn a_member_without_a_peer_ca_starts_with_a_warning() {
    let files = "--peer-cert-file=/c --peer-key-file=/k";
    let nobody = AllowedNames::CommonNames(Vec::new());
    for (args, allowed, warning) in [
        (format!("{SECURE_PEER} {files}"), Some(nobody), "no peer is accepted over TLS"),
        (
            format!("{SECURE_PEER} {files} --peer-insecure-accept-any"),
            Some(AllowedNames::All),
            "can act as a member",
        ),
        (
            format!("{SECURE_PEER} {PEER_FILES} --peer-insecure-accept-any"),
            Some(AllowedNames::All),
            "is ignored",
        ),
    ] {
        let config = config(&args);
        assert!(told(&config.notices, warning), "{args}: {:?}", config.notices);
        assert_eq!(config.peer_tls.map(|tls| tls.allowed), allowed, "{args}");
    }
}

#[test]
fn weak_cipher_suites_are_skipped_with_a_warning() {
    let config = config("--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256");
    assert!(told(&config.notices, "never negotiated: TLS_RSA_WITH_AES_128_CBC_SHA"), "{:?}", config.notices);
}

#[test]
fn a_restore_needs_no_certificates_for_https_urls() {
    let url = "https://10.0.0.1:2380";
    let words = format!("--name=a --initial-advertise-peer-urls={url} --initial-cluster=a={url}");
    let loaded = crate::config::load_offline(words.split(' ').map(Into::into), std::iter::empty());
    let Ok(crate::config::Invocation::Serve(config)) = loaded else { panic!("{loaded:?}") };
    assert_eq!(config.initial_advertise_peer_urls[0].to_string(), url);
    assert!(config.peer_tls.is_none());
}

#[test]
fn the_status_page_is_no_way_around_client_certificates() {
    let (http, https) =
        ("--listen-status-urls=http://127.0.0.1:3", "--listen-status-urls=https://127.0.0.1:3");
    assert!(config("").listen_status_urls.is_empty(), "off by default");
    assert!(config(&format!("{FILES} {https}")).client_tls.is_some());
    assert!(told(&config(&format!("{SECURE} {FILES} {http}")).notices, "passwords unencrypted"));
    for (args, want) in [
        (https.to_owned(), "https needs --cert-file"),
        (format!("{SECURE} {FILES} --trusted-ca-file=/ca {http}"), "would bypass"),
        (format!("{SECURE} {FILES} --trusted-ca-file=/ca {http},https://127.0.0.1:3"), "would bypass"),
        (format!("{http} --listen-metrics-urls=http://127.0.0.1:3"), "cannot bind both"),
    ] {
        let error = try_config(&args, &[]).expect_err(&args).to_string();
        assert!(error.contains(want), "{args}: {error}");
    }
}
