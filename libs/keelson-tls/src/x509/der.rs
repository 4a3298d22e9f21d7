//! Strict DER checks and a DER writer. x509-parser tolerates encodings that Go rejects, and cannot write.

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const NULL: u8 = 0x05;
pub(super) const OID: u8 = 0x06;
pub(super) const UTC_TIME: u8 = 0x17;
pub(super) const GENERALIZED_TIME: u8 = 0x18;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;

// The forms of a `GeneralName` that Go reads.
pub(super) const EMAIL: u8 = 0x81;
pub(super) const DNS: u8 = 0x82;
pub(super) const URI: u8 = 0x86;
pub(super) const IP: u8 = 0x87;

/// Maximum nesting depth of DER elements. Certificates have about ten levels.
const DEPTH_MAX: usize = 32;

/// The tag and content of each element in `bytes`. `None` if a length is wrong, or not in its shortest form.
pub(super) fn elements(mut bytes: &[u8]) -> Option<Vec<(u8, &[u8])>> {
    let mut found = Vec::new();
    while let [tag, first, rest @ ..] = bytes {
        let (length, rest) = match (*first, rest) {
            (short @ 0..=0x7f, rest) => (usize::from(short), rest),
            (0x81, [a @ 0x80..=0xff, rest @ ..]) => (usize::from(*a), rest),
            (0x82, [a @ 1..=0xff, b, rest @ ..]) => (usize::from(u16::from_be_bytes([*a, *b])), rest),
            (0x83, [a @ 1..=0xff, b, c, rest @ ..]) => {
                (u32::from_be_bytes([0, *a, *b, *c]).try_into().ok()?, rest)
            }
            _ => return None,
        };
        if tag & 0x1f == 0x1f {
            return None;
        }
        let (content, rest) = rest.split_at_checked(length)?;
        found.push((*tag, content));
        bytes = rest;
    }
    bytes.is_empty().then_some(found)
}

/// Parses `bytes` as exactly one SEQUENCE, and returns its elements.
pub(super) fn sequence(bytes: &[u8]) -> Option<Vec<(u8, &[u8])>> {
    match elements(bytes)?[..] {
        [(SEQUENCE, content)] => elements(content),
        _ => None,
    }
}

/// Whether `bytes` is valid DER at every level. Context-specific primitives are valid only if
/// `has_implicit_tags`.
pub(super) fn is_valid(bytes: &[u8], has_implicit_tags: bool) -> bool {
    fn walk(bytes: &[u8], has_implicit_tags: bool, depth: usize) -> bool {
        let Some(found) = elements(bytes).filter(|_| depth < DEPTH_MAX) else { return false };
        found.into_iter().all(|(tag, content)| match tag {
            SEQUENCE | SET | 0xa0..=0xa8 => walk(content, has_implicit_tags, depth + 1),
            0x80..=0x88 => has_implicit_tags,
            _ => is_valid_primitive(tag, content),
        })
    }
    walk(bytes, has_implicit_tags, 0)
}

pub(super) fn is_valid_primitive(tag: u8, content: &[u8]) -> bool {
    let is_time = |digits: usize| matches!(content, [all @ .., b'Z'] if all.len() == digits && all.iter().all(u8::is_ascii_digit));
    match (tag, content) {
        (BOOLEAN, _) => matches!(content, [0 | 0xff]),
        (INTEGER, _) => !matches!(content, [] | [0, 0..=0x7f, ..] | [0xff, 0x80..=0xff, ..]),
        (BIT_STRING, [unused @ 0..=7, .., last]) => last & ((1 << unused) - 1) == 0,
        (BIT_STRING, _) => content == [0],
        (NULL, _) => content.is_empty(),
        (OID, [.., 0..=0x7f]) => content.split_inclusive(|byte| *byte < 0x80).all(|arc| arc[0] != 0x80),
        (OID, _) => false,
        (UTC_TIME, _) => is_time(12),
        (GENERALIZED_TIME, _) => is_time(14),
        _ => matches!(tag, 0x01..=0x0f | 0x12..=0x1e),
    }
}

/// Whether each arc of the object identifier fits in 31 bits, as Go requires.
pub(super) fn has_small_arcs(oid: &[u8]) -> bool {
    oid.split_inclusive(|byte| *byte < 0x80).all(|arc| arc.len() < 5 || arc.len() == 5 && arc[0] < 0x88)
}

/// Encodes one DER element whose content is the concatenation of `parts`.
pub(super) fn write(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut bytes = vec![tag];
    match u8::try_from(length) {
        Ok(short @ 0..=0x7f) => bytes.push(short),
        _ => {
            let digits: Vec<u8> = length.to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
            bytes.push(0x80 | u8::try_from(digits.len()).expect("a length has at most eight bytes"));
            bytes.extend(digits);
        }
    }
    bytes.extend(parts.iter().copied().flatten());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_der_is_valid() {
        for (bytes, want, why) in [
            (&[0x30, 3, 1, 1, 0xff][..], true, "a sequence of a boolean"),
            (&[0x30, 3, 1, 1, 1], false, "true is 0xff"),
            (&[0x30, 0x81, 3, 1, 1, 0xff], false, "a length that is not the shortest"),
            (&[0x30, 0x80, 0, 0], false, "an indefinite length"),
            (&[0x30, 4, 1, 1, 0xff], false, "truncated"),
            (&[0x30, 0, 0], false, "a trailing byte"),
            (&[2, 2, 0, 1], false, "a padded integer"),
            (&[3, 2, 1, 1], false, "an unused bit is set"),
            (&[6, 2, 0x80, 1], false, "a padded arc"),
            (&[0x82, 1, 1], false, "an implicit tag"),
            (&[0x42, 1, 1], false, "the application class"),
            (&[0x24, 0], false, "a constructed string"),
        ] {
            assert_eq!(is_valid(bytes, false), want, "{why}");
        }
        let deep = (0..DEPTH_MAX).fold(Vec::new(), |inner, _| write(SEQUENCE, &[&inner]));
        assert!(!is_valid(&deep, false));
    }

    #[test]
    fn written_elements_can_be_read() {
        for length in [0, 127, 128, 255, 256, 65_535, 65_536] {
            let content = vec![7; length];
            assert_eq!(elements(&write(OCTET_STRING, &[&content])), Some(vec![(OCTET_STRING, &content[..])]));
        }
    }
}
