---
# Source: keelson/templates/services.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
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
  podSelector:
    matchLabels:
      app.kubernetes.io/name: keelson
      app.kubernetes.io/instance: keelson
  policyTypes: [Ingress]
  ingress:
  - from:
    - podSelector: {}
    - namespaceSelector:
        matchLabels:
          team: control
    ports:
    - {port: client, protocol: TCP}
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: keelson
          app.kubernetes.io/instance: keelson
    ports:
    - {port: peer, protocol: TCP}
  - ports:
    - {port: metrics, protocol: TCP}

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
# Source: keelson/templates/monitoring.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: keelson-dashboard
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
    grafana_dashboard: "1"
data:
  keelson.json: |
    {
      "uid": "keelson", "title": "Keelson", "tags": ["keelson"], "schemaVersion": 39, "refresh": "1m", "time": {"from": "now-6h", "to": "now"},
      "templating": {"list": [
        {"name": "datasource", "type": "datasource", "query": "prometheus"},
        {"name": "job", "type": "query", "datasource": {"type": "prometheus", "uid": "${datasource}"}, "query": "label_values(keelson_build_info, job)", "refresh": 2},
        {"name": "instance", "type": "query", "datasource": {"type": "prometheus", "uid": "${datasource}"}, "query": "label_values(keelson_build_info{job=\"$job\"}, instance)", "refresh": 2, "multi": true, "includeAll": true, "allValue": ".*", "current": {"text": "All", "value": "$__all"}}
      ]},
      "panels": [
        {"id": 1, "type": "row", "title": "Space", "gridPos": {"x": 0, "y": 0, "w": 24, "h": 1}},
        {"id": 2, "type": "timeseries", "title": "Live bytes by resource", "gridPos": {"x": 0, "y": 1, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "bytes"}}, "targets": [
          {"refId": "A", "expr": "topk(10, max by (resource) (keelson_resource_live_bytes{job=\"$job\",instance=~\"$instance\"}))", "legendFormat": "{{resource}}"}
        ]},
        {"id": 3, "type": "timeseries", "title": "History bytes by resource", "gridPos": {"x": 8, "y": 1, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "bytes"}}, "targets": [
          {"refId": "A", "expr": "topk(10, max by (resource) (keelson_resource_history_bytes{job=\"$job\",instance=~\"$instance\"}))", "legendFormat": "{{resource}}"}
        ]},
        {"id": 4, "type": "timeseries", "title": "Keys by resource", "gridPos": {"x": 16, "y": 1, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "short"}}, "targets": [
          {"refId": "A", "expr": "topk(10, max by (resource) (keelson_resource_keys{job=\"$job\",instance=~\"$instance\"}))", "legendFormat": "{{resource}}"}
        ]},
        {"id": 5, "type": "timeseries", "title": "Share of hard quotas used", "gridPos": {"x": 0, "y": 9, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "percentunit"}}, "targets": [
          {"refId": "A", "expr": "max by (prefix) (keelson_quota_used_bytes{job=\"$job\",instance=~\"$instance\"} / ignoring (kind) keelson_quota_limit_bytes{job=\"$job\",instance=~\"$instance\",kind=\"hard\"})", "legendFormat": "{{prefix}}"}
        ]},
        {"id": 6, "type": "timeseries", "title": "Time since the last backup", "gridPos": {"x": 8, "y": 9, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "s"}}, "targets": [
          {"refId": "A", "expr": "time() - (max by (kind) (max_over_time(keelson_last_backup_timestamp_seconds{job=\"$job\",instance=~\"$instance\"}[7d])) > 0)", "legendFormat": "{{kind}}"}
        ]},
        {"id": 7, "type": "timeseries", "title": "Time until certificates expire", "gridPos": {"x": 16, "y": 9, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "s"}}, "targets": [
          {"refId": "A", "expr": "min by (port, certificate) (keelson_certificate_expiry_timestamp_seconds{job=\"$job\",instance=~\"$instance\"}) - time()", "legendFormat": "{{port}} {{certificate}}"}
        ]},
        {"id": 8, "type": "row", "title": "Load", "gridPos": {"x": 0, "y": 17, "w": 24, "h": 1}},
        {"id": 9, "type": "timeseries", "title": "Writes by resource", "gridPos": {"x": 0, "y": 18, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "ops"}}, "targets": [
          {"refId": "A", "expr": "topk(10, sum by (resource) (rate(keelson_resource_writes_total{job=\"$job\",instance=~\"$instance\"}[$__rate_interval])))", "legendFormat": "{{resource}}"}
        ]},
        {"id": 10, "type": "timeseries", "title": "Written bytes by resource", "gridPos": {"x": 8, "y": 18, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "Bps"}}, "targets": [
          {"refId": "A", "expr": "topk(10, sum by (resource) (rate(keelson_resource_written_bytes_total{job=\"$job\",instance=~\"$instance\"}[$__rate_interval])))", "legendFormat": "{{resource}}"}
        ]},
        {"id": 11, "type": "timeseries", "title": "Waiting requests by class", "gridPos": {"x": 16, "y": 18, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "short"}}, "targets": [
          {"refId": "A", "expr": "sum by (class) (keelson_admission_waiting{job=\"$job\",instance=~\"$instance\"})", "legendFormat": "{{class}}"}
        ]},
        {"id": 12, "type": "timeseries", "title": "Admitted requests by class", "gridPos": {"x": 0, "y": 26, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "reqps"}}, "targets": [
          {"refId": "A", "expr": "sum by (class) (rate(keelson_admission_served_total{job=\"$job\",instance=~\"$instance\"}[$__rate_interval]))", "legendFormat": "{{class}}"}
        ]},
        {"id": 13, "type": "timeseries", "title": "Shed requests", "gridPos": {"x": 8, "y": 26, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "reqps"}}, "targets": [
          {"refId": "A", "expr": "sum by (class, reason) (rate(keelson_admission_shed_total{job=\"$job\",instance=~\"$instance\"}[$__rate_interval]))", "legendFormat": "{{class}} {{reason}}"}
        ]},
        {"id": 14, "type": "timeseries", "title": "Queue wait, 99th percentile", "gridPos": {"x": 16, "y": 26, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "s"}}, "targets": [
          {"refId": "A", "expr": "histogram_quantile(0.99, sum by (class, le) (rate(keelson_admission_wait_seconds_bucket{job=\"$job\",instance=~\"$instance\"}[$__rate_interval])))", "legendFormat": "{{class}}"}
        ]},
        {"id": 15, "type": "row", "title": "Storage", "gridPos": {"x": 0, "y": 34, "w": 24, "h": 1}},
        {"id": 16, "type": "timeseries", "title": "Bytes written", "gridPos": {"x": 0, "y": 35, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "Bps"}}, "targets": [
          {"refId": "A", "expr": "max(rate(keelson_engine_logged_bytes_total{job=\"$job\",instance=~\"$instance\"}[$__rate_interval]))", "legendFormat": "logged"},
          {"refId": "B", "expr": "max(rate(keelson_engine_flushed_bytes_total{job=\"$job\",instance=~\"$instance\"}[$__rate_interval]))", "legendFormat": "flushed"},
          {"refId": "C", "expr": "max(rate(keelson_engine_merged_bytes_total{job=\"$job\",instance=~\"$instance\"}[$__rate_interval]))", "legendFormat": "merged"},
          {"refId": "D", "expr": "max(rate(keelson_engine_moved_bytes_total{job=\"$job\",instance=~\"$instance\"}[$__rate_interval]))", "legendFormat": "moved"}
        ]},
        {"id": 17, "type": "timeseries", "title": "Index and runs", "gridPos": {"x": 8, "y": 35, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "bytes"}}, "targets": [
          {"refId": "A", "expr": "max(keelson_engine_memtable_bytes{job=\"$job\",instance=~\"$instance\"})", "legendFormat": "memtable"},
          {"refId": "B", "expr": "max(keelson_engine_table_bytes{job=\"$job\",instance=~\"$instance\"})", "legendFormat": "table"},
          {"refId": "C", "expr": "max(keelson_engine_run_bytes{job=\"$job\",instance=~\"$instance\"})", "legendFormat": "run"}
        ]},
        {"id": 18, "type": "timeseries", "title": "Corruption and repairs in an hour", "gridPos": {"x": 16, "y": 35, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "short"}}, "targets": [
          {"refId": "A", "expr": "sum(increase(keelson_scrub_damages_total{job=\"$job\",instance=~\"$instance\"}[1h]))", "legendFormat": "corrupt"},
          {"refId": "B", "expr": "sum(increase(keelson_mended_total{job=\"$job\",instance=~\"$instance\"}[1h]))", "legendFormat": "repaired"},
          {"refId": "C", "expr": "sum(increase(keelson_members_differ_total{job=\"$job\",instance=~\"$instance\"}[1h]))", "legendFormat": "diverged"}
        ]},
        {"id": 19, "type": "row", "title": "Replication", "gridPos": {"x": 0, "y": 43, "w": 24, "h": 1}},
        {"id": 20, "type": "timeseries", "title": "Raft entries by group", "gridPos": {"x": 0, "y": 44, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "ops"}}, "targets": [
          {"refId": "A", "expr": "max by (group) (rate(keelson_raft_entries_total{job=\"$job\",instance=~\"$instance\"}[$__rate_interval]))", "legendFormat": "group {{group}}"}
        ]},
        {"id": 21, "type": "timeseries", "title": "Log held for lagging members", "gridPos": {"x": 8, "y": 44, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "bytes"}}, "targets": [
          {"refId": "A", "expr": "keelson_raft_log_held_bytes{job=\"$job\",instance=~\"$instance\"}", "legendFormat": "{{instance}}"}
        ]},
        {"id": 22, "type": "timeseries", "title": "Peer messages", "gridPos": {"x": 16, "y": 44, "w": 8, "h": 8}, "datasource": {"type": "prometheus", "uid": "${datasource}"}, "fieldConfig": {"defaults": {"unit": "ops"}}, "targets": [
          {"refId": "A", "expr": "sum by (kind) (rate(keelson_peer_sent_messages_total{job=\"$job\",instance=~\"$instance\"}[$__rate_interval]))", "legendFormat": "{{kind}}"}
        ]}
      ]
    }

---
# Source: keelson/templates/backup.yaml
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: keelson-backup
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-backup
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
  annotations:
    helm.sh/resource-policy: keep
    # Argo CD would prune the claim once backups are turned off or go to S3, in spite of Helm's annotation.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: "cheap"
  resources: {requests: {storage: 20Gi}}

---
# Source: keelson/templates/backup.yaml
apiVersion: v1
kind: Service
metadata:
  name: keelson-backup
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-backup
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: keelson-backup
    app.kubernetes.io/instance: keelson
  ports:
  - {name: metrics, port: 2383}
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
    spec:
      automountServiceAccountToken: false
      # A Service named keelson would set KEELSON_* variables, which the server reads as flags.
      enableServiceLinks: false
      priorityClassName: system-cluster-critical
      imagePullSecrets:
      - name: registry
      nodeSelector:
        disk: nvme
      tolerations:
      - key: dedicated
        operator: Exists
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: backup
        image: "registry.example.com/keelson:0.3.0"
        imagePullPolicy: IfNotPresent
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        args:
        - backup
        - --follow
        - --listen-metrics=0.0.0.0:2383
        # In a fixed order, not through the Service: backups of the same member share their files.
        - --endpoints=https://keelson-0.keelson-peers.ops.svc:2379,https://keelson-1.keelson-peers.ops.svc:2379,https://keelson-2.keelson-peers.ops.svc:2379
        - "--to=/backups/main"
        - --keep-for=7d
        - --cacert=/etc/keelson/client/ca.crt
        - --cert=/etc/keelson/client/tls.crt
        - --key=/etc/keelson/client/tls.key
        env:
        - name: ETCDCTL_USER
          valueFrom:
            secretKeyRef:
              key: user
              name: keelson-root
        resources:
          requests:
            cpu: 50m
            memory: 128Mi
        ports:
        - {name: metrics, containerPort: 2383}
        volumeMounts:
        - {name: tmp, mountPath: /tmp}
        - {name: backups, mountPath: /backups}
        - {name: client-tls, mountPath: /etc/keelson/client, readOnly: true}
      volumes:
      - {name: tmp, emptyDir: {}}
      - name: backups
        persistentVolumeClaim: {claimName: "keelson-backup"}
      - name: client-tls
        secret: {secretName: "keelson-client"}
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
      annotations:
        example.com/team: storage
    spec:
      automountServiceAccountToken: false
      # A Service named keelson would set KEELSON_* variables, which the server reads as flags.
      enableServiceLinks: false
      priorityClassName: system-cluster-critical
      imagePullSecrets:
      - name: registry
      nodeSelector:
        disk: nvme
      tolerations:
      - key: dedicated
        operator: Exists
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
        minDomains: 3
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
        image: "registry.example.com/keelson:0.3.0"
        imagePullPolicy: IfNotPresent
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        args:
        - --name=$(POD_NAME)
        - --data-dir=/var/lib/keelson/data
        - --auto-join
        - --initial-cluster=keelson-0=https://keelson-0.keelson-peers.ops.svc:2380,keelson-1=https://keelson-1.keelson-peers.ops.svc:2380,keelson-2=https://keelson-2.keelson-peers.ops.svc:2380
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
        - --quota-backend-bytes=8589934592
        - --auto-compaction-retention=1h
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
        - {name: client-tls, mountPath: /etc/keelson/client, readOnly: true}
        - {name: peer-tls, mountPath: /etc/keelson/peer, readOnly: true}
      volumes:
      - name: client-tls
        secret: {secretName: keelson-client}
      - name: peer-tls
        secret: {secretName: keelson-peer}
  # Immutable, like the selector, the service name and the pod management policy: a change here breaks `helm upgrade`.
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      storageClassName: fast
      resources: {requests: {storage: 50Gi}}
---
# Source: keelson/templates/backup.yaml
apiVersion: monitoring.googleapis.com/v1
kind: PodMonitoring
metadata:
  name: keelson-backup
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-backup
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: keelson-backup
      app.kubernetes.io/instance: keelson
  endpoints:
  - {port: metrics, interval: 30s}
---
# Source: keelson/templates/monitoring.yaml
apiVersion: monitoring.googleapis.com/v1
kind: PodMonitoring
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
  selector:
    matchLabels:
      app.kubernetes.io/name: keelson
      app.kubernetes.io/instance: keelson
  endpoints:
  - {port: metrics, interval: 30s}
---
# Source: keelson/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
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
  groups:
  # A cluster is the targets of one job in one namespace. keelson_set_id tells its members from etcd's, whatever the job's name.
  # Standbys count toward no quorum, and their view of the cluster fires no alert.
  - name: keelson-availability
    rules:
    # The size of each replica set that the job scrapes. It comes from the membership, because a Pending pod is not a target.
    # While no target reports, the last value is kept.
    - record: keelson:members
      expr: >-
        (max by (namespace, job, set) (keelson_set_members unless ignoring (set) keelson_is_standby == 1)
        and (count_values by (namespace, job) ("set", keelson_set_id unless keelson_is_standby == 1) or last_over_time(keelson:members[1d])))
        or (last_over_time(keelson:members[1d]) and on (namespace, job) up
        unless on (namespace, job) (etcd_server_has_leader unless keelson_is_standby == 1))
    - record: keelson:learners
      expr: >-
        count_values by (namespace, job) ("set", keelson_set_id and etcd_server_is_learner == 1 unless keelson_is_standby == 1)
        or 0 * keelson:members
    - record: keelson:voters_with_leader
      expr: >-
        count_values by (namespace, job)
        ("set", keelson_set_id and etcd_server_is_learner == 0 and etcd_server_has_leader == 1 and keelson_set_has_leaders == 1)
    - alert: KeelsonQuorumLost
      # The second clause is for a job that has lost all its targets.
      expr: >-
        (keelson:members unless keelson:voters_with_leader)
        or (last_over_time(keelson:members[1h]) unless on (namespace, job) up)
      for: 1m
      labels: {severity: critical}
      annotations: {summary: "No member of replica set {{ $labels.set }} reports a leader. Writes fail until a majority is back."}
    - alert: KeelsonQuorumAtRisk
      expr: keelson:voters_with_leader <= floor((keelson:members - keelson:learners > 1) / 2) + 1
      for: 10m
      labels: {severity: critical}
      annotations: {summary: "One more failure loses the quorum of replica set {{ $labels.set }}. Do not restart a healthy member."}
    - alert: KeelsonMemberDown
      expr: >-
        keelson:members
        - (count_values by (namespace, job) ("set", keelson_set_id unless keelson_is_standby == 1) or 0 * keelson:members) > 0
      for: 5m
      labels: {severity: warning}
      annotations: {summary: "Replica set {{ $labels.set }} has members that are down or not scraped: {{ $value }}."}
    - alert: KeelsonNoLeader
      expr: etcd_server_has_leader == 0 and keelson_set_id unless keelson_is_standby == 1
      for: 1m
      labels: {severity: critical}
      annotations: {summary: "The member has no leader. Check its connections to the other members."}
    - alert: KeelsonFrequentElections
      # A rolling restart of five members can change the leader five times.
      expr: max by (namespace, job) (increase(etcd_server_leader_changes_seen_total[15m]) and keelson_set_id unless keelson_is_standby == 1) >= 6
      for: 5m
      labels: {severity: warning}
      annotations: {summary: "The leader changes often. Check the disks, the network and CPU throttling."}
    - alert: KeelsonSlowSyncs
      expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5 and keelson_set_id
      for: 10m
      labels: {severity: warning}
      annotations: {summary: "Over 1 % of the log's syncs take longer than 0.5 s. Check the disk."}
    - alert: KeelsonRequestsFailing
      # Watch and keep-alive streams also end with an error when their client disconnects.
      expr: >-
        sum without (grpc_type, grpc_code) (rate(grpc_server_handled_total{grpc_type!="bidi_stream",
        grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
        / sum without (grpc_type, grpc_code) (rate(grpc_server_handled_total[5m])) > 0.05
        and ignoring (grpc_service, grpc_method) keelson_set_id
      for: 10m
      labels: {severity: warning}
      annotations: {summary: "Over 5 % of {{ $labels.grpc_method }} requests fail. Check the member's log and alarms."}
  - name: keelson-overload
    rules:
    - alert: KeelsonSystemRequestsShed
      expr: increase(keelson_admission_shed_total{class="system"}[5m]) > 0
      labels: {severity: critical}
      annotations: {summary: "Heartbeats or other system requests are rejected. Check the disk, the rules and the rate limits."}
    - alert: KeelsonSystemRequestsSlow
      expr: histogram_quantile(0.99, rate(keelson_admission_wait_seconds_bucket{class="system"}[5m])) > 0.25
      for: 5m
      labels: {severity: warning}
      annotations: {summary: "System requests wait in their queue. Check the disk, and which clients the rules put in class system."}
    - alert: KeelsonRequestsShed
      expr: rate(keelson_admission_shed_total{class!="system",reason!="rate_limit"}[5m]) > 0
      for: 10m
      labels: {severity: warning}
      annotations: {summary: "The member is overloaded and rejects requests of class {{ $labels.class }}."}
    - alert: KeelsonSoftQuotaExceeded
      expr: keelson_quota_soft_exceeded == 1
      for: 5m
      labels: {severity: warning}
      annotations: {summary: "The keys under {{ $labels.prefix }} exceed their soft quota."}
    - alert: KeelsonHardQuotaNearlyFull
      expr: >-
        keelson_quota_used_bytes > ignoring (kind) 0.9 * keelson_quota_limit_bytes{kind="hard"}
        or keelson_quota_used_keys > ignoring (kind) 0.9 * keelson_quota_limit_keys{kind="hard"}
      for: 5m
      labels: {severity: warning}
      annotations: {summary: "The keys under {{ $labels.prefix }} use over 90 % of their hard quota."}
  - name: keelson-sets
    rules:
    - alert: KeelsonSetWithoutLeader
      expr: keelson_set_has_leaders == 0 unless keelson_is_standby == 1
      for: 1m
      labels: {severity: critical}
      annotations: {summary: "A raft group of this member's replica set has no leader, so its keys cannot be written. `keelson sets` lists the set's members."}
    - alert: KeelsonSetUnavailable
      expr: max without (instance, pod) (keelson_set_unavailable unless ignoring (set) keelson_is_standby == 1) == 1
      for: 1m
      labels: {severity: critical}
      annotations: {summary: "Replica set {{ $labels.set }} is unavailable, and the other members retain log for it without limit. Restore it before their disks fill."}
    - alert: KeelsonMoveStuck
      expr: keelson_set_moves > 0 and keelson_set_moves_paused == 0 and increase(keelson_set_moved_slices_total[5m]) == 0
      for: 10m
      labels: {severity: warning}
      annotations: {summary: "A move between replica sets makes no progress. Check `keelson sets moves`, and that both sets have a quorum."}
    - alert: KeelsonDrainStuck
      expr: keelson_set_draining == 1 and keelson_set_ranges > 0 and ignoring (set) keelson_set_moves == 0
      for: 15m
      labels: {severity: warning}
      annotations: {summary: "Replica set {{ $labels.set }} is draining, but no range moves. `keelson ranges plan` gives the reason."}
  - name: keelson-maintenance
    rules:
    - alert: KeelsonNoRecentBackup
      # The last clause waits until the cluster has been scraped for that long.
      expr: >-
        time() - max by (namespace, job) (max_over_time(keelson_last_backup_timestamp_seconds[26h])) > 26 * 3600
        and count by (namespace, job) (keelson_last_backup_timestamp_seconds offset 26h)
      for: 15m
      labels: {severity: warning}
      annotations: {summary: "No member has been backed up for 26 hours. Check the backup job."}
    - alert: KeelsonBackupBehind
      # The metric is the follower's own, so its last value must outlast it.
      expr: time() - max by (namespace, job) (max_over_time(keelson_backup_current_timestamp_seconds[26h])) > 300
      for: 2m
      labels: {severity: warning}
      annotations: {summary: "The backups lack the writes of over five minutes. Check the log of `keelson backup --follow`."}
    - alert: KeelsonCertificateExpiresSoon
      expr: keelson_certificate_expiry_timestamp_seconds - time() < 14 * 86400
      for: 15m
      labels: {severity: warning}
      annotations: {summary: "A {{ $labels.certificate }} certificate of the {{ $labels.port }} port expires within 14 days. Renew it."}
    - alert: KeelsonCertificateExpiring
      expr: keelson_certificate_expiry_timestamp_seconds - time() < 2 * 86400
      for: 5m
      labels: {severity: critical}
      annotations: {summary: "A {{ $labels.certificate }} certificate of the {{ $labels.port }} port has expired or expires within 2 days. Renew it."}
    - alert: KeelsonResourceFillsQuota
      expr: >-
        keelson_resource_live_bytes + keelson_resource_history_bytes
        > ignoring (resource) group_left 0.5 * (etcd_server_quota_backend_bytes > 0)
      for: 15m
      labels: {severity: warning}
      annotations: {summary: "Resource {{ $labels.resource }} takes over half of the space quota. Run keelson du."}
  - name: keelson-replicas
    rules:
    - alert: KeelsonDamage
      expr: increase(keelson_scrub_damages_total[1h]) > 0 or increase(keelson_mended_total[1h]) > 0
      labels: {severity: warning}
      annotations: {summary: "A disk returned corrupt data. Replace it soon."}
    - alert: KeelsonMembersDiffer
      expr: increase(keelson_members_differ_total[1h]) > 0
      labels: {severity: critical}
      annotations: {summary: "A member diverged from the majority and installed a snapshot. Keep its log and report a bug."}
    - alert: KeelsonPeersRefused
      expr: increase(keelson_peer_refusals_total[10m]) > 0
      labels: {severity: warning}
      annotations: {summary: "A member rejected connections or messages on its peer port. Its log gives the reason."}
    - alert: KeelsonMemberFarBehind
      expr: max without (instance, pod) (keelson_raft_log_held_bytes) > 5e8
      for: 10m
      labels: {severity: warning}
      annotations: {summary: "A member is down or lagging, and its peers retain log for it. Check `etcdctl endpoint status --cluster`."}
    - alert: KeelsonMemberCannotKeepUp
      expr: max by (namespace, job, peer) (increase(keelson_peer_repeated_rebuilds_total[1h])) > 0
      labels: {severity: warning}
      annotations: {summary: "Member {{ $labels.peer }} cannot keep up with the writes, and copies the store repeatedly. Check its disk and its link."}
    - alert: KeelsonStandbyBehind
      expr: max by (namespace, job, standby) (keelson_standby_lag_seconds) > 30
      for: 5m
      labels: {severity: warning}
      annotations: {summary: "The standby {{ $labels.standby }} is down or over 30 s behind. The loss of the site would lose the writes that it lacks."}
---
# Source: keelson/templates/backup.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: keelson-backup
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson-backup
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: keelson-backup
      app.kubernetes.io/instance: keelson
  endpoints:
  - {port: metrics, interval: 30s}
---
# Source: keelson/templates/monitoring.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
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
  selector:
    matchLabels:
      app.kubernetes.io/name: keelson
      app.kubernetes.io/instance: keelson
  endpoints:
  - port: metrics
    interval: 30s
    relabelings:
    - {action: replace, targetLabel: job, replacement: "keelson-etcd"}
---
# Source: keelson/templates/quorum.yaml
# The API server rejects a change of the StatefulSet that would lose the quorum, from any client.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keelson.ops
  labels:
    app.kubernetes.io/name: keelson
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
spec:
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "ops"}
    resourceRules:
    - {apiGroups: [apps], apiVersions: [v1], resources: [statefulsets], resourceNames: [keelson], operations: [UPDATE], scope: Namespaced}
  variables:
  - name: members
    expression: "object.spec.replicas < oldObject.spec.replicas ? object.spec.replicas : oldObject.spec.replicas"
  - name: restarts
    expression: >-
      object.spec.updateStrategy.type == 'RollingUpdate'
      && (object.spec.template != oldObject.spec.template || oldObject.spec.updateStrategy.type == 'OnDelete')
  - name: noneToSpare
    expression: variables.members > 1 && oldObject.status.?readyReplicas.orValue(0) == variables.members / 2 + 1
  # A rollout is stuck at its first pod, as with a bad image.
  - name: highestIsDown
    expression: >-
      oldObject.spec.updateStrategy.type == 'RollingUpdate' && oldObject.status.?updatedReplicas.orValue(0) == 1
      && oldObject.status.?currentReplicas.orValue(0) == variables.members - 1
  - name: peerUrls
    expression: "[oldObject, object].map(it, it.spec.template.spec.containers[0].args.filter(flag, flag.startsWith('--listen-peer-urls')))"
  validations:
  - expression: "!variables.restarts || !variables.noneToSpare || variables.highestIsDown"
    message: "restarting a ready pod would lose the quorum. Wait until the members are ready. For a repair, set updateStrategy=OnDelete, which restarts no pod, and delete the broken pod. See \"Upgrade while a member is down\" in docs/operate/helm.md."
  - expression: object.spec.replicas >= oldObject.spec.replicas || object.spec.replicas >= oldObject.status.?readyReplicas.orValue(0)
    message: fewer replicas would delete ready voters. Remove the members first. See "Scale down" in docs/operate/helm.md.
  - expression: variables.peerUrls[0] == variables.peerUrls[1] || variables.peerUrls.exists(flags, size(flags) > 1) || variables.highestIsDown
    message: peer TLS cannot be turned on or off by an upgrade. See "Values" in docs/operate/helm.md.
---
# Source: keelson/templates/quorum.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keelson.ops
  labels:
    app.kubernetes.io/name: keelson
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
spec:
  policyName: keelson.ops
  validationActions: [Deny]
