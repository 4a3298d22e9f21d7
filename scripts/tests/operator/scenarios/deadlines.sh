# shellcheck shell=bash
# Drains that do not finish in time. One is undone, and leaves someone else's cordon in place; the other deletes a pod that its PDB
# never lets go.

nodes 2
deploy lasting 1 1 '.metadata.finalizers = ["example.com/lasting"]'
deploy store 1 2 '.spec.terminationGracePeriodSeconds = 5'
pdb store 1
spare_node
policy "budget: {maxUnavailable: 2}"

k cordon deadlines-1 >/dev/null
request_drain 1 "keepMachine: true, deadline: {after: 20s, late: Undo, maxUndos: 1}"
expect "undone at the deadline" 60 Failed drain 1 .phase
check "cordon, lock and taint" "[true,null,null]" \
  "$(node 1 '[.spec.unschedulable, .metadata.annotations["ops.keelson.dev/drain"], ([.spec.taints[].key] | index("ops.keelson.dev/draining"))]')"
k uncordon deadlines-1 >/dev/null
check "PDB violations before force" "" "$(pdb_violations)"

export BREAKS_PDB=1
started=$SECONDS
request_drain 2 "keepMachine: true, deadline: {after: 20s, late: Force, maxUndos: 1}"
expect "forced at the deadline" 60 Drained drain 2 .phase
[ $((SECONDS - started)) -ge 14 ] || finding "the pod was deleted earlier than its grace period requires"
check "pods deleted" store "$(deletions '.objectRef.name | split("-")[0]' | sort -u)"
kube k delete nodedrain deadlines-1 deadlines-2 --timeout=60s >/dev/null
expect "cordoned after the drain is deleted" 30 false is_cordoned 2
check "cordoned after the failed drain is deleted" false "$(is_cordoned 1)"
