---
# Source: keelson-operator/templates/network.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keelson-operator
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: keelson-operator
      app.kubernetes.io/instance: keelson-operator
  policyTypes: [Ingress, Egress]
  ingress:
  - ports:
    - {port: http, protocol: TCP}
  egress:
  - ports:
    - {port: 53, protocol: UDP}
    - {port: 53, protocol: TCP}
    - {port: 443, protocol: TCP}
    - {port: 6443, protocol: TCP}
  # Credentials: the metadata server of Compute Engine and of GKE with Dataplane V2, then of GKE without it.
  - to:
    - ipBlock: {cidr: 169.254.169.254/32}
    ports:
    - {port: 80, protocol: TCP}
    - {port: 8080, protocol: TCP}
  - to:
    - ipBlock: {cidr: 169.254.169.252/32}
    ports:
    - {port: 987, protocol: TCP}
    - {port: 988, protocol: TCP}
  # Credentials: the instance metadata service and the EKS Pod Identity agent.
  - to:
    - ipBlock: {cidr: 169.254.169.254/32}
    - ipBlock: {cidr: "fd00:ec2::254/128"}
    - ipBlock: {cidr: 169.254.170.23/32}
    - ipBlock: {cidr: "fd00:ec2::23/128"}
    ports:
    - {port: 80, protocol: TCP}

---
# Source: keelson-operator/templates/deployment.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: keelson-operator
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: keelson-operator
      app.kubernetes.io/instance: keelson-operator

---
# Source: keelson-operator/templates/role.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: keelson-operator
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
  annotations:
    iam.gke.io/gcp-service-account: drain@shop.iam.gserviceaccount.com
---
# Source: keelson-operator/templates/config.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: keelson-operator
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
data:
  config.yaml: |
    maxUnavailable: 5
    errorBudget: 10
    force: true
    providers:
      eks:
        ec2:
          region: eu-west-1
      gke:
        gce: {}
      other:
        webhook:
          secretFile: /etc/keelson-operator/secrets/key
          url: https://machines.example.com

---
# Source: keelson-operator/templates/role.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: keelson-operator
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
rules:
- apiGroups: [""]
  resources: [nodes]
  # One whose machine is gone.
  verbs: [get, list, watch, patch, delete]
- apiGroups: [""]
  resources: [pods]
  # At a deadline, whatever disruption budgets say; and those still terminating on a machine that is gone.
  verbs: [get, list, watch, delete]
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get, list, watch]
- apiGroups: [storage.k8s.io]
  resources: [volumeattachments]
  verbs: [get, list, watch]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
- apiGroups: [ops.keelson.dev]
  resources: [nodepolicies, nodemigrations]
  verbs: [get, list, watch]
- apiGroups: [ops.keelson.dev]
  resources: [nodedrains]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [ops.keelson.dev]
  resources: [nodepolicies/status, nodemigrations/status, nodedrains/status]
  verbs: [update]
---
# Source: keelson-operator/templates/role.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: keelson-operator
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: keelson-operator}
subjects:
- {kind: ServiceAccount, name: keelson-operator, namespace: ops}
---
# Source: keelson-operator/templates/role.yaml
# Which replica works.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: keelson-operator
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [keelson-operator]
  verbs: [get, update]
---
# Source: keelson-operator/templates/role.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: keelson-operator
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: keelson-operator}
subjects:
- {kind: ServiceAccount, name: keelson-operator, namespace: ops}

---
# Source: keelson-operator/templates/monitoring.yaml
apiVersion: v1
kind: Service
metadata:
  name: keelson-operator
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
  ports:
  - {name: http, port: 8080, targetPort: http}
---
# Source: keelson-operator/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: keelson-operator
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
spec:
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: keelson-operator
      app.kubernetes.io/instance: keelson-operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: keelson-operator
        app.kubernetes.io/instance: keelson-operator
        app.kubernetes.io/version: "0.3.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: keelson-operator-0.3.0
      annotations:
        # A change of its configuration starts it anew.
        checksum/config: ff0e9b424940875a75d617ddf61555941e8ecd846ec3423fbfb393797bbf41c7
        example.com/team: platform
    spec:
      serviceAccountName: keelson-operator
      priorityClassName: system-cluster-critical
      imagePullSecrets:
      - name: registry
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      # It drains its own node too: another replica goes on meanwhile.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: keelson-operator
                  app.kubernetes.io/instance: keelson-operator
      containers:
      - name: keelson-operator
        image: "registry.example.com/keelson-operator:0.3.0"
        imagePullPolicy: IfNotPresent
        args:
        - run
        - --config=/etc/keelson-operator/config.yaml
        env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: HTTPS_PROXY
          value: ""
        ports:
        - {name: http, containerPort: 8080}
        livenessProbe:
          httpGet: {path: /livez, port: http}
          periodSeconds: 20
          failureThreshold: 3
        readinessProbe:
          httpGet: {path: /readyz, port: http}
          periodSeconds: 10
        resources:
          limits:
            memory: 256Mi
          requests:
            cpu: 10m
            memory: 64Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: config, mountPath: /etc/keelson-operator/config.yaml, subPath: config.yaml, readOnly: true}
        - {name: secrets, mountPath: /etc/keelson-operator/secrets, readOnly: true}
      volumes:
      - name: config
        configMap: {name: keelson-operator}
      - name: secrets
        secret: {secretName: machines}
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
      - key: dedicated
        operator: Exists
---
# Source: keelson-operator/templates/preemptible.yaml
apiVersion: ops.keelson.dev/v1alpha1
kind: NodePolicy
metadata:
  name: aks-spot
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
spec:
  nodes:
    matchLabels: {"kubernetes.azure.com/scalesetpriority":"spot"}
  budget:
    maxPerZone: 5
    maxUnavailable: 20%
  deadline:
    after: 1h
  provider: gke
---
# Source: keelson-operator/templates/preemptible.yaml
apiVersion: ops.keelson.dev/v1alpha1
kind: NodePolicy
metadata:
  name: eks-spot
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
spec:
  nodes:
    matchLabels: {"eks.amazonaws.com/capacityType":"SPOT"}
  budget:
    maxPerZone: 5
    maxUnavailable: 20%
  deadline:
    after: 1h
  provider: gke
---
# Source: keelson-operator/templates/preemptible.yaml
apiVersion: ops.keelson.dev/v1alpha1
kind: NodePolicy
metadata:
  name: gke-preemptible
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
spec:
  nodes:
    matchLabels: {"cloud.google.com/gke-preemptible":"true"}
  budget:
    maxPerZone: 5
    maxUnavailable: 20%
  deadline:
    after: 1h
  lifetime:
    max: 24h
    startAfter: 12h
  provider: gke
---
# Source: keelson-operator/templates/preemptible.yaml
apiVersion: ops.keelson.dev/v1alpha1
kind: NodePolicy
metadata:
  name: gke-spot
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
spec:
  nodes:
    matchLabels: {"cloud.google.com/gke-spot":"true"}
  budget:
    maxPerZone: 5
    maxUnavailable: 20%
  deadline:
    after: 1h
  provider: gke
---
# Source: keelson-operator/templates/preemptible.yaml
apiVersion: ops.keelson.dev/v1alpha1
kind: NodePolicy
metadata:
  name: karpenter-spot
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
spec:
  nodes:
    matchLabels: {"karpenter.sh/capacity-type":"spot"}
  budget:
    maxPerZone: 5
    maxUnavailable: 20%
  deadline:
    after: 1h
  provider: gke

---
# Source: keelson-operator/templates/monitoring.yaml
apiVersion: monitoring.googleapis.com/v1
kind: PodMonitoring
metadata:
  name: keelson-operator
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: keelson-operator
      app.kubernetes.io/instance: keelson-operator
  endpoints:
  - {port: http, interval: 30s}
---
# Source: keelson-operator/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: keelson-operator
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
spec:
  groups:
  - name: keelson-operator
    rules:
    - alert: KeelsonOperatorAway
      expr: absent(keelson_operator_leader == 1)
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: No replica of keelson-operator works.
        description: Nodes are neither drained nor undone, and preemptible machines end with pods on them.
    - alert: KeelsonOperatorStands
      expr: time() - max(keelson_operator_last_plan_timestamp_seconds) > 900
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: keelson-operator has not looked at the cluster for a quarter of an hour.
        description: Its log says what fails.
    - alert: KeelsonNodesBlocked
      expr: max by (policy) (keelson_operator_nodes_blocked) > 0
      for: 1h
      labels: {severity: warning}
      annotations:
        summary: Nodes of policy {{ $labels.policy }} cannot be drained, since their pods would never go.
        description: "`keelson-operator plan` names the pods and their disruption budgets."
    - alert: KeelsonReplacementMissing
      expr: max by (policy) (keelson_operator_replacements_missing) > 0
      for: 15m
      labels: {severity: warning}
      annotations:
        summary: Removed nodes of policy {{ $labels.policy }} have not been replaced.
        description: They count against the budgets of the pool and the cluster. Fix the node group, or delete their NodeDrains.
    - alert: KeelsonDrainsFail
      expr: sum by (cause) (increase(keelson_operator_drains_total{result=~"failed|undone"}[1h])) > 2
      labels: {severity: warning}
      annotations:
        summary: Drains for {{ $labels.cause }} end without an empty node.
        description: "`kubectl get nodedrains` tells what held them."
    - alert: KeelsonMachineEndsSoon
      expr: min(keelson_operator_next_deadline_seconds) < 0
      for: 5m
      labels: {severity: critical}
      annotations:
        summary: A machine is taken away soon, and its drain has not begun.
        description: The budget of its pool has no room. Condition OnTime of the policy says by how much.
    - alert: KeelsonErrorBudgetSpent
      expr: min by (scope) (keelson_operator_error_budget) == 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: keelson-operator gets nothing but errors from {{ $labels.scope }}.
        description: It is asked seldom until it answers, and pools that depend on it begin nothing new.

---
# Source: keelson-operator/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: keelson-operator
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-operator
    app.kubernetes.io/instance: keelson-operator
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-operator-0.3.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: keelson-operator
      app.kubernetes.io/instance: keelson-operator
  endpoints:
  - {port: http, interval: 30s}
