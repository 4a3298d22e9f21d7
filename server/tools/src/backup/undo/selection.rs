//! Defines the selection of keys for a restore or a diff (prefixes, exact keys and Kubernetes namespaces),
//! and resolves it to key ranges.

use std::collections::BTreeSet;

use bytes::Bytes;
use engine::KeyRange;
use sorted::DynSort as _;

use super::view::View;
use crate::backup::Result;
use crate::kube::Layout;
use crate::protocol::space::readable;
use crate::scan::{Snapshot as _, key_range, prefix_range, successor};

/// A union of prefixes, exact keys and Kubernetes namespaces, which may overlap. The default is empty.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// Prefixes and exact keys.
    pub(super) explicit: Vec<KeyRange>,
    /// The name of each range of `explicit` in error messages.
    pub(super) labels: Vec<String>,
    pub(super) namespaces: Vec<String>,
    pub(super) layout: Layout,
}

impl Selection {
    /// Adds the keys that begin with `prefix`.
    #[must_use]
    pub fn prefix(mut self, prefix: &[u8]) -> Selection {
        self.explicit.push(prefix_range(prefix));
        self.labels.push(format!("key with the prefix \"{}\"", readable(prefix.escape_ascii())));
        self
    }

    /// Adds one key.
    #[must_use]
    pub(crate) fn key(mut self, key: &[u8]) -> Selection {
        self.explicit.push(key_range(key));
        self.labels.push(format!("key \"{}\"", readable(key.escape_ascii())));
        self
    }

    /// Adds a Namespace and all objects in it, including custom resources.
    #[must_use]
    pub(crate) fn namespace(mut self, name: &str) -> Selection {
        self.namespaces.push(name.to_owned());
        self
    }

    /// Sets kube-apiserver's `--etcd-prefix`. By default namespaces are selected under `/registry`, and a
    /// restore of other keys takes the prefix from the objects that it finds.
    #[must_use]
    pub(crate) fn etcd_prefix(self, prefix: &str) -> Selection {
        Selection { layout: Layout::new(prefix), ..self }
    }

    /// The Kubernetes resource of a key, such as `widgets.example.com`.
    #[must_use]
    pub(crate) fn resource(&self, key: &[u8]) -> Option<String> {
        self.layout.resource_name(key)
    }

    /// This selection, given the `layouts` of its objects. It adopts a single layout unless it has one of its own
    /// choice. Warns of objects in other layouts, since a restore deals with one control plane.
    pub(super) fn for_objects_of(
        &self,
        mut layouts: BTreeSet<Layout>,
        warnings: &mut Vec<String>,
    ) -> Selection {
        let adopts = layouts.len() == 1 && self.layout == Layout::default() && self.namespaces.is_empty();
        let layout = adopts.then(|| layouts.pop_first()).flatten().unwrap_or_else(|| self.layout.clone());
        layouts.remove(&layout);
        if let Some(other) = layouts.first() {
            warnings.push(format!(
                "objects under \"{}\" belong to another control plane than \"{}\", so their controllers are not restarted and \
                 they are checked less; restore each control plane's prefix separately",
                other.root.escape_debug(),
                layout.root.escape_debug()
            ));
        }
        Selection { layout, ..self.clone() }
    }

    pub(super) fn namespace_key(&self, name: &str) -> Bytes {
        self.layout.key("namespaces", name)
    }

    /// A selected range, which the user can be expected to have permission for; `None` if nothing is selected.
    pub(super) fn any_range(&self) -> Option<KeyRange> {
        let namespace = self.namespaces.first().map(|name| key_range(&self.namespace_key(name)));
        namespace.or_else(|| self.explicit.first().cloned())
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        let is_in = |name: &String| {
            self.layout.namespace(key) == Some(name.as_str()) || self.namespace_key(name) == key
        };
        self.explicit.iter().any(|range| range.contains(key)) || self.namespaces.iter().any(is_in)
    }

    /// Returns sorted, disjoint ranges that cover the selected keys in all `views`.
    pub(super) async fn ranges(&self, views: &[&View<'_>]) -> Result<Vec<KeyRange>> {
        let mut ranges = self.explicit.clone();
        for name in &self.namespaces {
            ranges.extend(self.namespace_ranges(name, views).await?);
        }
        Ok(merged(ranges))
    }

    /// Returns sorted, disjoint ranges that cover a Namespace and its objects in all `views`. Costs one read per
    /// view and resource type.
    pub(super) async fn namespace_ranges(&self, name: &str, views: &[&View<'_>]) -> Result<Vec<KeyRange>> {
        let mut ranges = vec![key_range(&self.namespace_key(name))];
        for view in views {
            for (resource, _) in self.resources(view).await? {
                ranges.push(prefix_range(&self.layout.key(&resource, &format!("{name}/"))));
            }
        }
        Ok(merged(ranges))
    }

    /// Each resource that has objects in `view`, with the key of the first. Costs one read per resource.
    pub(super) async fn resources(&self, view: &View<'_>) -> Result<Vec<(String, Bytes)>> {
        let (mut rest, mut found) = (prefix_range(self.layout.root.as_bytes()), Vec::new());
        while let Some(pair) = view.first(&rest).await? {
            let Some(resource) = self.layout.resource(&pair.key) else {
                rest.start = successor(&pair.key);
                continue;
            };
            rest.start =
                prefix_range(&self.layout.key(resource, "")).end.expect("the prefix ends with a slash");
            found.push((resource.to_owned(), Bytes::copy_from_slice(&pair.key)));
        }
        Ok(found)
    }
}

/// Sorts `ranges`, and joins those that overlap.
pub(super) fn merged(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.dyn_sort_by(|a, b| a.start.cmp(&b.start));
    ranges.dedup_by(|next, kept| {
        let overlaps = kept.contains(&next.start);
        if overlaps {
            kept.end = kept.end.take().zip(next.end.take()).map(|(a, b)| a.max(b));
        }
        overlaps
    });
    ranges
}
