//! The watched resource kinds: how each is cached, and which reconciliations a change enqueues.

use std::borrow::Cow;
use std::fmt::Debug;

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::Key;
use crate::api::{NodeDrain, NodeMigration, NodePolicy};
use crate::cluster::{Attachment, Cluster, Node, Pdb, Pod, Volume};

/// The cached form of the objects of one kind.
pub(super) trait Kept: Clone + PartialEq + 'static {
    type Object: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static;

    fn keep(object: Self::Object) -> Result<Self, Box<Odd>>;
    /// Namespace and name.
    fn id(&self) -> (&str, &str);
    /// The object's resource version, which grows with each change; 0 for kinds that the operator does not
    /// write.
    fn version(&self) -> u64 {
        0
    }
    fn all(cluster: &mut Cluster) -> &mut Vec<Self>;
    /// The keys to reconcile when this object changes.
    fn wakes(&self, cluster: &Cluster) -> Vec<Key>;
    /// Whether `self` and `other` are equal in all fields that affect the operator's decisions.
    fn is_like(&self, other: &Self) -> bool {
        self == other
    }
    /// Copies from the cached object the fields that a late event must not revert.
    fn inherit(&mut self, _stored: &Self) {}
}

/// An object that cannot be parsed, and is treated as absent.
#[derive(Debug, Clone)]
pub(super) struct Odd {
    pub(super) metadata: ObjectMeta,
    pub(super) reason: String,
}

/// One of the operator's custom resources, or the error from parsing it. Another version's CRD may have
/// admitted content that this version does not know, and one such object must not hide all others of its
/// kind.
#[derive(Debug, Clone)]
pub(super) struct Given<K>(Result<K, Box<Odd>>);

impl<'de, K: DeserializeOwned> Deserialize<'de> for Given<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        Ok(Self(K::deserialize(&value).map_err(|error| {
            let metadata = ObjectMeta::deserialize(&value["metadata"]).unwrap_or_default();
            let reason = format!("{} cannot be read: {error}", metadata.name.as_deref().unwrap_or_default());
            Box::new(Odd { metadata, reason })
        })))
    }
}

impl<K: Resource<DynamicType = ()>> Resource for Given<K> {
    type DynamicType = ();
    type Scope = K::Scope;

    fn kind((): &()) -> Cow<'_, str> {
        K::kind(&())
    }
    fn group((): &()) -> Cow<'_, str> {
        K::group(&())
    }
    fn version((): &()) -> Cow<'_, str> {
        K::version(&())
    }
    fn plural((): &()) -> Cow<'_, str> {
        K::plural(&())
    }
    fn meta(&self) -> &ObjectMeta {
        match &self.0 {
            Ok(object) => object.meta(),
            Err(odd) => &odd.metadata,
        }
    }
    fn meta_mut(&mut self) -> &mut ObjectMeta {
        match &mut self.0 {
            Ok(object) => object.meta_mut(),
            Err(odd) => &mut odd.metadata,
        }
    }
}

/// Parses a resource version. A non-numeric one, which only an unusual API server returns, counts as the
/// newest.
pub(super) fn number(version: &str) -> u64 {
    version.parse().unwrap_or(u64::MAX)
}

fn drains_on(cluster: &Cluster, node: &str) -> Vec<Key> {
    let drains = cluster.drains.iter().filter(|drain| drain.spec.node == node);
    drains.map(|drain| Key::Drain(drain.name_any())).collect()
}

impl Kept for Node {
    type Object = core::Node;

    fn keep(object: core::Node) -> Result<Self, Box<Odd>> {
        Ok(object.into())
    }
    fn id(&self) -> (&str, &str) {
        ("", &self.name)
    }
    fn version(&self) -> u64 {
        number(&self.resource_version)
    }
    fn all(cluster: &mut Cluster) -> &mut Vec<Self> {
        &mut cluster.nodes
    }
    fn wakes(&self, cluster: &Cluster) -> Vec<Key> {
        let mut keys = drains_on(cluster, &self.name);
        keys.push(Key::All);
        keys
    }
    fn is_like(&self, other: &Self) -> bool {
        // The kubelet updates its node constantly, so the resource version is ignored.
        Self { resource_version: other.resource_version.clone(), ..self.clone() } == *other
    }
}

impl Kept for Pod {
    type Object = core::Pod;

    fn keep(object: core::Pod) -> Result<Self, Box<Odd>> {
        Ok(object.into())
    }
    fn id(&self) -> (&str, &str) {
        (&self.namespace, &self.name)
    }
    fn all(cluster: &mut Cluster) -> &mut Vec<Self> {
        &mut cluster.pods
    }
    /// Keeps the cached deletion timestamp, since a deletion is final. An eviction sets a condition before it
    /// deletes the pod, and that watch event can arrive after the eviction's response.
    fn inherit(&mut self, stored: &Self) {
        if self.uid == stored.uid {
            self.gone_by = self.gone_by.or(stored.gone_by);
        }
    }
    fn wakes(&self, cluster: &Cluster) -> Vec<Key> {
        let mut keys = self.node.as_ref().map(|node| drains_on(cluster, node)).unwrap_or_default();
        keys.push(Key::All);
        keys
    }
}

impl Kept for Pdb {
    type Object = PodDisruptionBudget;

    fn keep(object: PodDisruptionBudget) -> Result<Self, Box<Odd>> {
        Ok(object.into())
    }
    fn id(&self) -> (&str, &str) {
        (&self.namespace, &self.name)
    }
    fn all(cluster: &mut Cluster) -> &mut Vec<Self> {
        &mut cluster.pdbs
    }
    /// Requeues the cluster-wide reconciliation and every drain that still has pods, since pods that this PDB
    /// blocked may be evictable now.
    fn wakes(&self, cluster: &Cluster) -> Vec<Key> {
        let held =
            cluster.statuses().filter(|(_, status)| !status.held.is_empty() || status.progress.pods_left > 0);
        held.map(|(drain, _)| Key::Drain(drain.name_any())).chain([Key::All]).collect()
    }
}

impl Kept for Volume {
    type Object = core::PersistentVolume;

    fn keep(object: core::PersistentVolume) -> Result<Self, Box<Odd>> {
        Ok(object.into())
    }
    fn id(&self) -> (&str, &str) {
        ("", &self.name)
    }
    fn all(cluster: &mut Cluster) -> &mut Vec<Self> {
        &mut cluster.volumes
    }
    /// Drains that still evict pods poll, and the others list the volumes before their next phase.
    fn wakes(&self, _: &Cluster) -> Vec<Key> {
        vec![Key::All]
    }
}

impl Kept for Attachment {
    type Object = VolumeAttachment;

    fn keep(object: VolumeAttachment) -> Result<Self, Box<Odd>> {
        Ok(object.into())
    }
    fn id(&self) -> (&str, &str) {
        ("", &self.name)
    }
    fn all(cluster: &mut Cluster) -> &mut Vec<Self> {
        &mut cluster.attachments
    }
    fn wakes(&self, cluster: &Cluster) -> Vec<Key> {
        drains_on(cluster, &self.node)
    }
}

macro_rules! kept_whole {
    ($kind:ty, $field:ident, $wakes:expr) => {
        impl Kept for $kind {
            type Object = Given<Self>;

            fn keep(object: Given<Self>) -> Result<Self, Box<Odd>> {
                let mut object = object.0?;
                object.metadata.managed_fields = None;
                Ok(object)
            }
            fn id(&self) -> (&str, &str) {
                ("", self.metadata.name.as_deref().unwrap_or_default())
            }
            fn version(&self) -> u64 {
                number(self.metadata.resource_version.as_deref().unwrap_or_default())
            }
            fn all(cluster: &mut Cluster) -> &mut Vec<Self> {
                &mut cluster.$field
            }
            fn wakes(&self, cluster: &Cluster) -> Vec<Key> {
                let wakes: fn(&Self, &Cluster) -> Vec<Key> = $wakes;
                wakes(self, cluster)
            }
        }
    };
}

kept_whole!(NodePolicy, policies, |policy, cluster| {
    on_edit(&policy.metadata, policy.status.as_ref().map(|status| status.observed_generation), cluster)
});
kept_whole!(NodeMigration, migrations, |migration, cluster| {
    on_edit(&migration.metadata, migration.status.as_ref().map(|status| status.observed_generation), cluster)
});
kept_whole!(NodeDrain, drains, |drain, _| vec![Key::Drain(drain.name_any()), Key::All]);

/// The keys to reconcile when a policy or migration changes. A spec edit also requeues the running drains,
/// which read the spec; a status update does not.
fn on_edit(metadata: &ObjectMeta, observed_generation: Option<i64>, cluster: &Cluster) -> Vec<Key> {
    let is_edited = metadata.generation != observed_generation;
    let running = cluster.drains.iter().filter(|drain| is_edited && drain.phase().is_running());
    running.map(|drain| Key::Drain(drain.name_any())).chain([Key::All]).collect()
}
