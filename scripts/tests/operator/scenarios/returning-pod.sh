# shellcheck shell=bash
# A pod that tolerates every taint is scheduled back onto the cordoned node. It is evicted once and reported, and the drain finishes.

nodes 1
deploy agent 1 1 '.spec.tolerations = [{operator: "Exists"}]'
# This one keeps the drain running until the other has returned.
deploy web 1 1 '.metadata.labels.terminates = "slowly" | .spec.terminationGracePeriodSeconds = 15'
policy "provider: test, drain: {loadBalancerDelay: 1s}"
export LEAVES_PODS=1

request_drain 1
expect "the drain" 90 Done drain 1 .phase
check "evictions" 1 "$(evictions agent 201)"
check "reported" stays "$(drain 1 '.held[]?.why')"
check "pods that ended with the machine" 1 "$(ended .pods)"
check "pods deleted" "" "$(deletions .objectRef.name)"
expect "event" 30 true has_event Node returning-pod-1 PodLeftBehind
