# Pods with the label `terminates: slowly` use their whole grace period. The weight overrides kwok's stage that deletes at once.
apiVersion: kwok.x-k8s.io/v1alpha1
kind: Stage
metadata: {name: pod-delete-slowly}
spec:
  resourceRef: {apiGroup: v1, kind: Pod}
  selector:
    matchLabels: {terminates: slowly}
    matchExpressions: [{key: .metadata.deletionTimestamp, operator: Exists}]
  weight: 1
  delay:
    durationFrom: {expressionFrom: .metadata.deletionTimestamp}
  next: {delete: true}
---
# kwok deletes pods even on a node whose lease it has lost. No kubelet confirms the end of those with `terminates: never`.
apiVersion: kwok.x-k8s.io/v1alpha1
kind: Stage
metadata: {name: pod-delete-never}
spec:
  resourceRef: {apiGroup: v1, kind: Pod}
  selector:
    matchLabels: {terminates: never}
    matchExpressions: [{key: .metadata.deletionTimestamp, operator: Exists}]
  weight: 1
  delay: {durationMilliseconds: 86400000}
  next: {delete: true}
