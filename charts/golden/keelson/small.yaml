---
# Source: keelson/templates/statefulset.yaml
# One member at a time may be evicted.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: keelson
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: keelson
      app.kubernetes.io/instance: keelson

---
# Source: keelson/templates/services.yaml
# For clients.
apiVersion: v1
kind: Service
metadata:
  name: keelson
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: keelson
    app.kubernetes.io/instance: keelson
  ports:
  - {name: client, port: 2379, targetPort: client}
---
# Source: keelson/templates/services.yaml
# The names of the members. They must be known before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: keelson-peers
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: keelson
    app.kubernetes.io/instance: keelson
  ports:
  - {name: client, port: 2379, targetPort: client}
  - {name: peer, port: 2380, targetPort: peer}
  - {name: metrics, port: 2381, targetPort: metrics}

---
# Source: keelson/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: keelson
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
spec:
  replicas: 3
  serviceName: keelson-peers
  # No member is ready before the others have started.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  selector:
    matchLabels:
      app.kubernetes.io/name: keelson
      app.kubernetes.io/instance: keelson
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: keelson
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: keelson
        app.kubernetes.io/version: 0.3.0
        helm.sh/chart: keelson-0.3.0
    spec:
      automountServiceAccountToken: false
      # A Service named keelson would set KEELSON_* variables, which the server reads as flags.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: keelson
            app.kubernetes.io/instance: keelson
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: keelson
            app.kubernetes.io/instance: keelson
      containers:
      - name: keelson
        image: "keelson:0.3.0"
        imagePullPolicy: IfNotPresent
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        args:
        - --name=$(POD_NAME)
        - --data-dir=/var/lib/keelson/data
        - --auto-join
        - --initial-cluster=keelson-0=http://keelson-0.keelson-peers.ops.svc:2380,keelson-1=http://keelson-1.keelson-peers.ops.svc:2380,keelson-2=http://keelson-2.keelson-peers.ops.svc:2380
        - --initial-cluster-token=ops-keelson
        - --listen-peer-urls=http://0.0.0.0:2380
        - --initial-advertise-peer-urls=http://$(POD_NAME).keelson-peers.ops.svc:2380
        - --listen-client-urls=http://0.0.0.0:2379
        - --advertise-client-urls=http://$(POD_NAME).keelson-peers.ops.svc:2379
        - --listen-metrics-urls=http://0.0.0.0:2381
        env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        ports:
        - {name: client, containerPort: 2379}
        - {name: peer, containerPort: 2380}
        - {name: metrics, containerPort: 2381}
        livenessProbe:
          httpGet: {path: /livez, port: metrics}
          periodSeconds: 10
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: /readyz, port: metrics}
          periodSeconds: 5
        resources:
          requests:
            cpu: 100m
            memory: 512Mi
        volumeMounts:
        - {name: data, mountPath: /var/lib/keelson}
  # Immutable, like the selector, the service name and the pod management policy: a change here breaks `helm upgrade`.
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 10Gi}}
