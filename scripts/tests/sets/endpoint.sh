#!/usr/bin/env bash
# The simulator's workload and checkers against nine real members in three replica sets, while ranges move between the sets.
#
#   scripts/tests/sets/endpoint.sh [--operations 20000] [--seed 1] [-- FLAG...]
#
# Each profile of `simtest endpoint` runs so many operations on a new cluster, with clients at all members. The boundaries lie among the
# workload's keys, and a random range moves to a random set up to five times a second.
# Exits 1 if a checker finds anything, a member ends, or nothing has moved. Flags after -- go to the members.
# env: SERVER (default target/release/keelson), SIMTEST (target/release/simtest), PORT=25490, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/common.sh"
cd "$ROOT"
: "${PORT:=25490}" "${SERVER:=target/release/keelson}" "${SIMTEST:=target/release/simtest}"
OPERATIONS=20000 SEED=1 EXTRA=() CLUSTER_OPTIONS=(--members 9)
parse_options '--operations=#OPERATIONS --seed=#SEED --+EXTRA' "$@"
need "cargo build --release" "$SERVER" "$SIMTEST"
# No load generator is needed.
LOAD=$SIMTEST prepare_run

move_for_ever() {
  RANDOM=$SEED
  while [ ! -e "$DIR/over" ]; do
    ranges move "${BOUNDARIES[RANDOM % ${#BOUNDARIES[@]}]}" --to $((1 + RANDOM % 3)) --wait >/dev/null 2>"$DIR/move.log" ||
      finding "a move failed: $(tail -1 "$DIR/move.log")"
    sleep 0.2
  done
}

# run PROFILE BOUNDARY...
run() {
  local n slices
  BOUNDARIES=("${@:2}")
  FLAGS=(--replication-factor 3 --raft-boundaries "$(tr ' ' , <<<"${BOUNDARIES[*]}")" --quota-backend-bytes 16GiB "${EXTRA[@]}")
  start_cluster 9 || abort "a member did not start"
  move_for_ever &
  HELPERS=($!)
  say "profile $1"
  "$SIMTEST" endpoint "$(for n in {1..9}; do client_url "$n"; done | paste -sd,)" --profile "$1" --seed "$SEED" --operations "$OPERATIONS" ||
    finding "simtest failed with profile $1 and seed $SEED"
  touch "$DIR/over"
  for n in {1..9}; do kill -0 "$(pid_of "$n")" 2>/dev/null || abort "member $n has ended: $(tail -1 "$DIR/m$n.log" | cut -c1-300)"; done
  wait "${HELPERS[0]}"
  slices=$(metric_sum keelson_set_moved_slices_total '' 1)
  say "$slices slices moved"
  [ "$slices" -gt 0 ] || finding "nothing moved with profile $1"
  sets || finding "the sets cannot be listed"
  stop_cluster
  [ ! -s "$DIR/findings" ] || tell_findings
  rm -r "$DIR"/m[1-9] "$DIR"/m[1-9].pid "$DIR/over"
  for n in {1..9}; do mv "$DIR/m$n.log" "$DIR/$1-m$n.log"; done
}

run mixed a/24 b c c/26 d e g m
run kubernetes /registry/events/ /registry/leases/ /registry/leases/kube-node-lease/node-0010 /registry/minions/ \
  /registry/pods/ /registry/pods/ns-02/ /registry/pods/ns-05/ /registry/pods0
tell_findings
