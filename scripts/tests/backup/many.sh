#!/usr/bin/env bash
# Takes many backups in a row, with a put before each, once without compaction and once with one after each. The member and the commands
# have a hard limit of 1,024 descriptors. The first, the middle and the last backup must restore, and the member must stay small.
#
#   scripts/tests/backup/many.sh [BACKUPS [KEEP]]     defaults: 2000, 2016
#
# env: SERVER (default target/release/keelson); PORT (default random) is the first of four ports. Needs curl and jq.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
[[ ${1:-} != -* ]] || usage
cd "$ROOT"
count=${1:-2000} keep=${2:-2016} keelson=$(realpath "${SERVER:-target/release/keelson}")
work=$(mktemp -d) port=${PORT:-$(random_port)} pids=()
trap 'stop_processes TERM "${pids[@]}"; rm -rf "$work"' EXIT
cd "$work"
ulimit -n 1024
serve() { start_member "$1" "$keelson" --data-dir "$2" --log-level error; pids+=("$MEMBER_PID"); }
call() { curl -sSm 60 --fail-with-body "http://127.0.0.1:$1/v3/kv/$2" -d "$3"; }
files() { find "$1" -type f | wc -l; }
mib() { du -sm "$1" | cut -f1; }

# Digits are valid base64.
value=$(printf '%0400d' 0)
for compacts in no yes; do
  serve "$port" data
  member=$MEMBER_PID SECONDS=0
  for ((n = 1; n <= count; n++)); do
    call "$port" put "{\"key\": \"$((10000000 + n))\", \"value\": \"$value\"}" >/dev/null
    "$keelson" backup --endpoints "127.0.0.1:$port" --to backups --keep "$keep" >/dev/null
    if [ $compacts = yes ]; then call "$port" compaction "{\"revision\": $((n + 1))}" >/dev/null; fi
  done
  echo "compaction: $compacts; $count backups in $SECONDS s; member: $(files data) files, $(mib data) MiB," \
    "$(find "/proc/$member/fd" -type l | wc -l) descriptors; location: $(files backups) files, $(mib backups) MiB"
  (($(files data) <= 100 + count / 100 && $(mib data) <= 32 + count / 1000)) || fail "the member's directory has grown too much"
  stop_processes TERM "$member"
  "$keelson" check data 2>/dev/null | tail -1
  "$keelson" check backups | tail -1
  first=$((count > keep ? count - keep + 1 : 1))
  for n in $first $(((first + count) / 2)) "$count"; do
    "$keelson" restore --from backups --at $((n + 1)) --data-dir restored >/dev/null
    serve $((port + 2)) restored
    found=$(call $((port + 2)) range '{"key": "AA==", "range_end": "AA=="}' | jq --arg value "$value" '[.kvs[] | select(.value == $value)] | length')
    [ "$found" = "$n" ] || fail "backup $n restores $found keys"
    stop_processes TERM "$MEMBER_PID"
    rm -r restored
  done
  rm -r data backups
  pids=()
done
