#!/usr/bin/env bash
# The latency of a modest client beside noisy neighbours, on one member of etcd and of Keelson with one core.
#
#   scripts/bench/neighbours.sh [SERVER...]     default: etcd and target/release/keelson
#
# On a quiet machine with two cores or more. The modest client puts 400 values of 4 KB a second; each neighbour sends as fast as it can.
# Prints the medians of its p50 and p99 over interleaved rounds. Fails if one of its puts does.
# env: PEERS (default ~/.cache/keelson-peers) has bin/etcd, LOAD (default target/release/keelson-load), ROUNDS=3, PORT=24970, TMPDIR.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
[ $# -gt 0 ] || set -- "$PEERS/bin/etcd" target/release/keelson
: "${LOAD:=target/release/keelson-load}" "${PORT:=24970}" "${ROUNDS:=3}"
[[ $1 != -* && $ROUNDS =~ ^[1-9][0-9]*$ ]] || usage
need "scripts/peers/etcd.sh and cargo build --release build them" "$@" "$LOAD"
need "install util-linux" taskset
DIR=$(mktemp -d -t keelson-neighbours.XXXXXX)
trap 'stop_processes KILL "${MEMBER_PID:-}"; rm -rf "$DIR"' EXIT

LEASES='--prefix /registry/leases/ --keys 5000 --value-size 500'
NEIGHBOURS=(
  'none:'
  "heartbeats:put $LEASES --calls 500"
  "gets and a few heartbeats:mixed $LEASES --mix stale=24,put=1 --calls 500"
  "the same on 32 connections:mixed $LEASES --mix stale=24,put=1 --connections 32 --calls 100"
  'lists:list --prefix /registry/leases/ --connections 16'
  'puts of 100 KB:put --prefix /registry/configmaps/ --keys 100 --value-size 100000 --connections 4 --calls 16'
)
load() { taskset -c "1-$(($(nproc) - 1))" "$LOAD" "$@" --endpoint "http://127.0.0.1:$PORT"; }
# median FILE COLUMN
median() { cut -d' ' -f"$2" "$1" | sort -n | awk '{v[NR] = $1} END {printf "%.1f", v[int((NR + 1) / 2)] / 1000}'; }

# shellcheck disable=SC2086 # The flags are lists of words.
for _ in $(seq "$ROUNDS"); do
  for server in $(seq $#); do
    MEMBER_LOG=$DIR/log start_member "$PORT" taskset -c 0 "${!server}" --data-dir "$DIR/data" --quota-backend-bytes $((16 << 30))
    load load $LEASES >/dev/null
    for row in "${!NEIGHBOURS[@]}"; do
      flags=${NEIGHBOURS[row]#*:}
      [ -z "$flags" ] || load $flags --seconds 3.5 >/dev/null &
      load put --prefix /app/ --value-size 4000 --calls 1000 --rate 400 --warm-up 0.5 --seconds 2.5 --json |
        sed 's/.*"p50":\([0-9]*\).*"p99":\([0-9]*\).*/\1 \2/' >>"$DIR/$row-$server"
      wait $! || echo "the neighbour had errors: ${NEIGHBOURS[row]%%:*}, ${!server}" >&2
    done
    stop_processes KILL "$MEMBER_PID"
    rm -rf "$DIR/data"
  done
done

echo "| neighbour$(printf ' | %s: p50, p99 ms' "${@##*/}") |"
echo "| ---$(printf ' | ---%.0s' "$@") |"
for row in "${!NEIGHBOURS[@]}"; do
  printf '| %s' "${NEIGHBOURS[row]%%:*}"
  for server in $(seq $#); do printf ' | %s, %s' "$(median "$DIR/$row-$server" 1)" "$(median "$DIR/$row-$server" 2)"; done
  echo ' |'
done
