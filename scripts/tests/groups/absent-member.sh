#!/usr/bin/env bash
# Three members with three raft groups. One is killed, and the others are overwritten and compacted far beyond --kept-log-bytes (8 MiB).
#
#   scripts/tests/groups/absent-member.sh [--rounds 12] [--groups 3] [-- FLAG...]
#
# A round writes 16 MiB to 500 keys in all groups, and compacts. In the second half of the rounds, the data directories must grow by less
# than a quarter of what is written. The member is then restarted under load. It must install a raft snapshot, have the others' hash, and
# form a quorum in every group when another member is killed. Exits 1 otherwise, or if a request fails. Flags after -- go to the members.
# env: SERVER (default target/release/keelson), LOAD (target/release/keelson-load), PORT=25490, TMPDIR, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/common.sh"
cd "$ROOT"
PORT=${PORT:-25490}
ROUNDS=12 GROUP_COUNT=3 EXTRA=()
parse_options '--rounds=#ROUNDS --groups=#GROUP_COUNT --+EXTRA' "$@"
[ "$ROUNDS" -ge 8 ] || reject "--rounds must be at least 8: the directories grow at first"
FLAGS=(--raft-groups "$GROUP_COUNT" --raft-boundaries "/load/1,/load/2,/load/3,/load/4" --kept-log-bytes 8MiB --log-segment-bytes 2MiB
  --memtable-bytes 256KiB "${EXTRA[@]}")
prepare_run

# puts NAME MEMBER FLAG...
puts() { run_load "$1" put --endpoint "$(client_url "$2")" --keys 500 --key-size 9 --seed "$RANDOM" "${@:3}"; }
# Without the reserve for a full disk, which has a fixed size but is created late. Files may be removed while du runs.
directory_mib() { { du -sm --exclude RESERVE "$DIR/m$1" 2>/dev/null || true; } | cut -f1; }
# accepts_writes MEMBER: prints yes if a write to every range succeeds.
accepts_writes() {
  local part
  for part in 0 1 2 3 4; do gateway "$1" kv/put "{\"key\": \"$(printf '/load/%s' $part | base64)\"}" >/dev/null || return; done
  echo yes
}
hash_at() { gateway "$1" maintenance/hashkv "{\"revision\": $2}" | jq -r .hash; }
is_voter_everywhere() { "$SERVER" groups --json --endpoints "$(client_url 3)" | jq -rs 'all(.voters | length == 3)'; }

start_cluster
puts "the first load" 1 --calls 8 --total 500
kill_member 3
wait_for "two members accept writes" 60 yes accepts_writes 1

printf '%5s %11s %8s %8s %13s\n' round 'written MiB' 'm1 MiB' 'm2 MiB' 'held log MiB'
PEAK=(0 0) # of the first and the second half
for round in $(seq "$ROUNDS"); do
  puts "round $round" $((1 + round % 2)) --calls 8 --total 1024 --value-size 16384
  compact_all
  sleep 2
  half=$((round > ROUNDS / 2)) sizes=("$(directory_mib 1)" "$(directory_mib 2)")
  for size in "${sizes[@]}"; do PEAK[half]=$((size > PEAK[half] ? size : PEAK[half])); done
  printf '%5d %11d %8d %8d %13d\n' "$round" $((16 * round)) "${sizes[@]}" $(($(metric_sum keelson_raft_log_held_bytes '' 1) >> 20))
done
written=$((16 * (ROUNDS - ROUNDS / 2)))
echo "the largest directory went from ${PEAK[0]} to ${PEAK[1]} MiB while $written MiB were written"
[ $((PEAK[1] - PEAK[0])) -lt $((written / 4)) ] || finding "the data directories keep growing"

puts "the load during the return" 1 --calls 8 --rate 100 --seconds 15 &
HELPERS+=($!)
restart_member 3
wait_for "member 3 accepts writes" 120 yes accepts_writes 3
wait "${HELPERS[@]}"
grep -q 'snapshot installed' "$DIR/m3.log" || finding "member 3 needed no raft snapshot: the others kept the whole log"
revision=$(newest_revision)
hash=$(hash_at 1 "$revision")
for n in 2 3; do wait_for "hash of member $n at revision $revision" 30 "$hash" hash_at $n "$revision"; done
wait_for "member 3 votes in every group" 60 true is_voter_everywhere
kill_member 1
wait_for "members 2 and 3 accept writes" 60 yes accepts_writes 3
tell_findings
