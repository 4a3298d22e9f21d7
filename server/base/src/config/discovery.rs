//! Validates the discovery flags, which replace `--initial-cluster` with a discovery service or DNS.

use super::flags::{ClusteringFlags, DiscoveryFallback};
use super::given::{Given, broken_rule};
use crate::client::ClientOptions;
use crate::discovery::{Discovery, Records, Registry};
use crate::errors::ConfigError;
use crate::tls::PemFiles;

/// Whether discovery is configured.
pub(crate) fn is_asked(flags: &ClusteringFlags) -> bool {
    !flags.discovery_srv.is_empty() || endpoints(flags).next().is_some()
}

fn endpoints(flags: &ClusteringFlags) -> impl Iterator<Item = &String> {
    flags.discovery_endpoints.0.iter().filter(|endpoint| !endpoint.is_empty())
}

/// The configured discovery method; `None` if the initial members are listed statically.
///
/// # Errors
/// [`ConfigError::Invalid`] if several bootstrap methods are configured, or one is incomplete.
pub(crate) fn discovery(flags: &ClusteringFlags, given: &[Given]) -> Result<Option<Discovery>, ConfigError> {
    if flags.discovery_fallback == DiscoveryFallback::Proxy {
        return Err(broken_rule(
            given,
            "discovery-fallback",
            r#"v2 proxy is deprecated, and --discovery-fallback can't be configured as "proxy""#.to_owned(),
        ));
    }
    let has_endpoints = endpoints(flags).next().is_some();
    let has_records = !flags.discovery_srv.is_empty();
    let has_own_cluster = given.iter().any(|one| one.flag == "initial-cluster" && !one.value.is_empty());
    if has_own_cluster && (has_endpoints || has_records) || has_endpoints && has_records {
        return Err(ConfigError::invalid(
            "multiple discovery or bootstrap flags are set. Choose one of --initial-cluster, --discovery-endpoints or \
             --discovery-srv",
        ));
    }
    if flags.discovery_token.is_empty() == has_endpoints {
        return Err(ConfigError::invalid("both --discovery-token and --discovery-endpoints must be set"));
    }
    if has_records {
        let (domain, service) = (flags.discovery_srv.clone(), flags.discovery_srv_name.clone());
        return Ok(Some(Discovery::Records(Records { domain, service })));
    }
    if has_endpoints && flags.discovery_cert.is_empty() != flags.discovery_key.is_empty() {
        return Err(ConfigError::invalid(
            "--discovery-cert and --discovery-key must both be set, or neither",
        ));
    }
    Ok(has_endpoints.then(|| {
        Discovery::Registry(Registry {
            token: flags.discovery_token.clone(),
            store: store(flags),
            request_timeout: flags.discovery_request_timeout.at_least_zero(),
        })
    }))
}

/// The client options for the discovery service.
fn store(flags: &ClusteringFlags) -> ClientOptions {
    let path = |text: &String| (!text.is_empty()).then(|| text.into());
    let (certificate, key) = (path(&flags.discovery_cert), path(&flags.discovery_key));
    let certificate = certificate.zip(key).map(|(certificate, key)| PemFiles { certificate, key });
    let trusted_ca = path(&flags.discovery_cacert);
    let trusts_anybody = flags.discovery_insecure_skip_tls_verify.0;
    let is_secure = !flags.discovery_insecure_transport.0
        || certificate.is_some()
        || trusted_ca.is_some()
        || trusts_anybody;
    // As in etcd, an endpoint's own scheme wins.
    let scheme = if is_secure { "https" } else { "http" };
    let endpoints = endpoints(flags).map(|endpoint| match endpoint.strip_prefix("unix://") {
        Some(path) if is_secure => format!("unixs://{path}"),
        _ if endpoint.contains("://") => endpoint.clone(),
        _ => format!("{scheme}://{endpoint}"),
    });
    let user = (!flags.discovery_user.is_empty()).then(|| match flags.discovery_user.split_once(':') {
        Some((name, password)) if flags.discovery_password.is_empty() => {
            (name.to_owned(), password.to_owned())
        }
        _ => (flags.discovery_user.clone(), flags.discovery_password.clone()),
    });
    ClientOptions { endpoints: endpoints.collect(), trusted_ca, certificate, user, trusts_anybody }
}
