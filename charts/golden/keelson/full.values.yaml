replicas: 3
spread: OnePerNode
admissionPolicy: true
image: {repository: registry.example.com/keelson, tag: "0.3.0"}
imagePullSecrets: [{name: registry}]
tls: {clientSecretName: keelson-client, peerSecretName: keelson-peer}
storage: {size: 50Gi, className: fast}
args: [--quota-backend-bytes=8589934592, --auto-compaction-retention=1h]
monitoring: {serviceMonitor: true, jobName: keelson-etcd, podMonitoring: true, alerts: true, dashboard: true}
networkPolicy:
  enabled: true
  clients: [{namespaceSelector: {matchLabels: {team: control}}}]
nodeSelector: {disk: nvme}
tolerations: [{key: dedicated, operator: Exists}]
podAnnotations: {example.com/team: storage}
priorityClassName: system-cluster-critical
backup:
  enabled: true
  keepFor: 7d
  volume: {className: cheap}
  env: [{name: ETCDCTL_USER, valueFrom: {secretKeyRef: {name: keelson-root, key: user}}}]
