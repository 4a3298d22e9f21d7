#!/usr/bin/env bash
# A running one-machine Kubernetes goes over from etcd to Keelson: `keelson migrate` copies and follows the etcd, writes are stopped, and
# Keelson takes its place at the same address. Nobody may have to list again, and what was there must go on.
#
#   scripts/tests/kube/migrate.sh [--nodes 50] [--pods 100]
#
# env: PEERS (default ~/.cache/keelson-peers) has the binaries with etcd's,
#      SERVER (default target/release/keelson), PORT=24990, APIPORT=26543, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$(realpath "$0")")/../../lib.sh"
cd "$ROOT"
export APIPORT=${APIPORT:-26543}
PORT=${PORT:-24990} NODE_COUNT=50 PODS=100
parse_options '--nodes=NODE_COUNT --pods=PODS' "$@"
. scripts/tests/kube/common.sh
CLIENT=http://127.0.0.1:$PORT MEMBER_LOG=$DIR/server.log
start() { start_member "$PORT" "$@" || abort "the server did not start"; }
revision() { status_field "$PORT" revision; }

start "$PEERS/bin/etcd" --data-dir "$DIR/etcd"
start_kubernetes "$CLIENT" "$NODE_COUNT"
kube k create deployment scaled --image=none:1 --replicas=$((PODS / 2)) >/dev/null
wait_for "pods running" 240 $((PODS / 2)) running_pods
count_caches

say "migrating at revision $(revision)"
"$SERVER" migrate --from "$CLIENT" --data-dir "$DIR/keelson" --at-once "${MEMBER_FLAGS[@]}" >"$DIR/moved" 2>&1 ||
  abort "migrate: $(tail -3 "$DIR/moved")"
stopped=$(now_ms)
took=$(grep -o 'cutover took [0-9]* ms' "$DIR/moved" | cut -d' ' -f3)
stop_processes KILL "$MEMBER_PID"
start "$SERVER" --data-dir "$DIR/keelson"
say "Keelson serves at revision $(revision), $(($(now_ms) - stopped + took)) ms after writes were stopped"

kube k scale deployment scaled --replicas="$PODS" >/dev/null
wait_for "pods running" 240 "$PODS" nudged_running_pods
kube k scale deployment scaled --replicas=0 >/dev/null
wait_for "pods left" 240 0 nudged_all_pods
wait_for "nodes ready" 60 "$NODE_COUNT" all_ready
find_lists
cat "$DIR/lists"
tell_findings
