#!/usr/bin/env bash
# `keelson backup --follow` under load. The members take puts at a fixed rate, with a compaction at the newest revision every 20 s. Then they
# and the follower are killed, at a random moment of the last interval. A restore must have every write that was acknowledged more than 5 s
# before, ten random revisions must equal the cluster's, and the location must have no gap. Prints the follower's cost.
#
#   scripts/tests/backup/follow.sh [--seconds 600] [--rate 2000] [--s3] [--encrypt] [--sets] [--outage] [--backup-interval 4m] [--no-follower]
#
# --s3 uses SeaweedFS on loopback, and --outage pauses that for 30 s meanwhile. --sets runs six members in two replica sets. --no-follower
# only measures the members' CPU time, for comparison.
# env: SERVER, LOAD (default target/release/keelson and keelson-load); WEED; PEERS has bin/etcdctl; SEED; KEEP=1; PORT (default random) is the
# first of 72 ports. Needs curl, jq, and for --encrypt age-keygen.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
. "$(dirname "$0")/../s3-server.sh"
DURATION=600 RATE=2000 S3='' ENCRYPT='' MEMBERS=3 OUTAGE='' INTERVAL=4m FOLLOWS=1
parse_options '--seconds=#DURATION --rate=#RATE --s3:S3=1 --encrypt:ENCRYPT=1 --sets:MEMBERS=6 --outage:OUTAGE=1 --backup-interval=INTERVAL --no-follower:FOLLOWS=' \
  "$@"
SERVER=$(realpath "${SERVER:-$ROOT/target/release/keelson}") LOAD=$(realpath "${LOAD:-$ROOT/target/release/keelson-load}")
: "${PORT:=$(random_port)}" "${SEED:=$RANDOM}"
need "cargo build --release" "$SERVER" "$LOAD"
need "run scripts/peers/etcd.sh" "$PEERS/bin/etcdctl"
((DURATION >= (OUTAGE ? 60 : 20))) || reject "--seconds must be at least 20, and 60 with --outage"
[[ -z $OUTAGE || -n $S3 ]] || reject "--outage needs --s3"
RANDOM=$SEED DIR=$(mktemp -d) pids=() members=() FLAGS=(--quota-backend-bytes 8GiB) CLUSTER_OPTIONS=(--members "$MEMBERS")
trap 'kill -KILL "${members[@]}" 2>/dev/null || true; stop_processes KILL "${pids[@]}"; remove_unless_kept' EXIT
cd "$DIR"
say "seed $SEED"

location=backups public=() private=()
if [ -n "$S3" ]; then
  start_s3 $((PORT + 64))
  pids+=("$S3_PID") location=s3://backups/main
fi
if [ -n "$ENCRYPT" ]; then
  need "install age" age-keygen
  age-keygen -o identity.txt 2>/dev/null
  public=(--recipient "$(age-keygen -y identity.txt)") private=(--identity identity.txt)
fi
# The keys are numbers with leading zeros, and the boundary halves them.
[ "$MEMBERS" = 3 ] || FLAGS+=(--replication-factor 3 --raft-boundaries "/load/$(printf %054d 5000)")
start_cluster "$MEMBERS"
pids+=("$CLUSTER_PID")
for n in $(seq "$MEMBERS"); do members+=("$(pid_of "$n")"); done

summary() { "$SERVER" backup --to "$location" --list --json | jq -r "$1"; }
is_followed() { [ "$(summary .follower.current)" = true ]; }
revision() { gateway 1 kv/range '{"key": "AA=="}' | jq -r .header.revision; }
# content PORT REVISION: a hash of all keys with their values, revisions and versions.
content() { etcdctl_at "$1" --command-timeout 60s get '' --prefix --rev "$2" -w fields | grep -v '^"\(ClusterID\|MemberID\|Revision\|RaftTerm\)"' | sha256sum; }
members_cpu_ms() { for pid in "${members[@]}"; do cpu_ms "$pid"; done | awk '{sum += $1} END {print sum}'; }

if [ -n "$FOLLOWS" ]; then
  "$SERVER" backup --follow --to "$location" --endpoints "$(client_urls)" --keep-for 1d --backup-interval "$INTERVAL" "${public[@]}" >follower.log 2>&1 &
  follower=$!
  pids+=("$follower")
  await "$follower" is_followed || abort "the follower has ended: $(cat follower.log)"
fi
cpu_before=$(members_cpu_ms) start_ms=$(now_ms)
"$LOAD" put --endpoint "$(client_url 2)" --connections 4 --calls 128 --rate "$RATE" --seconds $((DURATION + 60)) --keys 10000 --value-size 256 \
  >load.log 2>&1 &
pids+=($!)
# Each line: a revision, and a time before which no later one was acknowledged.
while sleep 0.2; do
  asked_ms=$(now_ms)
  if seen=$(revision 2>/dev/null); then echo "$seen $asked_ms"; fi
done >acknowledged &
pids+=($!)

until_ms() { while (($(now_ms) < start_ms + $1)); do sleep 0.05; done; }
rounds=$((DURATION / 20)) compacted=1 samples=()
for _ in $(seq 10); do samples+=($((1 + RANDOM % rounds))); done
for round in $(seq "$rounds"); do
  until_ms $((round * 20000))
  newest=$(revision)
  for sample in "${samples[@]}"; do
    [ "$sample" = "$round" ] || continue
    sampled=$((compacted + (RANDOM * 32768 + RANDOM) % (newest - compacted + 1)))
    echo "$sampled $(content "$PORT" "$sampled")" >>samples.txt
  done
  compacted=$(revision)
  gateway 1 kv/compaction "{\"revision\": $compacted}" >/dev/null
  if [[ -n $OUTAGE && $round = 1 ]]; then
    kill -STOP "$S3_PID"
    { sleep 30 && kill -CONT "$S3_PID"; } &
    pids+=($!)
  fi
done
until_ms $(($(now_ms) - start_ms + 6000 + RANDOM % 14000))
elapsed_ms=$(($(now_ms) - start_ms)) puts=$(revision) cpu=$(($(members_cpu_ms) - cpu_before))
say "$puts puts in $elapsed_ms ms; the members took $cpu ms of CPU time, $((cpu * 1000 / puts)) µs a put"
((puts * 1000 / elapsed_ms >= RATE * 9 / 10)) || finding "the members took only $((puts * 1000 / elapsed_ms)) puts a second"
[ -n "$FOLLOWS" ] || { tell_findings; exit; }
memory=$(memory_mib "$follower" VmHWM)
say "the follower took $(cpu_ms "$follower") ms of CPU time, and at most $memory MiB"
((memory < 128)) || finding "the follower took $memory MiB"

killed_ms=$(now_ms)
kill -KILL "$follower" "${members[@]}"
wait "$follower" 2>/dev/null || true
members=()
"$SERVER" backup --to "$location" --list
[ "$(summary '.gaps | length')" = 0 ] || finding "the location has a gap"
"$SERVER" check "$location" "${private[@]}" | tail -1 || finding "the location is corrupt"

# restore FLAG...: into the directory `restored`; sets `reached`.
restore() {
  rm -rf restored
  "$SERVER" restore --from "$location" "${private[@]}" --data-dir restored --bump-revision 0 "$@" >restore.log 2>&1 || abort "$(cat restore.log)"
  reached=$(sed -n 's/.* up to revision \([0-9]*\) .*/\1/p' restore.log)
}
begun_ms=$(now_ms)
restore
say "the restore took $(($(now_ms) - begun_ms)) ms"
lost_ms=$(awk -v reached="$reached" -v killed="$killed_ms" '$1 <= reached {time = $2} END {printf "%.0f\n", killed - time}' acknowledged)
say "restored revision $reached, with every write up to $lost_ms ms before the kill"
((lost_ms <= 5000)) || finding "the writes of up to $lost_ms ms are lost"
while read -r sampled wanted; do
  restore --at "$sampled"
  MEMBER_LOG=restored.log start_member $((PORT + 60)) "$SERVER" --data-dir restored
  pids+=("$MEMBER_PID")
  [ "$(content $((PORT + 60)) "$sampled")" = "$wanted" ] || finding "revision $sampled differs from the cluster's"
  stop_processes KILL "$MEMBER_PID"
  unset 'pids[-1]'
done <samples.txt
say "compared revisions $(cut -d' ' -f1 samples.txt | paste -sd' ')"
tell_findings
