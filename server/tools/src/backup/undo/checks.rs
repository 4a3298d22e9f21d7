//! Checks a key restore against the Kubernetes objects in the cluster. It rejects a namespace that is
//! terminating, has been recreated, or was not intact at the restore point. It also reports losses that
//! restoring the selected keys cannot undo.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use bytes::Bytes;

use super::changes::{Step, Values};
use super::deletions::is_terminating;
use super::outside::deleted_outside;
use super::past::Past;
use super::selection::Selection;
use super::view::{View, is_denied};
use crate::backup::{BackupError, Result};
use crate::kube::{
    ClaimSpec, DEFINITIONS, Layout, Object, ServiceSpec, VolumeSpec, is_allocated_claim, is_unfinished_job,
    spec,
};
use crate::protocol::pb::mvccpb::KeyValue;
use crate::protocol::space::readable;
use crate::scan::{Scan, Snapshot as _, key_range, prefix_range};

/// Rejects a namespace that is terminating in the cluster.
pub(super) async fn reject_terminating(selection: &Selection, now: &View<'_>) -> Result<()> {
    for name in &selection.namespaces {
        if now.first(&key_range(&selection.namespace_key(name))).await?.as_ref().is_some_and(is_terminating) {
            return Err(BackupError::NotThere(format!(
                "namespace {name} is terminating, and Kubernetes would delete the restored objects; run `keelson backup` now to keep \
                 its history, and retry once the namespace is gone"
            )));
        }
    }
    Ok(())
}

/// Rejects a namespace that was not intact at the restore point, or has been replaced since.
pub(super) async fn check_namespaces(selection: &Selection, past: &Past<'_>, now: &View<'_>) -> Result<()> {
    let uid = |pair: &KeyValue| Object::parse(&pair.value).map(|it| it.uid);
    let remedy = "delete the new one and restore with";
    for name in &selection.namespaces {
        let key = key_range(&selection.namespace_key(name));
        let Some(then) = past.view_of(&key.start) else { continue };
        let revision = then.revision();
        let reason = match (then.first(&key).await?, now.first(&key).await?) {
            (None, _) => {
                format!("did not exist at revision {revision}; check the name, --etcd-prefix and --at")
            }
            (Some(old), _) if is_terminating(&old) => {
                format!(
                    "was already terminating at revision {revision}; use --before-delete, or an earlier --at"
                )
            }
            (Some(old), Some(new)) => match uid(&old).zip(uid(&new)) {
                Some((old, new)) if old != new => format!(
                    "was created again and has a new UID ({new:?}, not {old:?}); {remedy} --at {revision}, or select objects with --prefix"
                ),
                None if old.value != new.value => format!(
                    "has changed and is encrypted at rest, so it may be terminating or have a new UID; {remedy} --at {revision}, or \
                     select objects with --prefix"
                ),
                _ => continue,
            },
            (Some(_), None) => continue,
        };
        return Err(BackupError::NotThere(format!("namespace {name} {reason}")));
    }
    Ok(())
}

/// The inputs for finding data that a restore cannot bring back, which is reported in warnings.
pub(super) struct Losses<'a> {
    pub(super) selection: &'a Selection,
    pub(super) layout: &'a Layout,
    /// The keys at the restore point. If `None`, deleted cluster-scoped objects are not searched for.
    pub(super) then: Option<&'a Past<'a>>,
    pub(super) now: &'a View<'a>,
    /// The UIDs of all selected objects at the restore point.
    pub(super) uids: &'a HashSet<String>,
    /// The planned changes, in key order.
    pub(super) steps: &'a [Step],
}

impl Losses<'_> {
    /// Returns a warning line for each thing that cannot be restored.
    pub(super) async fn find(&self, values: &mut Values) -> Result<Vec<String>> {
        let mut found = BTreeSet::new();
        match self.collect(values, &mut found).await {
            Err(error) if is_denied(&error) => {
                found.insert("this user may not read the keys that show lost volumes, service addresses and definitions".to_owned());
            }
            other => other?,
        }
        // Names in values are arbitrary text.
        Ok(found.iter().map(|line| readable(line.as_bytes().escape_ascii())).collect())
    }

    async fn collect(&self, values: &mut Values, found: &mut BTreeSet<String>) -> Result<()> {
        let (mut allocations, mut custom) = (BTreeMap::new(), BTreeSet::new());
        let mut namespaces = BTreeSet::new();
        for step in self.steps.iter().filter(|step| step.object.is_some() || step.is_opaque) {
            let (key, name) = (step.change.key(), String::from_utf8_lossy(step.change.key()));
            let owners = step.object.iter().flat_map(|object| &object.owner_references);
            found.extend(owners.filter(|it| step.recreates() && !self.uids.contains(&it.uid)).map(|it| {
                format!("the owner {} {} was not found in the selection; unless it exists, its dependents are deleted again", it.kind, it.name)
            }));
            namespaces.extend(self.layout.namespace(key).filter(|_| step.recreates() && step.is_kubernetes));
            let mut value =
                || values.load(step).map(|it| it.after().map(|it| it.value.clone()).unwrap_or_default());
            match self.layout.resource(key) {
                Some("services/specs" | "persistentvolumeclaims") if step.is_opaque => {
                    found.insert(format!(
                        "{name} is encrypted: check that its address or volume is still available"
                    ));
                }
                Some("services/specs") => {
                    let Some(service) = spec::<ServiceSpec>(&value()?) else { continue };
                    allocations.extend(service.allocations().map(|allocation| (allocation, name.clone())));
                    if step.recreates() && service.allocations().next().is_some() {
                        found.insert(
                            "kube-apiserver reserves the addresses and node ports of restored Services again within 3 minutes; until \
                             then, a new Service may get the same"
                                .to_owned(),
                        );
                    }
                    if step.recreates() && service.r#type == "LoadBalancer" {
                        found.insert(format!(
                            "{name}: its load balancer is created again, and may get another address"
                        ));
                    }
                }
                _ if !step.recreates() => {}
                Some("persistentvolumeclaims") => {
                    found.extend(self.volume(&value()?).await?.map(|loss| format!("{name}: {loss}")));
                }
                Some("pods") => {
                    found.insert(
                        "restored Pods start new containers; their emptyDir volumes are lost".to_owned(),
                    );
                }
                Some("jobs") if is_unfinished_job(&value()?) => {
                    found.insert(format!("{name} had not finished at the restore point, and runs again"));
                }
                Some("resourceclaims") if is_allocated_claim(&value()?) => {
                    found.insert(format!(
                        "{name}: its devices may have been allocated to another claim since"
                    ));
                }
                // These two are built in, though stored under their group.
                Some(DEFINITIONS | "apiregistration.k8s.io/apiservices") => {}
                Some(resource) if resource.contains('.') => custom.extend(self.layout.resource_name(key)),
                _ => {}
            }
        }
        for name in namespaces {
            let key = self.selection.namespace_key(name);
            if !self.is_written(&key)
                && self.now.first(&key_range(&key)).await?.as_ref().is_none_or(is_terminating)
            {
                found.insert(format!(
                    "namespace {name} is missing or terminating; to restore it with its objects, use --namespace"
                ));
            }
        }
        let view_of = |name: &String| self.then?.view_of(&self.selection.namespace_key(name));
        let mut views: Vec<_> = self.selection.namespaces.iter().filter_map(view_of).collect();
        views.dedup_by_key(|view| view.revision());
        for then in views {
            found.extend(deleted_outside(self.selection, [then, self.now], self.uids).await?);
        }
        for name in custom {
            let key = self.layout.key(DEFINITIONS, &name);
            if !self.is_written(&key) && self.now.first(&key_range(&key)).await?.is_none() {
                found.insert(format!(
                    "the definition of {name} is missing; its objects are not served until it is installed"
                ));
            }
        }
        if allocations.is_empty() {
            return Ok(());
        }
        let mut services = Scan::new(self.now, &[prefix_range(&self.layout.key("services/specs", ""))]);
        while let Some(other) = services.next().await? {
            let service = spec::<ServiceSpec>(&other.value).filter(|_| !self.is_written(&other.key));
            for allocation in service.iter().flat_map(ServiceSpec::allocations) {
                found.extend(allocations.get(&allocation).map(|name| {
                    let other = String::from_utf8_lossy(&other.key);
                    format!("{name}: its {allocation} was reassigned to {other}; both have it until you recreate one of these Services")
                }));
            }
        }
        Ok(())
    }

    /// A warning about the volume of a deleted PersistentVolumeClaim; `None` if the volume can be bound
    /// again.
    async fn volume(&self, claim: &Bytes) -> Result<Option<String>> {
        let name = spec::<ClaimSpec>(claim).map(|spec| spec.volume_name).filter(|name| !name.is_empty());
        let Some((name, claim)) = name.zip(Object::parse(claim)) else { return Ok(None) };
        let volume = self.now.first(&key_range(&self.layout.key("persistentvolumes", &name))).await?;
        let loss = match volume.filter(|it| !is_terminating(it)).map(|it| spec::<VolumeSpec>(&it.value)) {
            None => "was deleted; this does not restore its data",
            Some(None) => "cannot be read; check that it is still available",
            Some(Some(spec)) if spec.claim_ref.as_ref().is_some_and(|it| it.uid != claim.uid) => {
                "belongs to another claim"
            }
            Some(Some(spec)) if spec.persistent_volume_reclaim_policy != "Retain" => {
                "is not retained, so its data may be gone"
            }
            Some(Some(_)) => return Ok(None),
        };
        Ok(Some(format!("its volume {name} {loss}")))
    }

    fn is_written(&self, key: &Bytes) -> bool {
        self.steps.binary_search_by_key(&key, |step| step.change.key()).is_ok()
    }
}
