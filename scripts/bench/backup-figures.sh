#!/usr/bin/env bash
# What it costs to get data out and in: etcd's snapshot of a member that serves, an import of it, a backup of Keelson's own, and the next
# one after a hundredth of the keys has changed.
#
#   scripts/bench/backup-figures.sh [--keys 1000000] [--backup]     --backup: of these only Keelson's own
#
# Keys have values of 1 KiB. env: BIN (default target/release) has keelson and keelson-load; PEERS (default ~/.cache/keelson-peers)
# bin/etcdctl; PORT (default chance) the first of 2 ports; TMPDIR has three times what the keys take.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
: "${BIN:=target/release}" "${PORT:=$(random_port)}"
keys=1000000 all=1
while [ $# -gt 0 ]; do
  case $1 in
  --keys) keys=$2; shift 2 ;;
  --backup) all=; shift ;;
  *) usage ;;
  esac
done
work=$(mktemp -d) url=http://127.0.0.1:$PORT
trap 'stop_processes TERM "${MEMBER_PID:-}"; wait; rm -rf "$work"' EXIT
ctl() { etcdctl_at "$PORT" --command-timeout 600s "$@"; }
# BYTES SINCE: how long it took, and how many MB a second that is.
speed() { awk -v bytes="$1" -v ms=$(($(now_ms) - $2)) 'BEGIN {printf "%.1f s, %.0f MB/s", ms / 1000, bytes / ms / 1000}'; }
slow() {
  "$BIN/keelson-load" put --endpoint "$url" --connections 4 --calls 16 --prefix /beside/ --keys 10000 --rate 1000 --seconds "$1" --json | latencies
}
beside() { # COMMAND...: runs it while puts go on; tells how these fare, and the most memory meanwhile
  local puts before
  before=$(memory_mib "$MEMBER_PID" VmRSS)
  echo 5 >"/proc/$MEMBER_PID/clear_refs"
  slow 10 >"$work/slow" & puts=$!
  sleep 1
  "$@"
  wait "$puts"
  echo "  1,000 puts/s meanwhile: $(cat "$work/slow"); memory $before MiB before, $(memory_mib "$MEMBER_PID" VmHWM) at most"
}
snapshot() {
  local began
  began=$(now_ms)
  ctl snapshot save "$work/copy.db" >/dev/null 2>&1
  echo "etcdctl snapshot save: $(speed "$(stat -c %s "$work/copy.db")" "$began")"
}
backup() { "$BIN/keelson" backup --endpoints "$url" --to "$work/backups" 2>/dev/null; }

start_member "$PORT" "$BIN/keelson" --data-dir "$work/data" --quota-backend-bytes 100000000000 --log-level error
"$BIN/keelson-load" load --endpoint "$url" --keys "$keys" --connections 8 --calls 4 >/dev/null
echo "$keys keys, $(du -sm "$work/data" | cut -f1) MiB on disk; 1,000 puts/s alone: $(slow 10)"
if [ -n "$all" ]; then
  beside snapshot
  began=$(now_ms)
  "$BIN/keelson" import --from "$work/copy.db" --data-dir "$work/imported" >/dev/null 2>&1
  echo "keelson import: $(speed "$(stat -c %s "$work/copy.db")" "$began")"
  rm -rf "$work/imported" "$work/copy.db"
fi

beside backup
"$BIN/keelson-load" put --endpoint "$url" --keys "$keys" --total $((keys / 100)) --connections 8 --calls 4 >/dev/null
echo "and after $((keys / 100)) puts more:"
beside backup
