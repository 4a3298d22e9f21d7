# What the scenarios of scripts/operator-e2e.sh share, to be sourced after common.sh: nodes whose machines a program ends and replaces,
# replicas of the operator with the role that its chart gives them, and a look at the cluster once a second.

API=https://127.0.0.1:$APIPORT
k() { kube k "$@"; }
ask() { curl -sS --cacert "$RUN/pki/ca.crt" -H "Authorization: Bearer admintoken" -H "Content-Type: application/json" "$@"; }

# nodes COUNT PREFIX KERNEL LABELS: with a taint of somebody else's, which must stay. Budgets do not count nodes that are not ready, so they
# are waited for.
nodes() {
  local number
  for number in $(seq "$1"); do
    cat <<T
apiVersion: v1
kind: Node
metadata:
  name: $2-$number
  labels: {kubernetes.io/hostname: $2-$number, kubernetes.io/os: linux, topology.kubernetes.io/zone: zone-$((number % 3)), $4}
  annotations: {kwok.x-k8s.io/node: fake}
spec: {providerID: "test://$2-$number", taints: [{key: example.com/theirs, effect: PreferNoSchedule}]}
status:
  allocatable: {cpu: "32", memory: 256Gi, pods: "110"}
  capacity: {cpu: "32", memory: 256Gi, pods: "110"}
  nodeInfo: {kubeletVersion: fake, operatingSystem: linux, architecture: amd64, kernelVersion: "$3", bootID: "boot-$RANDOM$RANDOM"}
  phase: Running
---
T
  done | k apply -f - >/dev/null
  are_ready() { k get nodes --no-headers | grep -c "^$1-.* Ready"; }
  wait_for "nodes ready" 120 "$1" are_ready "$2"
}

# The provider: a program that ends the machine once for each key, then starts another one like it with a newer kernel. Half of the
# time it takes the old node away too; else the operator is to do so. KEYS has a folder for each key, ENDED a line for each machine.
write_provider() {
  export KEYS=$DIR/keys ENDED=$DIR/ended
  mkdir -p "$KEYS"
  cat >"$DIR/provider" <<T
#!/usr/bin/env bash
set -u
$(declare -f ask)
RUN=$RUN KEYS=$KEYS ENDED=$ENDED API=$API
T
  cat >>"$DIR/provider" <<'T'
asked=$(cat)
key=$(jq -r .idempotencyKey <<<"$asked") node=$(jq -r .node <<<"$asked")
[ -e "$KEYS/$key/replaced" ] && exit 0
old=$(ask "$API/api/v1/nodes/$node")
if mkdir "$KEYS/$key" 2>/dev/null; then
  left=$(ask "$API/api/v1/pods?fieldSelector=spec.nodeName=$node" | jq '.items | length')
  jq -r --arg left "$left" '"\(now | floor) \(.metadata.creationTimestamp | fromdate) \($left) \(.metadata.name)"' <<<"$old" >>"$ENDED"
  echo "$old" >"$KEYS/$key/old"
  exit 3
fi
jq --arg name "new-${key%%-*}" '{
    apiVersion: "v1", kind: "Node",
    metadata: {name: $name, annotations: {"kwok.x-k8s.io/node": "fake"},
               labels: (.metadata.labels + {"kubernetes.io/hostname": $name})},
    spec: {providerID: "test://\($name)", taints: [{key: "example.com/theirs", effect: "PreferNoSchedule"}]},
    status: {phase: "Running", allocatable: .status.allocatable, capacity: .status.capacity,
             nodeInfo: (.status.nodeInfo + {kernelVersion: "6.8.0-101", bootID: $name})}
  }' "$KEYS/$key/old" | ask -X POST --data-binary @- -o "$KEYS/$key/new" "$API/api/v1/nodes" || exit 1
jq -e '.kind == "Node" or .reason == "AlreadyExists"' "$KEYS/$key/new" >/dev/null || { cat "$KEYS/$key/new" >&2; exit 1; }
[ $((RANDOM % 2)) = 0 ] && ask -X DELETE -o /dev/null "$API/api/v1/nodes/$node"
touch "$KEYS/$key/replaced"
exit 3
T
  chmod +x "$DIR/provider"
}

# The chart, all of it but the program: its pods would be fake here, so replicas run as processes with the token of its account.
install_chart() {
  k create namespace ops >/dev/null
  cat >"$DIR/values.yaml" <<T
maxUnavailable: 50%
force: {enabled: true}
providers: {test: {exec: {command: ["$DIR/provider"]}}}
T
  "$PEERS/bin/helm" template keelson-operator charts/keelson-operator --namespace ops -f "$DIR/values.yaml" >"$DIR/chart.yaml"
  k apply --server-side -f "$PWD/charts/keelson-operator/crds" >/dev/null || finding "the API server refuses the definitions"
  k wait --for condition=established crd/nodedrains.ops.keelson.dev crd/nodepolicies.ops.keelson.dev crd/nodemigrations.ops.keelson.dev \
    --timeout=60s >/dev/null
  k apply -f "$DIR/chart.yaml" >/dev/null || finding "the API server refuses the chart"
  k -n ops scale deployment keelson-operator --replicas=0 >/dev/null
  k -n ops get configmap keelson-operator -o 'jsonpath={.data.config\.yaml}' >"$DIR/settings"
  local token
  token=$(k -n ops create token keelson-operator --duration=4h)
  cat >"$DIR/kubeconfig" <<T
apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: "$API", certificate-authority: "$RUN/pki/ca.crt"}}]
users: [{name: u, user: {token: "$token"}}]
contexts: [{name: x, context: {cluster: c, user: u, namespace: ops}}]
current-context: x
T
}

# The API server notes what the operator writes, and what came of it.
AUDIT_POLICY='
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived, ResponseStarted]
rules:
- level: RequestResponse
  users: ["system:serviceaccount:ops:keelson-operator"]
  verbs: [create, update, patch, delete]
- level: Metadata
  users: ["system:serviceaccount:ops:keelson-operator"]
- level: None
'
audit() { jq -r "$1" "$DIR/audit.log"; }
# Drains of machines that have an end: what is still on them then is lost anyway, so it is deleted in time to end by itself.
ending() { audit 'select(.objectRef.resource == "nodedrains") | .requestObject | select(.spec.causes[]?.goneAt) | .metadata.name' | sort -u; }
# The drain and the name of each pod that was deleted at a deadline, as the operator tells.
forced_pods() {
  jq -rR 'fromjson? | select(.msg == "pod is deleted at the deadline") | "\(.drain) \(.pod)"' "$DIR"/replica-*.log | sort -u
}
# The operator's writes, as the API server saw them. Pods are deleted by drains in $1, and of machines that have an end.
check_audit() { # DRAINS-THAT-FORCE
  local evictions deleted told unasked without lost refused
  evictions=$(audit 'select(.objectRef.subresource == "eviction") | 1' | wc -l)
  without=$(audit 'select(.objectRef.subresource == "eviction" and (.requestObject.deleteOptions.preconditions.uid | not)) | 1' | wc -l)
  deleted=$(audit 'select(.verb == "delete" and .objectRef.resource == "pods" and .responseStatus.code < 300) | .objectRef.name' | sort -u | wc -l)
  told=$(forced_pods)
  unasked=$(grep -vwFf <(printf '%s\n' "$1"; ending) <<<"$told" || true)
  lost=$(audit 'select(.verb == "patch" and .objectRef.resource == "nodes" and .responseStatus.code < 300)
    | select([.responseObject.spec.taints[]?.key] | index("example.com/theirs") | not) | .objectRef.name' | wc -l)
  refused=$(audit 'select(.responseStatus.code == 403) | "\(.verb) \(.requestURI)"' | sort | uniq -c)
  [ "$evictions" -gt 0 ] || finding "the audit log has no evictions"
  [ "$without" = 0 ] || finding "$without evictions do not name the UID"
  [ -z "$unasked" ] || finding "pods were deleted that were to be left where they are: $unasked"
  [ "$deleted" -le "$(grep -c . <<<"$told")" ] || finding "$deleted pods were deleted, and only these told of: $told"
  [ "$lost" = 0 ] || finding "somebody else's taint was lost on $lost nodes"
  [ -z "$refused" ] || finding "the role lacks: $refused"
  say "audit log: $evictions evictions, each with a UID; $deleted pods deleted at deadlines; no taint lost; nothing forbidden"
}

REPLICAS=()
replica() { # NUMBER
  KUBECONFIG=$DIR/kubeconfig "$OPERATOR" run --name "replica-$1" --config "$DIR/settings" --listen "127.0.0.1:$((PORT + 5 + $1))" \
    >>"$DIR/replica-$1.log" 2>&1 &
  REPLICAS[$1]=$!
}
# The number of the replica that works, as it says itself.
leader() {
  local number
  for number in "${!REPLICAS[@]}"; do
    if curl -s "http://127.0.0.1:$((PORT + 5 + number))/metrics" | grep -x "keelson_operator_leader 1" >/dev/null; then echo "$number"; fi
  done
}

# Looks once a second: whether disruption budgets hold, and how many nodes of each pool are away. DIR/short and DIR/away-POOL tell.
poll() {
  local line pool away
  while sleep 1; do
    ask "$API/apis/policy/v1/namespaces/default/poddisruptionbudgets" 2>/dev/null |
      jq -r '.items[] | select(.status.currentHealthy < .status.desiredHealthy)
        | "\(now | todate) \(.metadata.name) has \(.status.currentHealthy) of \(.status.desiredHealthy)"' >>"$DIR/short" 2>/dev/null || true
    ask "$API/api/v1/nodes" 2>/dev/null | jq -r '.items[] | select(.spec.unschedulable) | .metadata.labels.pool' 2>/dev/null |
      sort | uniq -c | while read -r away pool; do echo "$away" >>"$DIR/away-$pool"; done
  done
}
most_away() { sort -n "$DIR/away-$1" 2>/dev/null | tail -1; }
