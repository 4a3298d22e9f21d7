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
    maxUnavailable: 10%
    errorBudget: 10
    force: false
    providers: {}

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
  verbs: [get, list, watch, patch]
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch]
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
  replicas: 2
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
        checksum/config: 2d80bbfe38e1c6f46b05036c2b745e99f7a30adc485e15445709434bfe4c3f51
    spec:
      serviceAccountName: keelson-operator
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
        image: "keelson-operator:0.3.0"
        imagePullPolicy: IfNotPresent
        args:
        - run
        - --config=/etc/keelson-operator/config.yaml
        env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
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
      volumes:
      - name: config
        configMap: {name: keelson-operator}
