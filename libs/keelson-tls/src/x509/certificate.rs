//! Parses one X.509 certificate with `x509-parser`, and applies the stricter checks of Go's parser.
//!
//! An extension that Go parses must be well-formed. An unknown extension is ignored, unless it is marked
//! critical: `chain` then rejects the certificate.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tokio_rustls::rustls::pki_types::ServerName;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::oid_registry::{OID_X509_COMMON_NAME, Oid};
use x509_parser::prelude::FromDer as _;

use super::constraints::Constraints;
use super::der::{self, BIT_STRING, BOOLEAN, DNS, EMAIL, INTEGER, IP, OCTET_STRING, OID, SEQUENCE, SET, URI};
use super::policies::Policies;
use super::signature::{Algorithm, PublicKey};
use super::syntax;

/// Maximum characters of a subject or issuer in a message, since the remote side controls their length.
const NAME_CHARS_MAX: usize = 256;

/// What a certificate is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// To authenticate a client.
    Client,
    /// To authenticate a server.
    Server,
}

/// A well-formed certificate. It is not verified.
#[derive(Debug, Clone)]
pub struct Parsed {
    pub(super) der: Vec<u8>,
    /// The bytes that `signature` covers.
    pub(super) signed: Vec<u8>,
    /// The signature algorithm, or the reason why no signature with it is accepted.
    pub(super) algorithm: Result<Algorithm, String>,
    pub(super) signature: Vec<u8>,
    /// The X.509 version, from 1 to 3.
    pub(super) version: u32,
    /// The serial number, as the content bytes of its DER INTEGER.
    pub serial: Vec<u8>,
    /// The name of the CA that signed the certificate.
    pub issuer: Name,
    /// The name of the entity that the certificate identifies.
    pub subject: Name,
    /// The first second of the certificate's validity, since the epoch. Both ends of the period are
    /// inclusive.
    pub(super) not_before: i64,
    /// The last second of the certificate's validity, since the epoch.
    pub not_after: i64,
    /// The `SubjectPublicKeyInfo` that `key` was parsed from.
    pub(super) key_info: Vec<u8>,
    /// The subject's key.
    pub key: PublicKey,
    /// The subject alternative names (SANs).
    pub names: AltNames,
    pub(super) extensions: Extensions,
}

/// A subject or an issuer.
#[derive(Debug, Clone)]
pub struct Name {
    pub(super) der: Vec<u8>,
    /// The name as messages show it: `O=a, CN=b`.
    pub text: String,
    /// The common name (CN); empty if there is none. Of several, the last one counts, as in Go.
    pub common_name: String,
}

/// The subject alternative names.
#[derive(Debug, Clone, Default)]
pub struct AltNames {
    /// DNS names, which may have a wildcard.
    pub dns: Vec<String>,
    /// IP addresses.
    pub ips: Vec<IpAddr>,
    pub(super) emails: Vec<String>,
    pub(super) uris: Vec<String>,
}

/// A certificate's extensions other than its subject alternative names. The default describes a certificate
/// without extensions.
#[derive(Debug, Clone, Default)]
pub(super) struct Extensions {
    /// The CA flag of the basic constraints extension; `None` if that extension is absent.
    pub(super) is_ca: Option<bool>,
    pub(super) path_length_max: Option<u32>,
    /// Whether the certificate has a key usage extension that lacks `keyCertSign`.
    pub(super) forbids_signing: bool,
    /// The usages that the certificate's extended key usage extension does not allow.
    pub(super) forbidden_usages: Vec<Usage>,
    pub(super) constraints: Option<Constraints>,
    pub(super) policies: Policies,
    /// The identifier of a critical extension that is not understood.
    pub(super) unhandled: Option<String>,
}

impl Parsed {
    /// Parses a certificate in DER.
    ///
    /// # Errors
    /// A description of how the certificate is malformed.
    pub fn new(bytes: &[u8]) -> Result<Parsed, String> {
        check_encoding(bytes)?;
        let (_, certificate) =
            X509Certificate::from_der(bytes).map_err(|error| format!("malformed certificate: {error}"))?;
        let version = certificate
            .version()
            .0
            .checked_add(1)
            .filter(|version| *version <= 3)
            .ok_or("invalid version")?;
        let mut parsed = Parsed {
            der: bytes.to_vec(),
            signed: certificate.tbs_certificate.as_ref().to_vec(),
            algorithm: Algorithm::of(&certificate.signature_algorithm),
            signature: certificate.signature_value.data.to_vec(),
            version,
            serial: certificate.raw_serial().to_vec(),
            issuer: Name::parse(certificate.issuer().as_raw()).ok_or("malformed issuer")?,
            subject: Name::parse(certificate.subject().as_raw()).ok_or("malformed subject")?,
            not_before: certificate.validity().not_before.timestamp(),
            not_after: certificate.validity().not_after.timestamp(),
            key_info: certificate.public_key().raw.to_vec(),
            key: PublicKey::parse(certificate.public_key().raw)?,
            names: AltNames::default(),
            extensions: Extensions::default(),
        };
        let mut seen = BTreeSet::new();
        // Only version 3 has extensions; Go ignores those of the others.
        for extension in certificate.extensions().iter().filter(|_| version == 3) {
            let id = extension.oid.to_id_string();
            if !seen.insert(extension.oid.as_bytes()) {
                return Err(format!("duplicate extension {id}"));
            }
            let is_handled = parsed.read(extension).ok_or_else(|| format!("invalid extension {id}"))?;
            if extension.critical && !is_handled {
                parsed.extensions.unhandled = Some(id);
            }
        }
        Ok(parsed)
    }

    /// Whether one of the certificate's subject alternative names matches `host`. The common name is ignored.
    pub fn is_valid_for(&self, host: &ServerName<'_>) -> bool {
        match host {
            ServerName::IpAddress(address) => {
                let address = IpAddr::from(*address).to_canonical();
                self.names.ips.iter().any(|own| own.to_canonical() == address)
            }
            ServerName::DnsName(name) => {
                self.names.dns.iter().any(|own| syntax::matches_host(own, name.as_ref()))
            }
            _ => false,
        }
    }

    /// Reads one extension, and returns whether all of it is understood. `None` if it is invalid.
    fn read(&mut self, extension: &X509Extension<'_>) -> Option<bool> {
        let (value, found) = (extension.value, &mut self.extensions);
        let (number, has_implicit_tags) = match *extension.oid.as_bytes() {
            [0x55, 0x1d, 17] => {
                self.names = AltNames::parse(value)?;
                let AltNames { dns, ips, emails, uris } = &self.names;
                return Some(dns.len() + ips.len() + emails.len() + uris.len() > 0);
            }
            [0x55, 0x1d, 30] => {
                return Some(!found.constraints.insert(Constraints::parse(value)?).has_unhandled());
            }
            [0x55, 0x1d, number @ (14 | 15 | 19 | 32 | 33 | 37 | 54)] => (number, false),
            [0x55, 0x1d, number @ (31 | 35 | 36)] => (number, true),
            // Authority information access.
            [0x2b, 6, 1, 5, 5, 7, 1, 1] => (1, true),
            _ => return Some(false),
        };
        if !der::is_valid(value, has_implicit_tags) || !has_expected_shape(number, value)? {
            return None;
        }
        match extension.parsed_extension() {
            // The key identifiers and authority information access must not be critical.
            _ if matches!(number, 1 | 14 | 35) => return (!extension.critical).then_some(true),
            // CRL distribution points are not used.
            _ if number == 31 => {}
            ParsedExtension::KeyUsage(usage) => {
                found.forbids_signing = usage.flags & 0x1ff != 0 && !usage.key_cert_sign()
            }
            ParsedExtension::BasicConstraints(basic) => {
                (found.is_ca, found.path_length_max) = (Some(basic.ca), basic.path_len_constraint);
            }
            ParsedExtension::ExtendedKeyUsage(usage) => {
                let allows_all = usage.any || der::sequence(value)?.is_empty();
                let usages = [(Usage::Client, usage.client_auth), (Usage::Server, usage.server_auth)];
                let forbidden = usages.into_iter().filter(|(_, is_listed)| !allows_all && !is_listed);
                found.forbidden_usages = forbidden.map(|(usage, _)| usage).collect();
            }
            ParsedExtension::CertificatePolicies(list) => {
                found.policies.asserted =
                    list.iter().map(|policy| policy.policy_id.as_bytes().to_vec()).collect();
                return (found.policies.asserted.len() == der::sequence(value)?.len()).then_some(true);
            }
            ParsedExtension::PolicyMappings(list) => {
                let pairs = list
                    .mappings
                    .iter()
                    .map(|pair| (&pair.issuer_domain_policy, &pair.subject_domain_policy));
                found.policies.mappings =
                    pairs.map(|(from, to)| (from.as_bytes().to_vec(), to.as_bytes().to_vec())).collect();
            }
            ParsedExtension::PolicyConstraints(limits) => {
                found.policies.require_explicit = limits.require_explicit_policy;
                found.policies.inhibit_mapping = limits.inhibit_policy_mapping;
            }
            ParsedExtension::InhibitAnyPolicy(limit) => found.policies.inhibit_any = Some(limit.skip_certs),
            _ => return None,
        }
        Some(true)
    }
}

impl Name {
    fn parse(bytes: &[u8]) -> Option<Name> {
        let (mut parts, mut common_name) = (Vec::new(), String::new());
        for (tag, set) in der::sequence(bytes)? {
            for (inner_tag, attribute) in der::elements(set).filter(|_| tag == SET)? {
                let [(OID, id), (tag, value)] =
                    der::elements(attribute).filter(|_| inner_tag == SEQUENCE)?[..]
                else {
                    return None;
                };
                let value = syntax::text(tag, value).filter(|_| der::has_small_arcs(id))?;
                let id = Oid::new(id.into());
                let label = oid2abbrev(&id, oid_registry()).map_or_else(|_| id.to_id_string(), str::to_owned);
                parts.push(format!("{label}={value}"));
                if id == OID_X509_COMMON_NAME {
                    common_name = value;
                }
            }
        }
        let text = parts.join(", ").chars().take(NAME_CHARS_MAX).collect();
        Some(Name { der: bytes.to_vec(), text, common_name })
    }
}

impl AltNames {
    fn parse(value: &[u8]) -> Option<AltNames> {
        let mut names = AltNames::default();
        for (tag, bytes) in der::sequence(value)? {
            let text = || str::from_utf8(bytes).ok().filter(|text| text.is_ascii()).map(str::to_owned);
            match tag {
                DNS => names.dns.push(text()?),
                EMAIL => names.emails.push(text()?),
                URI => names.uris.push(text().filter(|uri| syntax::uri_host(uri).is_some())?),
                IP => {
                    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                    names.ips.push(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?);
                }
                _ => {}
            }
        }
        Some(names)
    }
}

/// Checks the encoding of everything but the values of extensions.
fn check_encoding(bytes: &[u8]) -> Result<(), &'static str> {
    const MALFORMED: &str = "malformed certificate";
    let outer = der::sequence(bytes).ok_or(MALFORMED)?;
    let [(SEQUENCE, signed), (SEQUENCE, outer_algorithm), (BIT_STRING, [0, ..])] = outer[..] else {
        return Err(MALFORMED);
    };
    let fields = der::elements(signed).ok_or(MALFORMED)?;
    let unversioned = match &fields[..] {
        [(0xa0, [INTEGER, 1, _]), rest @ ..] => rest,
        all => all,
    };
    let [
        (INTEGER, serial),
        (SEQUENCE, algorithm),
        (SEQUENCE, _),
        (SEQUENCE, _),
        (SEQUENCE, _),
        (SEQUENCE, key),
        rest @ ..,
    ] = unversioned
    else {
        return Err(MALFORMED);
    };
    let extensions = match rest {
        [(0xa3, list)] | [(0x81 | 0x82, _), (0xa3, list)] | [(0x81, _), (0x82, _), (0xa3, list)] => {
            der::sequence(list)
        }
        [] | [(0x81 | 0x82, _)] | [(0x81, _), (0x82, _)] => Some(Vec::new()),
        _ => None,
    };
    let is_extension = |(tag, content): (u8, &[u8])| match der::elements(content).as_deref() {
        Some([(OID, id), (OCTET_STRING, _)] | [(OID, id), (BOOLEAN, _), (OCTET_STRING, _)]) => {
            tag == SEQUENCE && der::has_small_arcs(id)
        }
        _ => false,
    };
    let is_algorithm =
        |id: &[u8]| matches!(der::elements(id).as_deref(), Some([(OID, id), ..]) if der::has_small_arcs(id));
    let is_valid = der::is_valid_primitive(INTEGER, serial)
        && fields.iter().filter(|(tag, _)| tag & 0x20 != 0).all(|(_, content)| der::is_valid(content, false))
        && is_algorithm(algorithm)
        && matches!(der::elements(key).as_deref(), Some([(SEQUENCE, id), ..]) if is_algorithm(id))
        && extensions.is_some_and(|list| list.into_iter().all(is_extension));
    match serial {
        _ if !is_valid => Err(MALFORMED),
        [0x80..=0xff, ..] => Err("negative serial number"),
        _ if *algorithm != outer_algorithm => {
            Err("inner and outer signature algorithm identifiers don't match")
        }
        _ => Ok(()),
    }
}

/// Whether an extension has the tags that Go expects; x509-parser skips what it does not expect. `number` is
/// the last arc of its identifier.
fn has_expected_shape(number: u8, value: &[u8]) -> Option<bool> {
    type Fields<'a> = &'a [(u8, &'a [u8])];
    let each = |is_expected: fn(Fields<'_>) -> bool| {
        let is_item =
            |(tag, item)| tag == SEQUENCE && der::elements(item).is_some_and(|fields| is_expected(&fields));
        Some(der::sequence(value)?.into_iter().all(is_item))
    };
    let is_count = |count: &[u8]| der::is_valid_primitive(INTEGER, count) && count[0] < 0x80;
    Some(match number {
        1 => each(|fields| matches!(fields, [(OID, id), _] if der::has_small_arcs(id)))?,
        14 => matches!(der::elements(value)?[..], [(OCTET_STRING, _)]),
        15 => matches!(der::elements(value)?[..], [(BIT_STRING, _)]),
        19 => match der::sequence(value)?[..] {
            [] | [(BOOLEAN, _)] => true,
            [(INTEGER, count)] | [(BOOLEAN, _), (INTEGER, count)] => is_count(count),
            _ => false,
        },
        // A distribution point, if it is named, must be named in full.
        31 => each(|fields| !matches!(fields, [(0xa0, name), ..] if name.first() != Some(&0xa0)))?,
        32 => each(|fields| matches!(fields, [(OID, _), ..]))?,
        33 => each(|fields| matches!(fields, [(OID, _), (OID, _)]))?,
        36 => match der::sequence(value)?[..] {
            [] => true,
            [(0x80 | 0x81, count)] => is_count(count),
            [(0x80, first), (0x81, second)] => is_count(first) && is_count(second),
            _ => false,
        },
        37 => der::sequence(value)?.into_iter().all(|(tag, id)| tag == OID && der::has_small_arcs(id)),
        54 => matches!(der::elements(value)?[..], [(INTEGER, count)] if is_count(count)),
        _ => der::sequence(value).is_some(),
    })
}
