//! Validates the TLS flags: which listeners need TLS, and whether the flags suffice for it. The files are not
//! read here.
//!
//! The rules and messages follow etcd's, but two rules are stricter. A flag that restricts who may connect
//! requires a listener with TLS and a CA file, whereas etcd would ignore the flag or accept any public CA. And a member with
//! `--peer-cert-file` but no peer CA accepts only the hosts of other members (see `tls::members`), unless
//! `--peer-insecure-accept-any` is set.

use std::path::{Path, PathBuf};

use sorted::DynSort as _;
use tokio_rustls::rustls::pki_types::ServerName;

use super::flags::Flags;
use super::given::{Given, broken_rule, setting_of};
use super::guards::{self, CLIENT_CA};
use super::notice::Notice;
use crate::errors::ConfigError;
use crate::tls::{AllowedNames, Audience, Certificate, PemFiles, Protocol, TlsSettings};
use crate::values::url::{Encryption, ListenUrl, Url};
use crate::values::{Whole, Words};

/// The TLS versions and cipher suites that the flags allow.
///
/// # Errors
/// [`ConfigError::Invalid`] naming the flag.
pub(super) fn protocol(flags: &Flags, given: &[Given]) -> Result<Protocol, ConfigError> {
    let security = &flags.security;
    let (oldest, newest) = (security.tls_min_version.as_str(), security.tls_max_version.as_str());
    for (flag, version) in [("tls-min-version", oldest), ("tls-max-version", newest)] {
        if !matches!(version, "" | "TLS1.2" | "TLS1.3") {
            return Err(broken_rule(
                given,
                flag,
                format!("--{flag}: unexpected TLS version {version:?} (must be one of: TLS1.2, TLS1.3)"),
            ));
        }
    }
    let suites = words(&security.cipher_suites);
    let culprit = if suites.is_empty() { "tls-min-version" } else { "cipher-suites" };
    Protocol::parse(oldest, newest, &suites)
        .map_err(|reason| broken_rule(given, culprit, format!("--{culprit}: {reason}")))
}

/// The TLS settings for clients; `None` if no client listener uses TLS. `metrics` and `status` are the
/// listeners for metrics and for the status page.
///
/// # Errors
/// [`ConfigError::Invalid`] if a listener lacks a certificate, or two flags conflict.
pub(super) fn for_clients(
    flags: &Flags,
    given: &[Given],
    (clients, metrics, status): (&[&ListenUrl], &[ListenUrl], &[ListenUrl]),
    data_dir: &Path,
    notices: &mut Vec<Notice>,
) -> Result<Option<TlsSettings>, ConfigError> {
    let security = &flags.security;
    if let skipped @ [_, ..] = protocol(flags, given)?.skipped() {
        notices.push(Notice::Warning(format!(
            "--cipher-suites: skipped suites without forward secrecy or authenticated encryption; they are never negotiated: {}",
            skipped.join(", ")
        )));
    }
    let has_certificate =
        security.auto_tls.0 || !security.cert_file.is_empty() || !security.key_file.is_empty();
    let authentication = ("client-cert-auth", security.client_cert_auth.0);
    warn_of_clear(clients.iter().copied(), has_certificate, authentication, notices);
    let restrictions =
        [CLIENT_CA, "client-crl-file", "client-cert-allowed-hostname", "client-cert-allowed-cn"];
    warn_of_unenforced(clients.iter().copied(), restrictions, given, notices);
    let is_secure = |url: &&ListenUrl| url.encryption != Encryption::Off;
    let client = clients.iter().copied().find(is_secure);
    check_status(flags, given, status, (has_certificate, client.is_some()), notices)?;
    if client.is_none() && !metrics.iter().chain(status).any(|url| is_secure(&url)) {
        reject_without_tls(&[&[authentication.0], &restrictions[..]].concat(), "listen-client-urls", given)?;
        return Ok(None);
    }
    if !has_certificate {
        return Err(match client {
            Some(url) => broken_rule(
                given,
                "listen-client-urls",
                format!(
                    "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with HTTPS scheme"
                ),
            ),
            None => broken_rule(
                given,
                "listen-metrics-urls",
                "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
                    .to_owned(),
            ),
        });
    }
    let is_decided = given.iter().any(|one| one.flag == authentication.0);
    if client.is_some() && guards::is_blank(given, CLIENT_CA) && !is_decided {
        return Err(ConfigError::Unsupported {
            setting: setting_of(given, CLIENT_CA),
            reason:
                "it is empty, so no client would need a certificate; name the CA file, or remove the setting"
                    .to_owned(),
        });
    }
    let port_flags = PortFlags {
        audience: Audience::Clients,
        certificate: ("cert-file", &security.cert_file),
        key: ("key-file", &security.key_file),
        shown_to_servers: None,
        trusted_ca: ("trusted-ca-file", &security.trusted_ca_file),
        has_authentication: authentication,
        revoked: ("client-crl-file", &security.client_crl_file),
        hosts: "client-cert-allowed-hostname",
        common_names: "client-cert-allowed-cn",
        checks_origin: false,
    };
    let own = Certificate::Own {
        dir: data_dir.join("fixtures").join("client"),
        hosts: hosts(clients.iter().copied().chain(metrics).chain(status)),
        years: years(flags, given)?,
    };
    port_flags.settings(protocol(flags, given)?, own, given, notices).map(Some)
}

/// Validates `--listen-status-urls`. The status page shows key names, so it must not bypass the client port's
/// certificates.
fn check_status(
    flags: &Flags,
    given: &[Given],
    status: &[ListenUrl],
    (has_certificate, clients_use_tls): (bool, bool),
    notices: &mut Vec<Notice>,
) -> Result<(), ConfigError> {
    const FLAG: &str = "listen-status-urls";
    for url in status {
        if url.encryption != Encryption::Off && !has_certificate {
            return Err(broken_rule(
                given,
                FLAG,
                format!("--{FLAG}: https needs --cert-file and --key-file"),
            ));
        }
        if url.encryption != Encryption::On && clients_use_tls {
            if !flags.security.trusted_ca_file.is_empty() {
                let rule = format!(
                    "--{FLAG}: {url} would bypass the client certificates that --trusted-ca-file requires; use https"
                );
                return Err(broken_rule(given, FLAG, rule));
            }
            notices.push(Notice::Warning(format!(
                "the status page at {url} sends keys and passwords unencrypted, although the client port uses TLS"
            )));
        }
    }
    Ok(())
}

/// TLS between members; `None` if this member has no peer certificate. `others` are the peer URLs of all
/// members.
///
/// A member with `http` URLs uses its certificate too: a peer's URL may change to `https` while it runs.
///
/// # Errors
/// [`ConfigError::Invalid`] if a required certificate is missing, or two flags conflict;
/// [`ConfigError::Unsupported`] if a restriction cannot be enforced.
pub(super) fn for_peers<'a>(
    flags: &Flags,
    given: &[Given],
    listeners: &[ListenUrl],
    others: impl IntoIterator<Item = &'a Url>,
    data_dir: &Path,
    notices: &mut Vec<Notice>,
) -> Result<Option<TlsSettings>, ConfigError> {
    let security = &flags.security;
    let has_files = !security.peer_cert_file.is_empty() || !security.peer_key_file.is_empty();
    let authentication = ("peer-client-cert-auth", security.peer_client_cert_auth.0);
    warn_of_clear(listeners, has_files || security.peer_auto_tls.0, authentication, notices);
    let restrictions =
        ["peer-trusted-ca-file", "peer-crl-file", "peer-cert-allowed-hostname", "peer-cert-allowed-cn"];
    warn_of_unenforced(listeners, restrictions, given, notices);
    let listener = listeners.iter().find(|url| url.encryption != Encryption::Off).map(ToString::to_string);
    let other = others.into_iter().find(|url| url.scheme().is_secure()).map(ToString::to_string);
    if listener.is_none() {
        // The CA and the revocation lists also apply to outgoing connections.
        let is_dialed = other.is_some()
            || flags.clustering.initial_advertise_peer_urls.0.iter().any(|url| url.scheme().is_secure());
        let unenforced = &restrictions[if is_dialed { 2 } else { 0 }..];
        reject_without_tls(&[&[authentication.0], unenforced].concat(), "listen-peer-urls", given)?;
    }
    let secure = listener.or(other);
    if !has_files && !security.peer_auto_tls.0 {
        let Some(secure) = secure else { return Ok(None) };
        return Err(broken_rule(
            given,
            "listen-peer-urls",
            format!("cannot listen on TLS for {secure}: KeyFile and CertFile are not presented"),
        ));
    }
    peer_settings(flags, given, listeners, data_dir, notices).map(Some)
}

fn peer_settings(
    flags: &Flags,
    given: &[Given],
    listeners: &[ListenUrl],
    data_dir: &Path,
    notices: &mut Vec<Notice>,
) -> Result<TlsSettings, ConfigError> {
    let security = &flags.security;
    let port_flags = PortFlags {
        audience: Audience::Peers,
        certificate: ("peer-cert-file", &security.peer_cert_file),
        key: ("peer-key-file", &security.peer_key_file),
        shown_to_servers: Some((&security.peer_client_cert_file, &security.peer_client_key_file)),
        trusted_ca: ("peer-trusted-ca-file", &security.peer_trusted_ca_file),
        has_authentication: ("peer-client-cert-auth", security.peer_client_cert_auth.0),
        revoked: ("peer-crl-file", &security.peer_crl_file),
        hosts: "peer-cert-allowed-hostname",
        common_names: "peer-cert-allowed-cn",
        checks_origin: !security.peer_skip_client_san_verification.0,
    };
    let own = Certificate::Own {
        dir: data_dir.join("fixtures").join("peer"),
        hosts: hosts(listeners.iter()),
        years: years(flags, given)?,
    };
    let mut settings = port_flags.settings(protocol(flags, given)?, own, given, notices)?;
    let warning = match (&settings.certificate, &settings.trusted_ca, flags.own.peer_insecure_accept_any.0) {
        (Certificate::Own { .. }, Some(_), _) => {
            return Err(ConfigError::Unsupported {
                setting: setting_of(given, "peer-auto-tls"),
                reason: "self-signed certificates cannot be verified against a CA; remove --peer-trusted-ca-file, or use --peer-cert-file".to_owned(),
            });
        }
        (Certificate::Files(_), None, false) => {
            settings.allowed = AllowedNames::CommonNames(Vec::new());
            "--peer-cert-file is set without --peer-trusted-ca-file: no peer is accepted over TLS unless it \
             connects from another member's host, with a certificate for that host from a CA that the system trusts; set \
             --peer-trusted-ca-file to trust only the cluster's CA"
        }
        (Certificate::Files(_), None, true) => {
            "--peer-insecure-accept-any is set: anyone who can reach the peer port can act as a member"
        }
        (_, Some(_), true) => "--peer-insecure-accept-any is ignored because --peer-trusted-ca-file is set",
        _ => return Ok(settings),
    };
    notices.push(Notice::Warning(warning.to_owned()));
    Ok(settings)
}

/// Rejects those of `restrictions` that are set, for a port whose listeners, in the flag `urls`, have no TLS.
fn reject_without_tls(restrictions: &[&str], urls: &str, given: &[Given]) -> Result<(), ConfigError> {
    match restrictions.iter().find(|flag| guards::is_restricted(given, flag)) {
        Some(flag) => Err(ConfigError::Unsupported {
            setting: setting_of(given, flag),
            reason: format!(
                "no URL in --{urls} uses TLS, so no certificate would be checked; add an https URL"
            ),
        }),
        None => Ok(()),
    }
}

/// Warns of plaintext listeners when certificates are configured or required.
fn warn_of_clear<'a>(
    listeners: impl IntoIterator<Item = &'a ListenUrl>,
    has_certificate: bool,
    (flag, has_authentication): (&str, bool),
    notices: &mut Vec<Notice>,
) {
    for url in listeners.into_iter().filter(|url| url.encryption != Encryption::On) {
        if has_certificate {
            notices.push(Notice::Warning(format!(
                "scheme is http or unix while key and cert files are present; ignoring key and cert files: {url}"
            )));
        }
        if has_authentication {
            notices.push(Notice::Warning(format!(
                "scheme is http or unix while --{flag} is enabled; ignoring client cert auth for this URL: {url}"
            )));
        }
    }
}

/// Warns if a certificate restriction is set although a listener accepts plaintext, which bypasses it.
/// `restrictions` are the flag names.
fn warn_of_unenforced<'a>(
    listeners: impl IntoIterator<Item = &'a ListenUrl>,
    restrictions: [&str; 4],
    given: &[Given],
    notices: &mut Vec<Notice>,
) {
    let Some(url) = listeners.into_iter().find(|url| url.encryption != Encryption::On) else { return };
    for flag in restrictions {
        if guards::names(given, flag).is_some_and(|names| !names.is_empty()) {
            let setting = setting_of(given, flag);
            notices.push(Notice::Warning(format!(
                "{setting} does not protect {url}, which is served without TLS"
            )));
        }
    }
}

/// The TLS flags of one port, each with its flag name for error messages.
struct PortFlags<'a> {
    audience: Audience,
    certificate: (&'static str, &'a str),
    key: (&'static str, &'a str),
    /// The client certificate and key for outgoing connections; `None` for a port without such connections.
    shown_to_servers: Option<(&'a str, &'a str)>,
    trusted_ca: (&'static str, &'a str),
    has_authentication: (&'static str, bool),
    revoked: (&'static str, &'a str),
    hosts: &'static str,
    common_names: &'static str,
    checks_origin: bool,
}

impl PortFlags<'_> {
    /// Builds the port's TLS settings. Uses `own` as the certificate if the flags name no certificate and key
    /// files.
    fn settings(
        &self,
        protocol: Protocol,
        own: Certificate,
        given: &[Given],
        notices: &mut Vec<Notice>,
    ) -> Result<TlsSettings, ConfigError> {
        if guards::is_blank(given, "cipher-suites") {
            let rule =
                r#"--cipher-suites: unexpected TLS cipher suite ""; name the suites, or remove the flag"#;
            return Err(broken_rule(given, "cipher-suites", rule.to_owned()));
        }
        let file = |(_, path): (&str, &str)| (!path.is_empty()).then(|| PathBuf::from(path));
        let certificate = match (file(self.certificate), file(self.key)) {
            (Some(certificate), Some(key)) => Certificate::Files(PemFiles { certificate, key }),
            (None, None) => own,
            _ => {
                let ((flag, certificate), (_, key)) = (self.certificate, self.key);
                return Err(broken_rule(
                    given,
                    flag,
                    format!("KeyFile and CertFile must both be present[key: {key}, cert: {certificate}]"),
                ));
            }
        };
        let shown_to_servers = match self.shown_to_servers {
            None | Some(("", "")) => None,
            Some((certificate, key)) if !certificate.is_empty() && !key.is_empty() => {
                Some(PemFiles { certificate: certificate.into(), key: key.into() })
            }
            Some((certificate, key)) => {
                return Err(broken_rule(
                    given,
                    self.certificate.0,
                    format!(
                        "ClientKeyFile and ClientCertFile must both be present or both absent: key: {key}, cert: {certificate}]"
                    ),
                ));
            }
        };
        let lists = [self.hosts, self.common_names];
        let [hosts, common_names] = lists.map(|flag| guards::names(given, flag).unwrap_or_default());
        let allowed = match (hosts.as_slice(), common_names.as_slice()) {
            ([], []) => match lists.into_iter().find(|flag| guards::is_blank(given, flag)) {
                // Without a CA, no certificate is requested.
                Some(flag) if self.trusted_ca.1.is_empty() => {
                    guards::warn_if_blank(given, flag, "it is ignored without a CA file", notices);
                    AllowedNames::All
                }
                Some(flag) => {
                    guards::warn_if_blank(given, flag, "no certificate is allowed", notices);
                    AllowedNames::CommonNames(Vec::new())
                }
                None => AllowedNames::All,
            },
            ([], names) => AllowedNames::CommonNames(names.iter().map(ToString::to_string).collect()),
            (hosts, []) => AllowedNames::Hosts(self.hosts(hosts, given)?),
            (hosts, names) => {
                return Err(broken_rule(
                    given,
                    self.hosts,
                    format!(
                        "AllowedCNs and AllowedHostnames are mutually exclusive (cns={names:?}, hostnames={hosts:?})"
                    ),
                ));
            }
        };
        let settings = TlsSettings {
            audience: self.audience,
            certificate,
            shown_to_servers,
            trusted_ca: file(self.trusted_ca),
            revoked: file(self.revoked),
            allowed,
            names_users: self.has_authentication.1,
            checks_origin: self.checks_origin,
            protocol,
        };
        self.check_trust(&settings, given)?;
        Ok(settings)
    }

    /// Rejects certificate restrictions that have no CA to verify against.
    fn check_trust(&self, settings: &TlsSettings, given: &[Given]) -> Result<(), ConfigError> {
        if settings.trusted_ca.is_some() {
            return Ok(());
        }
        let demands = [
            (self.has_authentication.0, self.has_authentication.1),
            (self.revoked.0, settings.revoked.is_some()),
            (self.hosts, matches!(settings.allowed, AllowedNames::Hosts(_))),
            (self.common_names, matches!(settings.allowed, AllowedNames::CommonNames(_))),
        ];
        match demands.iter().find(|(_, is_set)| *is_set) {
            Some((flag, _)) => Err(ConfigError::Unsupported {
                setting: setting_of(given, flag),
                reason: format!("a CA is required to verify certificates; set --{}", self.trusted_ca.0),
            }),
            None => Ok(()),
        }
    }

    fn hosts(&self, names: &[&str], given: &[Given]) -> Result<Vec<ServerName<'static>>, ConfigError> {
        let parse = |name: &&str| {
            let bare = name.trim_start_matches('[').trim_end_matches(']');
            ServerName::try_from(bare.to_owned()).map_err(|_| {
                let flag = self.hosts;
                broken_rule(
                    given,
                    flag,
                    format!("--{flag}: {name:?} is neither a host name nor an IP address"),
                )
            })
        };
        names.iter().map(parse).collect()
    }
}

fn years(flags: &Flags, given: &[Given]) -> Result<u32, ConfigError> {
    const FLAG: &str = "self-signed-cert-validity";
    let Whole(years) = flags.security.self_signed_cert_validity;
    match u32::try_from(years) {
        Ok(years @ 1..=1000) => Ok(years),
        _ => Err(broken_rule(given, FLAG, format!("--{FLAG} must be from 1 to 1000 years"))),
    }
}

/// The hosts that a certificate for these listeners must name.
fn hosts<'a>(listeners: impl Iterator<Item = &'a ListenUrl>) -> Vec<String> {
    let mut hosts: Vec<String> = listeners.filter_map(ListenUrl::host).map(str::to_owned).collect();
    hosts.dyn_sort();
    hosts.dedup();
    hosts
}

fn words(list: &Words) -> Vec<&str> {
    list.0.iter().map(|word| word.trim()).filter(|word| !word.is_empty()).collect()
}
