//! Recognizes the changes to an object that kube-apiserver never makes, or that controllers take to be
//! impossible.
//!
//! Immutable fields need no rule, because they are equal in all versions of one UID. The rules are about
//! fields that move one way, and about those that record something outside the object, such as an allocation.

use bytes::Bytes;
use sorted::VecSet;

use super::field::{Field, Path};
use super::object::{Object, ServiceSpec, is_opaque, spec};

const SPEC: (u32, &str) = (2, "spec");
const STATUS: (u32, &str) = (3, "status");
const NODE: &Path = &[SPEC, (10, "nodeName")];
const PHASE: &Path = &[STATUS, (1, "phase")];
const ALLOCATION: &Path = &[STATUS, (1, "allocation")];

/// Fields that must not revert to an earlier value, each as the object type, the field's path, and its name
/// in messages.
const ONE_WAY: &[(&str, &Path, &str)] = &[
    ("/Pod", NODE, "node"),
    ("/Pod", PHASE, "phase"),
    ("/Pod", &[SPEC], "spec"),
    ("/Pod", &[STATUS, (6, "podIP")], "address"),
    ("/Pod", &[STATUS, (8, "containerStatuses")], "container status"),
    ("/Pod", &[STATUS, (10, "initContainerStatuses")], "container status"),
    ("/PersistentVolumeClaim", &[SPEC, (3, "volumeName")], "volume"),
    ("/PersistentVolumeClaim", &[SPEC], "spec"),
    ("/PersistentVolumeClaim", &[STATUS], "status"),
    ("/PersistentVolume", &[SPEC, (4, "claimRef")], "claim"),
    ("/PersistentVolume", &[SPEC, (1, "capacity")], "capacity"),
    ("/PersistentVolume", &[SPEC, (9, "nodeAffinity")], "node affinity"),
    ("/PersistentVolume", PHASE, "phase"),
    ("/Node", &[SPEC, (1, "podCIDR")], "Pod CIDR"),
    ("/Node", &[SPEC, (3, "providerID")], "provider ID"),
    ("/RangeAllocation", &[(3, "data")], "allocation bitmap"),
    ("batch/Job", &[STATUS], "progress"),
    ("batch/Job", &[SPEC, (6, "template")], "template"),
    ("batch/CronJob", &[STATUS, (4, "lastScheduleTime")], "last schedule time"),
    ("coordination.k8s.io/Lease", &[SPEC], "holder or renewal time"),
    ("certificates.k8s.io/CertificateSigningRequest", &[STATUS], "approval or certificate"),
    (
        "apiextensions.k8s.io/CustomResourceDefinition",
        &[STATUS, (3, "storedVersions")],
        "list of stored versions",
    ),
    ("networking.k8s.io/ServiceCIDR", &[SPEC], "address range"),
    ("resource.k8s.io/ResourceClaim", &[STATUS], "allocation"),
    ("storage.k8s.io/VolumeAttachment", &[STATUS], "attachment status"),
    ("snapshot.storage.k8s.io/VolumeSnapshot", &[STATUS], "status"),
    ("snapshot.storage.k8s.io/VolumeSnapshotContent", &[SPEC, (1, "volumeSnapshotRef")], "snapshot"),
    ("snapshot.storage.k8s.io/VolumeSnapshotContent", &[STATUS], "status"),
];

/// Returns the reason why it is unsafe to replace the `live` value of a Kubernetes object with the `restored`
/// one, if it is. An argument of `None` stands for a missing key.
pub(crate) fn unsafe_change(live: Option<&Bytes>, restored: Option<&Bytes>) -> Option<String> {
    let is_terminating = |value: &Bytes| Object::parse(value).is_some_and(|it| it.is_terminating());
    let Some(live) = live else {
        return is_terminating(restored?).then(|| "it was already being deleted at the restore point".into());
    };
    if is_opaque(live) || restored.is_some_and(|it| is_opaque(it)) {
        return Some("it is encrypted at rest or in CBOR, so the change cannot be checked".into());
    }
    if let Some((live, restored)) = Object::parse(live).zip(restored.and_then(Object::parse))
        && live.uid != restored.uid
    {
        return Some("another object has its name now, with a new UID".into());
    }
    if is_terminating(live) {
        return Some("it is being deleted".into());
    }
    match restored {
        Some(restored) => one_way_field(live, restored).map(|name| format!("its {name} has changed")),
        None => needs_cleanup(live).then(|| "it needs cleanup; delete it with kubectl".into()),
    }
}

/// Whether the value is a Job that has neither completed nor failed.
pub(crate) fn is_unfinished_job(value: &Bytes) -> bool {
    let Some((_, job)) = Field::parse(value).filter(|(kind, _)| kind == "batch/Job") else { return false };
    !job.get(&[STATUS, (1, "conditions")]).items().iter().any(|condition| {
        matches!(&*condition.get(&[(1, "type")]).text(), "Complete" | "Failed")
            && condition.get(&[(2, "status")]).text() == "True"
    })
}

/// Whether the value is a ResourceClaim that has devices.
pub(crate) fn is_allocated_claim(value: &Bytes) -> bool {
    Field::parse(value).is_some_and(|(kind, it)| {
        kind == "resource.k8s.io/ResourceClaim" && it.get(ALLOCATION) != Field::Absent
    })
}

/// The first field that differs between two versions of an object and must not be reverted.
fn one_way_field(live: &Bytes, restored: &Bytes) -> Option<&'static str> {
    let ((kind, now), (_, then)) = Field::parse(live).zip(Field::parse(restored))?;
    let differs = |path: &Path| now.get(path) != then.get(path);
    if let Some((.., name)) = ONE_WAY.iter().find(|(of, path, _)| *of == kind && differs(path)) {
        return Some(name);
    }
    let is_frozen = |flag: u32| {
        let flag = [(flag, "immutable")];
        now.get(&flag).is_true() && [flag, [(2, "data")], [(3, "binaryData")]].iter().any(|it| differs(it))
    };
    let allocations = |value| spec::<ServiceSpec>(value).map(|it| it.allocations().collect::<VecSet<_>>());
    let finalizers = |value| Object::parse(value).map(|it| VecSet::from_iter(it.finalizers));
    match &*kind {
        "/Secret" if is_frozen(5) => Some("immutable data or flag"),
        "/ConfigMap" if is_frozen(4) => Some("immutable data or flag"),
        "/Service" if allocations(live) != allocations(restored) => Some("address or node port"),
        // A controller would miss its cleanup, or repeat it.
        _ => (finalizers(live) != finalizers(restored)).then_some("list of finalizers"),
    }
}

/// Whether kube-apiserver would wait for a controller or a kubelet before it removes the key.
fn needs_cleanup(live: &Bytes) -> bool {
    Object::parse(live).is_some_and(|it| !it.finalizers.is_empty())
        || Field::parse(live).is_some_and(|(kind, it)| match &*kind {
            "/Namespace" | "apiextensions.k8s.io/CustomResourceDefinition" => true,
            "/Pod" => {
                it.get(NODE) != Field::Absent && !matches!(&*it.get(PHASE).text(), "Succeeded" | "Failed")
            }
            _ => false,
        })
}
