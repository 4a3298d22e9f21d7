# Five members in recovery, backups to S3, and every value that customizes the pods.
replicas: 5
recoverFrom: keelson-4
updateStrategy: OnDelete
image: {digest: "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"}
tls: {clientSecretName: keelson-client, peerSecretName: keelson-peer}
env: [{name: KEELSON_BLOCK_CACHE_BYTES, value: 256MiB}]
envFrom: [{configMapRef: {name: keelson-settings}}]
extraVolumes: [{name: jwt, secret: {secretName: keelson-jwt}}]
extraVolumeMounts: [{name: jwt, mountPath: /etc/keelson/jwt, readOnly: true}]
initContainers: [{name: version, image: "keelson:0.3.0", args: [--version]}]
service: {type: LoadBalancer, annotations: {example.com/internal: "true"}}
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: In, values: [nvme]}]}]
topologySpreadConstraints:
- {maxSkew: 1, topologyKey: rack, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {role: store}}}
serviceAccountName: keelson
terminationGracePeriodSeconds: 60
podSecurityContext: {runAsNonRoot: true}
securityContext: {allowPrivilegeEscalation: false}
commonLabels: {team: storage}
podLabels: {role: store}
backup:
  enabled: true
  keep: 1000000
  s3:
    url: s3://backups/keelson/main
    secretName: keelson-s3
    endpoint: https://s3.example.com:9000
    region: basement
    addressingStyle: virtual
    checksums: when_required
    caConfigMapName: company-ca
    caKey: bundle.pem
  env: [{name: AWS_TIMEOUT, value: 10m}]
  encryption: {recipients: [age1n3pjyrhkx3u5urykwc8s49vz5ajfutfmm4ft2jyw4uqjlf547d9s5f9mjc]}
  tlsSecretName: keelson-backup
  serviceAccountName: keelson-backup
  args: [--rate=50MiB]
  podLabels: {role: backup}
  podAnnotations: {example.com/mesh: "off"}
