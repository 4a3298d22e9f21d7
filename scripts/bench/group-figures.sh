#!/usr/bin/env bash
# What several raft groups cost beside one: two clusters of three members on this machine get the same load, in turn.
#
#   scripts/bench/group-figures.sh [--groups 3] [--rounds 5] [--puts 60000] [--quick]
#
# Puts of 1 KiB, by clients at all three members: from 3 callers, from 66, and from 66 with a lease. Then the same while ranges split, merge
# and move all the time; then both clusters at rest, the second one with a thousand ranges. --quick takes about a minute: three rounds of
# 24,000 puts, without the last two parts. The reconciler is paused. Run it on a quiet machine. Exits 1 if a put fails.
#
# Each figure is the median of the rounds, per put: CPU time of all members, and of the busiest thread of any member; raft entries of all
# groups; syncs and peer messages of all members.
# env: SERVER (default target/release/keelson), LOAD (target/release/keelson-load), PORT=25190, TMPDIR.
set -euo pipefail
. "$(dirname "$0")/../tests/groups/common.sh"
cd "$ROOT"
GROUP_COUNT=3 ROUNDS='' PUTS='' QUICK=''
parse_options '--groups=#GROUP_COUNT --rounds=#ROUNDS --puts=#PUTS --quick:QUICK=1' "$@"
[ -z "$QUICK" ] || : "${ROUNDS:=3}" "${PUTS:=24000}"
: "${SERVER:=target/release/keelson}" "${LOAD:=target/release/keelson-load}" "${PORT:=25190}" "${ROUNDS:=5}" "${PUTS:=60000}"
[ "$GROUP_COUNT" -gt 1 ] || reject "--groups must be at least 2"
[ "$PUTS" -ge 100 ] || reject "--puts must be at least 100"
need "cargo build --release" "$SERVER" "$LOAD"
TOP=$(mktemp -d -t keelson-groups.XXXXXX) FIRST_PORT=$PORT LEASE=1234
# use GROUPS: the functions of lib.sh act on that cluster.
use() { DIR=$TOP/$1 PORT=$((FIRST_PORT + ($1 == 1 ? 0 : 100))); }
CLUSTERS=() MOVING=
finish() {
  stop_processes TERM "$MOVING" "${CLUSTERS[@]}" "${CLUSTER_PID:-}"
  rm -rf "$TOP"
}
trap finish EXIT
# Keys are spread over all groups: each has every so many of ten parts. Keys with a lease have their own prefix.
for groups in 1 "$GROUP_COUNT"; do
  use "$groups"
  mkdir "$DIR"
  FLAGS=(--quota-backend-bytes 16GiB)
  [ "$groups" = 1 ] || FLAGS+=(--raft-groups "$groups" --raft-boundaries "$(echo /held/{1..9} /load/ /load/{1..9} | tr ' ' ,)")
  start_cluster
  CLUSTERS+=("$CLUSTER_PID")
  [ "$groups" = 1 ] || set_range_policy '{"paused": true}'
  gateway 1 lease/grant "{\"ID\": $((16#$LEASE)), \"TTL\": 86400}" >/dev/null
done
# Both prefixes get the same owners.
for part in {0..9}; do ranges move "/load/$part" --to $((part % GROUP_COUNT)) >/dev/null; done
sleep 5

# counters: a line for each thread with its nanoseconds of CPU time, and one each for entries, syncs and messages.
counters() {
  local n
  # A thread may end meanwhile.
  for n in 1 2 3; do grep -sH . "/proc/$(pid_of $n)"/task/*/schedstat || true; done | awk -F'[: ]' '{print $1, $2}'
  echo "entries $(metric_sum keelson_raft_entries_total '' 1)"
  echo "syncs $(metric_sum etcd_disk_wal_fsync_duration_seconds_count '' 1 2 3)"
  echo "messages $(metric_sum keelson_peer_sent_messages_total '' 1 2 3)"
}
# puts CALLS TOTAL FLAG...: one round, as a line with the columns of the table.
puts() {
  local n loads=() each=$(($2 / 3))
  counters >"$DIR/before"
  for n in 1 2 3; do
    "$LOAD" put --endpoint "$(client_url $n)" --calls "$1" --total $each --key-size 11 --seed "$n" --json "${@:3}" >"$DIR/put$n.json" &
    loads+=($!)
  done
  # Failed puts are in the reports.
  wait "${loads[@]}" || true
  counters | awk -v puts=$((3 * each)) 'NR == FNR {before[$1] = $2; next}
    {per[$1] = ($2 - before[$1]) / puts}
    /^\/proc/ {cpu += per[$1]; if (per[$1] > busiest) busiest = per[$1]}
    END {printf "%.1f %.1f %.3f %.3f %.3f ", cpu / 1000, busiest / 1000, per["entries"], per["syncs"], per["messages"]}' "$DIR/before" -
  jq -rs 'if length < 3 then error("a load did not start") else . end
    | "\(map(.latency_us.p50) | add / 3000) \(map(.latency_us.p99) | add / 3000) \(map(.errors) | add)"' "$DIR"/put?.json
}
# median WHAT GROUPS COLUMN
median() { cut -d' ' -f"$3" "$TOP/$2/$1.rounds" | sort -g | awk '{v[NR] = $1} END {print v[int((NR + 1) / 2)]}'; }
# compare WHAT CALLS TOTAL FLAG...
compare() {
  local groups column figures
  for _ in $(seq "$ROUNDS"); do
    for groups in 1 "$GROUP_COUNT"; do
      use "$groups"
      puts "${@:2}" >>"$DIR/$1.rounds"
    done
  done
  for groups in 1 "$GROUP_COUNT"; do
    figures=()
    for column in {1..7}; do figures+=("$(median "$1" "$groups" "$column")"); done
    printf '%-24s %6d %7.1f %10.1f %8.3f %6.3f %9.3f %7.2f %7.2f %7d\n' "$1" "$groups" "${figures[@]}" "$(failures "$TOP/$groups/$1.rounds")"
  done
}
failures() { awk '{sum += $8} END {print sum}' "$@"; }
ratio() { awk -v a="$1" -v b="$2" 'BEGIN {printf "%.2fx", a / b}'; }

printf '%-24s %6s %7s %10s %8s %6s %9s %7s %7s %7s\n' '' groups 'CPU us' 'thread us' entries syncs messages 'p50 ms' 'p99 ms' failed
compare "3 callers" 1 $((PUTS * 3 / 20))
compare "66 callers" 22 "$PUTS"
compare "66 callers, lease" 22 "$PUTS" --prefix /held/ --lease $LEASE

move_to_and_fro() {
  local to=0
  while [ ! -e "$TOP/over" ]; do
    to=$(((to + 1) % GROUP_COUNT))
    { ranges split --at /load/55 && ranges move /load/55 --to $to && ranges move /load/5 --to $to && ranges merge --at /load/55; } >/dev/null
    echo >>"$TOP/moves"
    sleep 0.5
  done
}
# Milliseconds of CPU time that the members have used.
used() { for n in 1 2 3; do cpu_ms "$(pid_of $n)"; done | awk '{sum += $1} END {print sum}'; }
if [ -z "$QUICK" ]; then
  use "$GROUP_COUNT"
  move_to_and_fro &
  MOVING=$!
  compare "66 callers, ranges move" 22 "$PUTS"
  touch "$TOP/over"
  wait "$MOVING"
  MOVING=
  echo "ranges were split, moved twice and merged $(wc -l <"$TOP/moves") times"

  printf '/load/3/%s\n' {1000..1999} | xargs -P 4 -n 1 "$SERVER" ranges --endpoints "$(client_url 1)" split --at >/dev/null
  sleep 5
  for groups in 1 "$GROUP_COUNT"; do
    use "$groups"
    was=$(used)
    sleep 20
    echo "at rest, groups $groups: $(($(used) - was)) ms of CPU in 20 s for three members"
  done
fi
echo "66 callers, $GROUP_COUNT groups against one: CPU $(ratio "$(median "66 callers" "$GROUP_COUNT" 1)" "$(median "66 callers" 1 1)")," \
  "busiest thread $(ratio "$(median "66 callers" "$GROUP_COUNT" 2)" "$(median "66 callers" 1 2)")"
for groups in 1 "$GROUP_COUNT"; do
  echo "with a lease against without, groups $groups: CPU $(ratio "$(median "66 callers, lease" "$groups" 1)" "$(median "66 callers" "$groups" 1)")," \
    "syncs $(ratio "$(median "66 callers, lease" "$groups" 4)" "$(median "66 callers" "$groups" 4)")"
done
[ "$(failures "$TOP"/*/*.rounds)" = 0 ]
