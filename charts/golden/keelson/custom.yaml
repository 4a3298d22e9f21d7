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
    team: storage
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
    team: storage
  annotations:
    example.com/internal: "true"
spec:
  type: LoadBalancer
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
    team: storage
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
# Source: keelson/templates/backup.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: keelson-backup
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-backup
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
    team: storage
spec:
  replicas: 1
  # The volume can be attached to one node only.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      app.kubernetes.io/name: keelson-backup
      app.kubernetes.io/instance: keelson
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: keelson
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: keelson-backup
        app.kubernetes.io/version: 0.3.0
        helm.sh/chart: keelson-0.3.0
        role: backup
        team: storage
      annotations:
        example.com/mesh: "off"
    spec:
      automountServiceAccountToken: false
      # A Service named keelson would set KEELSON_* variables, which the server reads as flags.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
      serviceAccountName: "keelson-backup"
      containers:
      - name: backup
        image: "keelson:0.3.0@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
        imagePullPolicy: IfNotPresent
        securityContext:
          allowPrivilegeEscalation: false
        args:
        - backup
        - --follow
        - --listen-metrics=0.0.0.0:2383
        # In a fixed order, not through the Service: backups of the same member share their files.
        - --endpoints=https://keelson-0.keelson-peers.ops.svc:2379,https://keelson-1.keelson-peers.ops.svc:2379,https://keelson-2.keelson-peers.ops.svc:2379,https://keelson-3.keelson-peers.ops.svc:2379,https://keelson-4.keelson-peers.ops.svc:2379
        - "--to=s3://backups/keelson/main"
        - --keep=3750000
        - "--recipient=age1n3pjyrhkx3u5urykwc8s49vz5ajfutfmm4ft2jyw4uqjlf547d9s5f9mjc"
        - --cacert=/etc/keelson/client/ca.crt
        - --cert=/etc/keelson/client/tls.crt
        - --key=/etc/keelson/client/tls.key
        - --rate=50MiB
        env:
        - name: AWS_CA_BUNDLE
          value: /etc/keelson/s3/ca.crt
        - name: AWS_ENDPOINT_URL
          value: https://s3.example.com:9000
        - name: AWS_REGION
          value: basement
        - name: AWS_REQUEST_CHECKSUM_CALCULATION
          value: when_required
        - name: AWS_S3_ADDRESSING_STYLE
          value: virtual
        - name: AWS_TIMEOUT
          value: 10m
        envFrom:
        - secretRef: {name: "keelson-s3"}
        resources:
          requests:
            cpu: 50m
            memory: 128Mi
        ports:
        - {name: metrics, containerPort: 2383}
        volumeMounts:
        - {name: tmp, mountPath: /tmp}
        - {name: client-tls, mountPath: /etc/keelson/client, readOnly: true}
        - {name: s3-ca, mountPath: /etc/keelson/s3, readOnly: true}
      volumes:
      - {name: tmp, emptyDir: {}}
      - name: client-tls
        secret: {secretName: "keelson-backup"}
      - name: s3-ca
        configMap:
          name: "company-ca"
          items: [{key: "bundle.pem", path: ca.crt}]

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
    team: storage
spec:
  replicas: 5
  serviceName: keelson-peers
  # No member is ready before the others have started.
  podManagementPolicy: Parallel
  updateStrategy: {type: OnDelete, rollingUpdate: null}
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
        role: store
        team: storage
    spec:
      automountServiceAccountToken: false
      # A Service named keelson would set KEELSON_* variables, which the server reads as flags.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
      serviceAccountName: "keelson"
      terminationGracePeriodSeconds: 60
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: disk
                operator: In
                values:
                - nvme
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            role: store
        maxSkew: 1
        topologyKey: rack
        whenUnsatisfiable: DoNotSchedule
      initContainers:
      - args:
        - --version
        image: keelson:0.3.0
        name: version
      containers:
      - name: keelson
        image: "keelson:0.3.0@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
        imagePullPolicy: IfNotPresent
        securityContext:
          allowPrivilegeEscalation: false
        args:
        - --name=$(POD_NAME)
        - --data-dir=/var/lib/keelson/data
        - --auto-join
        - --auto-join-recover=keelson-4
        - --initial-cluster=keelson-0=https://keelson-0.keelson-peers.ops.svc:2380,keelson-1=https://keelson-1.keelson-peers.ops.svc:2380,keelson-2=https://keelson-2.keelson-peers.ops.svc:2380,keelson-3=https://keelson-3.keelson-peers.ops.svc:2380,keelson-4=https://keelson-4.keelson-peers.ops.svc:2380
        - --initial-cluster-token=ops-keelson
        - --listen-peer-urls=https://0.0.0.0:2380
        - --initial-advertise-peer-urls=https://$(POD_NAME).keelson-peers.ops.svc:2380
        - --listen-client-urls=https://0.0.0.0:2379
        - --advertise-client-urls=https://$(POD_NAME).keelson-peers.ops.svc:2379
        - --listen-metrics-urls=http://0.0.0.0:2381
        - --cert-file=/etc/keelson/client/tls.crt
        - --key-file=/etc/keelson/client/tls.key
        - --trusted-ca-file=/etc/keelson/client/ca.crt
        - --client-cert-auth
        - --peer-cert-file=/etc/keelson/peer/tls.crt
        - --peer-key-file=/etc/keelson/peer/tls.key
        - --peer-trusted-ca-file=/etc/keelson/peer/ca.crt
        - --peer-client-cert-auth
        env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: KEELSON_BLOCK_CACHE_BYTES
          value: 256MiB
        envFrom:
        - configMapRef:
            name: keelson-settings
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
        - {name: client-tls, mountPath: /etc/keelson/client, readOnly: true}
        - {name: peer-tls, mountPath: /etc/keelson/peer, readOnly: true}
        - mountPath: /etc/keelson/jwt
          name: jwt
          readOnly: true
      volumes:
      - name: client-tls
        secret: {secretName: keelson-client}
      - name: peer-tls
        secret: {secretName: keelson-peer}
      - name: jwt
        secret:
          secretName: keelson-jwt
  # Immutable, like the selector, the service name and the pod management policy: a change here breaks `helm upgrade`.
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 10Gi}}
