//! Endpoint, region and credentials, from the `AWS_*` variables and the files in `~/.aws`.
//!
//! `object_store` finds credentials in variables, by web identity, and from container or instance metadata. It does not read profiles, so
//! the plain settings of one are filled in here.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use ini::Ini;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::{Certificate, ClientOptions, RetryConfig};

/// For one request, which has 8 MiB at most.
const TIMEOUT: Duration = Duration::from_secs(300);
const RETRIES: usize = 6;
const CREDENTIALS: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

type Variables = BTreeMap<String, String>;

/// The client for `bucket`. It sends no request yet.
pub(super) fn build(bucket: &str, variables: &Variables) -> io::Result<AmazonS3> {
    let variables = with_profile(variables)?;
    #[expect(deprecated, reason = "it lacks post-quantum key exchange, for which rustls would need aws-lc")]
    let provider = tokio_rustls::rustls::crypto::ring::default_provider();
    // Fails only if there is one already.
    _ = provider.install_default();

    let endpoint = variables.get("AWS_ENDPOINT_URL_S3").or(variables.get("AWS_ENDPOINT_URL"));
    let endpoint = endpoint.or(variables.get("AWS_ENDPOINT"));
    let is_valid =
        |url: &String| reqwest::Url::parse(url).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    if !endpoint.is_none_or(is_valid) {
        return Err(io::Error::other("AWS_ENDPOINT_URL must be a URL that begins with https:// or http://"));
    }
    let is_plain = endpoint.is_some_and(|url| url.starts_with("http://"));
    let mut options = ClientOptions::new().with_timeout(TIMEOUT).with_allow_http(is_plain);
    if let Some(path) = variables.get("AWS_CA_BUNDLE") {
        let failed =
            |error: &dyn std::fmt::Display| io::Error::other(format!("AWS_CA_BUNDLE {path:?}: {error}"));
        let pem = std::fs::read(path).map_err(|error| failed(&error))?;
        let certificates = Certificate::from_pem_bundle(&pem).map_err(|error| failed(&error))?;
        if certificates.is_empty() {
            return Err(failed(&"no PEM certificate found"));
        }
        options = certificates.into_iter().fold(options, ClientOptions::with_root_certificate);
    }
    let mut builder = AmazonS3Builder::new()
        .with_client_options(options)
        .with_retry(RetryConfig { max_retries: RETRIES, ..RetryConfig::default() })
        // Not every compatible server has it.
        .with_disable_bulk_delete(true);
    for (name, value) in variables.iter().filter(|(name, _)| name.starts_with("AWS_")) {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    builder.with_bucket_name(bucket).build().map_err(io::Error::other)
}

/// The variables that are not empty, completed from the profile.
fn with_profile(variables: &Variables) -> io::Result<Variables> {
    // A Kubernetes Secret made from a file ends with a newline, which no header may have.
    let trimmed = variables.iter().map(|(name, value)| (name.clone(), value.trim().to_owned()));
    let mut variables: Variables = trimmed.filter(|(_, value)| !value.is_empty()).collect();
    let name = variables.get("AWS_PROFILE").cloned();
    let profile = read_profile(&variables, name.as_deref().unwrap_or("default"))?;
    let has = |variables: &Variables, names: &[&str]| names.iter().any(|name| variables.contains_key(*name));

    if !has(&variables, &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_WEB_IDENTITY_TOKEN_FILE"]) {
        let needs_tool = has(&profile, &["role_arn", "sso_session", "sso_start_url", "credential_process"]);
        if needs_tool || name.is_some() && !profile.contains_key("aws_access_key_id") {
            return Err(io::Error::other(format!(
                "the AWS profile {:?} is missing or has no plain access key; run `eval \"$(aws configure export-credentials \
                 --format env)\"` first",
                name.as_deref().unwrap_or("default")
            )));
        }
        for variable in CREDENTIALS {
            variables.extend(
                profile.get(&variable.to_lowercase()).map(|value| (variable.to_owned(), value.clone())),
            );
        }
    }
    for (key, names) in [
        ("region", &["AWS_REGION", "AWS_DEFAULT_REGION"][..]),
        ("endpoint_url", &["AWS_ENDPOINT_URL", "AWS_ENDPOINT"]),
        ("ca_bundle", &["AWS_CA_BUNDLE"]),
    ] {
        if !has(&variables, names) {
            variables.extend(profile.get(key).map(|value| (names[0].to_owned(), value.clone())));
        }
    }
    for name in CREDENTIALS.iter().chain(&["AWS_REGION", "AWS_DEFAULT_REGION"]) {
        if variables.get(*name).is_some_and(|value| !value.bytes().all(|byte| byte.is_ascii_graphic())) {
            return Err(io::Error::other(format!(
                "{name} has a space, or a character that is not printable ASCII"
            )));
        }
    }
    Ok(variables)
}

/// A profile's settings from both files; the credentials file wins.
fn read_profile(variables: &Variables, name: &str) -> io::Result<Variables> {
    let mut profile = Variables::new();
    for (variable, file) in [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")] {
        let in_home = variables.get("HOME").map(|home| PathBuf::from(home).join(".aws").join(file));
        let Some(path) = variables.get(variable).map(PathBuf::from).or(in_home).filter(|path| path.exists())
        else {
            continue;
        };
        let ini = Ini::load_from_file_noescape(&path)
            .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
        for section in [name.to_owned(), format!("profile {name}")] {
            let pairs = ini.section(Some(section)).into_iter().flat_map(ini::Properties::iter);
            profile.extend(pairs.map(|(key, value)| (key.to_lowercase(), value.to_owned())));
        }
    }
    Ok(profile)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_win_over_the_profile() {
        let home = tempfile::tempdir().unwrap();
        let aws = home.path().join(".aws");
        std::fs::create_dir(&aws).unwrap();
        let config =
            "[default]\nregion = eu-west-1\n[profile lab]\nregion=lab\n[profile sso]\nsso_session = x\n";
        std::fs::write(aws.join("config"), config).unwrap();
        let keys = "[default]\r\naws_access_key_id = A\r\naws_secret_access_key = a/+=\r\naws_session_token = T\r\n\
                    [lab]\r\naws_access_key_id = B\r\naws_secret_access_key = b\r\n";
        std::fs::write(aws.join("credentials"), keys).unwrap();
        for (given, want) in [
            (&[][..], Ok("A a/+= T eu-west-1")),
            (&[("AWS_PROFILE", "lab"), ("AWS_REGION", "")], Ok("B b - lab")),
            (
                &[("AWS_ACCESS_KEY_ID", "C\n"), ("AWS_SECRET_ACCESS_KEY", "c"), ("AWS_REGION", "r")],
                Ok("C c - r"),
            ),
            (&[("AWS_WEB_IDENTITY_TOKEN_FILE", "token")], Ok("- - - eu-west-1")),
            (&[("AWS_PROFILE", "sso")], Err("export-credentials")),
            (&[("AWS_PROFILE", "typo")], Err("\"typo\" is missing")),
            (&[("AWS_ACCESS_KEY_ID", "C\nD")], Err("AWS_ACCESS_KEY_ID has")),
        ] {
            let mut variables: Variables =
                given.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
            variables.insert("HOME".to_owned(), home.path().display().to_string());
            match (with_profile(&variables), want) {
                (Ok(got), Ok(want)) => {
                    let names = CREDENTIALS.iter().chain(&["AWS_REGION"]);
                    let got: Vec<_> = names.map(|name| got.get(*name).map_or("-", String::as_str)).collect();
                    assert_eq!(got.join(" "), want, "{given:?}");
                }
                (Err(error), Err(want)) => assert!(error.to_string().contains(want), "{given:?}: {error}"),
                (got, _) => panic!("{given:?}: {got:?}"),
            }
        }
    }
}
