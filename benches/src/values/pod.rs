//! A pod through its life. Its workload gives the spec; the name, UID, node, addresses and container IDs are
//! its own.

use super::message::{Message, Object, Part};
use super::words::{address, hex, host, suffix, uid};
use super::workload::Container;
use super::{Draft, POD_READY, POD_VERSIONS};

const BOUND: u32 = 1;
const STARTING: u32 = 2;
const RUNNING: u32 = 3;
const TERMINATING: u32 = 5;
const TERMINATED: u32 = 6;
const TOKEN_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// A pod's stage in its lifecycle.
struct Life {
    stage: u32,
    restarts: u64,
    created: u64,
    /// The name of the volume with the service account's token.
    token: String,
}

impl Life {
    /// The Unix time at which the pod reached `stage`.
    fn at(&self, stage: u32) -> u64 {
        self.created + 2 * u64::from(stage) + if stage > STARTING { 977 * self.restarts } else { 0 }
    }
}

pub(super) fn pod(Draft { workload, version, created, mut fixed, mut fresh }: Draft) -> Vec<u8> {
    let (name, uid) = (format!("{}-{}", workload.replica_set, suffix(&mut fixed, 5)), uid(&mut fixed));
    let (node, own) = (address(&mut fixed), address(&mut fixed));
    // Beyond the end of its life, each update is a restart.
    let restarts = version.saturating_sub(POD_VERSIONS - 1);
    let stage = if restarts > 0 { POD_READY } else { version };
    let token = format!("kube-api-access-{}", suffix(&mut fixed, 5));
    let life = Life { stage, restarts: restarts.into(), created, token };

    let mut metadata = Message::default();
    metadata.text(2, "generateName", &format!("{}-", workload.replica_set)).number(7, "", 1);
    if stage >= TERMINATING {
        metadata.time(9, "", life.at(TERMINATING) + 30).number(10, "", 30);
    }
    metadata.append(&workload.labels);
    let sandbox = hex(&mut fixed, 64);
    if stage >= RUNNING {
        metadata
            .group("", |annotations| _ = annotations.pair(12, "cni.projectcalico.org/containerID", &sandbox));
    }
    metadata.owner(("apps/v1", "ReplicaSet"), &workload.replica_set, &workload.replica_set_uid);

    let mut spec = Message::default();
    spec.nested(2, "spec", |spec| {
        spec.group("volumes", |volumes| _ = volumes.append(&workload.volumes));
        spec.nested(1, "", |volume| token_volume(volume, &life.token)).group("containers", |containers| {
            for container in &workload.containers {
                containers.keyed(2, ("name", &container.name), |it| {
                    it.append(&container.spec).nested(9, "", |mount| {
                        mount
                            .text(1, "", &life.token)
                            .number(2, "", 1)
                            .text(3, "", TOKEN_PATH)
                            .empty(&[4, 6]);
                    });
                });
            }
        });
        spec.append(&workload.settings).text(
            10,
            "",
            &if stage >= BOUND { host(&node) } else { String::new() },
        );
        for taint in ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"] {
            spec.nested(22, "", |it| {
                it.text(1, "", taint)
                    .text(2, "", "Exists")
                    .empty(&[3])
                    .text(4, "", "NoExecute")
                    .number(5, "", 300);
            });
        }
        spec.number(25, "", 0).number(30, "enableServiceLinks", 1).text(31, "", "PreemptLowerPriority");
    });

    let mut status = Message::default();
    status.nested(3, "status", |status| {
        let phase = if stage == TERMINATED {
            "Succeeded"
        } else if stage >= RUNNING {
            "Running"
        } else {
            "Pending"
        };
        status
            .text(1, "phase", phase)
            .group("conditions", |list| conditions(list, &life, &workload.containers));
        status.empty(&[3, 4]).text(9, "", "Burstable");
        if stage >= STARTING {
            status.text(5, "hostIP", &node).time(7, "startTime", life.at(STARTING));
            status.group("containerStatuses", |list| {
                for container in &workload.containers {
                    let id = format!(
                        "containerd://{}",
                        hex(if restarts > 0 { &mut fresh } else { &mut fixed }, 64)
                    );
                    list.nested(8, "", |it| container_status(it, &life, container, &id));
                }
            });
            status.nested(16, "hostIPs", |it| _ = it.text(1, "", &node)).number(17, "observedGeneration", 1);
        }
        if stage >= RUNNING {
            status.text(6, "podIP", &own);
            status.group("podIPs", |list| _ = list.keyed(12, ("ip", &own), |it| _ = it.text(1, "ip", &own)));
        }
    });

    let reported = Part { manager: "kubelet", updated: life.at(stage), fields: status };
    let mut parts = vec![Part { manager: "kube-controller-manager", updated: created, fields: spec }];
    if stage >= STARTING {
        parts.push(reported);
    } else {
        parts[0].fields.group("", |unmanaged| _ = unmanaged.append(&reported.fields));
    }
    let namespace = &workload.namespace;
    Object { kind: ("v1", "Pod"), name: &name, namespace, uid: &uid, created, metadata, parts: &parts }
        .encode()
}

fn token_volume(volume: &mut Message, name: &str) {
    /// The projection of the token, the CA and the namespace, which is the same in every pod.
    const SOURCES: &str = "\n\x0e\"\x0c\n\x00\x10\x17\x1c\x1a\x05token\n(\x1a&\n\x12\n\x10kube-root-ca.crt\x12\x10\n\x06ca.crt\x12\x06ca.crt\
                           \n)\x12'\n%\n\tnamespace\x12\x18\n\x02v1\x12\x12metadata.namespace";
    volume.text(1, "", name).nested(2, "", |source| _ = source.text(26, "", SOURCES));
}

fn conditions(list: &mut Message, life: &Life, containers: &[Container]) {
    // The type, and the stages from which it is reported, holds, and holds no more.
    for (kind, reported, from, until) in [
        ("PodReadyToStartContainers", STARTING, RUNNING, TERMINATED),
        ("Initialized", STARTING, STARTING, u32::MAX),
        ("Ready", STARTING, POD_READY, TERMINATED),
        ("ContainersReady", STARTING, POD_READY, TERMINATED),
        ("PodScheduled", BOUND, BOUND, u32::MAX),
    ] {
        if life.stage < reported {
            continue;
        }
        let holds = (from..until).contains(&life.stage);
        let since = [until, from].into_iter().find(|stage| life.stage >= *stage).unwrap_or(reported);
        list.keyed(2, ("type", kind), |it| {
            it.text(1, "type", kind).text(2, "status", if holds { "True" } else { "False" });
            it.text(3, "lastProbeTime", "").time(4, "lastTransitionTime", life.at(since));
            if holds || from != POD_READY {
                it.empty(&[5, 6]);
            } else {
                let names: Vec<&str> = containers.iter().map(|container| container.name.as_str()).collect();
                it.text(5, "reason", "ContainersNotReady");
                it.text(6, "message", &format!("containers with unready status: [{}]", names.join(" ")));
            }
            it.number(7, "observedGeneration", 1);
        });
    }
}

fn container_status(status: &mut Message, life: &Life, container: &Container, id: &str) {
    status.text(1, "", &container.name).nested(2, "", |state| {
        match life.stage {
            STARTING => {
                state.nested(1, "", |waiting| _ = waiting.text(1, "", "ContainerCreating").empty(&[2]))
            }
            TERMINATED => state.nested(3, "", |ended| {
                ended.number(1, "", 0).text(3, "", "Completed").time(5, "", life.at(RUNNING));
                ended.time(6, "", life.at(TERMINATED)).text(7, "", id);
            }),
            _ => state.nested(2, "", |running| _ = running.time(1, "", life.at(RUNNING))),
        };
    });
    let is_ready = (POD_READY..TERMINATED).contains(&life.stage);
    status.empty(&[3]).number(4, "", is_ready.into()).number(5, "", life.restarts).text(
        6,
        "",
        &container.image,
    );
    if life.stage >= RUNNING {
        status.text(7, "", &container.pinned).text(8, "", id).number(9, "", 1);
        status.nested(11, "", |it| _ = it.append(&container.resources));
    }
    status
        .nested(12, "", |mount| _ = mount.text(1, "", &life.token).text(2, "", TOKEN_PATH).number(3, "", 1));
}
