//! Maps a key to the prefixes that can select its compression dictionary: its Kubernetes resource or its first
//! two path segments, and the directories below that.

/// Maximum length of a dictionary's key prefix, bytes.
pub(super) const PREFIX_BYTES_MAX: usize = 256;

/// The shortest prefix that can select the dictionary for `key`: its first two path segments, with the trailing slash. If
/// the second contains a dot, it is an API group, and the third is included too. Counting restarts at
/// `registry`, since `--etcd-prefix` may put segments before it.
pub(super) fn prefix_of(key: &[u8]) -> &[u8] {
    let (mut end, mut counted, mut prefix_end, mut has_root) = (0, 0, 0, false);
    for segment in key[..key.len().min(PREFIX_BYTES_MAX)].split_inclusive(|byte| *byte == b'/') {
        let Some(name) = segment.strip_suffix(b"/") else { break };
        end += segment.len();
        if name == b"registry" && !has_root {
            (counted, prefix_end, has_root) = (1, end, true);
        } else if counted < 2 {
            counted += usize::from(!name.is_empty() && (counted == 0 || !name.contains(&b'.')));
            prefix_end = end;
        }
    }
    &key[..prefix_end]
}

/// The prefixes of `key` that end with a slash and are longer than `len` bytes, shortest first.
pub(super) fn directories(key: &[u8], len: usize) -> impl DoubleEndedIterator<Item = &[u8]> {
    (len..key.len().min(PREFIX_BYTES_MAX)).filter(|at| key[*at] == b'/').map(|at| &key[..=at])
}

/// Whether `secrets` is a path segment of `key`, other than the last.
pub(super) fn is_secret(key: &[u8]) -> bool {
    key.split_inclusive(|byte| *byte == b'/').any(|segment| segment == b"secrets/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_one_resource_share_a_prefix() {
        for (key, want, why) in [
            ("/registry/pods/default/web-0", "/registry/pods/", "a built-in resource"),
            ("/registry/minions/node-1", "/registry/minions/", "without a namespace"),
            ("/registry/pods/registry/web-0", "/registry/pods/", "a namespace named like the root"),
            ("/registry/acme.io/widgets/default/a", "/registry/acme.io/widgets/", "a custom resource"),
            ("/kubernetes.io/pods/default/a", "/kubernetes.io/pods/", "another etcd prefix"),
            ("/k8s/east/registry/pods/default/a", "/k8s/east/registry/pods/", "a longer etcd prefix"),
            ("jobs/ready/17", "jobs/ready/", "no leading slash"),
            ("jobs/17", "jobs/", "the last segment is the name"),
            ("counter", "", "no slash"),
        ] {
            assert_eq!(prefix_of(key.as_bytes()), want.as_bytes(), "{key}: {why}");
        }
        let long = format!("/a/{}/b", "x".repeat(PREFIX_BYTES_MAX));
        assert_eq!(prefix_of(long.as_bytes()), b"/a/");
    }

    #[test]
    fn secrets_are_recognized_under_any_etcd_prefix() {
        for (key, want) in [
            ("/registry/secrets/default/token", true),
            ("/k8s/east/secrets/default/token", true),
            ("secrets/default/token", true),
            ("/registry/configmaps/default/secrets", false),
            ("/registry/pods/mysecrets/a", false),
        ] {
            assert_eq!(is_secret(key.as_bytes()), want, "{key}");
        }
    }
}
