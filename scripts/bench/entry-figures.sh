#!/usr/bin/env bash
# What a raft entry and a linearizable read cost three members at Kubernetes' rates: peer messages, syncs, context switches and CPU time.
#
#   scripts/bench/entry-figures.sh [--seconds 10] [--rate 500] [--nodes 3000] [--syscalls]
#
# Each line is the sum of all members, per raft entry or, for gets, per request. "watched" puts go to the leader while both followers have
# a watcher, as under one API server per member. kubemix includes its reads, lists and watches. --syscalls adds system calls, and needs
# perf and the permission to trace. Run it on a quiet machine: heartbeats count too, and weigh more if the load falls behind.
# Exits 1 if a request fails, or if a line has more messages than its limit.
# env: SERVER (default target/release/keelson), LOAD (target/release/keelson-load), PORT=25590, TMPDIR, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/../tests/groups/common.sh"
cd "$ROOT"
PORT=${PORT:-25590}
LENGTH=10 RATE=500 NODES=3000 SYSCALLS='' FLAGS=()
parse_options '--seconds=#LENGTH --rate=#RATE --nodes=#NODES --syscalls:SYSCALLS=1' "$@"
[ -z "$SYSCALLS" ] || need "install it" perf
prepare_run
start_cluster
LEADER='' FOLLOWERS=()
for n in 1 2 3; do
  if [ "$(metric_sum etcd_server_is_leader '' $n)" = 1 ]; then LEADER=$n; else FOLLOWERS+=("$n"); fi
done
[ -n "$LEADER" ] || abort "the cluster has no leader"

counters() {
  local n
  echo "entries $(metric_sum keelson_raft_entries_total '' "$LEADER")"
  echo "gets $(metric_sum etcd_mvcc_range_total '' 1 2 3)"
  echo "messages $(metric_sum keelson_peer_sent_messages_total '' 1 2 3)"
  echo "syncs $(metric_sum etcd_disk_wal_fsync_duration_seconds_count '' 1 2 3)"
  # A thread may end meanwhile.
  for n in 1 2 3; do cat "/proc/$(pid_of $n)"/task/*/schedstat 2>/dev/null || true; done |
    awk '{cpu += $1; switches += $3} END {printf "cpu %.0f\nswitches %.0f\n", cpu / 1000, switches}'
}
# Waits for the length of a measurement; prints the system calls in it.
pass_time() {
  local events=(syscalls:sys_enter_{sendto,writev,recvfrom,write,futex,epoll_wait})
  [ -n "$SYSCALLS" ] || { sleep "$LENGTH"; return; }
  perf stat -x ' ' -p "$(pid_of 1),$(pid_of 2),$(pid_of 3)" "${events[@]/#/--event=}" -- sleep "$LENGTH" 2>&1 |
    awk '{sub(/.*sys_enter_/, "", $2); print $2, $1}'
}
# measure WHAT entries|gets MESSAGES_MAX MEMBER ARGUMENT...: one line, from the middle of a run of keelson-load. There is no
# limit where the messages depend on how many requests share an entry.
measure() {
  local load figures
  run_load "$1" "${@:5}" --endpoint "$(client_url "$4")" --seconds $((LENGTH + 6)) &
  load=$!
  # kubemix fills the store first, and then starts its watches.
  [ "$5" != kubemix ] || await "$load" has_watchers "$4" 100
  sleep 2
  counters >"$DIR/before"
  { pass_time; counters; } >"$DIR/after"
  wait "$load"
  read -ra figures < <(awk -v unit="$2" 'NR == FNR {before[$1] = $2; next} {n[$1] = $2 - before[$1]} END {
    u = n[unit]
    printf "%d %.2f %.2f %.1f %.0f", u, n["messages"] / u, n["syncs"] / u, n["switches"] / u, n["cpu"] / u
    if ("futex" in n) printf " %.1f %.1f %.1f %.1f %.1f", (n["sendto"] + n["writev"]) / u, n["recvfrom"] / u, n["write"] / u, n["futex"] / u, n["epoll_wait"] / u
    print ""}' "$DIR/before" "$DIR/after")
  row "$1" "${figures[@]}"
  [ -z "$3" ] || awk -v got="${figures[1]}" -v most="$3" 'BEGIN {exit got > most}' || finding "$1: ${figures[1]} messages, more than $3"
}
row() { printf '%-20s' "$1"; printf ' %9s' "${@:2}"; echo; }

COLUMNS_SHOWN=(count messages syncs switches 'CPU us')
[ -z "$SYSCALLS" ] || COLUMNS_SHOWN+=(sends receives eventfd futex epoll)
row '' "${COLUMNS_SHOWN[@]}"
PACED=(--calls 16 --keys 1000 --rate "$RATE")
measure "put, leader" entries 5 "$LEADER" put "${PACED[@]}"
measure "put, follower" entries '' "${FOLLOWERS[0]}" put "${PACED[@]}"
measure "get, leader" gets 2.8 "$LEADER" get "${PACED[@]}"
measure "get, follower" gets 2.5 "${FOLLOWERS[0]}" get "${PACED[@]}"
measure kubemix entries '' "$LEADER" kubemix --nodes "$NODES" --pods-by-node 1 --apiservers 2 --scan-seconds 60 --compact-seconds 10
for n in "${FOLLOWERS[@]}"; do
  curl -sN "$(client_url "$n")/v3/watch" -d '{"create_request": {"key": "AQ=="}}' >/dev/null &
  HELPERS+=($!)
  await "$!" has_watchers "$n" 1
done
measure "put, watched" entries 6.5 "$LEADER" put "${PACED[@]}"
tell_findings
