# Values of the keelson chart. `helm install` checks them against values.schema.json.

# 1, 3 or 5. Raise it at any time. Before lowering it, remove the members: see docs/operate/helm.md.
replicas: 3
# Replica sets, each with `replicas` members and its own part of the keys; up to 15. Before lowering it, see docs/operate/helm.md.
sets: 1
# An empty pod joins the cluster, and founds one only if all pods are empty. Turn it off only for an image without --auto-join.
autoJoin: true
# After a majority of volumes is lost: the pod whose data the cluster continues with. See docs/operate/helm.md.
recoverFrom: ""
# `helm upgrade` is rejected if restarting a pod would lose the quorum. OnDelete is for repairs: it restarts no pod, and skips that check.
updateStrategy: RollingUpdate
# The API server makes that check too, so it covers rollbacks, Argo CD and kubectl. This creates two cluster-scoped objects.
admissionPolicy: false

image:
  repository: keelson
  # Without it: the version of the chart.
  tag: ""
  # sha256:...; it takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

tls:
  # Secrets with tls.crt, tls.key and ca.crt, for clients and between members. The certificates are for NAME-peers.NAMESPACE.svc with all
  # names below it, and that of clients for NAME.NAMESPACE.svc too. They are read again when they change. docs/operate/helm.md lists the names.
  clientSecretName: ""
  # An upgrade cannot turn peer TLS on or off.
  peerSecretName: ""
# Serves without TLS to whoever reaches it. Without this, a chart without both secrets is refused.
allowInsecure: false

storage:
  # At least twice the quota plus 1 GiB: use 20Gi for a quota of 8 GiB. A plain upgrade cannot change it.
  size: 10Gi
  # Without it: the cluster's default. Take one with fast syncs: each write waits for one.
  className: ""

# Further flags, as `keelson --help` tells them.
args: []
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []
initContainers: []

# The Service for clients.
service:
  type: ClusterIP
  annotations: {}

# Runs `keelson backup`.
backup:
  enabled: false
  # For a CronJob, in cron's format. Without it, a Deployment follows the cluster, and stores each write within seconds.
  # With --clean or --allow-stale in `args`, which a follower does not accept, a CronJob runs every four minutes.
  schedule: ""
  # Retention by age, such as 90min, 36h, 7d, 4w or "3 months". It replaces `keep`.
  keepFor: ""
  # Retention without keepFor: without a schedule, in quarters of an hour, so this is a week; with one, the number of backups.
  keep: 672
  # A run of the CronJob that takes longer is stopped; the next one reuses what it copied.
  activeDeadlineSeconds: 3600
  # Used unless s3.url is set.
  volume:
    # Without it, the chart creates a claim and keeps it at uninstall.
    existingClaim: ""
    size: 20Gi
    className: ""
    # The directory on the volume. Each holds the backups of one cluster.
    directory: main
  s3:
    # s3://BUCKET/PREFIX
    url: ""
    # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. All its keys become variables, which the values below override.
    secretName: ""
    # The URL of a server other than AWS, such as https://s3.example.com:9000.
    endpoint: ""
    region: ""
    # `virtual` puts the bucket into the host name. Without it: `path`.
    addressingStyle: ""
    # `when_required` leaves out the checksums of uploads, for a server that does not support them.
    checksums: ""
    # A Secret or a ConfigMap with the server's CA, or with its self-signed certificate, in PEM format.
    caSecretName: ""
    caConfigMapName: ""
    # The key of that certificate in the Secret or ConfigMap. Without it: ca.crt.
    caKey: ""
    # Accepts any certificate, so another host could pose as the server and receive the backups. For tests.
    insecureSkipVerify: false
  encryption:
    # Public keys from age-keygen (age1...). With any, backups are encrypted, and need a directory or prefix without plain ones.
    recipients: []
  # A Secret with the client certificate (tls.crt, tls.key, ca.crt). Without it: tls.clientSecretName.
  tlsSecretName: ""
  serviceAccountName: ""
  # Further flags of `keelson backup`, and variables such as ETCDCTL_USER.
  args: []
  env: []
  podLabels: {}
  podAnnotations: {}
  resources:
    requests: {cpu: 50m, memory: 128Mi}

monitoring:
  # For the Prometheus operator.
  serviceMonitor: false
  # The ServiceMonitor's job label. Without it: NAME-peers. etcd's own alerts need one that contains "etcd".
  jobName: ""
  # For Google's managed Prometheus.
  podMonitoring: false
  # A PrometheusRule with the alerts in files/alerts.yaml: availability, overload, quotas, moves, backups and certificates.
  alerts: false
  # A ConfigMap with files/dashboard.json, labelled for Grafana's sidecar.
  dashboard: false

# Members talk to members only; clients are pods of this namespace, and those that `clients` selects.
networkPolicy:
  enabled: false
  clients: []

# OnePerNode: a member stays Pending unless it has a node to itself.
# DoNotSchedule: the same, unless that could leave an existing member unschedulable. `helm template` cannot tell: set OnePerNode there.
# ScheduleAnyway: members may share a node, whose failure can then lose the quorum. For test clusters.
spread: DoNotSchedule
# Replaces the constraints that `spread` configures. One without a labelSelector applies to each replica set separately.
topologySpreadConstraints: []
affinity: {}

# Enough for a small store. In production set limits.memory, 1Gi or more: a member bounds its queues and caches by it.
resources:
  requests: {cpu: 100m, memory: 512Mi}
priorityClassName: ""
nodeSelector: {}
tolerations: []
serviceAccountName: ""
terminationGracePeriodSeconds: 30
# If not empty, each replaces the default: user 10001, a read-only root file system, no capabilities.
podSecurityContext: {}
securityContext: {}
# On every object but the members' volume claims.
commonLabels: {}
podLabels: {}
podAnnotations: {}
