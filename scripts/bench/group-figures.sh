#!/usr/bin/env bash
# What several raft groups cost beside one: two clusters of three members on this machine get the same load, in turn.
#
#   scripts/bench/group-figures.sh [--groups 3] [--rounds 5]
#
# Puts of 1 KiB, by clients at all three members: CPU of all members for a put, and the middle latency; then the same while ranges
# split, merge and go to other groups all the time; then both clusters at rest, the second one with a thousand ranges. On a quiet machine.
# env: SERVER (default target/release/keelson), LOAD (target/release/keelson-load), PORT=25190, TMPDIR.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
GROUP_COUNT=3 ROUNDS=5
while [ $# -gt 0 ]; do
  case $1 in
  --groups) GROUP_COUNT=$2; shift 2 ;;
  --rounds) ROUNDS=$2; shift 2 ;;
  *) usage ;;
  esac
done
: "${SERVER:=target/release/keelson}" "${LOAD:=target/release/keelson-load}" "${PORT:=25190}"
need "cargo build --release" "$SERVER" "$LOAD"
DIR=$(mktemp -d -t keelson-groups.XXXXXX)
url() { echo "http://127.0.0.1:$((PORT + ($1 == 1 ? 0 : 100) + 10 * ($2 - 1)))"; } # GROUPS MEMBER
pids() { cat "$DIR/$1"/m?.pid; }
CLUSTERS=() MOVING=
finish() {
  [ -z "$MOVING" ] || kill "$MOVING" 2>/dev/null || true
  for groups in 1 "$GROUP_COUNT"; do for pid in $(pids "$groups"); do kill "$pid" 2>/dev/null || true; done; done
  stop_processes TERM "${CLUSTERS[@]}"
  rm -rf "$DIR"
}
trap finish EXIT
# Keys are spread over all groups: each has every so many of ten parts.
for groups in 1 "$GROUP_COUNT"; do
  mkdir "$DIR/$groups"
  flags=()
  [ "$groups" = 1 ] || flags=(--raft-groups "$groups" --raft-boundaries "$(printf '/load/%s,' $(seq 9) | sed 's/,$//')")
  port=$(url "$groups" 1)
  scripts/cluster.sh --dir "$DIR/$groups" --port "${port##*:}" --bin "$SERVER" -- "${flags[@]}" >"$DIR/$groups.log" 2>&1 &
  CLUSTERS+=($!)
done
for groups in 1 "$GROUP_COUNT"; do
  for n in 1 2 3; do until curl -sf "$(url "$groups" $n)/readyz" >/dev/null; do sleep 0.2; done; done
done
sleep 5
# Milliseconds of processor time that all members have used.
used() { for pid in $(pids "$1"); do cpu_ms "$pid"; done | awk '{sum += $1} END {print sum}'; }
puts() { # GROUPS CALLS TOTAL: a line with microseconds of CPU a put, p50 and p99 in ms, failed calls
  local was loads=()
  was=$(used "$1")
  for n in 1 2 3; do
    "$LOAD" put --endpoint "$(url "$1" $n)" --calls "$2" --total "$3" --key-size 11 --seed "$n" --json >"$DIR/put$n.json" &
    loads+=($!)
  done
  wait "${loads[@]}"
  cat "$DIR"/put?.json |
    sed 's/.*"errors":\([0-9]*\).*"p50":\([0-9]*\).*"p99":\([0-9]*\).*/\1 \2 \3/' |
    awk -v used=$(($(used "$1") - was)) -v total=$((3 * $3)) \
      '{errors += $1; p50 += $2 / 3000; p99 += $3 / 3000} END {printf "%.0f %.2f %.2f %d\n", used * 1000 / total, p50, p99, errors}'
}
middle() { sort -n | awk '{v[NR] = $1} END {print v[int((NR + 1) / 2)]}'; }
compare() { # WHAT CALLS TOTAL
  for _ in $(seq "$ROUNDS"); do
    for groups in 1 "$GROUP_COUNT"; do puts "$groups" "$2" "$3" >>"$DIR/$1.$groups"; done
  done
  for groups in 1 "$GROUP_COUNT"; do
    echo "$1, groups $groups: $(cut -d' ' -f1 "$DIR/$1.$groups" | middle) us of CPU a put, p50 $(cut -d' ' -f2 "$DIR/$1.$groups" | middle) ms," \
      "p99 $(cut -d' ' -f3 "$DIR/$1.$groups" | middle) ms, failed $(awk '{sum += $4} END {print sum}' "$DIR/$1.$groups")"
  done
}
compare "3 callers" 1 3000
compare "66 callers" 22 20000

ranges() { "$SERVER" ranges "$@" --endpoints "$(url "$GROUP_COUNT" 1)" >/dev/null; }
move_to_and_fro() {
  local to=0
  while [ ! -e "$DIR/over" ]; do
    to=$(((to + 1) % GROUP_COUNT))
    ranges split --at /load/55 && ranges move /load/55 --to $to && ranges move /load/5 --to $to && ranges merge --at /load/55
    echo >>"$DIR/moves"
    sleep 0.5
  done
}
move_to_and_fro &
MOVING=$!
compare "66 callers while keys change hands" 22 20000
touch "$DIR/over"
wait "$MOVING"
MOVING=
echo "  ranges were split, moved twice and merged $(wc -l <"$DIR/moves") times"

for n in $(seq 1000 1999); do echo "/load/3/$n"; done | xargs -P 4 -n 1 "$SERVER" ranges --endpoints "$(url "$GROUP_COUNT" 1)" split --at >/dev/null
sleep 5
for groups in 1 "$GROUP_COUNT"; do
  was=$(used "$groups")
  sleep 20
  echo "at rest, groups $groups: $(($(used "$groups") - was)) ms of CPU in 20 s for three members"
done
