//! Builds and parses the keys of Kubernetes objects: `PREFIX/RESOURCE/[NAMESPACE/]NAME`.
//!
//! `RESOURCE` is one segment, except for `services/specs`, `services/endpoints` and the `GROUP/PLURAL` of
//! custom resources. A group always has a dot, and a built-in resource never does. Names have no slash, so
//! `RESOURCE/NAMESPACE/` matches no cluster-scoped object.

use bytes::Bytes;

const REGISTRY: &str = "/registry/";
/// The resource path of CustomResourceDefinitions, which are named `PLURAL.GROUP`.
pub(crate) const DEFINITIONS: &str = "apiextensions.k8s.io/customresourcedefinitions";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Layout {
    /// kube-apiserver's key prefix. It begins and ends with a slash.
    pub(crate) root: String,
}

impl Default for Layout {
    fn default() -> Layout {
        Layout::new(REGISTRY)
    }
}

impl Layout {
    /// Normalizes the slashes of `--etcd-prefix`, as kube-apiserver does.
    pub(crate) fn new(etcd_prefix: &str) -> Layout {
        let segments = etcd_prefix.split('/').filter(|segment| !segment.is_empty());
        Layout { root: segments.fold("/".to_owned(), |root, segment| root + segment + "/") }
    }

    /// The layout that `key` has if it is an object's: this one if it covers the key. Otherwise the prefix is
    /// taken to end after `/registry/`, or else after the first segment.
    pub(crate) fn of_key(&self, key: &[u8]) -> Layout {
        let root = std::str::from_utf8(key).ok().filter(|key| !key.starts_with(&self.root)).and_then(|key| {
            let first = key.strip_prefix('/')?.find('/')? + 2;
            Some(&key[..key.find(REGISTRY).map_or(first, |at| at + REGISTRY.len())])
        });
        Layout { root: root.unwrap_or(&self.root).to_owned() }
    }

    pub(crate) fn key(&self, resource: &str, rest: &str) -> Bytes {
        format!("{}{resource}/{rest}", self.root).into()
    }

    /// The resource path in `key`, such as `pods`; `None` if it is not the key of a Kubernetes object.
    pub(crate) fn resource<'a>(&self, key: &'a [u8]) -> Option<&'a str> {
        let path = std::str::from_utf8(key).ok()?.strip_prefix(&self.root)?;
        let (first, rest) = path.split_once('/')?;
        if first != "services" && !first.contains('.') {
            return Some(first);
        }
        Some(&path[..first.len() + 1 + rest.find('/')?])
    }

    /// The namespace that an object is in; `None` if it is cluster-scoped.
    pub(crate) fn namespace<'a>(&self, key: &'a [u8]) -> Option<&'a str> {
        let rest = &key[self.root.len() + self.resource(key)?.len() + 1..];
        Some(std::str::from_utf8(rest).ok()?.split_once('/')?.0)
    }

    pub(crate) fn is_namespace(&self, key: &[u8]) -> bool {
        self.resource(key) == Some("namespaces")
    }

    /// If `key` is that of a CustomResourceDefinition, the prefix of its objects.
    pub(crate) fn defined_prefix(&self, key: &[u8]) -> Option<Bytes> {
        let layout = self.of_key(key);
        let name = std::str::from_utf8(key.strip_prefix(&layout.key(DEFINITIONS, "")[..])?).ok()?;
        let (plural, group) = name.split_once('.')?;
        Some(layout.key(&format!("{group}/{plural}"), ""))
    }

    /// The resource as kubectl names it.
    pub(crate) fn resource_name(&self, key: &[u8]) -> Option<String> {
        Some(match self.resource(key)? {
            "services/specs" => "services".to_owned(),
            "services/endpoints" => "endpoints".to_owned(),
            "controllers" => "replicationcontrollers".to_owned(),
            "ingress" => "ingresses".to_owned(),
            "minions" => "nodes".to_owned(),
            other => other.rsplit('/').collect::<Vec<_>>().join("."),
        })
    }
}
