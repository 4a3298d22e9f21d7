#!/usr/bin/env bash
# A Kubernetes on three members whose leader is killed again and again, while a deployment is scaled up and down.
#
#   scripts/tests/kube/rounds.sh [--minutes 20] [--every 20] [--nodes 20] [--pods 60] [--groups 1] [-- FLAG...]
#
# Every so many seconds the leading member is killed with -9, and started again three seconds later. A finding is: the
# apiserver or anybody who watches it had to list again, a revision was gone, a component lost its leader lease or ended, a
# deployment did not get its pods. Exits 1 on any. Flags after -- go to every member.
# With several raft groups pods and leases go from one to the next every second. With --every 0 nobody is killed, and then an answer of
# the apiserver that says it failed is a finding too.
# env: PEERS (default ~/.cache/keelson-peers) has the binaries,
#      SERVER (default target/release/keelson), PORT=24790, APIPORT=26643, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$(realpath "$0")")/../../lib.sh"
cd "$ROOT"
export APIPORT=${APIPORT:-26643}
PORT=${PORT:-24790}
MINUTES=20 EVERY=20 NODE_COUNT=20 PODS=60 GROUP_COUNT=1 FLAGS=()
parse_options '--minutes=MINUTES --every=EVERY --nodes=NODE_COUNT --pods=PODS --groups=GROUP_COUNT --+FLAGS' "$@"
[ "$GROUP_COUNT" = 1 ] || FLAGS+=(--raft-groups "$GROUP_COUNT")
. scripts/tests/kube/common.sh
ENDPOINTS=$(client_urls)

start_on_cluster "$NODE_COUNT"
# What was asked before the apiserver was ready failed too.
FAILED=$(metric apiserver_request_total 'code="5')

# Ranges of keys go from group to group; while a leader is missing that may fail.
move_to_and_fro() {
  local to=0 key
  # Ranges begin at /registry/leases/ and /registry/pods/ from the start.
  for key in /registry/leases0 /registry/pods0; do
    "$SERVER" ranges split --at "$key" --endpoints "$ENDPOINTS" >/dev/null || finding "no range begins at $key"
  done
  while [ ! -e "$DIR/over" ]; do
    to=$(((to + 1) % GROUP_COUNT))
    for key in /registry/leases/ /registry/pods/; do
      if "$SERVER" ranges move "$key" --to $to --endpoints "$ENDPOINTS" >/dev/null 2>>"$DIR/moves.log"; then
        echo "$key to $to" >>"$DIR/moves"
      elif [ "$EVERY" = 0 ]; then
        finding "$key did not go to group $to"
      fi
    done
    sleep 1
  done
}
scale_to_and_fro "$PODS" &
SCALING=$!
touch "$DIR/moves"
if [ "$GROUP_COUNT" -gt 1 ]; then move_to_and_fro & fi
MOVING=$!
KILLS=0
UNTIL=$((SECONDS + MINUTES * 60))
while [ $SECONDS -lt $UNTIL ]; do
  [ "$EVERY" -gt 0 ] || { sleep 1; continue; }
  sleep $((EVERY - 3))
  n=$(leader_number)
  [ -n "$n" ] || { finding "no leader at $(date +%H:%M:%S)"; continue; }
  kill_member "$n"
  KILLS=$((KILLS + 1))
  say "m$n led and was killed"
  sleep 3
  restart_member "$n"
done
touch "$DIR/over"
wait $SCALING $MOVING

find_lists
check_components
if [ "$EVERY" = 0 ]; then
  failed=$(($(metric apiserver_request_total 'code="5') - FAILED))
  [ "$failed" -eq 0 ] || finding "$failed requests to the apiserver failed"
fi
echo "$KILLS leaders killed, $(wc -l <"$DIR/moves") ranges moved in $MINUTES minutes; nodes $NODE_COUNT, pods $PODS"
cat "$DIR/lists"
tell_findings
