//! Parses the YAML configuration file into an untyped tree, as etcd's YAML library does.
//!
//! The file must be UTF-8, or UTF-16 with a byte order mark. Only the first document counts. Keys may repeat
//! and `<<` merges mappings; the last value of a key wins. Tags are ignored. The module `file` interprets the
//! keys.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use sorted::DynSort as _;

pub(super) use ::yaml::Node;

use super::notice::Notice;
use crate::errors::ConfigError;

/// Largest configuration file, MiB; etcd's sample has 5 KB.
const FILE_MIB_MAX: u64 = 1;

/// Reads the file as text.
///
/// # Errors
/// If it cannot be read, is too large, or is neither UTF-8 nor UTF-16.
#[expect(clippy::disallowed_methods, reason = "the configuration is no part of the store")]
pub(super) fn read(path: &Path) -> io::Result<String> {
    yaml::read_text(std::fs::File::open(path)?, FILE_MIB_MAX)
}

/// Parses the first document of `text`.
///
/// # Errors
/// [`ConfigError::Invalid`] with the line of the syntax error.
pub(super) fn parse(text: &str, notices: &mut Vec<Notice>) -> Result<Node, ConfigError> {
    let mut documents = ::yaml::documents(text);
    let first = documents.next().transpose().map_err(|error| ConfigError::Invalid {
        message: format!("the configuration file is neither YAML nor JSON: {error}"),
        hint: ::yaml::pasted_text_hint(text),
    })?;
    if documents.next().is_some_and(|second| !matches!(second, Ok(Node::Null))) {
        let text = "the configuration file has several YAML documents; all but the first are ignored";
        notices.push(Notice::Warning(text.to_owned()));
    }
    Ok(first.unwrap_or(Node::Null))
}

/// Applies YAML's `<<` merges to a mapping's entries, and keeps one value per key. Appends duplicate keys to
/// `repeated`.
pub(super) fn resolve(entries: &[(String, Node)], repeated: &mut Vec<String>) -> Vec<(String, Node)> {
    let mut resolved = BTreeMap::new();
    merge(entries, None, &mut resolved, repeated);
    let mut resolved: Vec<_> = resolved.into_iter().collect();
    resolved.dyn_sort_by_key(|(_, (position, _))| *position);
    resolved.into_iter().map(|(key, (_, value))| (key.clone(), value.clone())).collect()
}

/// Adds `entries` to `resolved`, each with its position in the mapping. Entries from a YAML merge get
/// `merged_at`, the position of the outermost `<<`.
fn merge<'a>(
    entries: &'a [(String, Node)],
    merged_at: Option<usize>,
    resolved: &mut BTreeMap<&'a String, (usize, &'a Node)>,
    repeated: &mut Vec<String>,
) {
    let mut written = BTreeSet::new();
    for (position, (key, value)) in entries.iter().enumerate() {
        let position = merged_at.unwrap_or(position);
        let sources = match value {
            Node::Mapping(_) if key == "<<" => std::slice::from_ref(value),
            Node::List(sources) if key == "<<" => sources,
            _ => {
                if !written.insert(key) {
                    repeated.push(key.clone());
                }
                resolved.insert(key, (position, value));
                continue;
            }
        };
        // Of several merged mappings the first wins.
        for source in sources.iter().rev() {
            if let Node::Mapping(merged) = source {
                merge(merged, Some(position), resolved, repeated);
            }
        }
    }
}
