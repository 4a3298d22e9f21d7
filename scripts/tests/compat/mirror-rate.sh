#!/usr/bin/env bash
# Measures how many revisions a second the mirror copies to Keelson and to etcd: it catches up on a backlog of puts, across a link that
# delays each direction by half the round trip. The time includes its start and the final comparison.
#
#   scripts/tests/compat/mirror-rate.sh [--puts 30000] [--round-trip-ms 20] [--groups N]
#
# With --groups, the second target is Keelson with the keys spread over N raft groups, instead of etcd.
# env: SERVER (default target/release/keelson), MIRROR (default SERVER), LOAD (default target/release/keelson-load); PEERS (default
# ~/.cache/keelson-peers) has bin/etcd; PORT (default random) is the first of 5 ports.
set -euo pipefail
. "$(dirname "$(realpath "$0")")/../../lib.sh"
: "${SERVER:=$ROOT/target/release/keelson}" "${LOAD:=$ROOT/target/release/keelson-load}" "${PORT:=$(random_port)}"
puts=30000 round_trip_ms=20 groups=1 keys=10000
parse_options '--puts=puts --round-trip-ms=round_trip_ms --groups=groups' "$@"
for number in "$puts" "$round_trip_ms" "$groups"; do [[ $number =~ ^[0-9]+$ ]] || usage; done
work=$(mktemp -d) pids=() target=''
trap 'stop_processes TERM "${pids[@]}" "$target"; rm -rf "$work"' EXIT
MEMBER_LOG=$work/log

start_member "$PORT" "$SERVER" --data-dir "$work/source"
pids+=("$MEMBER_PID")
"$LOAD" put --endpoint "http://127.0.0.1:$PORT" --keys "$keys" --total "$puts" --connections 4 --calls 32 >/dev/null
python3 "$ROOT/scripts/delay.py" "$round_trip_ms" $((PORT + 4)) $((PORT + 2)) &
pids+=($!)
# measure LABEL BINARY [FLAG...]
measure() {
  # An empty store is a copy of the source's first revision.
  start_member $((PORT + 2)) "${@:2}" --data-dir "$work/target"
  target=$MEMBER_PID
  await "$target" curl -fsm5 "http://127.0.0.1:$((PORT + 4))/readyz"
  started=$(now_ms)
  "${MIRROR:-$SERVER}" mirror --endpoints "127.0.0.1:$PORT" --to "127.0.0.1:$((PORT + 4))" --at-once </dev/null >"$work/mirror" 2>&1 ||
    { cat "$work/mirror"; exit 1; }
  echo "to $1, round trip $round_trip_ms ms: $((puts * 1000 / ($(now_ms) - started))) revisions/s"
  stop_processes TERM "$target"
  rm -r "$work/target"
}
measure keelson "$SERVER"
if [ "$groups" -gt 1 ]; then
  # keelson-load pads its keys to 60 bytes.
  boundaries=$(for ((group = 1; group < groups; group++)); do printf '/load/%054d\n' $((keys * group / groups)); done | paste -sd,)
  measure "keelson with $groups groups" "$SERVER" --raft-groups "$groups" --raft-boundaries "$boundaries"
else
  measure etcd "$PEERS/bin/etcd"
fi
