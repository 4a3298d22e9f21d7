//! Verifies a certificate chain: it must lead to a trusted root, and be valid for the current time, the usage
//! and the host.
//!
//! webpki finds the paths, and checks their signatures, the validity and basic constraints of intermediates,
//! and constraints on DNS names and IP addresses. This module adds the remaining rules of Go's `crypto/x509`.
//! Most concern the root, which Go checks like any other CA.

use parking_lot::Mutex;
use tokio_rustls::rustls::DistinguishedName;
use tokio_rustls::rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, TrustAnchor, UnixTime,
};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use super::certificate::{Parsed, Usage};
use super::normalized::{Normalized, Verifier};
use super::policies;
use super::rejection::Rejection;
use super::signature::KeyType;

/// Largest RSA key that the other side may present, as in Go.
const PRESENTED_RSA_BITS_MAX: usize = 8192;
/// Maximum bytes of CA names in a certificate request. rustls clients read such a request only up to 64 KiB.
const HINT_BYTES_MAX: usize = 60 * 1024;

/// The trusted certificates.
#[derive(Debug, Default)]
pub struct Roots {
    certificates: Vec<Parsed>,
    /// webpki's trust anchor for each of `certificates`, in the same order.
    anchors: Vec<TrustAnchor<'static>>,
}

impl Roots {
    /// Adds a trusted certificate. It is accepted when presented as a leaf and, if it is a CA, as an issuer.
    ///
    /// # Errors
    /// The reason why the certificate is too weak or not supported.
    pub fn add(&mut self, certificate: Parsed) -> Result<(), String> {
        if let Some(reason) = certificate.key.weakness().or_else(|| certificate.key.unsupported()) {
            return Err(reason);
        }
        let copy = Normalized::new(&certificate, 1).der;
        let anchor = webpki::anchor_from_trusted_cert(&copy).map_err(|error| error.to_string())?;
        self.anchors.push(anchor.to_owned());
        self.certificates.push(certificate);
        Ok(())
    }

    /// Whether no certificate is trusted.
    pub fn is_empty(&self) -> bool {
        self.certificates.is_empty()
    }

    /// The CA names for a certificate request, by which a client chooses its certificate. Empty, which allows
    /// any CA, if they do not fit in the request.
    pub fn hints(&self) -> Vec<DistinguishedName> {
        let subjects = self.certificates.iter().map(|root| &root.subject.der);
        if subjects.clone().map(|subject| subject.len() + 2).sum::<usize>() > HINT_BYTES_MAX {
            return Vec::new();
        }
        subjects.cloned().map(DistinguishedName::from).collect()
    }

    /// Verifies `leaf` with the intermediates `others`. A server certificate must also be valid for `host`.
    ///
    /// # Errors
    /// The reason why the certificate is rejected.
    pub fn verify(
        &self,
        leaf: &Parsed,
        others: &[Parsed],
        usage: Usage,
        host: Option<&ServerName<'_>>,
        now: UnixTime,
    ) -> Result<(), Rejection> {
        let presented = || std::iter::once(leaf).chain(others);
        let is_oversized = |certificate: &Parsed| certificate.key.rsa_bits() > Some(PRESENTED_RSA_BITS_MAX);
        if presented().any(is_oversized) {
            let reason =
                format!("tls: certificate contains an RSA key larger than {PRESENTED_RSA_BITS_MAX} bits");
            return Err(Rejection::new(reason, "reissue the certificate with a smaller key"));
        }
        if let Some(reason) = leaf.key.unsupported() {
            let reason = format!("tls: certificate has an unsupported public key: {reason}");
            return Err(Rejection::new(
                reason,
                "reissue the certificate with an ECDSA P-256 or RSA 2048 key",
            ));
        }
        check_any(leaf, usage, now)?;
        if let Some(host) = host.filter(|host| !leaf.is_valid_for(host)) {
            return Err(wrong_host(leaf, host));
        }
        if self.certificates.iter().any(|root| root.der == leaf.der) {
            return Ok(());
        }
        let copies: Vec<_> =
            presented().enumerate().map(|(position, one)| Normalized::new(one, position)).collect();
        self.find_path(&copies, usage, now)
    }

    /// Succeeds if some path from the leaf to a root passes both webpki and [`check_path`]. `copies` has the
    /// normalized certificates, leaf first.
    fn find_path(&self, copies: &[Normalized<'_>], usage: Usage, now: UnixTime) -> Result<(), Rejection> {
        let rejection = Mutex::new(None);
        let verifiers = KeyType::ALL.map(|key_type| Verifier { key_type, copies, rejection: &rejection });
        let verifiers = verifiers.each_ref().map(|verifier| verifier as &dyn SignatureVerificationAlgorithm);
        let check = |path: &VerifiedPath<'_>| {
            let mut originals = vec![copies[0].original];
            for used in path.intermediate_certificates() {
                let copy = copies.iter().find(|copy| copy.der == used.der());
                originals.push(copy.ok_or(webpki::Error::UnknownIssuer)?.original);
            }
            // By address: two roots may differ only in what an anchor leaves out.
            let root = self.anchors.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()));
            originals.push(&self.certificates[root.ok_or(webpki::Error::UnknownIssuer)?]);
            check_path(&originals, usage, now).map_err(|found| {
                *rejection.lock() = Some(found);
                webpki::Error::UnknownIssuer
            })
        };
        let intermediates: Vec<CertificateDer<'_>> =
            copies[1..].iter().map(|copy| copy.der.as_ref().into()).collect();
        let found = EndEntityCert::try_from(&copies[0].der).and_then(|leaf| {
            // Copies have no extended key usage, so any will do.
            let any = KeyUsage::client_auth();
            leaf.verify_for_usage(&verifiers, &self.anchors, &intermediates, now, any, None, Some(&check))
                .map(drop)
        });
        found.map_err(|error| rejection.lock().take().unwrap_or_else(|| explain(&error)))
    }
}

/// Checks the rules that apply to every certificate of a chain.
fn check_any(certificate: &Parsed, usage: Usage, now: UnixTime) -> Result<(), Rejection> {
    let subject = &certificate.subject.text;
    if let Some(id) = &certificate.extensions.unhandled {
        let reason = format!("unhandled critical extension {id} in {subject:?}");
        return Err(Rejection::x509(
            reason,
            "reissue that certificate without marking the extension critical",
        ));
    }
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < certificate.not_before {
        return Err(Rejection::expired(&format!(
            "{subject:?} is valid from {}",
            date(certificate.not_before)
        )));
    }
    if now > certificate.not_after {
        return Err(Rejection::expired(&format!(
            "{subject:?} was valid until {}",
            date(certificate.not_after)
        )));
    }
    if certificate.extensions.forbidden_usages.contains(&usage) {
        let remedy = match usage {
            Usage::Client => "reissue that certificate with clientAuth in its extended key usage",
            Usage::Server => "reissue that certificate with serverAuth in its extended key usage",
        };
        return Err(Rejection::x509(
            format!("certificate specifies an incompatible key usage: {subject:?}"),
            remedy,
        ));
    }
    Ok(())
}

/// Checks the rules for the issuers in `path`, which runs from the leaf to the root.
fn check_path(path: &[&Parsed], usage: Usage, now: UnixTime) -> Result<(), Rejection> {
    for (position, issuer) in path.iter().enumerate().skip(1) {
        let (subject, extensions) = (&issuer.subject.text, &issuer.extensions);
        // Roots from before version 3 cannot say that they are CAs.
        let is_ca = extensions.is_ca.unwrap_or(issuer.version < 3 && position == path.len() - 1);
        if !is_ca || extensions.forbids_signing {
            return Err(not_a_ca(&format!("{subject:?}")));
        }
        if let Some(weakness) = issuer.key.weakness() {
            let detail = format!("{subject:?} is too weak for a CA: {weakness}");
            return Err(Rejection::unknown_authority(
                Some(detail),
                "issue the certificate from a stronger CA",
            ));
        }
        check_any(issuer, usage, now)?;
        if extensions.path_length_max.is_some_and(|limit| position - 1 > limit as usize) {
            return Err(Rejection::path_too_long());
        }
        if let Some(constraints) = &extensions.constraints {
            let checked = path[..position].iter().try_for_each(|below| constraints.check(&below.names));
            checked.map_err(|detail| Rejection::name_not_permitted(&detail))?;
        }
    }
    let intermediates = path[1..path.len() - 1].iter().rev();
    let intermediates = intermediates.map(|ca| (&ca.extensions.policies, ca.issuer.der == ca.subject.der));
    if !policies::are_valid(intermediates, &path[0].extensions.policies) {
        let remedy = "reissue the certificate with a certificate policy that its CAs allow";
        return Err(Rejection::x509("no valid chains built: invalid policies", remedy));
    }
    Ok(())
}

fn not_a_ca(issuer: &str) -> Rejection {
    let detail = format!("{issuer} is not authorized to sign other certificates");
    Rejection::unknown_authority(
        Some(detail),
        "an issuer needs CA:TRUE, and keyCertSign if it has a key usage",
    )
}

fn wrong_host(leaf: &Parsed, host: &ServerName<'_>) -> Rejection {
    /// Maximum number of names in an error message, since the remote side controls how many its certificate
    /// has.
    const NAMES_MAX: usize = 20;
    let ips = leaf.names.ips.iter().map(ToString::to_string);
    let names: Vec<String> = leaf
        .names
        .dns
        .iter()
        .map(|name| name.escape_debug().to_string())
        .chain(ips)
        .take(NAMES_MAX)
        .collect();
    let reason = match (names.is_empty(), host.to_str()) {
        (true, host) => format!("certificate is not valid for any names, but wanted to match {host}"),
        (false, host) => format!("certificate is valid for {}, not {host}", names.join(", ")),
    };
    Rejection::x509(
        reason,
        "add the host to the certificate's subject alternative names; the common name does not count",
    )
}

/// Converts a webpki error to a rejection with Go's error message.
fn explain(error: &webpki::Error) -> Rejection {
    use webpki::Error::*;
    const TRUST: &str = "add its CA to the trusted CA file, or without one to the system's CAs, and any intermediate CAs to the certificate file";
    let at = |time: &UnixTime| date(time.as_secs().try_into().unwrap_or(i64::MAX));
    match error {
        UnknownIssuer => Rejection::unknown_authority(None, TRUST),
        InvalidSignatureForPublicKey | UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            let detail = "a CA has the issuer's name, but its key does not verify the signature";
            Rejection::unknown_authority(Some(detail.to_owned()), TRUST)
        }
        CertExpired { not_after, .. } => {
            Rejection::expired(&format!("an intermediate CA was valid until {}", at(not_after)))
        }
        CertNotValidYet { not_before, .. } => {
            Rejection::expired(&format!("an intermediate CA is valid from {}", at(not_before)))
        }
        InvalidCertValidity => Rejection::expired("the validity of an intermediate CA ends before it begins"),
        EndEntityUsedAsCa => not_a_ca("an intermediate certificate"),
        PathLenConstraintViolated => Rejection::path_too_long(),
        MaximumPathDepthExceeded => {
            Rejection::x509("more than 6 intermediate CAs", "use a shorter chain of CAs")
        }
        NameConstraintViolation => Rejection::name_not_permitted("a DNS name or IP address is not permitted"),
        MalformedDnsIdentifier | MalformedNameConstraint => {
            Rejection::name_not_permitted("a DNS name cannot be matched against constraints")
        }
        other => Rejection::x509(
            format!("no valid chains built: {other}"),
            "present only the certificate and the intermediate CAs that issued it",
        ),
    }
}

fn date(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX).to_string()
}
