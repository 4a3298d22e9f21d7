//! The key space: resources, their objects, and the mod revision that the API servers know of each.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use rand::Rng;
use rand::rngs::StdRng;

use super::sizes::{Size, VALUE_BYTES_MAX};
use crate::load::payload::Values;
use crate::values::{Content, Generator, Kind};

const NAMESPACES: usize = 500;
/// The Zipf exponent of the distribution of pods over namespaces.
const ZIPF: f64 = 0.9;
/// The alphabet of a generated name's random suffix.
const SUFFIX: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// The number of resources. Each API server lists and watches every one.
pub(crate) const RESOURCES: usize = 61;

/// A resource that is written. The others are listed and watched, and empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource {
    /// Node leases and those of leader elections.
    Leases,
    Nodes,
    Pods,
    /// Kubernetes events, which are all attached to leases.
    Events,
    /// Replica sets, which stand for all built-in resources that controllers write.
    Others,
    /// Addresses of the API servers.
    Masters,
    /// A custom resource, which controllers write too.
    Custom,
}

impl Resource {
    /// The resource's index among all resources.
    pub(crate) fn place(self) -> usize {
        self as usize
    }

    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Resource::Leases => "/registry/leases/",
            Resource::Nodes => "/registry/minions/",
            Resource::Pods => "/registry/pods/",
            Resource::Events => "/registry/events/",
            Resource::Others => "/registry/replicasets/",
            Resource::Masters => "/registry/masterleases/",
            Resource::Custom => "/registry/example.com/applications/",
        }
    }

    /// The kind of object for realistic values, or `None` if its values are always random.
    fn kind(self) -> Option<Kind> {
        match self {
            Resource::Leases => Some(Kind::Lease),
            Resource::Nodes => Some(Kind::Node),
            Resource::Pods => Some(Kind::Pod),
            Resource::Events => Some(Kind::Event),
            Resource::Others => Some(Kind::ReplicaSet),
            Resource::Custom => Some(Kind::Application),
            Resource::Masters => None,
        }
    }

    /// The size distribution of this resource's random values.
    pub(crate) fn size(self) -> Size {
        match self {
            Resource::Leases => Size::Fixed(500),
            Resource::Nodes => Size::Lognormal { p50: 8_000.0, p99: 16_000.0 },
            Resource::Pods => Size::Lognormal { p50: 3_000.0, p99: 10_000.0 },
            Resource::Events => Size::Even(600, 900),
            Resource::Others | Resource::Custom => Size::Lognormal { p50: 1_500.0, p99: 20_000.0 },
            Resource::Masters => Size::Fixed(62),
        }
    }
}

/// The resources that are written, in the order of their places.
const WRITTEN: [Resource; 7] = [
    Resource::Leases,
    Resource::Nodes,
    Resource::Pods,
    Resource::Events,
    Resource::Others,
    Resource::Masters,
    Resource::Custom,
];

/// The prefixes of all resources.
pub(crate) fn prefixes() -> Vec<String> {
    let idle = (WRITTEN.len()..RESOURCES).map(|number| format!("/registry/resource-{number:02}/"));
    WRITTEN.iter().map(|resource| resource.prefix().to_owned()).chain(idle).collect()
}

/// An object as the API servers know it.
#[derive(Debug)]
pub(crate) struct Object {
    pub(crate) resource: Resource,
    pub(crate) key: Bytes,
    /// The object's mod revision as last seen; 0 if it does not exist.
    pub(crate) revision: Cell<i64>,
    /// The size of its random value, which updates preserve.
    pub(crate) value_bytes: usize,
    /// The ID from which the object's realistic values are generated, or `None` if its values are always
    /// random.
    pub(crate) id: Option<u64>,
    /// The version of the object's next realistic value.
    pub(crate) version: Cell<u32>,
}

/// Makes the values of objects.
pub(crate) struct Contents {
    random: Values,
    /// The generator of realistic values, or `None` if all values are random.
    realistic: Option<Generator>,
}

impl Contents {
    /// The same seed gives the same values.
    pub(crate) fn new(content: Content, seed: u64) -> Self {
        match content {
            Content::Realistic => {
                Contents { random: Values::new(0, seed), realistic: Some(Generator::new(seed)) }
            }
            Content::Random => {
                Contents { random: Values::unlearnable(VALUE_BYTES_MAX, seed), realistic: None }
            }
        }
    }

    /// The next value of an object.
    pub(crate) fn next(&self, object: &Object, random: &mut StdRng) -> Bytes {
        match (&self.realistic, object.resource.kind(), object.id) {
            (Some(generator), Some(kind), Some(id)) => {
                generator.value(kind, id, object.version.replace(object.version.get() + 1))
            }
            _ => self.random.pick_sized(random, object.value_bytes),
        }
    }
}

/// Makes names and draws objects.
pub(crate) struct Names {
    /// The cumulative weights of the namespaces.
    weights: Vec<f64>,
}

impl Names {
    /// Gives the namespaces Zipf-distributed weights.
    pub(crate) fn new() -> Self {
        let mut sum = 0.0;
        let weights = (1..=NAMESPACES).map(|rank| {
            sum += 1.0 / (rank as f64).powf(ZIPF);
            sum
        });
        Names { weights: weights.collect() }
    }

    fn namespace(&self, random: &mut StdRng) -> usize {
        let total = self.weights.last().copied().unwrap_or_default();
        let at = random.random_range(0.0..total);
        self.weights.partition_point(|sum| *sum <= at)
    }

    /// A new object of `resource` with a random name, not yet written.
    pub(crate) fn object(&self, resource: Resource, random: &mut StdRng) -> Rc<Object> {
        let mut letters = |count: usize| -> String {
            (0..count).map(|_| char::from(SUFFIX[random.random_range(0..SUFFIX.len())])).collect()
        };
        let (long, short) = (letters(10), letters(5));
        let prefix = resource.prefix();
        let key = match resource {
            Resource::Leases => format!("{prefix}kube-node-lease/node-{long}-{short}"),
            Resource::Nodes | Resource::Masters => format!("{prefix}{long}-{short}"),
            Resource::Events => {
                let more = letters(16);
                format!("{prefix}namespace-{:03}/workload-{long}-{short}.{more}", self.namespace(random))
            }
            Resource::Pods | Resource::Others | Resource::Custom => {
                format!("{prefix}namespace-{:03}/workload-{long}-{short}", self.namespace(random))
            }
        };
        let value_bytes = resource.size().draw(random);
        let (id, version) = (Some(random.random()), Cell::new(0));
        Rc::new(Object { resource, key: key.into(), revision: Cell::new(0), value_bytes, id, version })
    }
}

/// The objects of one resource.
#[derive(Debug, Default)]
pub(crate) struct Objects(RefCell<Vec<Rc<Object>>>);

impl Objects {
    pub(crate) fn add(&self, object: Rc<Object>) {
        self.0.borrow_mut().push(object);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.borrow().len()
    }

    /// The object at an index. Indexes are stable until an object is removed.
    pub(crate) fn at(&self, place: usize) -> Rc<Object> {
        Rc::clone(&self.0.borrow()[place])
    }

    /// A random object, if there is one.
    pub(crate) fn any(&self, random: &mut StdRng) -> Option<Rc<Object>> {
        let objects = self.0.borrow();
        (!objects.is_empty()).then(|| Rc::clone(&objects[random.random_range(0..objects.len())]))
    }

    /// Removes a random object, so that no other action changes it.
    pub(crate) fn take(&self, random: &mut StdRng) -> Option<Rc<Object>> {
        let mut objects = self.0.borrow_mut();
        let len = objects.len();
        (len > 0).then(|| objects.swap_remove(random.random_range(0..len)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::payload::slot_random;

    #[test]
    fn places_are_prefixes() {
        let prefixes = prefixes();
        assert_eq!(prefixes.len(), RESOURCES);
        for resource in WRITTEN {
            assert_eq!(prefixes[resource.place()], resource.prefix());
        }
    }

    #[test]
    fn keys_have_the_lengths_seen_in_clusters() {
        let (names, mut random) = (Names::new(), slot_random(1, 0));
        for (resource, lengths) in [
            (Resource::Leases, 40..=76),
            (Resource::Nodes, 25..=60),
            (Resource::Pods, 40..=70),
            (Resource::Events, 59..=90),
            (Resource::Others, 30..=90),
        ] {
            let key = names.object(resource, &mut random).key.clone();
            assert!(lengths.contains(&key.len()), "{resource:?}: {} bytes", key.len());
        }
    }

    #[test]
    fn namespaces_are_uneven() {
        let (names, mut random) = (Names::new(), slot_random(1, 0));
        let drawn: Vec<usize> = (0..20_000).map(|_| names.namespace(&mut random)).collect();
        let share = |namespace| drawn.iter().filter(|drawn| **drawn == namespace).count();
        assert!(share(0) > 5 * share(20).max(1), "the first has {}, the 21st {}", share(0), share(20));
        assert!(drawn.iter().all(|namespace| *namespace < NAMESPACES));
    }
}
