#!/usr/bin/env bash
# A small file system in memory, filled by overwrites, compacted, and filled again: the server must neither end nor
# forget, and come free by itself.
#
#   scripts/tests/faults/full-disk.sh [--rounds 3] [--bytes 400M] [-- FLAGS OF THE SERVER]
#
# A round overwrites 50,000 keys of 1 KiB until puts are refused; deletes, renews a lease and compacts; waits until the
# alarm has ended, for a minute at most; and reads back what was acknowledged last. Needs root, for the mount.
# env: BIN (default target/release) has keelson and keelson-load, PEERS (default ~/.cache/keelson-peers) bin/etcdctl.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
: "${BIN:=target/release}"
rounds=3 bytes=400M FLAGS=()
parse_options '--rounds=rounds --bytes=bytes --+FLAGS' "$@"
port=$(random_port)
url=http://127.0.0.1:$port mount=$(mktemp -d)
mount -t tmpfs -o "size=$bytes" keelson-full "$mount"
trap 'stop_processes TERM "${MEMBER_PID:-}"; umount "$mount"; rmdir "$mount"; rm -f "$mount.json"' EXIT
start_member "$port" "$BIN/keelson" --data-dir "$mount/data" --quota-backend-bytes=-1 --log-level error "${FLAGS[@]}"
ctl() { etcdctl_at "$port" "$@"; }
keys() { ctl get /load/ --prefix --count-only -w fields | awk '/"Count"/ { print $3 }'; }
lease=$(ctl lease grant 3600 | awk '{ print $2 }')

for round in $(seq "$rounds"); do
  # The load's status is 1 once a put is rejected.
  deadline=$((SECONDS + 300))
  while "$BIN/keelson-load" put --endpoint "$url" --connections 8 --calls 8 --keys 50000 --seed "$round" --seconds 10 --json >"$mount.json"; do
    [ "$SECONDS" -lt "$deadline" ] || { echo "round $round: the disk was not filled"; exit 1; }
  done
  kill -0 "$MEMBER_PID" || { echo "round $round: the server has ended"; exit 1; }
  ctl put marker "$round" >/dev/null 2>&1 && { echo "round $round: a put was taken on a full disk"; exit 1; }
  free=$(df -m --output=avail "$mount" | tail -1)
  ctl del none >/dev/null
  ctl lease keep-alive --once "$lease" >/dev/null
  count=$(keys)
  revision=$(status_field "$port" revision)
  ctl compact "$revision" >/dev/null
  began=$SECONDS
  until [ -z "$(ctl alarm list)" ]; do
    [ $((SECONDS - began)) -lt 60 ] || { echo "round $round: the alarm stays"; ctl endpoint status; df -m "$mount"; ls -l "$mount/data"; exit 1; }
    sleep 0.5
  done
  ctl put marker "$round" >/dev/null
  [ "$(ctl get marker --print-value-only)" = "$round" ]
  [ "$count" = "$(keys)" ]
  printf 'round %d: full with %d MB free, free again after %d s, %d keys\n' "$round" "$free" $((SECONDS - began)) "$count"
done
stop_processes TERM "$MEMBER_PID"
MEMBER_PID=
"$BIN/keelson" check "$mount/data"
