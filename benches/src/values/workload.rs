//! A workload: what its pods, replica sets and events have in common. Each has its own containers,
//! environment, probes and volumes.

use rand::Rng;
use rand::rngs::SmallRng;

use super::message::Message;
use super::words::{any, hex, suffix, uid, version, words};

#[derive(Debug)]
pub(super) struct Workload {
    pub(super) name: String,
    pub(super) namespace: String,
    /// The name of the workload's current replica set.
    pub(super) replica_set: String,
    pub(super) replica_set_uid: String,
    /// Labels and annotations, as fields of metadata.
    pub(super) labels: Message,
    pub(super) containers: Vec<Container>,
    /// Elements of a pod spec's `volumes`.
    pub(super) volumes: Message,
    /// The fields of a pod spec other than volumes, containers and the node.
    pub(super) settings: Message,
}

#[derive(Debug)]
pub(super) struct Container {
    pub(super) name: String,
    pub(super) image: String,
    /// The image by its digest.
    pub(super) pinned: String,
    pub(super) image_bytes: u64,
    /// Requests and limits.
    pub(super) resources: Message,
    /// All fields of the container's spec.
    pub(super) spec: Message,
}

impl Workload {
    pub(super) fn new(random: &mut SmallRng) -> Self {
        let (name, hash) = (words(random, 2, "-"), suffix(random, 10));
        let volumes: Vec<String> = (0..random.random_range(0..4)).map(|_| words(random, 2, "-")).collect();
        let count = any(random, &[1, 1, 1, 2, 2, 3]);
        Workload {
            namespace: words(random, 2, "-"),
            replica_set: format!("{name}-{hash}"),
            replica_set_uid: uid(random),
            labels: labels(random, &name, &hash),
            containers: (0..count)
                .map(|at| Container::new(random, if at == 0 { &volumes } else { &[] }))
                .collect(),
            volumes: Message::of(|list| volumes.iter().for_each(|name| volume(random, list, name))),
            settings: settings(random, &name),
            name,
        }
    }
}

impl Container {
    fn new(random: &mut SmallRng, volumes: &[String]) -> Self {
        let name = words(random, 2, "-");
        let registry = any(random, &["docker.io", "ghcr.io", "quay.io", "registry.example.com", "gcr.io"]);
        let repository = format!("{registry}/{}/{name}", words(random, 1, ""));
        let image = format!("{repository}:{}", version(random));
        let resources = Message::of(|resources| {
            let memory = 64 * random.random_range(1..40);
            resources
                .group("limits", |limits| _ = limits.quantity(1, "memory", &format!("{}Mi", 2 * memory)));
            resources.group("requests", |requests| {
                requests.quantity(2, "cpu", &format!("{}m", 10 * random.random_range(1..200)));
                requests.quantity(2, "memory", &format!("{memory}Mi"));
            });
        });
        let mut spec = Message::default();
        spec.text(1, "name", &name).text(2, "image", &image).group("args", |args| {
            for _ in 0..random.random_range(0..5) {
                args.text(4, "", &format!("--{}={}", words(random, 3, "-"), setting(random)));
            }
        });
        let port = random.random_range(1024..10_000);
        spec.empty(&[5]).group("ports", |ports| {
            ports.keyed(6, ("containerPort", &port.to_string()), |it| {
                it.text(1, "name", any(random, &["http", "grpc", "metrics"])).number(2, "", 0);
                it.number(3, "containerPort", port).text(4, "protocol", "TCP").empty(&[5]);
            });
        });
        spec.group("env", |env| (0..random.random_range(0..9)).for_each(|_| variable(random, env)));
        spec.nested(8, "resources", |it| _ = it.append(&resources)).group("volumeMounts", |mounts| {
            for volume in volumes {
                let path = format!("/{}/{}", any(random, &["etc", "var/lib", "opt"]), words(random, 2, "/"));
                mounts.keyed(9, ("mountPath", &path), |mount| {
                    mount.text(1, "name", volume).number(2, "", 0).text(3, "mountPath", &path).empty(&[4, 6]);
                });
            }
        });
        for (tag, name) in [(10, "livenessProbe"), (11, "readinessProbe"), (22, "startupProbe")] {
            if random.random_bool(0.45) {
                spec.nested(tag, name, |it| probe(random, it, port));
            }
        }
        spec.text(13, "terminationMessagePath", "/dev/termination-log");
        spec.text(14, "imagePullPolicy", any(random, &["IfNotPresent", "Always"]));
        if random.random() {
            spec.nested(15, "securityContext", |context| {
                context.nested(1, "capabilities", |it| _ = it.text(2, "drop", "ALL"));
                context.number(4, "runAsUser", random.random_range(100..65_536));
                context.number(7, "allowPrivilegeEscalation", 0);
            });
        }
        spec.number(16, "", 0).number(17, "", 0).number(18, "", 0).text(
            20,
            "terminationMessagePolicy",
            "File",
        );
        let pinned = format!("{repository}@sha256:{}", hex(random, 64));
        Container { name, image, pinned, image_bytes: random.random_range(1 << 23..1 << 30), resources, spec }
    }
}

fn labels(random: &mut SmallRng, name: &str, hash: &str) -> Message {
    let mut metadata = Message::default();
    metadata.group("labels", |labels| {
        labels.pair(11, "app", name);
        if random.random_bool(0.6) {
            labels.pair(11, "app.kubernetes.io/managed-by", "Helm").pair(11, "app.kubernetes.io/name", name);
            labels.pair(11, "helm.sh/chart", &format!("{name}-{}", version(random)));
        }
        for _ in 0..random.random_range(0..3) {
            labels.pair(11, &words(random, 2, "-"), &words(random, 2, "-"));
        }
        labels.pair(11, "pod-template-hash", hash);
    });
    metadata.group("annotations", |annotations| {
        annotations.pair(12, "checksum/config", &hex(random, 64));
        for _ in 0..random.random_range(0..3) {
            annotations.pair(12, &format!("example.com/{}", words(random, 3, "-")), &setting(random));
        }
    });
    metadata
}

/// The value of a flag, a variable or an annotation.
fn setting(random: &mut SmallRng) -> String {
    match random.random_range(0..6) {
        0 => random.random_range(0..10_000).to_string(),
        1 => any(random, &["true", "false", "info", "production"]).to_owned(),
        2 => format!("http://{}.svc:{}", words(random, 3, "."), random.random_range(1024..10_000)),
        3 => format!("/{}", words(random, 4, "/")),
        4 => hex(random, 12),
        _ => words(random, 3, ","),
    }
}

fn variable(random: &mut SmallRng, env: &mut Message) {
    let name = words(random, 3, "_").to_uppercase();
    env.keyed(7, ("name", &name), |variable| {
        variable.text(1, "name", &name);
        if random.random_bool(0.7) {
            variable.text(2, "value", &setting(random));
            return;
        }
        variable.empty(&[2]).nested(3, "valueFrom", |from| {
            if random.random() {
                let path = any(random, &["metadata.name", "metadata.namespace", "status.podIP"]);
                from.nested(1, "fieldRef", |field| _ = field.text(1, "", "v1").text(2, "", path));
            } else {
                from.nested(4, "secretKeyRef", |secret| {
                    secret.nested(1, "", |it| _ = it.text(1, "", &words(random, 2, "-")));
                    secret.text(2, "", &words(random, 2, "_"));
                });
            }
        });
    });
}

fn probe(random: &mut SmallRng, probe: &mut Message, port: u64) {
    probe.delimited(1, |handler| {
        handler.nested(2, "httpGet", |get| {
            get.text(1, "path", any(random, &["/healthz", "/-/ready", "/actuator/health", "/api/status"]));
            get.nested(2, "port", |it| _ = it.number(1, "", 0).number(2, "", port).empty(&[3]));
            get.empty(&[3]).text(4, "scheme", "HTTP");
        });
    });
    probe.number(2, "initialDelaySeconds", random.random_range(0..60)).number(3, "timeoutSeconds", 1);
    probe.number(4, "periodSeconds", random.random_range(5..30)).number(5, "successThreshold", 1);
    probe.number(6, "failureThreshold", random.random_range(1..10));
}

fn volume(random: &mut SmallRng, volumes: &mut Message, name: &str) {
    let (tag, kind, field) = any(
        random,
        &[(1, "hostPath", "path"), (6, "secret", "secretName"), (10, "persistentVolumeClaim", "claimName")],
    );
    volumes.keyed(1, ("name", name), |volume| {
        volume.text(1, "name", name).delimited(2, |source| {
            source.nested(tag, kind, |it| _ = it.text(1, field, &words(random, 3, "-")));
        });
    });
}

fn settings(random: &mut SmallRng, name: &str) -> Message {
    let mut spec = Message::default();
    spec.text(3, "restartPolicy", "Always");
    spec.number(4, "terminationGracePeriodSeconds", any(random, &[30, 30, 60, 300]));
    spec.text(6, "dnsPolicy", "ClusterFirst").text(8, "serviceAccountName", name).text(
        9,
        "serviceAccount",
        name,
    );
    spec.number(11, "", 0)
        .number(12, "", 0)
        .number(13, "", 0)
        .text(14, "securityContext", "")
        .empty(&[16, 17]);
    if random.random_bool(0.4) {
        spec.group("nodeSelector", |selector| {
            _ = selector.pair(7, "example.com/pool", &words(random, 2, "-"))
        });
    }
    spec.text(19, "schedulerName", "default-scheduler").empty(&[24]);
    spec
}
