# shellcheck shell=bash
# `late: Force` finishes on an unreachable node (1) and despite a finalizer (2). Both pods are reported; the finalizer stays, and no pod
# is force-deleted before the provider confirms that its machine is gone. Before an interruption (3), a protected pod is deleted in time.

nodes 3
deploy stranded 1 1 '.spec.terminationGracePeriodSeconds = 5 | .metadata.labels.terminates = "never"'
deploy lasting 1 2 '.spec.terminationGracePeriodSeconds = 5 | .metadata.finalizers = ["example.com/lasting"]'
deploy store 1 3 '.spec.terminationGracePeriodSeconds = 10'
pdb store 1
spare_node
policy "provider: test, budget: {maxUnavailable: 3}, deadline: {after: 20s, late: Force}, drain: {loadBalancerDelay: 1s}"
export LEAVES_PODS=1 BREAKS_PDB=1
touch "$DIR"/{hold,keep}-force-{1,2}
force_deleted() { deletions 'select(.requestObject.gracePeriodSeconds == 0).objectRef.name | split("-")[0]' | sort -u; }

# kwok stops renewing a lease that someone else holds.
k -n kube-node-lease patch lease force-1 --type=merge -p '{"spec":{"holderIdentity":"nobody","leaseDurationSeconds":3600}}' >/dev/null
expect "node 1 is unreachable" 120 true node 1 'any(.spec.taints[]; .key == "node.kubernetes.io/unreachable")'
request_drain 1
request_drain 2
gone_at=$(date -ud '30 seconds' +%FT%TZ)
resource NodeDrain force-3 "node: force-3, causes: [{kind: Interruption, by: test, goneAt: '$gone_at'}], deadline: {after: 1h}"

expect "machines being terminated" 90 3 count_ended
check "phases" "Terminating Terminating" "$(drain 1 .phase) $(drain 2 .phase)"
check_contains "report of the stranded pod" "not ready" "$(drain 1 '.held[]?.reason')"
check_contains "report of the finalizer" example.com/lasting "$(drain 2 '.held[]?.reason')"
stays "pods on the unreachable node while its machine lives" 6 1 pods_on 1
check "force-deleted while the machines live" "" "$(force_deleted)"
check "the protected pod is deleted before the interruption" true \
  "$(deletions "select(.objectRef.name | startswith(\"store-\")).requestReceivedTimestamp < \"$gone_at\"" | sed -n 1p)"

rm "$DIR"/hold-force-*
for number in 1 2 3; do expect "drain $number" 60 Done drain $number .phase; done
check "force-deleted" stranded "$(force_deleted)"
check "pods on the unreachable node" 0 "$(pods_on 1)"
check "finalizers" '["example.com/lasting"]' "$(pods_on 2 '.[].metadata.finalizers')"
for number in 1 2; do expect "event on node $number" 30 true has_event Node "force-$number" PodLeftBehind; done
