#!/usr/bin/env bash
# Restores the store of a real API server from a backup, while one keelson-operator keeps running.
#
#   scripts/tests/operator/restore.sh
#
# In each round the operator sees the deletion of a pod that the restore brings back. A drain of its node must then evict the pod, and
# wait for it: without a kubelet it never terminates. Exits 1 on any finding.
# env: PEERS (default ~/.cache/keelson-peers) has kube-apiserver, kubectl and etcdctl in bin/.
#      SERVER (default target/release/keelson), OPERATOR (default target/debug/keelson-operator).
#      PORT=24040 is the first of three ports, APIPORT=24050. KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
[ $# = 0 ] || usage
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcdctl"
export PORT=${PORT:-24040} APIPORT=${APIPORT:-24050} APISERVER_ONLY=1
SCENARIO=restore STORE=http://127.0.0.1:$PORT
. scripts/tests/operator/common.sh

# write_until REVISION
write_until() {
  while [ "$(status_field "$PORT" revision)" -lt "$1" ]; do
    curl -fsS -d '{"key": "eA=="}' "$STORE/v3/kv/put?[1-100]" >/dev/null
  done
}
sees_nodes() { expect "the operator counts the nodes" 90 "$(get api/v1/nodes '.items | length')" get "$OPS/nodepolicies/restore" .status.nodes; }

# back_up NAME: creates a node with a pod, takes a backup, and deletes the pod at a much later revision.
back_up() {
  k create -f - >/dev/null <<<"{apiVersion: v1, kind: Node, metadata: {name: restore-$1, labels: {pool: restore}},
    status: {nodeInfo: {bootID: $1}, conditions: [{type: Ready, status: 'True'}]}}"
  k run "$1" --image=none:1 --overrides="{\"spec\": {\"nodeName\": \"restore-$1\", \"terminationGracePeriodSeconds\": 3600}}" >/dev/null
  sees_nodes
  "$SERVER" backup --endpoints "$STORE" --to "$DIR/backup-$1"
  write_until $(($(status_field "$PORT" revision) + 1000))
  api "api/v1/namespaces/restore/pods/$1?gracePeriodSeconds=0" -f -X DELETE -o /dev/null
}
# Also takes the operator's watch of NodeDrains past the backup, so that it skips the next drain.
lose_drain() {
  request_drain absent
  expect "the operator sees a drain" 60 true drain absent '. != null'
}
# restore NAME FLAG...: sets LOST to the last revision before it.
restore() {
  LOST=$(status_field "$PORT" revision)
  stop_processes KILL "$MEMBER_PID"
  rm -r "$DIR/data"
  "$SERVER" restore --from "$DIR/backup-$1" --data-dir "$DIR/data" "${@:2}"
  start_store
}
# evicts NAME
evicts() {
  wait_for "$1: the restored pod is evicted" 90 true get "api/v1/namespaces/restore/pods/$1" '.metadata | has("deletionTimestamp")'
  check "$1: the drain's phase" Draining "$(drain "$1" .phase)"
  wait_for "$1: the operator is ready" 60 ok curl -sm 10 "http://127.0.0.1:$((PORT + 2))/readyz"
}

# Without its watch cache, the API server needs no restart, so no connection of the operator breaks.
start_store
APISERVER_EXTRA=--watch-cache=false kube up "$STORE"
k create namespace restore >/dev/null
k create serviceaccount default >/dev/null
install_crds
policy "budget: {maxUnavailable: 9, maxPerZone: 9}, drain: {unmanaged: Evict}"
echo "maxUnavailable: 100%" >"$DIR/settings"
background operator env KUBECONFIG="$RUN/pki/admin.kubeconfig" "$OPERATOR" run --name test --config "$DIR/settings" \
  --listen "127.0.0.1:$((PORT + 2))"

# Only the watch of pods is ahead, so the drain starts at once, on a node that looks empty.
back_up looks-empty
restore looks-empty --bump-revision 0
await "$MEMBER_PID" api readyz -f
request_drain looks-empty
evicts looks-empty

back_up unbroken
lose_drain
restore unbroken --bump-revision 0
await "$MEMBER_PID" api readyz -f
request_drain unbroken
evicts unbroken

# The operator is suspended until the store has reached the lost revisions again, so no version shows the restore. It also loses its
# Lease, and a new leader lists nodes and drains anyway: only the policy shows whether the watches have skipped events.
back_up overtaken
k annotate nodepolicy restore change=lost >/dev/null
lose_drain
kube down
restore overtaken --bump-revision 0
kill -STOP "$(cat "$DIR/operator.pid")"
kube up "$STORE"
request_drain overtaken
k patch nodepolicy restore --type merge -p '{"spec": {"expireAfter": "30d"}}' >/dev/null
write_until "$LOST"
kill -CONT "$(cat "$DIR/operator.pid")"
evicts overtaken
wait_for "overtaken: the operator sees the edited policy" 60 true get "$OPS/nodepolicies/restore" '.status.observedGeneration == .metadata.generation'

back_up restarted
lose_drain
kube down
restore restarted --bump-revision 0
kube up "$STORE"
request_drain restarted
evicts restarted

back_up bumped
lose_drain
restore bumped
await "$MEMBER_PID" api readyz -f
request_drain bumped
evicts bumped

! grep -i panicked "$DIR/operator.log" || finding "the operator panicked"
tell_findings
