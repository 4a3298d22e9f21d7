#!/usr/bin/env bash
# What it costs a cluster of three when a member comes back: one that is a gigabyte behind, and one that needs a whole new store; and
# how long a hash of everything takes.
#
#   scripts/bench/member-figures.sh [--keys 1000000] [-- FLAG...]
#
# Keys have values of 1 KiB. Puts go on meanwhile, at 1,000 a second or as fast as they are answered. Flags after -- go to every member.
# env: SERVER (target/release/keelson), LOAD (target/release/keelson-load), PORT (24960), TMPDIR, PEERS (~/.cache/keelson-peers;
# etcdctl is in its bin).
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
KEYS=1000000 FLAGS=()
while [ $# -gt 0 ]; do
  case $1 in
  --keys) KEYS=$2; shift 2 ;;
  --) shift; FLAGS=("$@"); break ;;
  *) usage ;;
  esac
done
: "${SERVER:=target/release/keelson}" "${LOAD:=target/release/keelson-load}" "${PORT:=24960}"
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcdctl"
DIR=$(mktemp -d -t keelson-members.XXXXXX)
FLAGS=(--kept-log-bytes 8589934592 "${FLAGS[@]}")
at() { local n=$1; shift; "$PEERS/bin/etcdctl" --endpoints "$(client_url "$n")" --command-timeout 60s "$@"; }
index() { at "$1" endpoint status | awk -F', ' '{print $12 + 0}'; }
since() { awk -v ms=$(($(now_ms) - $1)) 'BEGIN {printf "%.1f s", ms / 1000}'; }
rss() { memory_mib "$(pid_of "$1")" VmHWM; }
# Puts as fast as they are answered, a second; or at a rate, their middle and slowest hundredth.
rate() { "$LOAD" put --endpoint "$(client_url 1)" --connections 8 --calls 8 --prefix /beside/ --keys 10000 --seconds "$1" | sed -n 1p; }
slow() {
  "$LOAD" put --endpoint "$(client_url 1)" --connections 4 --calls 16 --prefix /beside/ --keys 10000 --rate 1000 --seconds "$1" --json | latencies
}

trap 'stop_cluster; rm -rf "$DIR"' EXIT
start_cluster
# The first member leads, the third one goes.
leader=$(at 1 endpoint status | awk -F', ' '{print $9}')
[ "$leader" = true ] || "$PEERS/bin/etcdctl" --endpoints "$(client_urls)" move-leader "$(at 1 endpoint status | awk -F', ' '{print $2}')" >/dev/null
echo "puts with all members: $(rate 5)"
kill_member 3
began=$(now_ms)
"$LOAD" load --endpoint "$(client_url 1)" --keys "$KEYS" --connections 8 --calls 4 >/dev/null
echo "wrote $KEYS keys with a member away in $(since "$began"); it lacks $(($(index 1))) entries"
restart_member 3
began=$(now_ms)
rate 10 >"$DIR/rate" &
until [ "$(index 3 2>/dev/null || echo 0)" -ge $(($(index 1) - 2000)) ]; do sleep 0.2; done
echo "in step after $(since "$began")"
wait %+ || true
echo "puts meanwhile: $(cat "$DIR/rate")"

for n in 1 2; do
  began=$(now_ms)
  at $n endpoint hashkv >/dev/null
  echo "hash of everything at m$n: $(since "$began")"
done

echo "1,000 puts/s, nothing else: $(slow 8)"
kill_member 3
rm -rf "${DIR:?}/m3"/*
id=$(at 1 member list | awk -F', ' -v url="$(peer_url 3)" '$4 == url {print $1}')
until at 1 member remove "$id" >/dev/null 2>&1; do sleep 0.5; done
until at 1 member add m3 --peer-urls "$(peer_url 3)" >/dev/null 2>&1; do sleep 0.5; done
before=$(rss 1),$(rss 2)
slow 8 >"$DIR/slow" &
began=$(now_ms)
restart_member 3 --initial-cluster-state existing
until grep -q 'snapshot installed' "$DIR/m3.log"; do sleep 0.05; done
echo "a new store of $KEYS keys, $(du -sm "$DIR/m3" | cut -f1) MiB on disk, after $(since "$began")"
wait %+ || true
echo "1,000 puts/s meanwhile: $(cat "$DIR/slow")"
echo "most memory of m1 and m2 before: $before MiB, afterwards: $(rss 1),$(rss 2) MiB; of m3: $(rss 3) MiB"
