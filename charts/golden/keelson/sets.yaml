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
    matchExpressions:
    - {key: keelson-replica-set, operator: DoesNotExist}
---
# Source: keelson/templates/statefulset.yaml
# One member at a time may be evicted.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: keelson-set1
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
      keelson-replica-set: "1"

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
  resources: {requests: {storage: 20Gi}}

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
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchExpressions:
                - key: keelson-replica-set
                  operator: DoesNotExist
                matchLabels:
                  app.kubernetes.io/instance: keelson
                  app.kubernetes.io/name: keelson
              topologyKey: topology.kubernetes.io/zone
            weight: 100
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: keelson
                  app.kubernetes.io/name: keelson
              topologyKey: kubernetes.io/hostname
            weight: 1
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchExpressions:
              - key: keelson-replica-set
                operator: DoesNotExist
              matchLabels:
                app.kubernetes.io/instance: keelson
                app.kubernetes.io/name: keelson
            topologyKey: kubernetes.io/hostname
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: keelson
            app.kubernetes.io/instance: keelson
          matchExpressions:
          - {key: keelson-replica-set, operator: DoesNotExist}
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
        - --replication-factor=3
        - --initial-cluster=keelson-0=http://keelson-0.keelson-peers.ops.svc:2380,keelson-1=http://keelson-1.keelson-peers.ops.svc:2380,keelson-2=http://keelson-2.keelson-peers.ops.svc:2380,keelson-set1-0=http://keelson-set1-0.keelson-peers.ops.svc:2380,keelson-set1-1=http://keelson-set1-1.keelson-peers.ops.svc:2380,keelson-set1-2=http://keelson-set1-2.keelson-peers.ops.svc:2380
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
---
# Source: keelson/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: keelson-set1
  namespace: ops
  labels:
    app.kubernetes.io/name: keelson
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
  annotations:
    # No other set has this one's keys, and Argo CD does not check that it was drained.
    argocd.argoproj.io/sync-options: Prune=false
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
      keelson-replica-set: "1"
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: keelson
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: keelson
        app.kubernetes.io/version: 0.3.0
        helm.sh/chart: keelson-0.3.0
        keelson-replica-set: "1"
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
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: keelson
                  app.kubernetes.io/name: keelson
                  keelson-replica-set: "1"
              topologyKey: topology.kubernetes.io/zone
            weight: 100
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: keelson
                  app.kubernetes.io/name: keelson
              topologyKey: kubernetes.io/hostname
            weight: 1
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/instance: keelson
                app.kubernetes.io/name: keelson
                keelson-replica-set: "1"
            topologyKey: kubernetes.io/hostname
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: keelson
            app.kubernetes.io/instance: keelson
            keelson-replica-set: "1"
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
        - --replication-factor=3
        - --initial-cluster=keelson-0=http://keelson-0.keelson-peers.ops.svc:2380,keelson-1=http://keelson-1.keelson-peers.ops.svc:2380,keelson-2=http://keelson-2.keelson-peers.ops.svc:2380,keelson-set1-0=http://keelson-set1-0.keelson-peers.ops.svc:2380,keelson-set1-1=http://keelson-set1-1.keelson-peers.ops.svc:2380,keelson-set1-2=http://keelson-set1-2.keelson-peers.ops.svc:2380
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
---
# Source: keelson/templates/backup.yaml
apiVersion: batch/v1
kind: CronJob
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
  schedule: "*/4 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 3600
      template:
        metadata:
          labels:
            app.kubernetes.io/instance: keelson
            app.kubernetes.io/managed-by: Helm
            app.kubernetes.io/name: keelson-backup
            app.kubernetes.io/version: 0.3.0
            helm.sh/chart: keelson-0.3.0
        spec:
          restartPolicy: Never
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
          containers:
          - name: backup
            image: "keelson:0.3.0"
            imagePullPolicy: IfNotPresent
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities: {drop: [ALL]}
            args:
            - backup
            # In a fixed order, not through the Service: backups of the same member share their files.
            - --endpoints=http://keelson-0.keelson-peers.ops.svc:2379,http://keelson-1.keelson-peers.ops.svc:2379,http://keelson-2.keelson-peers.ops.svc:2379,http://keelson-set1-0.keelson-peers.ops.svc:2379,http://keelson-set1-1.keelson-peers.ops.svc:2379,http://keelson-set1-2.keelson-peers.ops.svc:2379
            - "--to=/backups/main"
            - --keep=2520
            resources:
              requests:
                cpu: 50m
                memory: 128Mi
            volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: backups, mountPath: /backups}
          volumes:
          - {name: tmp, emptyDir: {}}
          - name: backups
            persistentVolumeClaim: {claimName: "keelson-backup"}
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
# The API server rejects a change of the StatefulSet that would lose the quorum, from any client.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keelson-set1.ops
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
    - {apiGroups: [apps], apiVersions: [v1], resources: [statefulsets], resourceNames: [keelson-set1], operations: [UPDATE], scope: Namespaced}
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
---
# Source: keelson/templates/quorum.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keelson-set1.ops
  labels:
    app.kubernetes.io/name: keelson
    app.kubernetes.io/instance: keelson
    app.kubernetes.io/version: "0.3.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: keelson-0.3.0
spec:
  policyName: keelson-set1.ops
  validationActions: [Deny]
