# shellcheck shell=bash
# Runs the scenarios of e2e.sh: the control plane, the chart, the operator's replicas, and the checks that apply to every scenario.
#
# A scenario runs in a subshell. SCENARIO is its name, its namespace, the `pool` label of its nodes and the prefix of its other objects.

SCENARIO=default
export ENDED=$DIR/ended
export TEST_PROVIDER="{exec: {command: ['$ROOT/scripts/tests/operator/provider.sh', '$DIR', '$API']}}"

start_control_plane() {
  touch "$ENDED" "$DIR/findings" "$DIR/results" "$DIR/pdb-violations"
  start_store
  cp scripts/tests/operator/{audit,kwok}.yaml "$DIR"
  export APISERVER_EXTRA="--audit-policy-file=$DIR/audit.yaml --audit-log-path=$DIR/audit.log --audit-log-maxsize=1000"
  export KWOK_EXTRA="--config=$DIR/kwok.yaml --cidr=10.128.0.0/16"
  kube up "http://127.0.0.1:$PORT" || abort "Kubernetes did not come up"
  k create namespace ops >/dev/null
  install_crds
  background poll poll
}

# install_chart VALUES: all of the chart but its pods, which would be fake here. Replicas are processes with its account's token.
install_chart() {
  local token
  echo "$1" >"$DIR/values.yaml"
  "$PEERS/bin/helm" template keelson-operator charts/keelson-operator --namespace ops -f "$DIR/values.yaml" >"$DIR/chart.yaml"
  kube k delete nodepolicies --all >/dev/null
  kube k apply -f "$DIR/chart.yaml" >/dev/null
  k -n ops scale deployment keelson-operator --replicas=0 >/dev/null
  k -n ops get configmap keelson-operator -o 'jsonpath={.data.config\.yaml}' >"$DIR/settings"
  token=$(k -n ops create token keelson-operator --duration=4h)
  print_kubeconfig "$API" "$RUN/pki/ca.crt" "$token" ops >"$DIR/kubeconfig"
}

# stage VALUES LANE...: installs the chart with these values and runs the lanes concurrently. A lane is a list of scenarios.
stage() {
  local lane name names lanes=() pids=()
  for lane in "${@:2}"; do
    names=
    for name in $lane; do
      if [[ ${#SELECTED[@]} = 0 || " ${SELECTED[*]} " = *" $name "* ]]; then names+=" $name"; fi
    done
    [ -z "$names" ] || lanes+=("$names")
  done
  [ ${#lanes[@]} -gt 0 ] || return 0
  stop_replicas
  install_chart "$1"
  start_replica 0
  start_replica 1
  expect "a replica leads" 60 yes has_leader
  for lane in "${!lanes[@]}"; do
    run_lane "${lanes[lane]}" &
    pids+=($!)
    echo $! >"$DIR/lane-$lane.pid"
  done
  wait "${pids[@]}"
  rm "$DIR"/lane-*.pid
}

run_lane() {
  local started result
  for SCENARIO in $1; do
    started=$SECONDS result=passed
    # Not on the left of `||`, where bash ignores `set -e`.
    run_scenario &
    echo $! >"$DIR/scenario-$SCENARIO.pid"
    wait $! || finding "aborted"
    rm "$DIR/scenario-$SCENARIO.pid"
    if grep -q "^$SCENARIO: " "$DIR/findings"; then
      result=FAILED
      k get nodepolicies,nodemigrations,nodedrains,nodes,pods,pdb -o yaml >"$DIR/state-$SCENARIO.yaml" || true
    fi
    remove_scenario || finding "its objects cannot be deleted"
    printf '%-14s %s in %d s\n' "$SCENARIO" $result $((SECONDS - started)) | tee -a "$DIR/results"
  done
}

run_scenario() {
  k create namespace "$SCENARIO" >/dev/null
  expect "service account" 120 default get "api/v1/namespaces/$SCENARIO/serviceaccounts/default" .metadata.name
  # A scenario sets these if it ends machines that still have pods, or deletes pods against their PDB.
  LEAVES_PODS='' BREAKS_PDB=''
  # shellcheck source=/dev/null
  . "scripts/tests/operator/scenarios/$SCENARIO.sh"
  check "machines that ended twice" "" "$(ended .node | sort | uniq -d)"
  check "machines that ended while in load balancers" "" "$(ended 'select(.excluded | not).node')"
  [ -n "$LEAVES_PODS" ] || check "machines that ended with pods" "" "$(ended 'select(.pods > 0).node')"
  [ -n "$BREAKS_PDB" ] || check "PDB violations" "" "$(pdb_violations)"
  [ -n "$BREAKS_PDB$LEAVES_PODS" ] || check "pods deleted instead of evicted" "" "$(deletions .objectRef.name)"
}

remove_scenario() {
  local drains=$OPS/nodedrains name
  kube k delete nodemigrations,nodepolicies -l "pool=$SCENARIO" >/dev/null || return
  # Collections are deleted in one request; kubectl sends one for each object.
  api "api/v1/nodes?labelSelector=scenario=$SCENARIO" -X DELETE -o /dev/null
  for name in apis/policy/v1/namespaces/$SCENARIO/poddisruptionbudgets apis/apps/v1/namespaces/$SCENARIO/{deployments,replicasets}; do
    api "$name" -X DELETE -o /dev/null
  done
  api "api/v1/namespaces/$SCENARIO/pods?gracePeriodSeconds=0" -X DELETE -o /dev/null
  for name in $(get "$drains" ".items[] | select(.spec.node | startswith(\"$SCENARIO-\")).metadata.name"); do
    api "$drains/$name" -X DELETE -o /dev/null
  done
  wait_for "drains left after their deletion" 90 0 get "$drains" "[.items[] | select(.spec.node | startswith(\"$SCENARIO-\"))] | length"
}

# Once a second, records PDBs that have too few healthy pods, and how many nodes of each pool are cordoned.
poll() {
  local count pool
  while sleep 1; do
    get apis/policy/v1/poddisruptionbudgets '.items[] | select(.status.currentHealthy < .status.desiredHealthy)
      | "\(.metadata.namespace)/\(.metadata.name) has \(.status.currentHealthy) of \(.status.desiredHealthy) at \(now | todate)"' \
      >>"$DIR/pdb-violations" || true
    get 'api/v1/nodes?fieldSelector=spec.unschedulable=true' '.items[].metadata.labels.pool' | sort | uniq -c |
      while read -r count pool; do echo "$count" >>"$DIR/cordoned-$pool"; done || true
  done
}

# The operator's requests in the whole run, as the API server saw them.
check_audit() {
  check "evictions without a UID precondition" "" \
    "$(audit 'select(.objectRef.subresource == "eviction" and (.requestObject.deleteOptions.preconditions.uid | not)).objectRef.name')"
  check "pods deleted without a log line" "" "$(comm -23 \
    <(audit 'select(.verb == "delete" and .objectRef.resource == "pods" and .responseStatus.code < 300).objectRef
      | "\(.namespace)/\(.name)"' | sort -u) \
    <(logged 'select(.msg == "pod is deleted at the deadline").pod' | sort -u))"
  check "nodes that lost a foreign taint" "" "$(audit 'select(.verb == "patch" and .objectRef.resource == "nodes" and .responseStatus.code < 300)
    | select([.responseObject.spec.taints[]?.key] | index("example.com/theirs") | not).objectRef.name')"
  check "requests that the role forbids" "" "$(audit 'select(.responseStatus.code == 403) | "\(.verb) \(.requestURI)"' | sort | uniq -c)"
  check "requests rejected as invalid" "" \
    "$(audit 'select(.responseStatus.code | . == 400 or . == 422) | "\(.verb) \(.requestURI): \(.responseStatus.message)"' | sort -u | head)"
}
