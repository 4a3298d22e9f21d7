//! Parses and validates the names in certificates: subject attributes, host names, URIs and email addresses.

/// The text of an attribute in a subject or issuer. `None` if its type is not a string that Go reads, or it
/// is invalid.
pub(super) fn text(tag: u8, bytes: &[u8]) -> Option<String> {
    let is_printable = |byte: &u8| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte);
    let latin1 = || bytes.iter().copied().map(char::from).collect();
    match tag {
        // UTF8String, NumericString, PrintableString, T61String, IA5String, BMPString.
        0x0c => String::from_utf8(bytes.to_vec()).ok(),
        0x12 => bytes.iter().all(|byte| byte.is_ascii_digit() || *byte == b' ').then(latin1),
        0x13 => bytes.iter().all(is_printable).then(latin1),
        0x14 => Some(latin1()),
        0x16 => bytes.is_ascii().then(latin1),
        0x1e => {
            let (units, []) = bytes.strip_suffix(&[0, 0]).unwrap_or(bytes).as_chunks() else { return None };
            let character = |unit: &[u8; 2]| match u16::from_be_bytes(*unit) {
                0xfdd0..=0xfdef | 0xfffe.. => None,
                unit => char::from_u32(unit.into()),
            };
            units.iter().map(character).collect()
        }
        _ => None,
    }
}

/// Whether a DNS name of a certificate is valid for `host`. A leading `*` stands for exactly one label.
pub(super) fn matches_host(pattern: &str, host: &str) -> bool {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed)
    };
    let (relative, parent) = (host.strip_suffix('.').unwrap_or(host), pattern.strip_prefix("*."));
    if !relative.split('.').all(is_label) || !parent.unwrap_or(pattern).split('.').all(is_label) {
        return !relative.is_empty() && pattern.eq_ignore_ascii_case(host);
    }
    match parent {
        Some(parent) => relative.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(parent)),
        None => pattern.eq_ignore_ascii_case(relative),
    }
}

/// Whether `name` is empty, or consists of nonempty dot-separated labels of visible ASCII.
pub(super) fn is_domain(name: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic());
    name.is_empty() || name.split('.').all(is_label)
}

/// The local part and the domain of a mailbox. Quoted local parts are not supported.
pub(super) fn mailbox(address: &str) -> Option<(&str, &str)> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-/=?^_`{|}~".contains(&byte);
    let (local, domain) = address.split_once('@')?;
    let is_local = local.split('.').all(|atom| !atom.is_empty() && atom.bytes().all(is_allowed));
    (is_local && is_domain(domain)).then_some((local, domain))
}

/// The host of a URI, without its port; empty if it has none. `None` if Go would not parse the URI.
pub(super) fn uri_host(uri: &str) -> Option<&str> {
    let has_valid_escapes = |text: &str| {
        let is_hex =
            |rest: &str| rest.get(..2).is_some_and(|two| two.bytes().all(|byte| byte.is_ascii_hexdigit()));
        text.split('%').skip(1).all(is_hex)
    };
    let is_made_of = |text: &str, others: &[u8]| {
        text.bytes().all(|byte| byte.is_ascii_alphanumeric() || others.contains(&byte))
    };
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.bytes().any(|byte| byte.is_ascii_control()) || !has_valid_escapes(fragment) {
        return None;
    }
    let uri = uri.split_once('?').map_or(uri, |(before, _)| before);
    let rest = match uri.split_once(':') {
        Some((scheme, rest)) if !scheme.contains('/') => {
            if !scheme.starts_with(|first: char| first.is_ascii_alphabetic()) || !is_made_of(scheme, b"+-.") {
                return None;
            }
            if !rest.starts_with('/') {
                return Some("");
            }
            rest
        }
        _ => uri,
    };
    if !has_valid_escapes(rest) {
        return None;
    }
    let Some(rest) = rest.strip_prefix("//") else { return Some("") };
    let authority = rest.split_once('/').map_or(rest, |(before, _)| before);
    let (user, address) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (host, port) = match address.find(']') {
        Some(end) => address.split_at(end + 1),
        None => address.split_at(address.find(':').unwrap_or(address.len())),
    };
    let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(literal) => literal.parse::<std::net::Ipv6Addr>().is_ok(),
        None => is_made_of(host, b"-._~!$&'()*+,;=<>\""),
    };
    let is_port = port.is_empty()
        || port.strip_prefix(':').is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()));
    (is_host && is_port && is_domain(address) && is_made_of(user, b"-._:~!$&'()*+,;=%@")).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_match_as_in_go() {
        for (pattern, host, want) in [
            ("A.b", "a.B.", true),
            ("*.b", "a.b", true),
            ("*.b", "b", false),
            ("*.b", "x.a.b", false),
            ("*", "a", false),
            ("a*.b", "ax.b", false),
            ("a.*", "a.b", false),
            ("a.b.", "a.b", false),
            ("a.b.", "a.b.", true),
            ("", "", false),
        ] {
            assert_eq!(matches_host(pattern, host), want, "{pattern} {host}");
        }
    }

    #[test]
    fn the_host_of_a_uri_is_found() {
        for (uri, want) in [
            ("spiffe://a.b/ns/x", Some("a.b")),
            ("https://good.b@evil.b:1/?q#f", Some("evil.b")),
            ("https://evil.b#@good.b", Some("evil.b")),
            ("https://[::1]:1", Some("[::1]")),
            ("urn:uuid:1", Some("")),
            ("https://a..b", None),
            ("https://a b", None),
            ("https://a:b", None),
            ("https://a/%zz", None),
            (":a", None),
        ] {
            assert_eq!(uri_host(uri), want, "{uri}");
        }
    }
}
