#!/usr/bin/env bash
# A cluster of three under load while members are killed, stopped or replaced, or their links cut; every answer is judged.
#
#   scripts/tests/faults/cluster-rounds.sh [--runs 5] [--seed 1] [--profile kubernetes] [--operations 60000] [--groups 1]
#
# simtest's workload talks to the first member, which is stopped at times but never killed; the others are killed too, so
# leaders come and go and writes are forwarded. What one says to another is lost one way or both, to one or to all. One member at
# a time is away. One that is replaced was removed, or has lost its disk, and comes back with an empty one. With several raft groups
# ranges of keys move between them all the time, too. It runs in a network
# namespace of its own, which takes root. A request whose outcome is unknown is no finding here, anything else that simtest's
# checkers report is: exit code 1, and summary, data and logs are kept. What was done to whom goes to stderr. env: SERVER (target/release/keelson), SIMTEST (target/release/simtest), PORT (24890), TMPDIR,
# PEERS (~/.cache/keelson-peers; etcdctl is in its bin).
set -euo pipefail
[ -n "${APART:-}" ] || APART=1 exec unshare -n "$0" "$@"
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
RUNS=5 SEED=1 PROFILE=kubernetes OPERATIONS=60000 GROUP_COUNT=1 FLAGS=()
parse_options '--runs=RUNS --seed=SEED --profile=PROFILE --operations=OPERATIONS --groups=GROUP_COUNT' "$@"
[ "$GROUP_COUNT" = 1 ] || FLAGS=(--raft-groups "$GROUP_COUNT")
: "${SERVER:=target/release/keelson}" "${SIMTEST:=target/release/simtest}" "${PORT:=24890}"
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcdctl"
need "cargo build --release" "$SERVER" "$SIMTEST"
pause() { sleep "$(($1 / 1000)).$(printf %03d $(($1 % 1000)))"; }
APART=1 CLUSTER_OPTIONS=(--apart)

hears() { # add|del A B: what B says to A is lost, or no longer
  nsenter "--net=/proc/$(cat "$DIR/m$3.net")/ns/net" ip route "$1" blackhole "10.77.0.$2"
}

links() { # add|del N HOW: cuts links of member N, or mends them
  local a=$(($2 % 3 + 1)) b=$((($2 + 1) % 3 + 1))
  case $3 in
  0) hears "$1" "$2" $a; hears "$1" "$2" $b; hears "$1" $a "$2"; hears "$1" $b "$2" ;;
  1) hears "$1" "$2" $a; hears "$1" "$2" $b ;;
  2) hears "$1" $a "$2"; hears "$1" $b "$2" ;;
  3) hears "$1" $a "$2"; hears "$1" "$2" $a ;;
  esac
}
etcdctl() { "$PEERS/bin/etcdctl" --endpoints "$(client_url 1)" --command-timeout 5s "$@" 2>/dev/null; }
id_of() { # N: the id of member N; nothing if it is none; fails if nobody knows
  local all
  all=$(etcdctl member list) || return 1
  awk -F', ' -v url="//10.77.0.$1:" 'index($4, url) {print $1}' <<<"$all"
}
replace() { # N LOST: member N is removed, and comes back with an empty disk; with LOST=1 it has lost that before
  local id until=$((SECONDS + 60)) served logged log
  late() { [ $SECONDS -ge $until ] && finding "m$1 $2 for 60 s"; }
  if [ "$2" = 1 ]; then
    kill_member "$1"
    rm -rf "${DIR:?}/m$1"/*
    # A supervisor would restart it with the same flags, and the member must reject that.
    logged=$(wc -l <"$DIR/m$1.log")
    restart_member "$1"
    while is_alive "$(pid_of "$1")"; do
      ! late "$1" 'runs without its data' || return 0
      pause 100
    done
    log=$(tail -n "+$((logged + 1))" "$DIR/m$1.log")
    # After an earlier replacement, the flags give the ID of a removed member.
    [[ $log =~ 'has already been bootstrapped'|'was removed from the cluster' && $log != *'serving peer traffic'* ]] ||
      finding "m$1 was not rejected without its data"
  fi
  until id=$(id_of "$1") && [ -z "$id" ]; do
    [ -z "$id" ] || etcdctl member remove "$id" >/dev/null || true
    ! late "$1" 'cannot be removed' || return 0
    pause 300
  done
  while is_alive "$(pid_of "$1")"; do
    ! late "$1" 'was removed and goes on' || return 0
    pause 300
  done
  rm -rf "${DIR:?}/m$1"/*
  until id=$(id_of "$1") && [ -n "$id" ]; do
    etcdctl member add "m$1" --peer-urls "$(peer_url "$1")" >/dev/null || true
    ! late "$1" 'cannot be added' || return 0
    pause 300
  done
  served=$(grep -c 'ready to serve client requests' "$DIR/m$1.log" || true)
  restart_member "$1" --initial-cluster-state existing
  until [ "$(grep -c 'ready to serve client requests' "$DIR/m$1.log")" -gt "$served" ]; do
    ! late "$1" 'does not come back' || return 0
    pause 300
  done
}
move_ranges() { # gives ranges to groups by chance, for ever
  local ranges=("$SERVER" ranges --endpoints "$(client_url 1)") keys
  while pause $((RANDOM % 500)); do
    # While nobody leads it is refused.
    mapfile -t keys < <("${ranges[@]}" --json 2>/dev/null | sed 's/.*"key":"\([^"]*\)".*/\1/')
    if [ ${#keys[@]} != 0 ] && "${ranges[@]}" move "${keys[RANDOM % ${#keys[@]}]}" --to $((RANDOM % GROUP_COUNT)) >/dev/null 2>&1; then
      echo >>"$DIR/moves"
    fi
  done
}
HOW=('hears nobody and is not heard' 'hears nobody' 'is heard by nobody' 'and the next do not hear each other')

run() { # SEED: one cluster, one workload; 1 if there is a finding
  DIR=$(mktemp -d -t keelson-cluster-rounds.XXXXXX)
  trap stop_cluster EXIT
  start_cluster || exit
  "$SIMTEST" endpoint "$(client_url 1)" --operations "$OPERATIONS" --seed "$1" --profile "$PROFILE" \
    >"$DIR/summary.json" 2>/dev/null &
  local judge=$! rounds=0 n away pid how mover=''
  [ "$GROUP_COUNT" = 1 ] || { move_ranges & mover=$!; }
  RANDOM=$1
  while pause $((1000 + RANDOM % 3000)) && kill -0 $judge 2>/dev/null; do
    n=$((RANDOM % 3 + 1)) away=$((RANDOM % 3000)) pid=$(pid_of "$n")
    if [ $((RANDOM % 2)) = 0 ]; then
      how=$((RANDOM % 4))
      echo "  m$n ${HOW[how]} for $away ms" >&2
      links add $n $how
      pause $away
      links del $n $how
    elif [ $n != 1 ] && [ $((RANDOM % 3)) = 0 ]; then
      how=$((RANDOM % 2))
      [ $how = 1 ] && echo "  m$n lost its disk, and is replaced" >&2 || echo "  m$n is replaced" >&2
      replace $n $how
    elif [ $n != 1 ] && [ $((RANDOM % 2)) = 0 ]; then
      echo "  m$n: killed, back after $away ms" >&2
      kill_member $n
      pause $away
      restart_member $n
    else
      echo "  m$n: stopped for $away ms" >&2
      kill -STOP "$pid"
      pause $away
      kill -CONT "$pid"
    fi
    rounds=$((rounds + 1))
  done
  wait $judge || true
  stop_processes TERM "$mover"
  stop_cluster
  trap - EXIT
  local all unknown
  all=$(grep -c '"guarantee":' "$DIR/summary.json" || true)
  unknown=$(grep -c '"guarantee": "liveness"' "$DIR/summary.json" || true)
  echo "seed $1: $rounds rounds, $(grep -m1 '"operations"' "$DIR/summary.json" | tr -dc 0-9) operations, $((all - unknown)) findings${mover:+, $(wc -l <"$DIR/moves") ranges moved}"
  [ ! -s "$DIR/findings" ] || cat "$DIR/findings" >&2
  if [ -s "$DIR/findings" ] || [ "$all" != "$unknown" ] || grep -q '"failure"' "$DIR/summary.json"; then
    echo "kept: $DIR (summary.json, data, logs)" >&2
    return 1
  fi
  rm -rf "$DIR"
}

status=0
for seed in $(seq "$SEED" $((SEED + RUNS - 1))); do
  run "$seed" || status=1
done
exit $status
