#!/usr/bin/env bash
# A one-machine Kubernetes (apiserver, controller-manager, scheduler, kwok) on a server that is killed in the middle.
#
#   scripts/tests/kube/check.sh [--nodes 100] [--pods 200] [--no-kill]
#
# Starts the server on an empty directory and Kubernetes on it, runs the smoke test (namespaces, config maps, a custom
# resource, a lease, a deployment), adds fake nodes, scales a deployment up, kills the server with -9 half-way and starts
# it again, waits for all pods Running, scales to 0. Then reads the logs and the apiserver's metrics: a storage error
# outside the outage, a 410, or a watch cache that had to list again is a finding. Exits 1 on any.
# env: PEERS (default ~/.cache/keelson-peers) has the binaries,
#      SERVER (default target/release/keelson; etcd works too), PORT=24990, APIPORT=26543, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$(realpath "$0")")/../../lib.sh"
cd "$ROOT"
export APIPORT=${APIPORT:-26543}
PORT=${PORT:-24990}
NODE_COUNT=100 PODS=200 KILL=1
parse_options '--nodes=NODE_COUNT --pods=PODS --no-kill:KILL=' "$@"
. scripts/tests/kube/common.sh
say "server: $SERVER"
start_store || abort "the server did not start"
kube up "$(client_url 1)" || abort "Kubernetes did not come up"
kube smoke >"$DIR/smoke.log" 2>&1 || finding "the smoke test failed: $(tail -1 "$DIR/smoke.log")"
wait_for "smoke deployment" 60 5 kube k -n demo get deployment web -o 'jsonpath={.status.readyReplicas}' &
SMOKE=$!
kube nodes "$NODE_COUNT" >/dev/null
wait_for "nodes ready" 120 "$NODE_COUNT" all_ready
wait $SMOKE || true

count_caches
say "scaling to $PODS pods"
kube k create deployment scaled --image=none:1 --replicas="$PODS" >/dev/null
OUTAGE_FROM='' OUTAGE_TO=''
if [ -n "$KILL" ]; then
  for _ in $(seq 120); do
    [ "$(running_pods)" -ge $((PODS / 4)) ] && break
    sleep 0.5
  done
  OUTAGE_FROM=$(date +%H:%M:%S)
  say "kill -9 with $(running_pods) pods running"
  stop_processes KILL "$MEMBER_PID"
  sleep 1
  start_store || abort "the server did not start"
  # The apiserver's own back-off after the outage belongs to it.
  OUTAGE_TO=$(date -d '+20 seconds' +%H:%M:%S)
  say "server restarted"
fi
wait_for "pods running" 240 "$PODS" nudged_running_pods
kube k scale deployment scaled --replicas=0 >/dev/null
wait_for "pods left" 240 0 nudged_all_pods
kube k get --raw /readyz >/dev/null || finding "the apiserver is not ready at the end"
kill -0 "$MEMBER_PID" 2>/dev/null || finding "the server has died: $(tail -3 "$DIR/store.log")"

# Lines of klog begin with severity, date and time; those of the outage are expected. The others are not.
outside_outage() { awk -v from="$OUTAGE_FROM" -v to="$OUTAGE_TO" '{time = substr($2, 1, 8)} from == "" || time < from || time > to'; }
STORAGE='etcdserver:|etcd event|etcd-client|storage.*error|mvcc:|rpc error|watch chan error|StorageError|inconsisten|panic|DeadlineExceeded'
grep -hE '^[WEF][0-9]{4}' "$RUN/kube-apiserver.log" | grep -E "$STORAGE" | outside_outage >"$DIR/storage-errors" || true
find_lists
[ ! -s "$DIR/storage-errors" ] || finding "$(wc -l <"$DIR/storage-errors") storage errors outside the outage, the first: $(head -1 "$DIR/storage-errors" | cut -c1-300)"

cat <<SUMMARY
nodes $NODE_COUNT, pods $PODS, killed: ${KILL:-0}
storage errors outside the outage: $(wc -l <"$DIR/storage-errors")
$(cat "$DIR/lists")
store: revision $(status_field "$PORT" revision)
SUMMARY
tell_findings
