#!/usr/bin/env bash
# Time and memory of three members with many leases: grant, renewal, compaction, restart of a follower, and expiry of all at once.
#
#   scripts/bench/leases.sh [COUNT...]     default: 100000 1000000
#
# On a quiet machine. Takes the counts in turn, ROUNDS times. Prints each measurement, then the medians and ranges.
# Fails if a step causes an election.
# env: PEERS (default ~/.cache/keelson-peers) has bin/etcdctl, SERVER (default target/release/keelson), LOAD
# (target/release/keelson-load), ROUNDS=5, PORT=24990, TMPDIR.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
[ $# -gt 0 ] || set -- 100000 1000000
[[ $* =~ ^[0-9\ ]+$ ]] || usage
: "${SERVER:=target/release/keelson}" "${LOAD:=target/release/keelson-load}" "${PORT:=24990}" "${ROUNDS:=5}"
[[ $ROUNDS =~ ^[1-9][0-9]*$ ]] || usage
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcdctl"
need "cargo build --release builds it" "$SERVER" "$LOAD"
DIR=$(mktemp -d -t keelson-leases.XXXXXX)
trap 'stop_cluster; rm -rf "$DIR"' EXIT

new_cluster() {
  stop_cluster
  rm -rf "${DIR:?}"/*
  start_cluster
  leader=$(leader_number)
  term=$(status_field "$PORT" raftTerm)
}
load() { "$LOAD" "$@" --endpoint "$(client_url "$leader")"; }
names=()
declare -A values
# record NAME VALUE
record() {
  local name="$count leases, $1"
  [ -n "${values[$name]:-}" ] || names+=("$name")
  values[$name]+=$2$'\n'
  echo "round $round, $name: $2" >&2
}
# measure NAME COMMAND...: sets took_ms.
measure() {
  local start peak
  start=$(now_ms)
  "${@:2}" >/dev/null
  took_ms=$(($(now_ms) - start))
  peak=$(for n in 1 2 3; do memory_mib "$(pid_of $n)" VmHWM; done | sort -n | tail -1)
  record "$1, ms" "$took_ms"
  record "$1, peak MiB of a member" "$peak"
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

measure_all() {
  new_cluster
  measure grant load leases --leases "$count"
  lifetime=$((took_ms * 3 / 2000 + 3))
  measure renewal load leases --leases "$count" --renew
  measure "puts and a compaction" compact_beside_puts
  record "slowest of those puts, ms" "$(($(sed 's/.*"max":\([0-9]*\).*/\1/' "$DIR/puts.json") / 1000))"
  measure restart restart_follower

  new_cluster
  load leases --leases "$count" --expire-after $lifetime >/dev/null
  await "$CLUSTER_PID" have_expired 1
  measure expiry await "$CLUSTER_PID" have_expired "$count"
}

for round in $(seq "$ROUNDS"); do
  for count; do measure_all; done
done
for name in "${names[@]}"; do
  printf %s "${values[$name]}" | sort -n |
    awk -v name="$name" '{v[NR] = $1} END {printf "%s: %d (%d to %d)\n", name, v[int((NR + 1) / 2)], v[1], v[NR]}'
done
