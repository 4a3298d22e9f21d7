#!/usr/bin/env bash
# What a store costs a real control plane: CPU time of etcd and of Keelson below the same Kubernetes, in turn.
#
#   scripts/tests/kube/figures.sh [--rounds 2] [--nodes 150] [--pods 600] [--restarts 3] [--rest 60] [--without-etcd]
#
# Each round runs kube-apiserver, controller-manager, scheduler and kwok on one store after the other, and prints a line for each phase:
# pods are started; the deployment is restarted, that is, all pods are replaced, so many times; nothing happens for so many seconds. A line has
# the store's CPU seconds, how long the phase took, the mean time of the apiserver's requests to the store, and the store's memory.
# env: PEERS (default ~/.cache/keelson-peers) has the binaries,
#      SERVER (default target/release/keelson), PORT=24790, APIPORT=26643, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$(realpath "$0")")/../../lib.sh"
cd "$ROOT"
export APIPORT=${APIPORT:-26643}
PORT=${PORT:-24790} ROUNDS=2 NODE_COUNT=150 PODS=600 RESTARTS=3 REST=60 WITHOUT_ETCD=
parse_options '--rounds=ROUNDS --nodes=NODE_COUNT --pods=PODS --restarts=RESTARTS --rest=REST --without-etcd:WITHOUT_ETCD=1' "$@"
. scripts/tests/kube/common.sh

# Ends once all pods are there and run, and none of the replaced ones is left.
settled() { [ "$(all_pods)" = "$PODS" ] && running_pods; }
requests() { echo "$(metric etcd_request_duration_seconds_sum) $(metric etcd_request_duration_seconds_count)"; }
# phase STORE NAME COMMAND...: runs it, and prints what it cost.
phase() {
  local store=$1 name=$2 cpu_before requests_before start
  shift 2
  cpu_before=$(cpu_ms "$MEMBER_PID") requests_before=$(requests) start=$(date +%s.%N)
  "$@" >/dev/null
  awk -v store="$store" -v name="$name" -v cpu="$(cpu_ms "$MEMBER_PID") $cpu_before" -v time="$(date +%s.%N) $start" -v requests="$(requests) $requests_before" \
    -v memory="$(memory_mib "$MEMBER_PID" VmRSS)" 'BEGIN {
      split(cpu, c); split(time, t); split(requests, r)
      printf "%-8s %-9s CPU %6.2f s in %5.1f s, %5d requests of %.2f ms, %d MiB\n",
        store, name, (c[1] - c[2]) / 1000, t[1] - t[2], r[2] - r[4], 1000 * (r[1] - r[3]) / (r[2] - r[4]), memory
    }'
}
start_pods() {
  kube k create deployment scaled --image=none:1 --replicas="$PODS"
  wait_for "pods running" 300 "$PODS" settled
}
restart_pods() {
  for _ in $(seq "$RESTARTS"); do
    kube k rollout restart deployment scaled
    kube k rollout status deployment scaled --timeout=300s
    wait_for "pods running" 300 "$PODS" settled
  done
}

for round in $(seq "$ROUNDS"); do
  echo "round $round"
  stores=(etcd keelson)
  [ $((round % 2)) = 1 ] || stores=(keelson etcd)
  [ -z "$WITHOUT_ETCD" ] || stores=(keelson)
  for store in "${stores[@]}"; do
    binary=$SERVER
    [ "$store" = keelson ] || binary=$PEERS/bin/etcd
    rm -rf "$DIR/data" "$RUN"
    MEMBER_LOG=$DIR/$store.log start_member "$PORT" "$binary" --data-dir "$DIR/data" --log-level error
    start_kubernetes "http://127.0.0.1:$PORT" "$NODE_COUNT" >/dev/null
    phase "$store" start start_pods
    phase "$store" restarts restart_pods
    # What the last pods have left to do is done then.
    sleep 10
    phase "$store" rest sleep "$REST"
    kube down
    stop_processes TERM "$MEMBER_PID"
    MEMBER_PID=
  done
done
tell_findings
