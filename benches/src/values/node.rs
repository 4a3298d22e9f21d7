//! A node, whose updates bring new heartbeat times and images, and leases, whose updates bring a new time.

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::message::{Message, Object, Part};
use super::words::{address, any, hex, host, suffix, uid, version};
use super::{Draft, Generator};

/// Images that a node has pulled between two updates.
const IMAGES_BY_UPDATE: u64 = 4;

const CONDITIONS: [[&str; 4]; 4] = [
    ["MemoryPressure", "False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"],
    ["DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"],
    ["PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"],
    ["Ready", "True", "KubeletReady", "kubelet is posting ready status"],
];

pub(super) fn node(Draft { version, created, mut fixed, .. }: Draft, cluster: &Generator) -> Vec<u8> {
    let random = &mut fixed;
    let (address, id) = (address(random), uid(random));
    let (name, zone) = (host(&address), any(random, &["eu-west-1a", "eu-west-1b", "eu-west-1c"]));
    let updated = created + 301 * u64::from(version);

    let mut metadata = Message::default();
    metadata.group("labels", |labels| {
        labels.pair(11, "beta.kubernetes.io/arch", "amd64").pair(11, "beta.kubernetes.io/os", "linux");
        labels.pair(11, "kubernetes.io/arch", "amd64").pair(11, "kubernetes.io/hostname", &name);
        let size = any(random, &["m6i.4xlarge", "c7a.8xlarge", "r6i.2xlarge", "m7g.xlarge"]);
        labels.pair(11, "kubernetes.io/os", "linux").pair(11, "node.kubernetes.io/instance-type", size);
        labels.pair(11, "topology.kubernetes.io/region", "eu-west-1").pair(
            11,
            "topology.kubernetes.io/zone",
            zone,
        );
    });
    metadata.group("annotations", |annotations| {
        annotations.pair(12, "node.alpha.kubernetes.io/ttl", "0");
        annotations.pair(12, "volumes.kubernetes.io/controller-managed-attach-detach", "true");
    });

    let mut spec = Message::default();
    spec.nested(2, "spec", |spec| {
        let pods = format!("100.{}.{}.0/24", random.random_range(64..128), random.random::<u8>());
        spec.text(1, "podCIDR", &pods).text(
            3,
            "providerID",
            &format!("aws:///{zone}/i-0{}", hex(random, 16)),
        );
        spec.number(4, "", 0).text(7, "podCIDRs", &pods);
    });

    let mut status = Message::default();
    status.nested(3, "status", |status| {
        let memory = random.random_range(16_000_000..130_000_000);
        for (tag, reserved) in [(1, 0), (2, 1_126_400)] {
            status.group("", |it| {
                it.quantity(tag, "cpu", "16").quantity(tag, "ephemeral-storage", "104845292Ki");
                it.quantity(tag, "memory", &format!("{}Ki", memory - reserved)).quantity(tag, "pods", "110");
            });
        }
        status.group("conditions", |conditions| {
            for [kind, holds, reason, message] in CONDITIONS {
                conditions.keyed(4, ("type", kind), |it| {
                    it.text(1, "type", kind).text(2, "status", holds).time(3, "lastHeartbeatTime", updated);
                    it.time(4, "lastTransitionTime", created)
                        .text(5, "reason", reason)
                        .text(6, "message", message);
                });
            }
        });
        for (kind, address) in [("InternalIP", &address), ("Hostname", &name), ("InternalDNS", &name)] {
            status.nested(5, "", |it| _ = it.text(1, "", kind).text(2, "", address));
        }
        status.nested(7, "", |info| {
            info.text(1, "", &hex(random, 32)).text(2, "", &uid(random)).text(3, "", &uid(random));
            info.text(4, "", "6.8.0-1021-aws").text(5, "", "Ubuntu 24.04.1 LTS").text(
                6,
                "",
                "containerd://2.0.4",
            );
            info.text(7, "", "v1.34.3").empty(&[8]).text(9, "", "linux").text(10, "", "amd64");
        });
        // A window that slides over the images that this node ever pulls.
        let first = random.random::<u64>() / 2 + IMAGES_BY_UPDATE * u64::from(version);
        let window = first..first + random.random_range(10..=50);
        status.group("images", |images| window.for_each(|number| image(images, number, cluster)));
    });

    let parts = [
        Part { manager: "kubelet", updated: created, fields: spec },
        Part { manager: "kubelet", updated, fields: status },
    ];
    Object { kind: ("v1", "Node"), name: &name, namespace: "", uid: &id, created, metadata, parts: &parts }
        .encode()
}

/// The current image of a workload, or an older release of it.
fn image(images: &mut Message, number: u64, cluster: &Generator) {
    let random = &mut SmallRng::seed_from_u64(number);
    let container = &cluster.any_workload(random).containers[0];
    images.nested(8, "", |image| {
        if random.random_bool(0.3) {
            image.text(1, "", &container.pinned).text(1, "", &container.image).number(
                2,
                "",
                container.image_bytes,
            );
            return;
        }
        let repository = container.pinned.split('@').next().unwrap_or_default();
        image.text(1, "", &format!("{repository}@sha256:{}", hex(random, 64)));
        image.text(1, "", &format!("{repository}:{}", version(random)));
        image.number(2, "", container.image_bytes + random.random_range(0..1 << 22));
    });
}

/// The lease of a node, or for nearly half of the objects, of a leader election.
pub(super) fn lease(Draft { workload, version, created, mut fixed, mut fresh }: Draft) -> Vec<u8> {
    let (node, id, other_id) = (host(&address(&mut fixed)), uid(&mut fixed), uid(&mut fixed));
    let (is_node, updated) = (fixed.random_bool(0.55), created + 10 * u64::from(version));
    let micro_time = |time: &mut Message, seconds, random: &mut SmallRng| {
        time.number(1, "", seconds).number(2, "", 1000 * random.random_range(0..1_000_000));
    };
    let (mut metadata, mut fields) = (Message::default(), Message::default());
    fields.nested(2, "spec", |spec| {
        if is_node {
            metadata.owner(("v1", "Node"), &node, &other_id);
            spec.text(1, "holderIdentity", &node).number(2, "leaseDurationSeconds", 40);
        } else {
            let holder = format!("{}-{}_{other_id}", workload.replica_set, suffix(&mut fixed, 5));
            spec.text(1, "holderIdentity", &holder).number(2, "leaseDurationSeconds", 15);
            spec.nested(3, "acquireTime", |time| micro_time(time, created, &mut fixed));
            spec.number(5, "leaseTransitions", fixed.random_range(0..100));
        }
        spec.nested(4, "renewTime", |time| micro_time(time, updated, &mut fresh));
    });
    let (name, namespace, manager) = if is_node {
        (node.as_str(), "kube-node-lease", "kubelet")
    } else {
        (workload.name.as_str(), workload.namespace.as_str(), "manager")
    };
    let (kind, parts) = (("coordination.k8s.io/v1", "Lease"), &[Part { manager, updated, fields }]);
    Object { kind, name, namespace, uid: &id, created, metadata, parts }.encode()
}
