//! Variables and the configuration file, and who wins.

use super::*;

#[test]
fn variables_stand_for_flags() {
    let config =
        try_config("", &[("ETCD_NAME", "e"), ("ETCD_PRE_VOTE", "true"), ("KEELSON_LOG_TAIL_BYTES", "7")])
            .expect("sound");
    assert_eq!((config.name.as_str(), config.log_tail_bytes), ("e", 7));

    let config = try_config("--name f", &[("ETCD_NAME", "e")]).expect("the flag wins");
    assert_eq!(config.name, "f");
    assert!(told(&config.notices, "is shadowed by corresponding command-line flag"), "{:?}", config.notices);

    let config =
        try_config("", &[("ETCD_BOGUS", "1"), ("ETCD_VERSION", "3"), ("HOME", "/")]).expect("only warned");
    for name in ["ETCD_BOGUS", "ETCD_VERSION"] {
        assert!(told(&config.notices, name), "{name}: {:?}", config.notices);
    }

    for (variable, value, want) in [
        ("ETCD_HEARTBEAT_INTERVAL", "abc", r#"invalid value "abc" for ETCD_HEARTBEAT_INTERVAL"#),
        ("ETCD_LISTEN_CLIENT_URLS", "foo", "ETCD_LISTEN_CLIENT_URLS: URL scheme"),
        ("ETCD_LISTEN_CLIENT_URLS", "http://127.0.0.1:1", "(set by ETCD_LISTEN_CLIENT_URLS)"),
        ("ETCD_ELECTION_TIMEOUT", "1", "heartbeat-interval[100ms] (set by ETCD_ELECTION_TIMEOUT)"),
        ("ETCD_LOG_LEVEL", "foo", "ETCD_LOG_LEVEL: unrecognized level"),
        ("ETCD_CONFIG_FILE", "/nonexistent", "/nonexistent"),
        ("KEELSON_MEMTABLE_BYTES", "x", "KEELSON_MEMTABLE_BYTES"),
    ] {
        let error = try_config("", &[(variable, value)]).expect_err(variable);
        assert_eq!(error.exit_code(), 1, "{variable}: {error}");
        assert!(error.to_string().contains(want), "{variable}: {error}");
    }
}

#[test]
fn with_a_file_only_the_file_counts() {
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    file.write_all(b"name: f\nwatch-progress-notify-interval: 5000000000\n").expect("it is writable");
    let path = file.path().to_str().expect("UTF-8").to_owned();
    let args = format!("--config-file {path} --name x --election-timeout 1");
    let config = try_config(&args, &[("ETCD_HEARTBEAT_INTERVAL", "abc")]).expect("both are ignored");
    assert_eq!(config.name, "f");
    assert_eq!(config.election_timeout_ms, 1000);
    assert_eq!(config.watch_progress_notify_interval, Duration::from_secs(5));
    let loaded = config.notices.iter().find(|notice| matches!(notice, Notice::LoadedFile(_)));
    assert!(loaded.is_some_and(|notice| notice.to_string().contains("will be ignored")), "{loaded:?}");

    let config = try_config("", &[("ETCD_CONFIG_FILE", &path)]).expect("the variable names it too");
    assert_eq!(config.name, "f");

    let error =
        try_config(&format!("--config-file {path} --heartbeat-interval=x"), &[]).expect_err("malformed");
    assert_eq!(error.exit_code(), 2, "flags are still parsed: {error}");
}

#[test]
fn files_may_be_utf_16_or_have_a_byte_order_mark() {
    let text = "\u{feff}name: é\r\ndata-dir: /d\r\n";
    let utf_16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect::<Vec<u8>>();
    for (bytes, want) in [
        (text.as_bytes().to_vec(), Ok("é")),
        (utf_16(u16::to_le_bytes), Ok("é")),
        (utf_16(u16::to_be_bytes), Ok("é")),
        (b"name: \xe9".to_vec(), Err("save it as UTF-8")),
        (vec![b'#'; 2 << 20], Err("larger than 1 MiB")),
    ] {
        let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
        file.write_all(&bytes).expect("it is writable");
        match (try_config("", &[("ETCD_CONFIG_FILE", file.path().to_str().expect("UTF-8"))]), want) {
            (Ok(config), Ok(name)) => assert_eq!(config.name, name),
            (Err(error), Err(want)) => assert!(error.to_string().contains(want), "{error}"),
            (got, want) => panic!("{want:?}: {got:?}"),
        }
    }
}

#[test]
fn files_are_validated_as_flags_are() {
    let config =
        from_file("listen-client-urls: http://127.0.0.1:1\n").expect("a file needs no advertised URLs");
    assert_eq!(config.advertise_client_urls, ["http://localhost:2379"]);

    for (text, want) in [
        (
            "election-timeout: 60000",
            "--election-timeout[60000ms] is too long, and should be set less than 50000ms (set by election-timeout in",
        ),
        ("listen-client-urls: foo", "listen-client-urls in the configuration file: URL scheme"),
        ("initial-cluster-state: foo", "initial-cluster-state in the configuration file"),
        ("feature-gates: Foo=true", "unrecognized feature gate: Foo"),
        (
            "listen-peer-urls: https://127.0.0.1:1\npeer-transport-security: {cert-file: /c}",
            "both be present[key: , cert: /c] (set by peer-transport-security.cert-file in the configuration file)",
        ),
        (
            "listen-peer-urls: https://127.0.0.1:1\npeer-transport-security: {auto-tls: true, client-cert-auth: true}",
            "peer-transport-security.client-cert-auth in the configuration file: a CA is required",
        ),
        ("corrupt-check-time: '5'", "invalid duration"),
        ("election-timeout: abc", "election-timeout in the configuration file: invalid integer"),
        ("[]", "must be a mapping"),
    ] {
        let error = from_file(text).expect_err(text);
        assert_eq!(error.exit_code(), 1, "{text}: {error}");
        assert!(error.to_string().contains(want), "{text}: {error}");
    }
    let harmless =
        "client-transport-security:\n  cert-file: ''\n  client-cert-auth: false\npeer-transport-security:\n";
    from_file(harmless).expect("maps that set nothing");
}

#[test]
fn a_file_that_sets_nothing_is_rejected() {
    for text in
        ["", " \n\n", "# name: a\n", "---\n", "{}", "name:\ndata-dir: ''\n", "error: no such template"]
    {
        let error = from_file(text).expect_err(text);
        assert!(error.to_string().contains("sets nothing"), "{text:?}: {error}");
    }
    for (args, env) in [("--config-file=", &[][..]), ("", &[("ETCD_CONFIG_FILE", "")])] {
        let error = try_config(args, env).expect_err("an empty path");
        assert!(error.to_string().contains("ETCD_CONFIG_FILE is empty"), "{error}");
        try_config(&format!("{args} --data-dir=/d"), env).expect("an optional file");
    }
}

#[test]
fn a_restriction_without_effect_is_rejected_by_name() {
    const TLS: &str =
        "listen-client-urls: https://127.0.0.1:1\nclient-transport-security:\n  auto-tls: true\n";
    const CA: &str = "  trusted-ca-file: /ca\n";
    for (more, args, variable, culprit) in [
        ("", "--client-cert-auth", "", Some("--client-cert-auth")),
        ("  client-cert-auth: false", "--client-cert-auth", "", Some("--client-cert-auth")),
        ("", "", "ETCD_TRUSTED_CA_FILE", Some("ETCD_TRUSTED_CA_FILE")),
        ("", "", "KEELSON_TRUSTED_CA_FILE", Some("KEELSON_TRUSTED_CA_FILE")),
        (CA, "--peer-trusted-ca-file=/ca", "", Some("--peer-trusted-ca-file")),
        (CA, "--tls-min-version=TLS1.3", "", Some("--tls-min-version")),
        (
            "value-compression-exclude: [/a/]",
            "--value-compression-exclude=/b/",
            "",
            Some("--value-compression"),
        ),
        ("  client_cert_auth: yes", "", "", Some("client-transport-security.client_cert_auth")),
        ("  trusted-ac-file: /ca", "", "", Some("client-transport-security.trusted-ac-file")),
        ("  ca-file: /ca", "", "", Some("client-transport-security.ca-file")),
        ("tls: {allowedCN: [a]}", "", "", Some("tls.allowedCN")),
        ("peer_transport_security: {client-cert-auth: true}", "", "", Some("peer_transport_security.")),
        (
            "  trusted-ca-file: /ca\nclient-transport-security: {auto-tls: true}",
            "",
            "",
            Some("client-transport"),
        ),
        ("---\ntrusted-ca-file: /ca", "", "", Some("trusted-ca-file")),
        ("  trusted-ca-file:", "", "", Some("client-transport-security.trusted-ca-file")),
        // The file has the restriction, or none is requested.
        (CA, "--client-cert-auth --trusted-ca-file=/ca", "ETCD_TRUSTED_CA_FILE", None),
        ("  trusted-ca-file: /ca\n  ca-file: /ca", "", "", None),
        ("  trusted-ca-file:\n  client-cert-auth: false", "", "", None),
        ("  client_cert_auth: false\n  client_cert_file: /c", "", "", None),
        ("", "--client-cert-auth=false --host-whitelist=* --tls-min-version=TLS1.2", "ETCD_CA_FILE", None),
    ] {
        let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
        write!(file, "{TLS}{more}").expect("it is writable");
        let loaded =
            try_config(&format!("--config-file={} {args}", file.path().display()), &[(variable, "/ca")]);
        let setting = loaded.err().map(|error| match error {
            ConfigError::Unsupported { setting, .. } => setting,
            other => panic!("{more} {args}: {other}"),
        });
        let is_named = setting.as_deref().zip(culprit).map(|(setting, culprit)| setting.starts_with(culprit));
        assert!(
            is_named.unwrap_or(setting.is_none() && culprit.is_none()),
            "{more} {args} {variable}: {setting:?}"
        );
    }
}
