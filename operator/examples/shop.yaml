# A small cluster to try `keelson-operator plan` on. Ages are as of 2026-12-17; see docs/node-operator/guide.md.
apiVersion: ops.keelson.dev/v1alpha1
kind: NodePolicy
metadata: {name: default}
spec:
  expireAfter: 30d
  jitterPercent: 0
  budget: {maxUnavailable: 1}
---
apiVersion: v1
kind: Node
metadata: {name: node-a, uid: a, creationTimestamp: "2026-11-01T08:00:00Z"}
status: {conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Node
metadata: {name: node-b, uid: b, creationTimestamp: "2026-11-05T08:00:00Z"}
status: {conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Node
metadata: {name: node-c, uid: c, creationTimestamp: "2026-11-07T08:00:00Z"}
status: {conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Node
metadata: {name: node-d, uid: d, creationTimestamp: "2026-12-01T08:00:00Z"}
status: {conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: web-1
  namespace: shop
  labels: {app: web}
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web, uid: w, controller: true}]
spec: {nodeName: node-b, containers: []}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: web-2
  namespace: shop
  labels: {app: web}
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web, uid: w, controller: true}]
spec: {nodeName: node-b, containers: []}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: store-0
  namespace: shop
  labels: {app: store}
  ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: store, uid: s, controller: true}]
spec: {nodeName: node-a, containers: []}
status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: shop}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: store, namespace: shop}
spec: {minAvailable: 1, selector: {matchLabels: {app: store}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: mail, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: mail}}
  template: {metadata: {labels: {app: mail}}}
