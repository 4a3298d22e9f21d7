//! Parses the resource and namespace from a key that kube-apiserver wrote, and recognizes its heartbeats and
//! events. Below its `--etcd-prefix`, keys have these forms:
//!
//! ```text
//! RESOURCE/[NAMESPACE/]NAME              built in; the key does not name the API group
//! GROUP/RESOURCE/[NAMESPACE/]NAME        custom resources; a group has a dot
//! services/{specs,endpoints}/NAMESPACE/NAME
//! ```

/// Maximum length of a DNS name. A longer segment cannot be a group, resource or namespace.
const SEGMENT_BYTES_MAX: usize = 253;
const CORE: &str = "core";

/// A kind of Kubernetes object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resource<'a> {
    /// The path of its keys, without leading or trailing slashes: `pods`, `minions`, `example.com/widgets`.
    pub path: &'a [u8],
}

impl<'a> Resource<'a> {
    /// The resource's name as in kubectl: `pods`, `nodes`, `deployments.apps`.
    #[must_use]
    pub fn name(self) -> Vec<u8> {
        let plural: &[u8] = match self.path {
            b"minions" => b"nodes",
            b"controllers" => b"replicationcontrollers",
            b"ingress" => b"ingresses",
            b"services/specs" => b"services",
            b"services/endpoints" => b"endpoints",
            path => segment(path).map_or(path, |(_, plural)| plural),
        };
        match self.api_group() {
            group if group == CORE.as_bytes() => plural.to_vec(),
            group => [plural, b".", group].concat(),
        }
    }

    /// The resource's API group; `core` for a built-in resource that is not known to be in another.
    #[must_use]
    pub fn api_group(self) -> &'a [u8] {
        if let Some((group, _)) = segment(self.path).filter(|(group, _)| group.contains(&b'.')) {
            return group;
        }
        let group = match self.path {
            b"controllerrevisions" | b"daemonsets" | b"deployments" | b"replicasets" | b"statefulsets" => {
                "apps"
            }
            b"mutatingadmissionpolicies"
            | b"mutatingadmissionpolicybindings"
            | b"mutatingwebhookconfigurations"
            | b"validatingadmissionpolicies"
            | b"validatingadmissionpolicybindings"
            | b"validatingwebhookconfigurations" => "admissionregistration.k8s.io",
            b"horizontalpodautoscalers" => "autoscaling",
            b"cronjobs" | b"jobs" => "batch",
            b"certificatesigningrequests" | b"clustertrustbundles" | b"podcertificaterequests" => {
                "certificates.k8s.io"
            }
            b"leasecandidates" | b"leases" => "coordination.k8s.io",
            b"endpointslices" => "discovery.k8s.io",
            b"flowschemas" | b"prioritylevelconfigurations" => "flowcontrol.apiserver.k8s.io",
            b"ingress" | b"ingressclasses" | b"ipaddresses" | b"networkpolicies" | b"servicecidrs" => {
                "networking.k8s.io"
            }
            b"runtimeclasses" => "node.k8s.io",
            b"poddisruptionbudgets" => "policy",
            b"clusterrolebindings" | b"clusterroles" | b"rolebindings" | b"roles" => {
                "rbac.authorization.k8s.io"
            }
            b"deviceclasses" | b"resourceclaims" | b"resourceclaimtemplates" | b"resourceslices" => {
                "resource.k8s.io"
            }
            b"priorityclasses" => "scheduling.k8s.io",
            b"csidrivers"
            | b"csinodes"
            | b"csistoragecapacities"
            | b"storageclasses"
            | b"volumeattachments"
            | b"volumeattributesclasses" => "storage.k8s.io",
            _ => CORE,
        };
        group.as_bytes()
    }
}

/// The resource and namespace of a key, which is given without Kubernetes' prefix.
pub fn resource_of_key(key: &[u8]) -> Option<(Resource<'_>, Option<&[u8]>)> {
    let (first, mut rest) = segment(key)?;
    if first.contains(&b'.') {
        rest = segment(rest)?.1;
    } else if first == b"services"
        && let Some((b"specs" | b"endpoints", after)) = segment(rest)
    {
        rest = after;
    }
    let path = &key[..key.len() - rest.len() - 1];
    Some((Resource { path }, segment(rest).map(|(namespace, _)| namespace)))
}

/// The path of a key below its first segment, which may be an API server's `--etcd-prefix`.
fn below_root(key: &[u8]) -> Option<&[u8]> {
    Some(segment(key.strip_prefix(b"/")?)?.1)
}

/// The up to two segments that follow `resource` in `path`. Missing ones are empty. Every request's key passes
/// through here, so the resource is compared before the rest is split.
fn below_resource<'a>(path: &'a [u8], resource: &[u8]) -> Option<[&'a [u8]; 2]> {
    let mut segments = path.strip_prefix(resource)?.split(|byte| *byte == b'/');
    let [[], first, second] = [(); 3].map(|()| segments.next().unwrap_or_default()) else { return None };
    segments.next().is_none().then_some([first, second])
}

/// Whether `key` has the form of a node's heartbeat, a control plane's leader election, or an API server's
/// endpoint. Leases in the namespaces of applications do not count: any program may have `/app/leases/a/b`.
pub(super) fn is_heartbeat(key: &[u8]) -> bool {
    let Some(path) = below_root(key) else { return false };
    if let Some([namespace, [_, ..]]) = below_resource(path, b"leases") {
        return matches!(namespace, b"kube-node-lease" | b"kube-system")
            || namespace.starts_with(b"openshift-");
    }
    matches!(below_resource(path, b"masterleases"), Some([[_, ..], []]))
}

/// Whether `key` is the one that an API server reads to check the store.
pub(super) fn is_health_check(key: &[u8]) -> bool {
    matches!(below_root(key).and_then(|path| below_resource(path, b"health")), Some([[], []]))
}

/// Whether `key` has the form of an Event's, whose name ends with a dot and the time in 16 hexadecimal digits.
pub(super) fn is_event(key: &[u8]) -> bool {
    let Some([[_, ..], name]) = below_root(key).and_then(|path| below_resource(path, b"events")) else {
        return false;
    };
    matches!(name.last_chunk::<17>(), Some([b'.', time @ ..]) if time.iter().all(u8::is_ascii_hexdigit))
}

/// Splits a path at its first slash.
fn segment(path: &[u8]) -> Option<(&[u8], &[u8])> {
    let slash =
        path.iter().take(SEGMENT_BYTES_MAX + 1).position(|byte| *byte == b'/').filter(|at| *at > 0)?;
    Some((&path[..slash], &path[slash + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_names_resource_group_and_namespace() {
        let long = format!("pods/{}/a", "n".repeat(254));
        for (key, want) in [
            ("pods/default/web", Some("pods core default")),
            ("minions/node-1.example.com", Some("nodes core -")),
            ("deployments/ops/web", Some("deployments.apps apps ops")),
            ("services/specs/ops/web", Some("services core ops")),
            ("services/endpoints/ops/web", Some("endpoints core ops")),
            ("example.com/widgets/ops/w", Some("widgets.example.com example.com ops")),
            ("example.com/gadgets/g", Some("gadgets.example.com example.com -")),
            (&long, Some("pods core -")),
            ("example.com/widgets", None),
            ("health", None),
            ("/pods/a", None),
        ] {
            let got = resource_of_key(key.as_bytes()).map(|(resource, namespace)| {
                [&resource.name()[..], resource.api_group(), namespace.unwrap_or(b"-")].join(&b' ')
            });
            assert_eq!(got.as_deref(), want.map(str::as_bytes), "{key}");
        }
    }
}
