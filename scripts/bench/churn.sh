#!/usr/bin/env bash
# Space under churn: hot keys overwritten beside a few new ones that stay, then a compaction, round after round.
#
#   scripts/bench/churn.sh [--rounds 10] [--wait 30] [--uniform] [-- FLAGS OF THE SERVER]
#
# A round is 200,000 overwrites of 1,000 hot keys beside 2,000 new keys, all of 1 KiB, and a compaction to the newest
# revision; with --uniform 1,000,000 overwrites of 1,000,000 keys. After --wait seconds it prints what is alive, what
# the server says it takes (dbSize), the folder, and what was written for each byte that users put, with its parts. Exit
# status 1 if any round but the first two takes more than twice what is alive and 128 MiB.
# env: BIN (default target/release) has keelson and keelson-load, PEERS (default ~/.cache/keelson-peers) bin/etcdctl;
# DATA (default a new folder under TMPDIR) is the data directory, removed at the end.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
: "${BIN:=target/release}" "${DATA:=$(mktemp -d)/data}"
rounds=10 wait=30 uniform='' FLAGS=()
parse_options '--rounds=rounds --wait=wait --uniform:uniform=1 --+FLAGS' "$@"
# A million overwrites more than double the store before they are compacted.
[ -z "$uniform" ] || FLAGS=(--quota-backend-bytes $((8 << 30)) "${FLAGS[@]}")
port=$(random_port)
url=http://127.0.0.1:$port
trap 'stop_processes TERM "${MEMBER_PID:-}"; rm -rf "$DATA"' EXIT
start_member "$port" "$BIN/keelson" --data-dir "$DATA" --log-level error "${FLAGS[@]}"
load() { "$BIN/keelson-load" "$@" --endpoint "$url" --connections 8 --calls 8 --seed "$round" --json >/dev/null; }

failed=0
printf '%5s %10s %10s %10s %9s %9s %9s %9s\n' round 'live MB' 'dbSize MB' 'folder MB' written/u 'index MB' 'moved MB' 'log MB'
for round in $(seq "$rounds"); do
  if [ -n "$uniform" ]; then
    load put --keys 1000000 --total 1000000
    live=$((1000000 * 1084)) user=$((1000000 * 1084))
  else
    load put --prefix /hot/ --keys 1000 --total 200000 &
    writer=$!
    load load --prefix "/cold/$round/" --keys 2000
    wait $writer
    live=$(((1000 + 2000 * round) * 1084)) user=$((202000 * 1084))
  fi
  revision=$(status_field "$port" revision)
  etcdctl_at "$port" compact "$revision" >/dev/null
  sleep "$wait"
  size=$(status_field "$port" dbSize)
  folder=$(($(du -sk "$DATA" | cut -f1) * 1024))
  curl -s "$url/metrics" | awk -v line="$(printf '%5d %10d %10d %10d' "$round" $((live / 1000000)) $((size / 1000000)) $((folder / 1000000)))" \
    -v user=$((user * round)) '/^keelson_engine_(logged|flushed|merged|moved)_bytes_total/ { part[$1] = $2; all += $2 }
    END { printf "%s %9.2f %9d %9d %9d\n", line, all / user, (part["keelson_engine_flushed_bytes_total"] + part["keelson_engine_merged_bytes_total"]) / 1e6,
      part["keelson_engine_moved_bytes_total"] / 1e6, part["keelson_engine_logged_bytes_total"] / 1e6 }'
  if [ "$round" -gt 2 ] && [ "$size" -gt $((2 * live + (128 << 20))) ]; then failed=1; fi
done
[ "$failed" = 0 ]
