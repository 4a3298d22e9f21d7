# shellcheck shell=bash
# A pod with an emptyDir, and a local PersistentVolume that no pod uses, each block a drain until the policy allows the loss.

nodes 2
deploy scratch 1 1 '.spec.volumes = [{name: "tmp", emptyDir: {}}]'
spare_node
k create -f - >/dev/null <<T
apiVersion: v1
kind: PersistentVolume
metadata: {name: $SCENARIO}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /mnt/disk}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$SCENARIO-2]}]}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {volumeName: $SCENARIO, storageClassName: "", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
T
expect "the volume" 60 Bound get "api/v1/persistentvolumes/$SCENARIO" .status.phase
policy "provider: test, budget: {maxUnavailable: 2}"

request_drain 1
request_drain 2
expect "reason for the emptyDir" 30 Blocked waits_for 1
expect "reason for the volume" 30 Blocked waits_for 2
check_contains "message" "emptyDir" "$(drain 1 .message)"
check_contains "message" "PersistentVolume $SCENARIO (claim $SCENARIO/data)" "$(drain 2 .message)"
stays "machines that ended" 5 0 count_ended

policy "provider: test, budget: {maxUnavailable: 2}, drain: {emptyDir: Evict, localVolumes: Evict}"
expect "machines that ended once the policy allows it" 90 2 count_ended
k delete "pvc/data" "pv/$SCENARIO" --wait=false >/dev/null
