"""The users, kubelets and operators of values.sh, and its recorder. Run it through that script.

The control plane's own objects are real. What a kubelet or an operator would report is made up here, with the same fields.
"""

import base64
import http.client
import json
import random
import ssl
import struct
import subprocess
import sys
import time
import uuid
from collections import Counter
from datetime import UTC, datetime
from typing import Any

Object = dict[str, Any]
RNG = random.Random(1)
STRATEGIC = "application/strategic-merge-patch+json"
MERGE = "application/merge-patch+json"
APPLY = "application/apply-patch+yaml"

# Kind, namespace, name, replicas, and for each container: image, port, arguments, environment.
WORKLOADS = [
    ("Deployment", "shop", "storefront", 8, [
        ("ghcr.io/example/storefront", 3000, "", "NODE_ENV=production CATALOG_URL=http://catalog.shop:8080 SESSION_SECRET=@ CDN_HOST=static.example.com"),
        ("docker.io/istio/proxyv2", 15090, "proxy sidecar --domain $(POD_NAMESPACE).svc.cluster.local --proxyLogLevel=warning --log_output_level=default:info",
         "PILOT_CERT_PROVIDER=istiod CA_ADDR=istiod.istio-system.svc:15012 ISTIO_META_CLUSTER_ID=Kubernetes ISTIO_META_INTERCEPTION_MODE=REDIRECT TRUST_DOMAIN=cluster.local")]),
    ("Deployment", "shop", "catalog", 5, [
        ("registry.example.com/retail/catalog-service", 8080, "", ("JAVA_TOOL_OPTIONS=-XX:MaxRAMPercentage=75.0 SPRING_PROFILES_ACTIVE=prod,kubernetes "
         "SPRING_DATASOURCE_URL=jdbc:postgresql://postgres.data:5432/catalog SPRING_DATASOURCE_PASSWORD=@ OTEL_EXPORTER_OTLP_ENDPOINT=http://collector:4317"))]),
    ("Deployment", "payments", "ledger", 4, [
        ("registry.example.com/finance/ledger", 9443, "serve --grpc-addr=:9443 --tls-cert=/etc/tls/tls.crt --max-inflight=512", "GOMAXPROCS=4 HSM_PIN=@ REGION=eu-west-1"),
        ("gcr.io/cloud-sql-connectors/cloud-sql-proxy", 9801, "--structured-logs --port=5432 finance-prod:europe-west1:ledger", "")]),
    ("Deployment", "payments", "fraud-scorer", 3, [
        ("nvcr.io/nvidia/tritonserver", 8001, "tritonserver --model-repository=s3://models/fraud --strict-readiness=true", "AWS_ROLE_ARN=arn:aws:iam::123456789012:role/scorer OMP_NUM_THREADS=2")]),
    ("Deployment", "ingress", "ingress-nginx", 3, [
        ("registry.k8s.io/ingress-nginx/controller", 443, ("/nginx-ingress-controller --publish-service=$(POD_NAMESPACE)/ingress-nginx --election-id=ingress-nginx-leader "
         "--controller-class=k8s.io/ingress-nginx --validating-webhook=:8443"), "LD_PRELOAD=/usr/local/lib/libmimalloc.so")]),
    ("Deployment", "ingress", "coredns", 2, [("registry.k8s.io/coredns/coredns", 53, "-conf /etc/coredns/Corefile", "")]),
    ("Deployment", "monitoring", "grafana", 2, [
        ("docker.io/grafana/grafana", 3000, "", "GF_SECURITY_ADMIN_PASSWORD=@ GF_PATHS_DATA=/var/lib/grafana GF_PATHS_PROVISIONING=/etc/grafana/provisioning"),
        ("quay.io/kiwigrid/k8s-sidecar", 0, "", "METHOD=WATCH LABEL=grafana_dashboard FOLDER=/tmp/dashboards RESOURCE=both")]),
    ("Deployment", "batch", "mail-worker", 6, [
        ("registry.example.com/platform/mailer", 0, "celery -A mailer worker --concurrency=8 --queues=transactional,bulk", "BROKER_URL=redis://redis.data:6379/2 SENTRY_DSN=@ PYTHONUNBUFFERED=1")]),
    ("StatefulSet", "data", "postgres", 3, [
        ("docker.io/library/postgres", 5432, "-c shared_buffers=2GB -c wal_level=logical", "PGDATA=/var/lib/postgresql/data/pgdata POSTGRES_PASSWORD=@ POSTGRES_INITDB_ARGS=--data-checksums"),
        ("quay.io/prometheuscommunity/postgres-exporter", 9187, "", "DATA_SOURCE_URI=localhost:5432/postgres?sslmode=disable DATA_SOURCE_PASS=@")]),
    ("StatefulSet", "data", "kafka", 3, [
        ("docker.io/apache/kafka", 9092, "", ("KAFKA_PROCESS_ROLES=broker,controller KAFKA_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 KAFKA_HEAP_OPTS=-Xmx4g "
         "KAFKA_CONTROLLER_QUORUM_VOTERS=0@kafka-0.kafka:9093,1@kafka-1.kafka:9093,2@kafka-2.kafka:9093 KAFKA_LOG_RETENTION_HOURS=72 KAFKA_NUM_PARTITIONS=12"))]),
    ("StatefulSet", "data", "redis", 3, [("docker.io/library/redis", 6379, "redis-server --appendonly yes --maxmemory 900mb", "")]),
    ("DaemonSet", "monitoring", "node-exporter", 0, [
        ("quay.io/prometheus/node-exporter", 9100, "--path.procfs=/host/proc --path.sysfs=/host/sys --collector.filesystem.mount-points-exclude=^/(dev|proc|sys|var/lib/kubelet/.+)($|/)", "")]),
    ("DaemonSet", "monitoring", "fluent-bit", 0, [
        ("cr.fluentbit.io/fluent/fluent-bit", 2020, "--workdir=/fluent-bit/etc --config=/fluent-bit/etc/conf/fluent-bit.conf", "LOKI_HOST=loki-gateway.monitoring LOKI_TOKEN=@")]),
    ("Job", "batch", "reindex", 6, [("registry.example.com/search/indexer", 0, "reindex --source=catalog --batch-size=5000", "ELASTIC_URL=https://search.example.com:9200 ELASTIC_API_KEY=@")]),
    ("Job", "shop", "migrate", 2, [("docker.io/flyway/flyway", 0, "migrate -connectRetries=60", "FLYWAY_URL=jdbc:postgresql://postgres.data/catalog FLYWAY_PASSWORD=@")]),
    ("CronJob", "data", "backup", 1, [("docker.io/restic/restic", 0, "backup /data --tag nightly --one-file-system", "RESTIC_REPOSITORY=s3:s3.example.com/backups RESTIC_PASSWORD=@")]),
    ("CronJob", "payments", "settlement", 2, [("registry.example.com/finance/settle", 0, "bundle exec rake settlement:run", "RAILS_ENV=production SFTP_KEY=@ TZ=Europe/Berlin")]),
]  # fmt: skip
CUSTOM = [("cert-manager.io", "Certificate"), ("argoproj.io", "Application"), ("cilium.io", "CiliumEndpoint")]


def digits(count: int) -> str:
    return "".join(RNG.choices("0123456789abcdef", k=count))


def now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def version() -> str:
    return f"v{RNG.randrange(1, 9)}.{RNG.randrange(30)}.{RNG.randrange(12)}"


def container(rng: random.Random, app: str, image: str, port: int, args: str, env: str) -> Object:
    variables: list[Object] = []
    for name, value in (pair.split("=", 1) for pair in env.split()):
        secret = {"valueFrom": {"secretKeyRef": {"name": app, "key": name.lower()}}}
        variables.append({"name": name, **(secret if value == "@" else {"value": value})})
    for name, path in rng.sample(
        [("POD_NAME", "metadata.name"), ("POD_NAMESPACE", "metadata.namespace"), ("POD_IP", "status.podIP")], rng.randrange(4)
    ):
        variables.append({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}})
    made: Object = {"name": image.rsplit("/", 1)[1], "image": f"{image}:{version()}", "args": args.split(), "env": variables}
    made["resources"] = {"requests": {"cpu": f"{rng.randrange(1, 30) * 10}m", "memory": f"{rng.randrange(1, 9) * 64}Mi"}}
    if rng.random() < 0.6:
        made["resources"]["limits"] = {"memory": f"{rng.randrange(1, 5)}Gi"}
    if port:
        made["ports"] = [{"name": f"tcp-{port}", "containerPort": port}]
        for probe in rng.sample(["livenessProbe", "readinessProbe", "startupProbe"], rng.randrange(1, 4)):
            path = rng.choice(["/healthz", "/-/ready", "/actuator/health/liveness", "/api/health"])
            checks: list[Object] = [
                {"httpGet": {"path": path, "port": port}},
                {"tcpSocket": {"port": port}},
                {"exec": {"command": ["sh", "-c", f"/opt/{app}/check"]}},
            ]
            made[probe] = {**rng.choice(checks), "periodSeconds": rng.randrange(5, 30), "initialDelaySeconds": rng.randrange(60)}
    if rng.random() < 0.5:
        made["securityContext"] = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}, "runAsUser": rng.randrange(100, 65535)}
    return made


def template(kind: str, name: str, containers: list[tuple[str, int, str, str]]) -> Object:
    """A workload's pod template: the same shape on each call, with new image tags and checksums."""
    rng = random.Random(name)
    labels = {"app": name}
    if rng.random() < 0.6:
        labels |= {"app.kubernetes.io/name": name, "app.kubernetes.io/managed-by": "Helm", "helm.sh/chart": f"{name}-{version()}"}
    labels |= dict(
        rng.sample(
            [("team", rng.choice(["core", "growth", "sre"])), ("tier", "backend"), ("cost-center", str(rng.randrange(9999)))], rng.randrange(3)
        )
    )
    annotations = {"checksum/config": digits(64)} if rng.random() < 0.6 else {"kubectl.kubernetes.io/restartedAt": now()}
    if rng.random() < 0.4:
        annotations |= {"prometheus.io/scrape": "true", "prometheus.io/port": str(containers[0][1])}
    spec: Object = {"serviceAccountName": name, "containers": [container(rng, name, *parts) for parts in containers]}
    volumes: list[Object] = [
        {"name": "config", "configMap": {"name": name}},
        {"name": "tls", "secret": {"secretName": f"{name}-tls"}},
        {"name": "scratch", "emptyDir": {"sizeLimit": "1Gi"}},
        {"name": "logs", "hostPath": {"path": f"/var/log/{name}"}},
    ]
    spec["volumes"] = rng.sample(volumes, rng.randrange(5))
    spec["containers"][0]["volumeMounts"] = [
        {"name": v["name"], "mountPath": f"/{rng.choice(['etc', 'var/lib', 'opt'])}/{name}/{v['name']}"} for v in spec["volumes"]
    ]
    if kind in ("Job", "CronJob"):
        spec["restartPolicy"] = "Never"
    elif kind == "DaemonSet":
        spec |= {"tolerations": [{"operator": "Exists"}], "nodeSelector": {"kubernetes.io/os": "linux"}}
    elif rng.random() < 0.5:
        term = {"labelSelector": {"matchLabels": {"app": name}}, "topologyKey": "topology.kubernetes.io/zone"}
        spec["affinity"] = {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": term}]}}
    return {"metadata": {"labels": labels, "annotations": annotations}, "spec": spec}


class Cluster:
    """The API server, and what the kubelets remember."""

    def __init__(self, port: int, ca: str) -> None:
        context = ssl.create_default_context(cafile=ca)
        # The test CA has no key usage extension.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        self.connection = http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=60)
        self.nodes: dict[str, Object] = {}
        self.started: set[str] = set()

    def call(self, manager: str, method: str, path: str, body: Object | None = None, content: str = "application/json") -> Object:
        headers = {"Authorization": "Bearer admintoken", "Content-Type": content, "User-Agent": manager}
        self.connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = self.connection.getresponse()
        reply: Object = json.loads(response.read())
        # A controller may have deleted the pod since it was listed.
        if response.status >= 300 and not (response.status in (404, 409) and "/pods/" in path):
            sys.exit(f"{method} {path}: {reply.get('message')}")
        return reply

    def apply(self, api: str, kind: str, namespace: str, name: str, body: Object, manager: str = "helm") -> Object:
        scope = f"/namespaces/{namespace}" if namespace else ""
        path = f"/{'api' if api == 'v1' else 'apis'}/{api}{scope}/{kind.lower()}s/{name}?fieldManager={manager}&force=true"
        whole = {**body, "apiVersion": api, "kind": kind, "metadata": {"name": name, **body.get("metadata", {})}}
        return self.call(manager, "PATCH", path, whole, APPLY)

    def add_node(self, number: int) -> None:
        address = f"10.{RNG.randrange(4)}.{RNG.randrange(256)}.{number + 2}"
        name, zone = f"ip-{address.replace('.', '-')}.eu-west-1.compute.internal", f"eu-west-1{'abc'[number % 3]}"
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/region": "eu-west-1", "topology.kubernetes.io/zone": zone}
        labels["node.kubernetes.io/instance-type"] = RNG.choice(["m6i.4xlarge", "c7a.8xlarge", "r6i.4xlarge"])
        labels |= {f"{beta}kubernetes.io/{key}": value for beta in ("", "beta.") for key, value in (("os", "linux"), ("arch", "amd64"))}
        capacity = {
            "cpu": "16",
            "memory": f"{RNG.randrange(64_000_000, 65_000_000)}Ki",
            "pods": "110",
            "ephemeral-storage": "104845292Ki",
            "hugepages-2Mi": "0",
        }
        info = {
            "machineID": digits(32),
            "systemUUID": str(uuid.uuid4()),
            "bootID": str(uuid.uuid4()),
            "kernelVersion": "6.8.0-1021-aws",
            "architecture": "amd64",
        }
        info |= {
            "osImage": "Ubuntu 24.04.1 LTS",
            "containerRuntimeVersion": "containerd://2.0.4",
            "kubeletVersion": "v1.34.3",
            "operatingSystem": "linux",
        }
        addresses = [{"type": "InternalIP", "address": address}, {"type": "Hostname", "address": name}, {"type": "InternalDNS", "address": name}]
        node = {
            "metadata": {"name": name, "labels": labels, "annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}},
            "spec": {"providerID": f"aws:///{zone}/i-0{digits(16)}", "podCIDR": f"10.244.{number}.0/24"},
            "status": {"capacity": capacity, "nodeInfo": info, "addresses": addresses, "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}}},
        }
        uid = self.call("kubelet", "POST", "/api/v1/nodes", node)["metadata"]["uid"]
        self.nodes[name] = {"uid": uid, "address": address, "number": number, "since": now(), "images": {}}
        self.heartbeat(name)

    def heartbeat(self, name: str) -> None:
        node = self.nodes[name]
        conditions = [
            {"type": kind, "status": status, "reason": reason, "message": message, "lastHeartbeatTime": now(), "lastTransitionTime": node["since"]}
            for kind, status, reason, message in (
                ("MemoryPressure", "False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
                ("DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
                ("PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
                ("Ready", "True", "KubeletReady", "kubelet is posting ready status"),
            )
        ]
        images = [
            {"names": [pinned(image), image], "sizeBytes": size} for image, size in sorted(node["images"].items(), key=lambda pair: -pair[1])[:50]
        ]
        self.call("kubelet", "PATCH", f"/api/v1/nodes/{name}/status", {"status": {"conditions": conditions, "images": images}}, STRATEGIC)
        path = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
        spec = {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")}
        if node.get("leased"):
            self.call("kubelet", "PATCH", f"{path}/{name}", {"spec": spec}, MERGE)
        else:
            owner = {"apiVersion": "v1", "kind": "Node", "name": name, "uid": node["uid"]}
            self.call("kubelet", "POST", path, {"metadata": {"name": name, "ownerReferences": [owner]}, "spec": spec})
            node["leased"] = True

    def deploy(self, index: int, replicas: int, suffix: str = "") -> None:
        kind, namespace, name, _, containers = WORKLOADS[index]
        pod = template(kind, name, containers)
        job = {"template": pod, "completions": replicas, "parallelism": 2, "ttlSecondsAfterFinished": 20}
        spec: Object = {"selector": {"matchLabels": {"app": name}}, "template": pod}
        spec = {
            "Deployment": {**spec, "replicas": replicas},
            "StatefulSet": {**spec, "replicas": replicas, "serviceName": name},
            "DaemonSet": {**spec, "updateStrategy": {"rollingUpdate": {"maxUnavailable": 4}}},
            "Job": job,
            "CronJob": {"schedule": "* * * * *", "jobTemplate": {"spec": job}},
        }[kind]
        self.apply(
            "batch/v1" if "Job" in kind else "apps/v1",
            kind,
            namespace,
            name + suffix,
            {"metadata": {"labels": pod["metadata"]["labels"]}, "spec": spec},
        )
        settings = "".join(
            f"{word.strip('-').lower()}: {RNG.randrange(10000)}\n" for _, _, args, env in containers for word in f"{args} {env}".split()
        )
        self.apply("v1", "ConfigMap", namespace, name, {"data": {f"{name}.yaml": settings, "revision": digits(40)}})

    def install(self) -> None:
        for group, kind in CUSTOM:
            schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
            served = {"name": "v1", "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}
            spec = {"group": group, "scope": "Namespaced", "names": {"plural": f"{kind.lower()}s", "kind": kind}, "versions": [served]}
            self.apply("apiextensions.k8s.io/v1", "CustomResourceDefinition", "", f"{kind.lower()}s.{group}", {"spec": spec})
        for index, (kind, namespace, name, replicas, containers) in enumerate(WORKLOADS):
            self.apply("v1", "Namespace", "", namespace, {})
            self.apply("v1", "ServiceAccount", namespace, name, {})
            self.apply("v1", "Secret", namespace, name, {"data": {"key": base64.b64encode(RNG.randbytes(RNG.randrange(32, 1200))).decode()}})
            if ports := [{"name": f"tcp-{port}", "port": port} for _, port, _, _ in containers if port]:
                headless = {"clusterIP": "None"} if kind == "StatefulSet" else {}
                self.apply("v1", "Service", namespace, name, {"spec": {"selector": {"app": name}, "ports": ports, **headless}})
            self.deploy(index, replicas)

    def operate(self, index: int) -> None:
        """What cert-manager and Argo CD write about a workload."""
        kind, namespace, name, _, containers = WORKLOADS[index]
        spec: Object = {"secretName": f"{name}-tls", "dnsNames": [f"{name}.{namespace}.svc", f"{name}.example.com"], "duration": "2160h0m0s"}
        spec["issuerRef"] = {"group": "cert-manager.io", "kind": "ClusterIssuer", "name": "internal-ca"}
        ready = {
            "type": "Ready",
            "status": "True",
            "reason": "Ready",
            "message": "Certificate is up to date and has not expired",
            "lastTransitionTime": now(),
        }
        self.custom(
            0,
            namespace,
            name,
            {"spec": spec},
            {"conditions": [ready], "notBefore": now(), "revision": RNG.randrange(40)},
            "cert-manager-certificates-readiness",
        )
        source = {"repoURL": f"https://git.example.com/{namespace}/deploy.git", "path": f"charts/{name}", "targetRevision": "main"}
        spec = {"project": namespace, "source": source, "destination": {"server": "https://kubernetes.default.svc", "namespace": namespace}}
        resources = [
            {"kind": k, "name": name, "namespace": namespace, "status": "Synced", "version": "v1"}
            for k in (kind, "Service", "ConfigMap", "Secret", "ServiceAccount")
        ]
        history = [{"id": n, "revision": digits(40), "deployedAt": now(), "source": source} for n in range(RNG.randrange(1, 6))]
        status = {"health": {"status": RNG.choice(["Healthy", "Progressing"])}, "reconciledAt": now(), "resources": resources, "history": history}
        status |= {
            "sync": {"status": "Synced", "revision": history[-1]["revision"], "comparedTo": spec},
            "summary": {"images": [f"{c[0]}:{version()}" for c in containers]},
        }
        self.custom(1, namespace, name, {"spec": spec}, status, "argocd-application-controller")

    def custom(self, which: int, namespace: str, name: str, body: Object, status: Object, manager: str) -> None:
        group, kind = CUSTOM[which]
        self.apply(f"{group}/v1", kind, namespace, name, body)
        self.call(manager, "PATCH", f"/apis/{group}/v1/namespaces/{namespace}/{kind.lower()}s/{name}/status", {"status": status}, MERGE)

    def event(self, pod: Object, of: Object, reason: str, message: str) -> None:
        meta, node = pod["metadata"], pod["spec"]["nodeName"]
        involved = {key: meta[key] for key in ("namespace", "name", "uid", "resourceVersion")}
        involved |= {"kind": "Pod", "apiVersion": "v1", "fieldPath": f"spec.containers{{{of['name']}}}"}
        event = {
            "metadata": {"name": f"{meta['name']}.{time.time_ns():x}"},
            "involvedObject": involved,
            "reason": reason,
            "message": message,
            "type": "Normal",
            "count": 1,
        }
        event |= {
            "source": {"component": "kubelet", "host": node},
            "firstTimestamp": now(),
            "lastTimestamp": now(),
            "reportingComponent": "kubelet",
            "reportingInstance": node,
        }
        self.call("kubelet", "POST", f"/api/v1/namespaces/{meta['namespace']}/events", event)

    def sync_pod(self, pod: Object) -> None:
        """Takes a pod one step on: creating, running, ready, terminated, deleted."""
        meta, status, node = pod["metadata"], pod["status"], self.nodes[pod["spec"]["nodeName"]]
        path = f"/api/v1/namespaces/{meta['namespace']}/pods/{meta['name']}"
        containers, states = pod["spec"]["containers"], status.get("containerStatuses", [])
        change: Object = {}
        if status["phase"] == "Succeeded":
            if "deletionTimestamp" in meta:
                self.call("kubelet", "DELETE", f"{path}?gracePeriodSeconds=0")
            return
        if not states:
            for one in containers:
                mounts = [{key: m[key] for key in ("name", "mountPath", "readOnly") if key in m} for m in one["volumeMounts"]]
                states.append({"name": one["name"], "image": one["image"], "imageID": "", "restartCount": 0, "volumeMounts": mounts})
            state: Object = {"waiting": {"reason": "ContainerCreating"}}
            change = {"hostIP": node["address"], "hostIPs": [{"ip": node["address"]}], "startTime": now()}
        elif status["phase"] == "Pending":
            address = f"10.244.{node['number']}.{RNG.randrange(2, 255)}"
            for one, reported in zip(containers, states):
                size = node["images"].setdefault(one["image"], random.Random(one["image"]).randrange(10**7, 10**9))
                reported |= {"containerID": f"containerd://{digits(64)}", "imageID": pinned(one["image"]), "resources": one["resources"]}
                reported["allocatedResources"] = one["resources"]["requests"]
                self.event(pod, one, "Pulled", f'Successfully pulled image "{one["image"]}" in {RNG.random() * 9:.3f}s. Image size: {size} bytes.')
                self.event(pod, one, "Created", f"Created container: {one['name']}")
                self.event(pod, one, "Started", f"Started container {one['name']}")
            state = {"running": {"startedAt": now()}}
            change = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]}
            owner = {"apiVersion": "v1", "kind": "Pod", "name": meta["name"], "uid": meta["uid"]}
            identity = {"id": RNG.randrange(65536), "labels": [f"k8s:{key}={value}" for key, value in meta["labels"].items()]}
            endpoint = {
                "id": RNG.randrange(4096),
                "identity": identity,
                "state": "ready",
                "networking": {"addressing": [{"ipv4": address}], "node": node["address"]},
            }
            endpoint["external-identifiers"] = {
                "cni-attachment-id": f"{digits(64)}:eth0",
                "k8s-namespace": meta["namespace"],
                "k8s-pod-name": meta["name"],
            }
            self.custom(
                2,
                meta["namespace"],
                f"{meta['name']}-{meta['uid'][:4]}",
                {"metadata": {"labels": meta["labels"], "ownerReferences": [owner]}},
                endpoint,
                "cilium-agent",
            )
        elif "deletionTimestamp" in meta or (states[0]["ready"] and pod["spec"]["restartPolicy"] == "Never"):
            if "deletionTimestamp" in meta:
                self.event(pod, containers[0], "Killing", f"Stopping container {containers[0]['name']}")
            state = {"terminated": {"exitCode": 0, "reason": "Completed", "startedAt": status["startTime"], "finishedAt": now()}}
            change = {"phase": "Succeeded"}
        elif not states[0]["ready"]:
            state = states[0]["state"]
        else:
            return
        ready = not change
        for reported in states:
            detail = {"terminated": {**state["terminated"], "containerID": reported["containerID"]}} if "terminated" in state else state
            reported |= {"state": detail, "ready": ready, "started": "running" in state}
        unready = f"containers with unready status: [{' '.join(one['name'] for one in containers)}]"
        before = {condition["type"]: condition for condition in status.get("conditions", [])}
        conditions = []
        for kind, holds in (("PodReadyToStartContainers", "running" in state), ("Initialized", True), ("Ready", ready), ("ContainersReady", ready)):
            old = before.get(kind, {})
            since = old["lastTransitionTime"] if old.get("status") == str(holds) else now()
            why = {} if holds or kind.startswith("Pod") else {"reason": "ContainersNotReady", "message": unready}
            conditions.append({"type": kind, "status": str(holds), "lastTransitionTime": since, "observedGeneration": meta["generation"], **why})
        change |= {"conditions": [*conditions, before["PodScheduled"]], "containerStatuses": states, "observedGeneration": meta["generation"]}
        self.call("kubelet", "PATCH", f"{path}/status", {"metadata": {"uid": meta["uid"]}, "status": change}, MERGE)
        if ready:
            self.started.add(meta["labels"]["app"])


def pinned(image: str) -> str:
    return f"{image.rsplit(':', 1)[0]}@sha256:{random.Random(image).randbytes(32).hex()}"


def drive(port: int, ca: str, nodes: int, seconds: int) -> None:
    cluster = Cluster(port, ca)
    for number in range(nodes):
        cluster.add_node(number)
    cluster.install()
    end, beat, turn = time.monotonic() + seconds, time.monotonic(), 0
    while time.monotonic() < end:
        time.sleep(1)
        for pod in cluster.call("kubelet", "GET", "/api/v1/pods?fieldSelector=spec.nodeName!=")["items"]:
            cluster.sync_pod(pod)
        if time.monotonic() > beat + 8:
            beat = time.monotonic()
            for name in cluster.nodes:
                cluster.heartbeat(name)
        index, turn = turn * 7 % len(WORKLOADS), turn + 1
        kind, _, _, replicas, _ = WORKLOADS[index]
        cluster.operate(index)
        cluster.deploy(index, max(1, replicas + RNG.randrange(-2, 3)), f"-{turn}" if kind == "Job" else "")
    print(f"{len(cluster.started)} of {len(WORKLOADS)} workloads had a ready pod")
    if len(cluster.started) < 10:
        sys.exit("fewer than ten workloads ran: use more --seconds")


def record(etcdctl: str, port: int, file: str) -> None:
    """Writes the store's history, which ends with a marker that is put here."""
    command, marker = [etcdctl, "--endpoints", f"http://127.0.0.1:{port}"], b"/end-of-recording"
    subprocess.run([*command, "put", marker.decode(), ""], check=True, stdout=subprocess.DEVNULL)
    counts: Counter[bytes] = Counter()
    with subprocess.Popen([*command, "watch", "--prefix", "/", "--rev=1", "-w", "json"], stdout=subprocess.PIPE) as watch, open(file, "wb") as out:
        try:
            for event in (event for line in watch.stdout or () for event in json.loads(line)["Events"] or ()):
                key, value = (base64.b64decode(event["kv"].get(field, "")) for field in ("key", "value"))
                if key == marker:
                    print(f"{counts.total()} values of {len(counts)} resources, {out.tell()} bytes, in {file}")
                    return
                if not event.get("type"):
                    out.write(struct.pack("<I", len(key)) + key + struct.pack("<I", len(value)) + value)
                    counts[key.split(b"/")[2]] += 1
        finally:
            watch.terminate()
    sys.exit("the watch ended before the last revision")


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["drive", api_port, ca_file, node_count, duration]:
            drive(int(api_port), ca_file, int(node_count), int(duration))
        case ["record", binary, client_port, output]:
            record(binary, int(client_port), output)
        case _:
            sys.exit("run scripts/tests/kube/values.sh instead")
