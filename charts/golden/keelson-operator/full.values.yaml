replicas: 3
image: {repository: registry.example.com/keelson-operator, tag: "0.3.0"}
imagePullSecrets: [{name: registry}]
maxUnavailable: 5
force: {enabled: true}
providers:
  gke: {gce: {}}
  eks: {ec2: {region: eu-west-1}}
  other: {webhook: {url: "https://machines.example.com", secretFile: /etc/keelson-operator/secrets/key}}
secretName: machines
preemptible:
  enabled: true
  policy: {provider: gke, budget: {maxUnavailable: 20%, maxPerZone: 5}, deadline: {after: 1h}}
serviceAccount: {annotations: {iam.gke.io/gcp-service-account: drain@shop.iam.gserviceaccount.com}}
monitoring: {serviceMonitor: true, alerts: true, podMonitoring: true}
networkPolicy: {enabled: true}
nodeSelector: {kubernetes.io/os: linux}
tolerations: [{key: dedicated, operator: Exists}]
podAnnotations: {example.com/team: platform}
priorityClassName: system-cluster-critical
env: [{name: HTTPS_PROXY, value: ""}]
