#!/usr/bin/env bash
# Writes simtest/compat/releases/26ac069/corrupt-backups.tar.gz: a plain and an encrypted backup that copied a corrupt value, their test key,
# and the member's directory with the value repaired.
#
#   [PORT=15500] scripts/upgrade/corrupt-fixture.sh BINARY
#
# BINARY is `keelson` of release 26ac069. Needs age-keygen, and etcdctl in $PEERS/bin.
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[ $# = 1 ] || usage
keelson=$(realpath "$1") work=$(mktemp -d) port=${PORT:-15500}
cd "$work"
start_member "$port" "$keelson" --data-dir data --log-level error
trap 'stop_processes TERM "$MEMBER_PID"; rm -rf "$work"' EXIT
age-keygen -o identity
age-keygen -y identity >recipient
etcdctl_at "$port" put /secrets/k "MARKER$(printf '%0200d' 0)"
offset=$(grep -abo MARKER data/00000001.seg | cut -d: -f1)
overwrite() { printf %s "$1" | dd of=data/00000001.seg bs=1 seek="$offset" conv=notrunc status=none; }
overwrite X
"$keelson" backup --endpoints "127.0.0.1:$port" --to plain
await "$MEMBER_PID" "$keelson" backup --endpoints "127.0.0.1:$port" --to encrypted --recipients-file recipient
stop_processes TERM "$MEMBER_PID"
overwrite M
tar --owner=0 --group=0 --numeric-owner -czf "$ROOT/simtest/compat/releases/26ac069/corrupt-backups.tar.gz" data plain encrypted identity recipient
