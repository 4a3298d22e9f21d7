//! Configures the S3 client: endpoint, addressing, timeouts, retries and checksums.

use std::io;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::client::HttpConnector;
use object_store::{BackoffConfig, ClientOptions, RetryConfig};

use super::secrets::Secrets;
use super::transport::Transport;
use super::variables::{ENDPOINTS, Variables, is_true, url};
use super::{credentials, profile};

/// The environment variable and value that turn off S3 request checksums.
pub(super) const NO_CHECKSUMS: (&str, &str) = ("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required");

/// The timeout for one attempt of the largest request, unless `AWS_TIMEOUT` is set. Smaller requests get a
/// fraction of it: see `transport`.
const TIMEOUT: Duration = Duration::from_secs(300);
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// How long a request is retried. A member keeps an idle checkpoint for as long.
const RETRY_WINDOW: Duration = Duration::from_secs(600);
/// Retries of a request for credentials. They are few, since a host may have no instance metadata at all.
const CREDENTIAL_RETRIES: usize = 6;
const BACKOFF: BackoffConfig = BackoffConfig {
    init_backoff: Duration::from_millis(500),
    max_backoff: Duration::from_secs(8),
    base: 3.0,
};
const VIRTUAL_HOSTED: &str = "AWS_VIRTUAL_HOSTED_STYLE_REQUEST";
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
/// the connector that `connector` creates from the resolved variables.
pub(super) fn configure<C: HttpConnector + Clone>(
    bucket: &str,
    variables: &Variables,
    connector: impl FnOnce(&Variables) -> io::Result<C>,
) -> io::Result<AmazonS3Builder> {
    let (mut variables, warnings) = profile::resolve(variables)?;
    for warning in warnings {
        eprintln!("keelson: warning: {warning}");
    }
    let secrets = Secrets::extract(&mut variables);
    set_default_endpoints(bucket, &mut variables);
    set_addressing(bucket, &mut variables)?;
    let timeout = timeout(&variables)?;
    let is_plain = endpoint(&variables)?.is_some_and(|url| url.scheme() == "http");
    let options = ClientOptions::new().with_allow_http(is_plain).with_timeout(timeout);
    let inner = connector(&variables)?;
    let container_token = credentials::select(&mut variables)?;
    let transport =
        Transport { inner, timeout, container_token, credentials: None, secrets, warned: Arc::default() };
    let mut builder = AmazonS3Builder::new()
        .with_client_options(options)
        .with_http_connector(transport.clone())
        .with_retry(retry(&variables, timeout)?)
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
    let builder = builder.with_bucket_name(bucket);
    let retry = RetryConfig { max_retries: CREDENTIAL_RETRIES, ..RetryConfig::default() };
    let credentials = Arc::clone(builder.clone().with_retry(retry).build()?.credentials());
    let transport = Transport { credentials: Some(Arc::clone(&credentials)), ..transport };
    Ok(builder.with_credentials(credentials).with_http_connector(transport))
}

/// Sets the default endpoints that the library does not know: those of FIPS, of dual-stack, and of regions in
/// other domains.
fn set_default_endpoints(bucket: &str, variables: &mut Variables) {
    let region = variables.get("AWS_REGION").or(variables.get("AWS_DEFAULT_REGION"));
    let region = region.map_or("us-east-1", String::as_str).to_owned();
    let partition = PARTITIONS.iter().find(|(prefix, _)| region.starts_with(prefix));
    // The library derives the endpoint of a directory bucket from its zone.
    let is_regional = !is_true(variables, "AWS_S3_EXPRESS");
    let is_fips = is_regional && is_true(variables, "AWS_USE_FIPS_ENDPOINT");
    let is_dual_stack = is_regional && is_true(variables, "AWS_USE_DUALSTACK_ENDPOINT");
    if partition.is_none() && !is_fips && !is_dual_stack {
        return;
    }
    let domain = format!("{region}.{}", partition.map_or("amazonaws.com", |(_, domain)| domain));
    // GovCloud's ordinary STS endpoint is its FIPS endpoint.
    let sts = if is_fips && !region.starts_with("us-gov-") { "sts-fips" } else { "sts" };
    variables.entry("AWS_ENDPOINT_URL_STS".to_owned()).or_insert(format!("https://{sts}.{domain}"));
    if ENDPOINTS.iter().any(|name| variables.contains_key(*name)) {
        return;
    }
    let (fips, dual_stack) =
        (if is_fips { "-fips" } else { "" }, if is_dual_stack { ".dualstack" } else { "" });
    let bucket = if is_true(variables, VIRTUAL_HOSTED) { format!("{bucket}.") } else { String::new() };
    variables.insert("AWS_ENDPOINT_URL".to_owned(), format!("https://{bucket}s3{fips}{dual_stack}.{domain}"));
    // FIPS endpoints need the bucket in the host name.
    if is_fips
        && variables.get("AWS_S3_ADDRESSING_STYLE").is_none_or(|style| style.eq_ignore_ascii_case("auto"))
    {
        variables.insert("AWS_S3_ADDRESSING_STYLE".to_owned(), "virtual".to_owned());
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

fn retry(variables: &Variables, timeout: Duration) -> io::Result<RetryConfig> {
    let max_retries = match variables.get("AWS_MAX_ATTEMPTS").map(|text| text.parse::<NonZeroUsize>()) {
        // Enough to fill the window with the shortest pauses.
        None => RETRY_WINDOW.div_duration_f64(BACKOFF.init_backoff) as usize,
        Some(Ok(attempts)) => attempts.get() - 1,
        Some(Err(_)) => return Err(io::Error::other("AWS_MAX_ATTEMPTS must be a positive integer")),
    };
    // The window includes the attempts themselves.
    Ok(RetryConfig { backoff: BACKOFF, max_retries, retry_timeout: RETRY_WINDOW.max(2 * timeout) })
}

/// Moves the bucket into the host name for the addressing style `virtual`, unless it cannot be part of one.
fn set_addressing(bucket: &str, variables: &mut Variables) -> io::Result<()> {
    match variables.get("AWS_S3_ADDRESSING_STYLE").map(|style| style.to_ascii_lowercase()).as_deref() {
        None | Some("path" | "auto") => return Ok(()),
        Some("virtual") => {}
        Some(_) => {
            let text =
                "AWS_S3_ADDRESSING_STYLE, or the profile's addressing_style, must be path, virtual or auto";
            return Err(io::Error::other(text));
        }
    }
    // With the library's own variable, the endpoint has the bucket already.
    if variables.contains_key(VIRTUAL_HOSTED)
        || !bucket.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    {
        return Ok(());
    }
    if let Some(mut url) = endpoint(variables)? {
        let Some(host) = url.domain().map(|domain| format!("{bucket}.{domain}")) else { return Ok(()) };
        url.set_host(Some(&host)).map_err(io::Error::other)?;
        variables.insert(ENDPOINTS[0].to_owned(), url.as_str().trim_end_matches('/').to_owned());
    }
    variables.insert(VIRTUAL_HOSTED.to_owned(), "true".to_owned());
    Ok(())
}

fn endpoint(variables: &Variables) -> io::Result<Option<reqwest::Url>> {
    ENDPOINTS.iter().find_map(|name| url(variables, name).transpose()).transpose()
}
