//! Parses the TLS versions and cipher suites that etcd's flags name, and maps them to those of rustls.
//!
//! rustls speaks TLS 1.2 and 1.3, with forward secrecy and authenticated encryption alone. Go's other suites
//! are skipped with a warning, and never negotiated.

use std::sync::Arc;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{CipherSuite, SupportedProtocolVersion};

/// The enabled TLS versions and cipher suites. At least one version is enabled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protocol {
    has_tls12: bool,
    has_tls13: bool,
    /// Suites for TLS 1.2. As in Go, those of TLS 1.3 are not configurable.
    suites: Option<Vec<CipherSuite>>,
    /// Suites that were listed, and are too weak to be negotiated.
    skipped: Vec<String>,
}

impl Default for Protocol {
    /// All supported versions and suites.
    fn default() -> Self {
        Protocol { has_tls12: true, has_tls13: true, suites: None, skipped: Vec::new() }
    }
}

/// Cipher suites of Go that rustls does not have.
const MISSING: [&str; 16] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

impl Protocol {
    /// Parses the version range from `oldest` to `newest` (such as `TLS1.2`; empty for the default), and
    /// `suites` (empty for all).
    ///
    /// # Errors
    /// Why the combination is invalid, with etcd's message where it has one.
    pub(crate) fn parse(oldest: &str, newest: &str, suites: &[&str]) -> Result<Protocol, String> {
        let only_tls13 = oldest == "TLS1.3";
        let only_tls12 = newest == "TLS1.2";
        if only_tls13 && only_tls12 {
            return Err(format!("min version ({oldest}) is greater than max version ({newest})"));
        }
        if only_tls13 && !suites.is_empty() {
            return Err("cipher suites cannot be configured when only TLS1.3 is enabled".to_owned());
        }
        let (skipped, others): (Vec<&str>, Vec<&str>) =
            suites.iter().partition(|name| MISSING.contains(name));
        let chosen = others.into_iter().map(suite).collect::<Result<Vec<_>, _>>()?;
        if chosen.is_empty() && !skipped.is_empty() {
            return Err(format!(
                "no usable TLS cipher suite: {} lack forward secrecy or authenticated encryption; add one with ECDHE \
                 and GCM or CHACHA20, or remove the flag",
                skipped.join(", ")
            ));
        }
        let protocol = Protocol {
            has_tls12: !only_tls13,
            has_tls13: !only_tls12,
            suites: (!chosen.is_empty()).then_some(chosen),
            skipped: skipped.into_iter().map(str::to_owned).collect(),
        };
        if only_tls12 && protocol.provider().cipher_suites.is_empty() {
            return Err("none of the cipher suites is for TLS1.2, and no other version is enabled".to_owned());
        }
        Ok(protocol)
    }

    /// The listed suites that are never negotiated.
    pub(crate) fn skipped(&self) -> &[String] {
        &self.skipped
    }

    /// The versions, for rustls.
    pub(super) fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let all = [(self.has_tls13, &TLS13), (self.has_tls12, &TLS12)];
        all.into_iter().filter_map(|(is_on, version)| is_on.then_some(version)).collect()
    }

    /// The crypto provider, restricted to the enabled suites.
    pub(super) fn provider(&self) -> Arc<CryptoProvider> {
        #[expect(
            deprecated,
            reason = "it lacks post-quantum key exchange, for which rustls would need aws-lc"
        )]
        let mut provider = ring::default_provider();
        provider.cipher_suites.retain(|suite| match suite.tls13() {
            Some(_) => self.has_tls13,
            None => self.suites.as_ref().is_none_or(|chosen| chosen.contains(&suite.suite())),
        });
        Arc::new(provider)
    }
}

fn suite(name: &str) -> Result<CipherSuite, String> {
    // Go's old names lack the hash.
    let full = if name.ends_with("_CHACHA20_POLY1305") { format!("{name}_SHA256") } else { name.to_owned() };
    let known = ring::ALL_CIPHER_SUITES.iter().map(|suite| suite.suite());
    match known.into_iter().find(|suite| gos_name(*suite) == full) {
        Some(suite) => Ok(suite),
        None => Err(format!("unexpected TLS cipher suite {name:?}")),
    }
}

/// Go's name for a suite. rustls uses a nonstandard prefix for those of TLS 1.3.
fn gos_name(suite: CipherSuite) -> String {
    format!("{suite:?}").replace("TLS13_", "TLS_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_gos() {
        for (oldest, newest, suites, want, why) in [
            ("TLS1.2", "", &[][..], Ok((2, 9)), "the defaults"),
            ("", "", &[], Ok((2, 9)), "no word is the default"),
            ("TLS1.3", "", &[], Ok((1, 9)), "suites of an old version do not matter"),
            ("TLS1.2", "TLS1.2", &[], Ok((1, 6)), "only the old one"),
            ("", "", &["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"], Ok((2, 4)), "those of 1.3 stay"),
            ("", "", &["TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"], Ok((2, 4)), "an old name"),
            ("", "", &["TLS_AES_128_GCM_SHA256"], Ok((2, 3)), "none for 1.2"),
            ("", "TLS1.2", &["TLS_AES_128_GCM_SHA256"], Err("none of the cipher suites"), "nothing is left"),
            ("TLS1.3", "TLS1.2", &[], Err("min version (TLS1.3) is greater"), "the wrong way round"),
            ("TLS1.3", "", &["x"], Err("cannot be configured"), "as Go"),
            ("", "", &["TLS_RSA_WITH_AES_128_CBC_SHA"], Err("no usable TLS cipher suite"), "only a weak one"),
            (
                "",
                "",
                &[MISSING[0], "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"],
                Ok((2, 4)),
                "a weak one is skipped",
            ),
            (
                "",
                "TLS1.2",
                &[MISSING[0], "TLS_AES_128_GCM_SHA256"],
                Err("none of the cipher"),
                "none is left for 1.2",
            ),
            (
                "",
                "",
                &[MISSING[0], "x"],
                Err("unexpected TLS cipher suite"),
                "an unknown one beside a weak one",
            ),
            ("", "", &["x"], Err(r#"unexpected TLS cipher suite "x""#), "nobody has it"),
        ] {
            match (Protocol::parse(oldest, newest, suites), want) {
                (Ok(protocol), Ok(want)) => {
                    let got = (protocol.versions().len(), protocol.provider().cipher_suites.len());
                    assert_eq!(got, want, "{oldest}-{newest} {suites:?}: {why}");
                }
                (Err(error), Err(want)) => assert!(error.contains(want), "{why}: {error}"),
                (got, _) => panic!("{oldest}-{newest} {suites:?}: {why}: {got:?}"),
            }
        }
    }
}
