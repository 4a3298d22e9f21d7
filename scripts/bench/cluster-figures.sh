#!/usr/bin/env bash
# What a cluster of three costs and how long it stands still: idle; its leader killed, told to go, moved; reads at followers, and
# what they do to puts; overload, with the leader killed in the middle of it.
#
#   scripts/bench/cluster-figures.sh [--rounds 20] [-- FLAG...]
#
# On a quiet machine. Prints a line for each figure. `keelson-load compare --members 3` has those beside etcd.
# env: PEERS (default ~/.cache/keelson-peers) has bin/etcdctl, SERVER (default target/release/keelson), LOAD
# (target/release/keelson-load), PORT=24990, TMPDIR.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
ROUNDS=20 FLAGS=()
while [ $# -gt 0 ]; do
  case $1 in
  --rounds) ROUNDS=$2; shift 2 ;;
  --) shift; FLAGS=("$@"); break ;;
  *) usage ;;
  esac
done
: "${SERVER:=target/release/keelson}" "${LOAD:=target/release/keelson-load}" "${PORT:=24990}"
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcdctl"
DIR=$(mktemp -d -t keelson-figures.XXXXXX)
at() { local n=$1; shift; "$PEERS/bin/etcdctl" --endpoints "$(client_url "$n")" --command-timeout 10s "$@"; }
trap 'stop_cluster; rm -rf "$DIR"' EXIT
start_cluster
# The number of the member that leads, once all three say so.
leader() {
  local found
  while :; do
    found=$(for n in 1 2 3; do at $n endpoint status 2>/dev/null || true; done |
      awk -F', ' -v port="$PORT" '{all++} $9 == "true" {split($1, url, ":"); print (url[3] - port) / 10 + 1} END {if (all < 3) print "x"}')
    case $found in 1 | 2 | 3) echo "$found"; return ;; esac
    sleep 0.1
  done
}
# Milliseconds of processor time that a member has used.
used() { cpu_ms "$(pid_of "$1")"; }
# Least, median and greatest of the numbers on stdin.
spread() { sort -n | awk '{v[NR] = $1} END {printf "median %d ms (%d to %d)\n", v[int((NR + 1) / 2)], v[1], v[NR]}'; }

leader >/dev/null
sleep 2
before=$(for n in 1 2 3; do used $n; done)
sleep 20
paste <(echo "$before") <(for n in 1 2 3; do used $n; done) |
  awk '{printf "idle, member %d: %.2f %% of a core\n", NR, ($2 - $1) / 200}'

for how in KILL TERM move; do
  for _ in $(seq "$ROUNDS"); do
    leading=$(leader) F=$((leading % 3 + 1))
    # One caller at a follower, without a pause: its slowest put is how long the cluster stood still.
    "$LOAD" put --endpoint "$(client_url $F)" --seconds 3 --json >"$DIR/put.json" 2>/dev/null &
    load=$!
    sleep 1
    case $how in
    move) at "$leading" move-leader "$(at $F endpoint status | awk -F', ' '{print $2}')" >/dev/null ;;
    *) kill -$how "$(pid_of "$leading")" ;;
    esac
    wait $load || true
    [ $how = move ] || restart_member "$leading"
    sed 's/.*"max":\([0-9]*\).*/\1/' "$DIR/put.json" | awk '{print $1 / 1000}'
  done | spread | sed "s/^/leader, $how: slowest put /"
done

L=$(leader) A=$((L % 3 + 1)) B=$(((L + 1) % 3 + 1))
"$LOAD" load --endpoint "$(client_url "$L")" --keys 20000 >/dev/null
cost() { # LOAD MEMBER...: what the leader used while these served the load, each once
  local was what=$1
  shift
  was=$(used "$L")
  # shellcheck disable=SC2086 # the load is several words
  for n in "$@"; do "$LOAD" $what --endpoint "$(client_url "$n")" >/dev/null & done
  wait
  echo $(($(used "$L") - was))
}
WATCH='watch --rate 200 --seconds 5 --connections 10'
# The puts that watchers are told of cost the leader something wherever they watch.
puts=$(cost "$WATCH --watchers 1" $A $B)
for what in 'get --connections 4 --calls 4 --total 40000 --keys 20000' 'list --total 40' "$WATCH --watchers 1000"; do
  here=$(cost "$what" "$L" "$L") there=$(cost "$what" $A $B)
  case $what in watch*) here=$((here - puts)) there=$((there - puts)) ;; esac
  echo "leader, ${what%% *}: $here ms of CPU for serving it, $there ms while followers do"
done

# Middle and slowest hundredth of puts at a rate.
puts() {
  "$LOAD" put --endpoint "$(client_url "$L")" --connections 4 --calls 16 --rate 1000 --seconds 5 --json | latencies
}
for _ in 1 2 3; do
  echo "1,000 puts/s: $(puts)"
  for n in $A $B; do
    "$LOAD" get --endpoint "$(client_url "$n")" --connections 4 --calls 4 --rate 1000 --seconds 6 --keys 20000 >/dev/null &
  done
  echo "the same beside 2,000 gets/s at followers: $(puts)"
  sleep 1.5
done

LEASE=$(at $A lease grant 10 | awk '{print $2}')
"$PEERS/bin/etcdctl" --endpoints "$(client_url $A),$(client_url $B)" lease keep-alive "$LEASE" >/dev/null 2>&1 &
"$LOAD" put --endpoint "$(client_url $A)" --connections 100 --calls 100 --seconds 22 >/dev/null 2>&1 &
"$LOAD" list --endpoint "$(client_url $B)" --connections 4 --calls 4 --seconds 22 >/dev/null 2>&1 &
applied() { curl -sm 3 "$(client_url $A)/metrics" | awk '$1 == "etcd_mvcc_put_total" {printf "%d", $2}'; }
was=$(applied)
echo "overload: puts in each second, the leader killed after the tenth"
for second in $(seq 20); do
  sleep 1
  is=$(applied)
  printf '%d ' $((is - was))
  was=$is
  [ "$second" != 10 ] || kill -9 "$(pid_of "$L")"
done
sleep 3
echo "; $(at $A lease timetolive "$LEASE")"
