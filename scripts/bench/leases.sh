#!/usr/bin/env bash
# Time and memory of three members with many leases: grant, renewal, compaction, restart of a follower, and expiry of all at once.
#
#   scripts/bench/leases.sh [COUNT...]     default: 100000 1000000
#
# On a quiet machine. Prints a line for each step, and fails if a step causes an election.
# env: PEERS (default ~/.cache/keelson-peers) has bin/etcdctl, SERVER (default target/release/keelson), LOAD
# (target/release/keelson-load), PORT=24990, TMPDIR.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
[ $# -gt 0 ] || set -- 100000 1000000
[[ $* =~ ^[0-9\ ]+$ ]] || usage
: "${SERVER:=target/release/keelson}" "${LOAD:=target/release/keelson-load}" "${PORT:=24990}"
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcdctl"
need "cargo build --release builds it" "$SERVER" "$LOAD"
DIR=$(mktemp -d -t keelson-leases.XXXXXX)
trap 'stop_cluster; rm -rf "$DIR"' EXIT

new_cluster() {
  stop_cluster
  rm -rf "${DIR:?}"/*
  start_cluster
  leader=$("$PEERS/bin/etcdctl" --endpoints "$(client_urls)" endpoint status | leader_number)
  term=$(status_field "$PORT" raftTerm)
}
load() { "$LOAD" "$@" --endpoint "$(client_url "$leader")"; }
# measure NAME COMMAND...: sets took_ms.
measure() {
  local start peak
  start=$(now_ms)
  "${@:2}" >/dev/null
  took_ms=$(($(now_ms) - start))
  peak=$(for n in 1 2 3; do memory_mib "$(pid_of $n)" VmHWM; done | sort -n | tail -1)
  echo "$count leases, $1: $took_ms ms, peak memory of a member $peak MiB"
  [ "$(status_field "$PORT" raftTerm)" = "$term" ] || { echo "an election occurred" >&2; exit 1; }
}
compact_beside_puts() {
  load put --rate 100 --seconds 6 --json >"$DIR/puts.json" &
  sleep 2
  etcdctl_at "$PORT" compact "$(status_field "$PORT" revision)"
  wait $!
}
restart_follower() {
  local n=$((leader % 3 + 1))
  kill_member $n
  restart_member $n
  await "$(pid_of $n)" curl -fsm5 "$(client_url $n)/readyz"
}
have_expired() { [ "$(metric_sum etcd_debugging_server_lease_expired_total '' "$leader")" -ge "$1" ]; }

for count; do
  new_cluster
  measure grant load leases --leases "$count"
  lifetime=$((took_ms * 3 / 2000 + 3))
  measure renewal load leases --leases "$count" --renew
  measure "puts and a compaction" compact_beside_puts
  echo "$count leases, slowest of those puts: $(($(sed 's/.*"max":\([0-9]*\).*/\1/' "$DIR/puts.json") / 1000)) ms"
  measure restart restart_follower

  new_cluster
  load leases --leases "$count" --expire-after $lifetime >/dev/null
  await "$CLUSTER_PID" have_expired 1
  measure expiry await "$CLUSTER_PID" have_expired "$count"
done
