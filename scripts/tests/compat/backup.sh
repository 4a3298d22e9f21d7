#!/usr/bin/env bash
# Backup and restore with etcd's own tools: what `etcdctl snapshot save` writes from Keelson is whole for etcdutl, and a
# real etcd that starts on it has the same keys, revisions, history and leases. So has a Keelson that imports the copy which
# that etcd gives.
#
#   scripts/tests/compat/backup.sh [--keys 20000]
#
# env: BIN (default target/release) has keelson and keelson-load; PEERS (default ~/.cache/keelson-peers) bin/etcd, etcdctl and
# etcdutl. PORT (default random) is the first port.
set -euo pipefail
. "$(dirname "$0")/common.sh"
cd "$ROOT"
: "${BIN:=target/release}"
keys=20000
parse_options '--keys=keys' "$@"
work=$(mktemp -d) port=${PORT:-$(random_port)} pids=()
trap 'stop_processes TERM "${pids[@]}"; rm -rf "$work"' EXIT

serve "$port" "$BIN/keelson" --data-dir "$work/keelson"
url=http://127.0.0.1:$port
"$BIN/keelson-load" load --endpoint "$url" --keys "$keys" --connections 4 --calls 8 >/dev/null
"$BIN/keelson-load" put --endpoint "$url" --keys "$keys" --total "$((keys / 2))" --connections 4 --calls 8 >/dev/null
revision=$(status_field "$port" revision)
etcdctl_at "$port" compact $((revision - keys / 4)) >/dev/null
etcdctl_at "$port" put gone x >/dev/null
etcdctl_at "$port" del gone >/dev/null
lease=$(etcdctl_at "$port" lease grant 5000 | cut -d' ' -f2)
etcdctl_at "$port" put --lease "$lease" leased x >/dev/null

start=$(now_ms)
etcdctl_at "$port" snapshot save "$work/copy.db"
echo "saved $(($(stat -c %s "$work/copy.db") / 1000000)) MB in $(($(now_ms) - start)) ms"
"$PEERS/bin/etcdutl" snapshot status "$work/copy.db" -w table
for_member $((port + 2)) "$PEERS/bin/etcdutl" snapshot restore "$work/copy.db" --data-dir "$work/etcd" >/dev/null 2>&1
serve $((port + 2)) "$PEERS/bin/etcd" --data-dir "$work/etcd"

etcdctl_at $((port + 2)) snapshot save "$work/back.db" >/dev/null
start=$(now_ms)
for_member $((port + 4)) "$BIN/keelson" import --from "$work/back.db" --bump-revision 0 --data-dir "$work/imported"
echo "imported in $(($(now_ms) - start)) ms"
"$BIN/keelson" check "$work/imported" 2>/dev/null | tail -1
serve $((port + 4)) "$BIN/keelson" --data-dir "$work/imported"

failed=0
compare() { # FUNCTION ARGUMENT...: all three must respond the same
  same_output "$port" $((port + 2)) "$@" || failed=1
  same_output "$port" $((port + 4)) "$@" || failed=1
}
compare etcdctl_at get "" --prefix
compare etcdctl_at get "" --prefix --rev $((revision - 10)) --limit 1000
compare etcdctl_at get "" --prefix --rev 5
compare etcdctl_at lease list
compare history_fields endpoint hashkv --rev "$revision"
compare history_fields get leased
watched() { timeout 5 "$PEERS/bin/etcdctl" --endpoints "http://127.0.0.1:$1" watch "" --prefix --rev $((revision - 5)) | head -24; }
compare watched
[ "$failed" = 0 ]
