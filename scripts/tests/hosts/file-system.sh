#!/usr/bin/env bash
# A member on a loop device loses no acknowledged write in power cuts under load, nor when the disk is full.
#
#   scripts/tests/hosts/file-system.sh ext4|xfs|btrfs [ROUNDS, default 10]
#
# A power cut follows each kill -9: the device is replaced by a copy made while it was mounted, which lacks all that was only in the page
# cache. A device's own write cache is not simulated. Needs root.
# env: BIN (default target/release) has keelson, keelson-life and keelson-load; PORT.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"

cut_power() {
  local device before
  device=/sys/dev/block/$(mountpoint -x "$(findmnt -no SOURCE "$DIR/mount")")
  # The copy is consistent only if no write overlapped it.
  while :; do
    before=$(<"$device/stat")
    cp --sparse=always "$DIR/image" "$DIR/copy"
    [[ $before != "$(<"$device/stat")" || $(<"$device/inflight") =~ [1-9] ]] || break
  done
  umount "$DIR/mount"
  mv "$DIR/copy" "$DIR/image"
  mount -o loop "$DIR/image" "$DIR/mount"
}
case ${1:-} in
--cut-power) cut_power; exit ;;
ext4 | xfs | btrfs) ;;
*) usage ;;
esac
: "${BIN:=target/release}" "${PORT:=$(random_port)}"
DIR=$(mktemp -d)
export DIR
trap 'stop_processes KILL "${MEMBER_PID:-}"; umount -q "$DIR/mount" || true; rm -rf "$DIR"' EXIT
mkdir "$DIR/mount"
truncate -s 320M "$DIR/image"
"mkfs.$1" -q "$DIR/image"
mount -o loop "$DIR/image" "$DIR/mount"
echo unsynced >"$DIR/mount/canary"
cut_power
if grep -qs unsynced "$DIR/mount/canary"; then finding "the power cut kept a write that was not synced"; fi

"$BIN/keelson-life" --rounds "${2:-10}" --round-ms 200..600 --kill-starting-percent 0 --server "$BIN/keelson" --port "$PORT" \
  --dir "$DIR/life" --disk "$DIR/mount" --after-kill "${SCRIPT_PATH@Q} --cut-power"
"$BIN/keelson" check "$DIR/mount/data"

member=("$BIN/keelson" --data-dir "$DIR/mount/data" --log-level error)
rm -r "$DIR/mount/data"
fallocate -l 64M "$DIR/mount/ballast"
start_member "$PORT" "${member[@]}"
if "$BIN/keelson-load" put --endpoint "$(client_url 1)" --calls 4 --total 600 --value-size 500000 --json >"$DIR/report"; then
  finding "the disk was not filled"
fi
say "full disk: $(jq -c '{operations, error_kinds}' "$DIR/report")"
# Copy-on-write can defeat the reserved space.
[ "$1" = btrfs ] || kill -0 "$MEMBER_PID" || finding "the full disk ended the member"
stop_processes KILL "$MEMBER_PID"
cut_power
rm -f "$DIR/mount/ballast"
sync -f "$DIR/mount"
"$BIN/keelson" check "$DIR/mount/data"
start_member "$PORT" "${member[@]}"
acknowledged=$(jq .operations "$DIR/report")
stored=$(gateway 1 kv/range '{"key":"AA==","range_end":"AA==","keys_only":true}' | jq '[.kvs[].version | tonumber] | add')
((acknowledged > 0 && stored >= acknowledged)) || finding "$stored of $acknowledged acknowledged puts are stored"
tell_findings
