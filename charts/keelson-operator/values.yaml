# Values of the keelson-operator chart. `helm install` checks them against values.schema.json.

# One replica works; the others take over within 20 s when it dies.
replicas: 2

image:
  repository: keelson-operator
  # Without it: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Nodes of the whole cluster that may be away at once: a number or a share.
maxUnavailable: 10%
# Errors in a row after which the API server or a provider is asked seldom, until it answers.
errorBudget: 10
# Changes nothing, and says in its log what it would change.
observeOnly: false

# Whether a deadline may end in the deletion of pods that no disruption budget lets go, also before an interruption. Only then the role allows it.
force:
  enabled: false

# Who turns empty machines off, by the names that policies use. Without any, they wait for hands, and nodes are never deleted.
#   providers:
#     gke: {gce: {}}
#     eks: {ec2: {region: eu-west-1}}
#     other: {webhook: {url: "https://machines.example.com", secretFile: /etc/keelson-operator/secrets/key}}
providers: {}
# A Secret whose keys are files in /etc/keelson-operator/secrets.
secretName: ""

# A policy for each well-known kind of preemptible nodes: gke-preemptible (ends after 24 h), gke-spot, eks-spot, karpenter-spot, aks-spot.
preemptible:
  enabled: false
  # The fields of their NodePolicy; see `kubectl explain nodepolicy.spec`. `provider` defaults to the only entry of `providers` for the
  # nodes' cloud, or else to the only webhook, exec or annotate entry; "" means none. Without one, gke-preemptible nodes are drained
  # only `deadline.after` before their end.
  policy:
    budget: {maxUnavailable: 10%, maxPerZone: 3}
    deadline: {after: 1h}

serviceAccount:
  # Annotations that lend it a role at the cloud's API.
  annotations: {}

monitoring:
  # For the Prometheus operator.
  serviceMonitor: false
  alerts: false
  # For Google's managed Prometheus.
  podMonitoring: false

# Only the monitoring port is open, and only these ports are reached, for the API server and providers; 53 is for names.
# A gce or ec2 provider also opens the addresses of its cloud's credentials. Add the port of an HTTPS_PROXY yourself.
networkPolicy:
  enabled: false
  egressPorts: [443, 6443]

resources:
  requests: {cpu: 10m, memory: 64Mi}
  limits: {memory: 256Mi}

# `system-cluster-critical` keeps it running on a full cluster. GKE allows that in kube-system only.
priorityClassName: ""
nodeSelector: {}
tolerations: []
podAnnotations: {}
env: []
