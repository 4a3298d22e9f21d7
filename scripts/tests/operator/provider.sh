#!/usr/bin/env bash
# The `exec` provider of e2e.sh: provider.sh DIR API_URL, with the request on stdin.
#
# The first call for an idempotency key ends the machine and adds a line to DIR/ended. The second creates a node like the old one with
# a newer kernel, and half of the time deletes the old Node; otherwise the operator must. The third reports that the machine is gone.
# With a file DIR/stale-POOL new nodes keep the old kernel. DIR/hold-NODE delays the second call, and DIR/keep-NODE spares the Node.
set -euo pipefail
DIR=$1 API=$2
IN_PROGRESS=3
api() { curl -sS --cacert "$DIR/kube/pki/ca.crt" -H "Authorization: Bearer admintoken" -H "Content-Type: application/json" "${@:2}" "$API/api/v1/$1"; }

read -r key node < <(jq -r '"\(.idempotencyKey) \(.node)"')
state=$DIR/machines/$key
[ ! -e "$state/replaced" ] || exit 0
mkdir -p "$state"
# A killed leader's call may still be running.
exec 9>"$state/lock"
flock 9
if [ ! -e "$state/old" ]; then
  api "nodes/$node" -f >"$state/read"
  api "pods?fieldSelector=spec.nodeName=$node" -f | jq -c --slurpfile old "$state/read" '(.items | length) as $pods | $old[0].metadata | {
    node: .name, pool: .labels.pool, age: (now - (.creationTimestamp | fromdate) | floor), pods: $pods,
    excluded: (.labels | has("node.kubernetes.io/exclude-from-external-load-balancers"))}' >>"$DIR/ended"
  mv "$state/read" "$state/old"
  exit $IN_PROGRESS
fi
[ ! -e "$DIR/hold-$node" ] || exit $IN_PROGRESS

pool=$(jq -r .metadata.labels.pool "$state/old")
kernel=6.8.0-101
[ ! -e "$DIR/stale-$pool" ] || kernel=6.8.0-48
code=$(jq --arg name "$pool-new-${key%%-*}" --arg kernel $kernel '{
    apiVersion: "v1", kind: "Node",
    metadata: {name: $name, annotations: {"kwok.x-k8s.io/node": "fake"},
               labels: (.metadata.labels + {"kubernetes.io/hostname": $name} | del(."node.kubernetes.io/exclude-from-external-load-balancers"))},
    spec: {providerID: "test://\($name)", taints: [{key: "example.com/theirs", effect: "PreferNoSchedule"}]},
    status: {phase: "Running", allocatable: .status.allocatable, capacity: .status.capacity,
             nodeInfo: (.status.nodeInfo + {kernelVersion: $kernel, bootID: $name})}
  }' "$state/old" | api nodes --data-binary @- -o "$state/new" -w '%{http_code}')
[[ $code = 201 || $code = 409 ]] || { cat "$state/new" >&2; exit 1; }
[[ -e $DIR/keep-$node || $((RANDOM % 2)) = 0 ]] || api "nodes/$node" -X DELETE -o /dev/null
touch "$state/replaced"
exit $IN_PROGRESS
