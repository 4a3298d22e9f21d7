//! Values shaped like Kubernetes' objects, for figures that depend on how well values compress.
//!
//! A value is a pure function of the seed, the kind, the object's id and its version. Built-in kinds have
//! Kubernetes' protobuf envelope and field numbers, custom resources are JSON, and all have managedFields. A
//! cluster has [`WORKLOADS`] workloads of falling popularity. What their objects share is rendered once, so a
//! value costs little more than copying it.
//!
//! INVARIANT: no kind compresses more than 1 % better than that of a real control plane; the test in
//! [`ratios`] has the bounds.
//!
//! Reading order: [`words`], [`message`] (protobuf with managedFields), [`workload`], [`pod`], [`node`],
//! [`others`], [`ratios`].

mod message;
mod node;
mod others;
mod pod;
pub(crate) mod ratios;
mod words;
mod workload;

use std::cell::OnceCell;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use self::workload::Workload;

/// Workloads of a cluster: far more than a dictionary of 32 KiB has room for.
const WORKLOADS: usize = 200;
/// Objects were created in the 30 days from this Unix time on.
const EPOCH_SECONDS: u64 = 1_790_000_000;
/// The version of a pod that is running and ready.
pub(crate) const POD_READY: u32 = 4;
/// Versions in the life of a pod: created, bound, starting, running, ready, terminating, terminated.
pub(crate) const POD_VERSIONS: u32 = 7;

/// What the values of a load are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Content {
    /// Kubernetes objects, whose updates change a few fields.
    Realistic,
    /// Random bytes, the worst case for compression.
    Random,
}

/// A kind of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Pod,
    ReplicaSet,
    Node,
    Event,
    Lease,
    /// A custom resource, like Argo CD's.
    Application,
}

/// Makes the objects of one cluster.
#[derive(Debug)]
pub(crate) struct Generator {
    seed: u64,
    workloads: Vec<OnceCell<Workload>>,
}

/// One version of an object, before its kind gives it fields.
struct Draft<'a> {
    workload: &'a Workload,
    version: u32,
    /// Unix time of version 0.
    created: u64,
    /// This generator draws the same numbers for every version, as long as no version skips a draw.
    fixed: SmallRng,
    /// This generator draws different numbers for every version.
    fresh: SmallRng,
}

impl Generator {
    /// The same seed gives the same objects.
    pub(crate) fn new(seed: u64) -> Self {
        Generator { seed, workloads: (0..WORKLOADS).map(|_| OnceCell::new()).collect() }
    }

    /// The value of the object `id` after `version` updates.
    pub(crate) fn value(&self, kind: Kind, id: u64, version: u32) -> Bytes {
        let mut fixed = self.random(kind as u64 + 1, id);
        let fresh = SmallRng::seed_from_u64(fixed.random::<u64>() ^ u64::from(version));
        let workload = self.any_workload(&mut fixed);
        let created = EPOCH_SECONDS + fixed.random_range(0..30 * 86_400);
        let draft = Draft { workload, version, created, fixed, fresh };
        Bytes::from(match kind {
            Kind::Pod => pod::pod(draft),
            Kind::ReplicaSet => others::replica_set(draft),
            Kind::Node => node::node(draft, self),
            Kind::Event => others::event(draft),
            Kind::Lease => node::lease(draft),
            Kind::Application => others::application(draft),
        })
    }

    /// A workload; the n-th is drawn about 1/n as often as the first.
    fn any_workload(&self, random: &mut SmallRng) -> &Workload {
        let rank = ((WORKLOADS + 1) as f64).powf(random.random()) as usize;
        let place = rank.clamp(1, WORKLOADS) - 1;
        self.workloads[place].get_or_init(|| Workload::new(&mut self.random(0, place as u64)))
    }

    fn random(&self, stream: u64, id: u64) -> SmallRng {
        let base: u64 = SmallRng::seed_from_u64(self.seed ^ (stream << 56)).random();
        SmallRng::seed_from_u64(base ^ id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::fields::Fields;

    #[test]
    fn values_repeat_with_the_seed_and_differ_by_object_and_version() {
        for kind in [Kind::Pod, Kind::ReplicaSet, Kind::Node, Kind::Event, Kind::Lease, Kind::Application] {
            let value = |seed, id, version| Generator::new(seed).value(kind, id, version);
            assert_eq!(value(1, 7, 2), value(1, 7, 2), "{kind:?}");
            for other in [value(2, 7, 2), value(1, 8, 2), value(1, 7, 3)] {
                assert_ne!(value(1, 7, 2), other, "{kind:?}");
            }
        }
    }

    #[test]
    fn objects_decode_and_keep_their_name_and_uid() {
        let generator = Generator::new(1);
        let identity = |kind, id, version| {
            let value = generator.value(kind, id, version);
            let envelope = Fields(value.strip_prefix(b"k8s\0").expect("the magic"));
            let metadata = Fields(Fields(envelope.bytes(2).expect("an object")).bytes(1).expect("metadata"));
            let managed = Fields(Fields(metadata.bytes(17).expect("a manager")).bytes(7).expect("FieldsV1"));
            serde_json::from_slice::<serde_json::Value>(managed.bytes(1).expect("bytes")).expect("JSON");
            [1, 5].map(|tag| metadata.bytes(tag).expect("a string").to_vec())
        };
        for id in 0..50 {
            for kind in [Kind::Pod, Kind::ReplicaSet, Kind::Node, Kind::Event, Kind::Lease] {
                let first = identity(kind, id, 0);
                assert_eq!(first[1].len(), 36, "{kind:?}: a UID");
                assert!((1..20).all(|version| identity(kind, id, version) == first), "{kind:?} {id}");
            }
            let custom = generator.value(Kind::Application, id, 3);
            let custom: serde_json::Value = serde_json::from_slice(&custom).expect("JSON");
            assert!(custom["metadata"]["managedFields"][1]["fieldsV1"]["f:status"].is_object());
        }
    }
}
