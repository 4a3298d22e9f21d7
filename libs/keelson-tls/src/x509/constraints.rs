//! Parses and checks the name constraints of a CA. webpki checks DNS names and IP addresses; it does not
//! support email addresses and URIs, so those are checked here.
//!
//! As in Go, constraints on other kinds of names are ignored unless the extension is critical, and no
//! constraint applies to a certificate's subject field.

use std::net::IpAddr;

use super::certificate::AltNames;
use super::der::{self, DNS, EMAIL, IP, SEQUENCE, URI};
use super::syntax;

/// One name constraint: the tag and the value of a `GeneralName`.
type Subtree = (u8, Vec<u8>);

#[derive(Debug, Clone)]
pub(super) struct Constraints {
    permitted: Vec<Subtree>,
    excluded: Vec<Subtree>,
}

impl Constraints {
    /// Parses the value of a name constraints extension; `None` if it is malformed.
    pub(super) fn parse(value: &[u8]) -> Option<Constraints> {
        let (permitted, excluded) = match der::sequence(value)?[..] {
            [(0xa0, permitted), (0xa1, excluded)] => (subtrees(permitted)?, subtrees(excluded)?),
            [(0xa0, permitted)] => (subtrees(permitted)?, Vec::new()),
            [(0xa1, excluded)] => (Vec::new(), subtrees(excluded)?),
            _ => return None,
        };
        (!permitted.is_empty() || !excluded.is_empty()).then_some(Constraints { permitted, excluded })
    }

    /// Whether any constraint is on a type of name that is not checked.
    pub(super) fn has_unhandled(&self) -> bool {
        self.permitted.iter().chain(&self.excluded).any(|(tag, _)| !matches!(*tag, DNS | EMAIL | IP | URI))
    }

    /// Encodes a name constraints extension with only the constraints that webpki checks: DNS names and IP
    /// addresses.
    pub(super) fn for_webpki(&self) -> Vec<u8> {
        let list = |tag, subtrees: &[Subtree]| {
            let kept = subtrees.iter().filter(|(tag, _)| matches!(*tag, DNS | IP));
            let kept: Vec<u8> =
                kept.flat_map(|(tag, value)| der::write(SEQUENCE, &[&der::write(*tag, &[value])])).collect();
            if kept.is_empty() { kept } else { der::write(tag, &[&kept]) }
        };
        der::write(SEQUENCE, &[&list(0xa0, &self.permitted), &list(0xa1, &self.excluded)])
    }

    /// Checks the names of a certificate below the CA against the rules that webpki omits, mainly the email
    /// and URI constraints.
    ///
    /// # Errors
    /// The name that is not permitted.
    pub(super) fn check(&self, names: &AltNames) -> Result<(), String> {
        if let Some(name) = names.dns.iter().find(|name| !syntax::is_domain(name)) {
            return Err(format!("cannot parse DNS name {name:?}"));
        }
        // It would be compared as IPv6, and then used as IPv4.
        if let Some(address) = names.ips.iter().find(|address| address.to_canonical() != **address) {
            return Err(format!("IP address {address} cannot be matched against constraints"));
        }
        for uri in &names.uris {
            let is_name =
                |host: &&str| !host.is_empty() && !host.starts_with('[') && host.parse::<IpAddr>().is_err();
            let host = syntax::uri_host(uri).filter(is_name).filter(|host| syntax::is_domain(host));
            if !host.is_some_and(|host| self.allows(URI, host, |_| false)) {
                return Err(format!("URI {uri:?} is not permitted"));
            }
        }
        for email in &names.emails {
            let is_allowed = syntax::mailbox(email).is_some_and(|(local, domain)| {
                self.allows(EMAIL, domain, |other| other.0 == local && other.1.eq_ignore_ascii_case(domain))
            });
            if !is_allowed {
                return Err(format!("email address {email:?} is not permitted"));
            }
        }
        Ok(())
    }

    /// Whether the constraints allow a name of type `tag` in `domain`. `is_same` compares the name with a
    /// constraint that is a full email address.
    fn allows(&self, tag: u8, domain: &str, is_same: impl Fn((&str, &str)) -> bool) -> bool {
        let covers = |subtree: &str| match syntax::mailbox(subtree).filter(|_| tag == EMAIL) {
            Some(mailbox) => is_same(mailbox),
            None => is_within(domain, subtree),
        };
        // A wildcard is excluded by any name that it stands for.
        let stands_for = |subtree: &str| match (domain.split_once('.'), subtree.split_once('.')) {
            (Some((first, ours)), Some((_, theirs))) => {
                first.starts_with('*') && ours.eq_ignore_ascii_case(theirs)
            }
            _ => false,
        };
        (of_form(&self.permitted, tag).next().is_none() || of_form(&self.permitted, tag).any(covers))
            && !of_form(&self.excluded, tag).any(|subtree| covers(subtree) || stands_for(subtree))
    }
}

fn of_form(subtrees: &[Subtree], form: u8) -> impl Iterator<Item = &str> {
    let values = subtrees.iter().filter(move |(tag, _)| *tag == form);
    values.map(|(_, value)| str::from_utf8(value).expect("checked when it was parsed"))
}

/// Whether `domain` matches the constraint `subtree`. `a.b` covers itself and what is below it, `.a.b` only
/// what is below it.
fn is_within(domain: &str, subtree: &str) -> bool {
    let (domain, subtree) = (domain.to_ascii_lowercase(), subtree.to_ascii_lowercase());
    let Some(before) = domain.strip_suffix(&subtree) else { return false };
    subtree.is_empty() || subtree.starts_with('.') || before.is_empty() || before.ends_with('.')
}

fn subtrees(list: &[u8]) -> Option<Vec<Subtree>> {
    let subtree = |(tag, content)| {
        let (form, value) = *der::elements(content).filter(|_| tag == SEQUENCE)?.first()?;
        let text = str::from_utf8(value).ok();
        let is_domain = |text: &str| {
            text != "." && !text.starts_with("..") && syntax::is_domain(text.trim_start_matches('.'))
        };
        let is_valid = match form {
            DNS => is_domain(text?),
            EMAIL if value.contains(&b'@') => syntax::mailbox(text?).is_some(),
            EMAIL => is_domain(text?),
            URI => is_domain(text?) && text?.parse::<IpAddr>().is_err(),
            IP => matches!(value.len(), 8 | 32) && is_mask(&value[value.len() / 2..]),
            _ => true,
        };
        is_valid.then(|| (form, value.to_vec()))
    };
    der::elements(list)?.into_iter().map(subtree).collect()
}

fn is_mask(bytes: &[u8]) -> bool {
    let mut rest = bytes.iter().skip_while(|byte| **byte == 0xff);
    rest.next().is_none_or(|byte| byte.leading_ones() + byte.trailing_zeros() == 8)
        && rest.all(|byte| *byte == 0)
}
