# shellcheck shell=bash
# What the operator's tests share: assertions, objects to create, and queries of the cluster, the audit log and the operator.

# shellcheck source=scripts/tests/kube/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/../kube/common.sh"
OPERATOR=$(realpath -m "${OPERATOR:-${CARGO_TARGET_DIR:-target}/debug/keelson-operator}")
need "cargo build -p operator" "$OPERATOR"
need "install it" curl jq openssl
API=https://127.0.0.1:$APIPORT
OPS=apis/ops.keelson.dev/v1alpha1

k() { kube k -n "$SCENARIO" "$@"; }
# api PATH CURL_FLAG...: much cheaper than kubectl, for what is polled.
api() { admin_curl -S -m 120 "${@:2}" "$API/$1"; }
# get PATH JQ_FILTER
get() { api "$1" | jq -rc "$2"; }

# Assertions

say() { echo "$(date +%H:%M:%S) $SCENARIO: $*"; }
finding() { echo "$SCENARIO: $*" >>"$DIR/findings"; FOUND=1; }
# expect WHAT SECONDS WANTED COMMAND...: as wait_for, but a failure ends the scenario.
expect() { FOUND=; wait_for "$@"; [ -z "$FOUND" ] || exit 1; }
# check WHAT WANTED GOT
check() { [ "$2" = "$3" ] || finding "$1: '$3' instead of '$2'"; }
# check_contains WHAT PART GOT
check_contains() { [[ $3 = *"$2"* ]] || finding "$1: no '$2' in '$3'"; }
# check_at_most WHAT LIMIT GOT
check_at_most() { awk -v limit="$2" -v got="$3" 'BEGIN {exit !(got != "" && got <= limit)}' || finding "$1: '$3', and the limit is $2"; }
# stays WHAT SECONDS WANTED COMMAND...: the command prints WANTED for that long.
stays() {
  local end=$((SECONDS + $2)) got
  while [ $SECONDS -lt $end ]; do
    got=$("${@:4}")
    [ "$got" = "$3" ] || { finding "$1: became $got instead of staying $3"; return; }
    sleep 1
  done
  say "$1: still $3 after $2 s"
}

# Processes, by pid file, since scenarios and lanes are subshells

# background NAME COMMAND...: logs to DIR/NAME.log.
background() {
  "${@:2}" >>"$DIR/$1.log" 2>&1 &
  echo $! >"$DIR/$1.pid"
  disown $!
}
# stop_background NAME [SIGNAL, default KILL]
stop_background() {
  local pid
  pid=$(cat "$DIR/$1.pid" 2>/dev/null) || return 0
  rm -f "$DIR/$1.pid"
  kill "-${2:-KILL}" "$pid" 2>/dev/null || return 0
  while is_alive "$pid"; do sleep 0.05; done
}
end_servers() {
  local file
  for file in "$DIR"/*.pid; do stop_background "$(basename "$file" .pid)"; done
  stop_processes KILL "${MEMBER_PID:-}"
}

replica_pid() { cat "$DIR/replica-$1.pid"; }
start_replica() { # NUMBER
  background "replica-$1" env KUBECONFIG="$DIR/kubeconfig" "$OPERATOR" run --name "replica-$1" --config "$DIR/settings" \
    --listen "127.0.0.1:$((PORT + 5 + $1))"
}
stop_replicas() { stop_background replica-0 TERM; stop_background replica-1 TERM; }
# The number of the replica that leads, by its metrics.
leader() {
  local number
  for number in 0 1; do
    if curl -sm 10 "http://127.0.0.1:$((PORT + 5 + number))/metrics" | grep -x "keelson_operator_leader 1" >/dev/null; then echo $number; fi
  done
}
has_leader() { [ -n "$(leader)" ] && echo yes; }

# Objects

install_crds() {
  k apply --server-side -f "$ROOT/charts/keelson-operator/crds" >/dev/null
  k wait --for condition=established --timeout=60s crd --all >/dev/null
}

# nodes COUNT [LABELS [POOL]]: POOL-1 and so on, each with a foreign taint that must survive. Waits until they are ready.
nodes() {
  local number pool=${3:-$SCENARIO}
  for number in $(seq "$1"); do
    cat <<T
---
apiVersion: v1
kind: Node
metadata:
  name: $pool-$number
  labels: {kubernetes.io/hostname: $pool-$number, kubernetes.io/os: linux, topology.kubernetes.io/zone: zone-$((number % 3)),
    scenario: $SCENARIO, pool: $pool, ${2:-}}
  annotations: {kwok.x-k8s.io/node: fake}
spec: {providerID: "test://$pool-$number", taints: [{key: example.com/theirs, effect: PreferNoSchedule}]}
status:
  allocatable: {cpu: "32", memory: 256Gi, pods: "110"}
  capacity: {cpu: "32", memory: 256Gi, pods: "110"}
  nodeInfo: {kubeletVersion: fake, operatingSystem: linux, architecture: amd64, kernelVersion: 6.8.0-48, bootID: "boot-$RANDOM$RANDOM"}
  phase: Running
T
  done | k create -f - >/dev/null
  expect "nodes ready" 180 "$1" get "api/v1/nodes?labelSelector=pool=$pool" \
    '[.items[] | select(any(.status.conditions[]?; .type == "Ready" and .status == "True") and (.spec.taints | length) == 1)] | length'
}
# A node outside the scenario's pool for the pods that are evicted. Create it after the deployments.
spare_node() { nodes 1 "" "$SCENARIO-spare"; }

# deploy NAME REPLICAS NODE [JQ_FILTER]: pods on node number NODE or the spare node; with `any`, anywhere in the pool. The filter
# edits the pod template.
deploy() {
  local place="{key: \"kubernetes.io/hostname\", operator: \"In\", values: [\"$SCENARIO-$3\", \"$SCENARIO-spare-1\"]}"
  [ "$3" != any ] || place="{key: \"pool\", operator: \"In\", values: [\"$SCENARIO\"]}"
  jq -n --arg name "$1" --argjson replicas "$2" '{
    apiVersion: "apps/v1", kind: "Deployment", metadata: {name: $name},
    spec: {replicas: $replicas, selector: {matchLabels: {app: $name}}, template: ({
      metadata: {labels: {app: $name}},
      spec: {containers: [{name: "main", image: "none:1"}],
        affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: ['"$place"']}]}}}}
    } | '"${4:-.}"')}}' | k create -f - >/dev/null
  expect "pods of $1 ready" $((120 + $2 / 4)) "$2" get "apis/apps/v1/namespaces/$SCENARIO/deployments/$1" .status.readyReplicas
}

# pdb APP MIN_AVAILABLE
pdb() {
  k create pdb "$1" --selector="app=$1" --min-available="$2" >/dev/null
  expect "PDB $1 has a status" 60 "$2" get "apis/policy/v1/namespaces/$SCENARIO/poddisruptionbudgets/$1" .status.desiredHealthy
}

# resource KIND NAME SPEC_FIELDS
resource() {
  k apply -f - >/dev/null <<<"{apiVersion: ops.keelson.dev/v1alpha1, kind: $1, metadata: {name: $2, labels: {pool: $SCENARIO}}, spec: {$3}}"
}
# policy SPEC_FIELDS [POOL]
policy() { resource NodePolicy "${2:-$SCENARIO}" "nodes: {matchLabels: {pool: ${2:-$SCENARIO}}}, $1"; }
# request_drain NODE [SPEC_FIELDS]
request_drain() { resource NodeDrain "$SCENARIO-$1" "node: $SCENARIO-$1, causes: [{kind: Manual, by: test}], ${2:-}"; }
# spot_notice NODE...: the taint of AWS's node termination handler, which gives 120 s.
spot_notice() { k taint node "${@/#/$SCENARIO-}" aws-node-termination-handler/spot-itn=notice:NoSchedule >/dev/null; }

# Queries. NODE is a node's name without the scenario's prefix.

node() { get "api/v1/nodes/$SCENARIO-$1" "$2"; }
is_cordoned() { node "$1" '.spec.unschedulable // false'; }
# pods_on NODE [JQ_FILTER over the list, default length]
pods_on() { get "api/v1/pods?fieldSelector=spec.nodeName=$SCENARIO-$1" ".items | ${2:-length}"; }
# drain NODE JQ_FILTER: over the status of each NodeDrain of the node.
drain() { get "$OPS/nodedrains" ".items[] | select(.spec.node == \"$SCENARIO-$1\").status | $2"; }
# condition TYPE: a jq filter over a status.
condition() { echo "(.conditions[]? | select(.type == \"$1\" and .status == \"True\"))"; }
waits_for() { drain "$1" "$(condition Waiting).reason"; }
# has_event KIND NAME_PREFIX REASON
has_event() {
  get "api/v1/events?fieldSelector=involvedObject.kind=$1,reason=$3" "any(.items[]; (.involvedObject.name | startswith(\"$2\")) and .message != \"\")"
}
most_cordoned() { sort -n "$DIR/cordoned-$SCENARIO" | tail -1; }
pdb_violations() { grep -m3 "^$SCENARIO/" "$DIR/pdb-violations" || true; }
# ended JQ_FILTER: over what provider.sh recorded of each machine of the scenario.
ended() { jq -r "select(.pool == \"$SCENARIO\") | $1" "$ENDED"; }
count_ended() { ended .node | wc -l; }
# These take a jq filter too. The last line of a log may be incomplete.
logged() { cat "$DIR"/replica-*.log | jq -rR "fromjson? | $1"; }
audit() { jq -rR "fromjson? | $1" "$DIR/audit.log"; }
pod_requests() { { grep -F "\"requestURI\":\"/api/v1/namespaces/$SCENARIO/pods/" "$DIR/audit.log" || true; } | jq -rR "fromjson? | $1"; }
deletions() { pod_requests "select(.verb == \"delete\") | $1"; }
# evictions APP STATUS_CODE: how many the operator requested with that result.
evictions() {
  pod_requests "select(.objectRef.subresource == \"eviction\" and (.objectRef.name | startswith(\"$1-\")) and .responseStatus.code == $2) | 1" | wc -l
}
# at_least MINIMUM COMMAND...
at_least() { [ "$("${@:2}")" -ge "$1" ] && echo yes; }
