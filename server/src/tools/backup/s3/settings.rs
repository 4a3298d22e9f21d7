//! Configures the S3 client: endpoint, trusted CAs, timeouts and checksums.

use std::io;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::client::HttpConnector;
use object_store::{Certificate, ClientOptions, RetryConfig};

use super::credentials;
use super::secrets::Secrets;
use super::transport::Transport;
use super::variables::{Variables, is_true, url, with_profile};

/// The environment variable and value that turn off S3 request checksums.
pub(super) const NO_CHECKSUMS: (&str, &str) = ("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required");

/// The timeout for one attempt of the largest request, unless `AWS_TIMEOUT` is set. Smaller requests get a
/// fraction of it: see `transport`.
const TIMEOUT: Duration = Duration::from_secs(300);
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
const RETRIES: usize = 6;
/// The environment variables that name the endpoint, in order of precedence.
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
/// The regions outside `amazonaws.com` by prefix, with their domains.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
];

/// The configuration of a client for `bucket`. All its requests, those for credentials too, go through
/// `connector`.
pub(super) fn configure(
    bucket: &str,
    variables: &Variables,
    connector: impl HttpConnector,
) -> io::Result<AmazonS3Builder> {
    let mut variables = with_profile(variables)?;
    let secrets = Secrets::extract(&mut variables);
    set_partition(bucket, &mut variables);
    let timeout = timeout(&variables)?;
    let options = client_options(&variables)?.with_timeout(timeout);
    let container_token = credentials::select(&mut variables)?;
    let mut builder = AmazonS3Builder::new()
        .with_client_options(options)
        .with_http_connector(Transport { inner: connector, timeout, container_token, secrets })
        // The window includes the attempts themselves.
        .with_retry(RetryConfig {
            max_retries: RETRIES,
            retry_timeout: 3 * timeout,
            ..RetryConfig::default()
        })
        // Not every compatible server has it.
        .with_disable_bulk_delete(true);
    // A bucket with Object Lock rejects uploads without a checksum. The signature needs this hash anyway.
    if !variables.get(NO_CHECKSUMS.0).is_some_and(|value| value.eq_ignore_ascii_case(NO_CHECKSUMS.1)) {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    for (name, value) in variables.iter().filter(|(name, _)| name.starts_with("AWS_")) {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    Ok(builder.with_bucket_name(bucket))
}

/// Sets the default endpoints of a region whose domain the library does not know.
fn set_partition(bucket: &str, variables: &mut Variables) {
    let Some(region) = variables.get("AWS_REGION").or(variables.get("AWS_DEFAULT_REGION")) else { return };
    let Some((_, domain)) = PARTITIONS.iter().find(|(prefix, _)| region.starts_with(prefix)) else { return };
    let domain = format!("{region}.{domain}");
    variables.entry("AWS_ENDPOINT_URL_STS".to_owned()).or_insert(format!("https://sts.{domain}"));
    if !ENDPOINTS.iter().any(|name| variables.contains_key(*name)) {
        let endpoint = if is_true(variables, "AWS_VIRTUAL_HOSTED_STYLE_REQUEST") {
            format!("https://{bucket}.s3.{domain}")
        } else {
            format!("https://s3.{domain}")
        };
        variables.insert("AWS_ENDPOINT_URL".to_owned(), endpoint);
    }
}

fn timeout(variables: &Variables) -> io::Result<Duration> {
    let Some(text) = variables.get("AWS_TIMEOUT") else { return Ok(TIMEOUT) };
    let timeout =
        humantime::parse_duration(text).ok().filter(|timeout| !timeout.is_zero() && *timeout <= TIMEOUT_MAX);
    timeout.ok_or_else(|| {
        io::Error::other("AWS_TIMEOUT must be a positive duration such as 10m, of at most a year")
    })
}

fn client_options(variables: &Variables) -> io::Result<ClientOptions> {
    #[expect(deprecated, reason = "it lacks post-quantum key exchange, for which rustls would need aws-lc")]
    let provider = tokio_rustls::rustls::crypto::ring::default_provider();
    // Fails only if there is one already.
    _ = provider.install_default();

    let endpoint = ENDPOINTS.iter().find_map(|name| url(variables, name).transpose()).transpose()?;
    let is_plain = endpoint.is_some_and(|url| url.scheme() == "http");
    // The HTTP client fails on an empty system store, even if it needs no CA.
    let has_system_cas = !rustls_native_certs::load_native_certs().certs.is_empty();
    let mut options =
        ClientOptions::new().with_allow_http(is_plain).with_no_system_certificates(!has_system_cas);
    if let Some(path) = variables.get("AWS_CA_BUNDLE") {
        let failed =
            |error: &dyn std::fmt::Display| io::Error::other(format!("AWS_CA_BUNDLE {path:?}: {error}"));
        let pem = std::fs::read(path).map_err(|error| failed(&error))?;
        let certificates = Certificate::from_pem_bundle(&pem).map_err(|error| failed(&error))?;
        if certificates.is_empty() {
            return Err(failed(&"no PEM certificate found"));
        }
        options = certificates.into_iter().fold(options, ClientOptions::with_root_certificate);
    } else if !has_system_cas && !is_plain && !is_true(variables, "AWS_ALLOW_INVALID_CERTIFICATES") {
        return Err(io::Error::other(
            "no trusted CA found; install the package ca-certificates, or set AWS_CA_BUNDLE",
        ));
    }
    Ok(options)
}
