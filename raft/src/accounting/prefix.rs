//! Maps a key to the prefix that groups it in activity reports, and to its Kubernetes resource.

use crate::types::activity::Query;
use crate::types::{Resource, resource_of_key};

/// The default of kube-apiserver's `--etcd-prefix`.
const REGISTRY: &[u8] = b"/registry/";

/// The prefix under which an activity report lists `key`. The result never includes the key's last path
/// segment. `key` must start with the query's prefix.
pub(super) fn row_of<'a>(key: &'a [u8], query: &Query) -> &'a [u8] {
    let after = query.prefix.len();
    match query.depth {
        0 if after > 0 => directories(key, after, 1),
        0 => resource_prefix(key).unwrap_or_else(|| directories(key, 0, 2)),
        depth => directories(key, after, depth as usize),
    }
}

/// The Kubernetes resource that `key` belongs to, as kubectl names it, such as `pods` or
/// `widgets.example.com`.
pub(super) fn resource_of(key: &[u8]) -> Option<String> {
    let name = String::from_utf8(resource(key)?.name()).ok()?;
    let is_name =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'.' | b'-');
    name.bytes().all(is_name).then_some(name)
}

/// The resource prefix of a Kubernetes key: `/registry/RESOURCE/` or `/registry/GROUP/RESOURCE/`.
fn resource_prefix(key: &[u8]) -> Option<&[u8]> {
    Some(&key[..=REGISTRY.len() + resource(key)?.path.len()])
}

fn resource(key: &[u8]) -> Option<Resource<'_>> {
    resource_of_key(key.strip_prefix(REGISTRY)?).map(|(resource, _)| resource)
}

/// The first `after` bytes of `key`, and up to `count` segments that end with a slash. A slash right after
/// those bytes does not end a segment.
fn directories(key: &[u8], after: usize, count: usize) -> &[u8] {
    let slashes = (after + 1..key.len()).filter(|at| key[*at] == b'/');
    let without = after + usize::from(key.get(after) == Some(&b'/'));
    &key[..slashes.take(count).last().map_or(without, |at| at + 1)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_grouped_by_directory() {
        for (key, prefix, depth, want, why) in [
            ("/registry/pods/ns/a", "", 0, "/registry/pods/", "a resource"),
            ("/registry/example.com/widgets/ns/a", "", 0, "/registry/example.com/widgets/", "a custom one"),
            ("/registry/pods/ns/a", "/registry/pods/", 0, "/registry/pods/ns/", "one level below a prefix"),
            ("/registry/pods/ns/a", "/registry/pods", 0, "/registry/pods/ns/", "the same without the slash"),
            ("/registry/pods/ns/a", "", 1, "/registry/", "a given depth"),
            ("a/b/c/d", "", 0, "a/b/", "two segments elsewhere"),
            ("/a/b", "", 9, "/a/", "never the last segment"),
            ("/a", "", 0, "/", "only a leading slash"),
            ("a", "", 0, "", "no slash"),
            ("ab", "ab", 0, "ab", "the prefix itself"),
        ] {
            let query = Query { prefix: prefix.into(), depth, ..Query::default() };
            assert_eq!(row_of(key.as_bytes(), &query), want.as_bytes(), "{why}");
        }
    }

    #[test]
    fn resources_have_kubectls_names() {
        for (key, want) in [
            (&b"/registry/pods/ns/a"[..], Some("pods")),
            (b"/registry/minions/a", Some("nodes")),
            (b"/registry/services/specs/ns/a", Some("services")),
            (b"/registry/example.com/widgets/a", Some("widgets.example.com")),
            (b"/registry/health", None),
            (b"/registry//a", None),
            (b"/registry/<b>\xff/a", None),
            (b"/other/pods/a", None),
        ] {
            assert_eq!(resource_of(key).as_deref(), want, "{}", key.escape_ascii());
        }
    }
}
