//! Queries the store for space usage and key histories, and converts the results to protobuf or JSON. The
//! service `keelsonpb.Space`, the subcommands and the status page share it.

use std::fmt::Write as _;

use raft::Store;
use raft::space::{ROWS_DEFAULT, Resource, Size, Table, UsageQuery};
use serde_json::{Value, json};

use crate::protocol::pb::etcdserverpb::ResponseHeader;
use crate::protocol::pb::keelsonpb as pb;

/// Measures the space that this member's keys use. Only the revision is set in the response header.
///
/// # Errors
/// As [`Store::space_usage`].
pub async fn usage(store: &Store, request: &pb::SpaceUsageRequest) -> raft::Result<pb::SpaceUsageResponse> {
    let mut query = UsageQuery::default();
    (query.prefix, query.limit) = (request.prefix.clone(), limit(request.limit));
    if request.exact {
        query.sample_versions = u64::MAX;
    }
    if !request.kubernetes_prefix.is_empty() {
        let root = &request.kubernetes_prefix;
        query.kubernetes_prefix = [root.strip_suffix(b"/").unwrap_or(root), b"/"].concat().into();
    }
    let usage = store.space_usage(&query).await?;
    let large = |large: raft::space::LargeKey| pb::LargeKey {
        key: large.key,
        bytes: large.bytes,
        version: large.version,
    };
    Ok(pb::SpaceUsageResponse {
        header: Some(ResponseHeader { revision: usage.revision, ..ResponseHeader::default() }),
        compact_revision: usage.compacted,
        total: Some(row(query.prefix.to_vec(), &usage.total)),
        prefixes: Some(table(&usage.prefixes, <[u8]>::to_vec)),
        resources: Some(table(&usage.resources, |path| Resource { path }.name())),
        api_groups: Some(table(&usage.api_groups, <[u8]>::to_vec)),
        namespaces: Some(table(&usage.namespaces, <[u8]>::to_vec)),
        largest_keys: usage.largest_keys.into_iter().map(large).collect(),
        unread_value_bytes_max: usage.unread_value_bytes_max.unwrap_or(0),
        sampled: usage.unread_value_bytes_max.is_some(),
    })
}

/// Lists the versions of a key. Only the revision is set in the response header.
///
/// # Errors
/// As [`Store::key_history`].
pub async fn history(store: &Store, request: &pb::KeyHistoryRequest) -> raft::Result<pb::KeyHistoryResponse> {
    let history = store.key_history(&request.key, request.revision, limit(request.limit)).await?;
    let version = |version: &raft::space::KeyVersion| pb::KeyVersion {
        revision: version.revision,
        time_ms: version.time_ms.unwrap_or(0),
        deleted: version.value_bytes.is_none(),
        value_bytes: version.value_bytes.unwrap_or(0),
        version: version.version,
        lease: version.lease,
    };
    Ok(pb::KeyHistoryResponse {
        header: Some(ResponseHeader { revision: history.revision, ..ResponseHeader::default() }),
        compact_revision: history.compacted,
        versions: history.versions.iter().map(version).collect(),
        more: history.has_more,
    })
}

/// The output of `keelson du --json`. Names are [`printable`], but not escaped for HTML.
#[must_use]
pub fn usage_json(response: &pb::SpaceUsageResponse) -> Value {
    let row = |row: &pb::SpaceUsageRow| {
        json!({
            "name": printable(&row.name),
            "keys": row.keys,
            "live_bytes": row.live_bytes,
            "history_bytes": row.history_bytes,
            "keys_error": row.keys_error,
            "bytes_error": row.bytes_error,
        })
    };
    let table = |table: &Option<pb::SpaceUsageTable>| {
        let rows: Vec<Value> = table.iter().flat_map(|table| &table.rows).map(row).collect();
        json!({"rows": rows, "more": table.as_ref().is_some_and(|table| table.more)})
    };
    let large = |large: &pb::LargeKey| json!({"key": printable(&large.key), "bytes": large.bytes, "version": large.version});
    json!({
        "revision": response.header.as_ref().map_or(0, |header| header.revision),
        "compact_revision": response.compact_revision,
        "sampled": response.sampled,
        "unread_value_bytes_max": response.unread_value_bytes_max,
        "total": response.total.as_ref().map(row),
        "prefixes": table(&response.prefixes),
        "resources": table(&response.resources),
        "api_groups": table(&response.api_groups),
        "namespaces": table(&response.namespaces),
        "largest_keys": response.largest_keys.iter().map(large).collect::<Vec<_>>(),
    })
}

/// A key as printable ASCII: a backslash is doubled, and all other bytes are `\xNN`.
#[must_use]
pub fn printable(key: &[u8]) -> String {
    let mut text = String::with_capacity(key.len());
    for &byte in key {
        match byte {
            b'\\' => text.push_str("\\\\"),
            b' '..=b'~' => text.push(byte.into()),
            // Writing to a String cannot fail.
            _ => _ = write!(text, "\\x{byte:02x}"),
        }
    }
    text
}

/// Prepares the output of [`printable`] or of `escape_ascii` for people: escapes of visible UTF-8 characters
/// become those characters. All other escapes stay, so [`unescape`] still returns the key.
#[must_use]
pub fn readable(escaped: impl std::fmt::Display) -> String {
    let escaped = escaped.to_string();
    let (mut text, mut rest) = (String::with_capacity(escaped.len()), escaped.as_str());
    while let Some(at) = rest.find('\\') {
        text.push_str(&rest[..at]);
        rest = &rest[at..];
        if let Some(letter) = escaped_letter(rest).filter(|letter| is_visible(*letter)) {
            text.push(letter);
            rest = &rest[ESCAPE_BYTES * letter.len_utf8()..];
        } else {
            let (kept, after) = rest.split_at(if rest.starts_with(r"\\") { 2 } else { 1 });
            text.push_str(kept);
            rest = after;
        }
    }
    text + rest
}

/// Decodes the output of [`printable`] or of `escape_ascii`; `None` if `text` has an invalid escape sequence.
#[must_use]
pub fn unescape(mut text: &[u8]) -> Option<Vec<u8>> {
    let digit = |digit: &u8| char::from(*digit).to_digit(16).map(|digit| digit as u8);
    let mut key = Vec::with_capacity(text.len());
    loop {
        let (byte, rest) = match text {
            [] => return Some(key),
            [b'\\', byte @ (b'\\' | b'"' | b'\''), rest @ ..] => (*byte, rest),
            [b'\\', b'n', rest @ ..] => (b'\n', rest),
            [b'\\', b'r', rest @ ..] => (b'\r', rest),
            [b'\\', b't', rest @ ..] => (b'\t', rest),
            [b'\\', b'x', high, low, rest @ ..] => (digit(high)? * 16 + digit(low)?, rest),
            [b'\\', ..] => return None,
            [byte, rest @ ..] => (*byte, rest),
        };
        key.push(byte);
        text = rest;
    }
}

/// The length of `\xNN`.
const ESCAPE_BYTES: usize = 4;

/// The multi-byte character with whose escaped bytes `text` starts.
fn escaped_letter(text: &str) -> Option<char> {
    (2..=4).find_map(|bytes| {
        let decoded = unescape(text.as_bytes().get(..ESCAPE_BYTES * bytes)?)?;
        str::from_utf8(&decoded).ok()?.parse().ok()
    })
}

/// False for control, format and direction characters, spaces, fillers and variation selectors.
fn is_visible(letter: char) -> bool {
    let is_filler =
        matches!(u32::from(letter), 0x34f | 0x115f | 0x1160 | 0x17b4 | 0x17b5 | 0x2800 | 0x3164 | 0xffa0);
    let is_selector = matches!(u32::from(letter), 0x180b..=0x180f | 0xfe00..=0xfe0f | 0xe0100..=0xe01ef);
    // `escape_debug` keeps a combining mark only after another character.
    !is_filler && !is_selector && format!("a{letter}").escape_debug().count() == 2
}

fn limit(requested: u32) -> usize {
    if requested == 0 { ROWS_DEFAULT } else { requested as usize }
}

fn table(table: &Table, name_of: fn(&[u8]) -> Vec<u8>) -> pb::SpaceUsageTable {
    let rows = table.rows.iter().map(|(name, size)| row(name_of(name), size));
    pb::SpaceUsageTable { rows: rows.collect(), more: table.unlisted.is_some() }
}

fn row(name: Vec<u8>, size: &Size) -> pb::SpaceUsageRow {
    let Size { keys, live_bytes, history_bytes, keys_error, bytes_error, .. } = *size;
    pb::SpaceUsageRow { name: name.into(), keys, live_bytes, history_bytes, keys_error, bytes_error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_visible_characters_are_readable() {
        for (key, want, why) in [
            ("/größe/設定/🔑".as_bytes(), "/größe/設定/🔑", "two, three and four bytes"),
            ("o\u{308}".as_bytes(), "o\u{308}", "a combining mark"),
            ("\x1bö\u{9b}".as_bytes(), r"\x1bö\xc2\x9b", "control characters"),
            ("\u{202e}\u{a0}\u{3164}".as_bytes(), r"\xe2\x80\xae\xc2\xa0\xe3\x85\xa4", "invisible ones"),
            (b"\xff\xc3\xb6\xe8\xa8", r"\xffö\xe8\xa8", "invalid and truncated UTF-8"),
            (b"\\xc3\xb6\\\xc3\xb6", r"\\xc3\xb6\\ö", "backslashes in the key"),
        ] {
            assert_eq!(readable(printable(key)), want, "{why}");
            assert_eq!(unescape(want.as_bytes()).as_deref(), Some(key), "{why}");
        }
    }

    #[test]
    fn a_printed_key_can_be_given_back() {
        let key: Vec<u8> = (0..=255).chain(*br"\x41\\").collect();
        let printed = printable(&key);
        assert!(printed.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{printed}");
        assert_eq!(
            unescape(key.escape_ascii().to_string().as_bytes()),
            Some(key.clone()),
            "as `diff` prints it"
        );
        assert_eq!(unescape(printed.as_bytes()), Some(key));
        for bad in [r"\", r"\q", r"\x4", r"\x+4", r"\xgg"] {
            assert_eq!(unescape(bad.as_bytes()), None, "{bad}");
        }
    }
}
