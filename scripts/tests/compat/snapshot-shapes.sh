#!/usr/bin/env bash
# Lets a real etcd restore Keelson's snapshots and then compact, delete, defragment and restart in them. The shapes are those at which
# bbolt's tree is hard to get right: one leaf more than fills the branch pages, and keys so long that branches need overflow pages.
#
#   scripts/tests/compat/snapshot-shapes.sh [SHAPE...]    puts:COUNT (1,200 bytes each, three to a leaf) or users:COUNT:NAME_BYTES
#
# env: BIN (default target/release) has keelson; PEERS (default ~/.cache/keelson-peers) bin/etcd, etcdctl and etcdutl; PORT (default
# random) is the first of 4 ports. Needs curl.
set -euo pipefail
. "$(dirname "$0")/common.sh"
cd "$ROOT"
: "${BIN:=target/release}" "${PORT:=$(random_port)}"
[ $# -gt 0 ] || set -- puts:3 puts:369 puts:370 puts:372 puts:375 puts:741 users:2:2100 users:3:2100 users:9:2100 users:10:1340 users:5:4090
for shape; do [[ $shape =~ ^(puts:[1-9][0-9]*|users:[1-9][0-9]*:[1-9][0-9]*)$ ]] || usage; done
keelson=$PORT etcd=$((PORT + 2))

ctl() { etcdctl_at "$1" --command-timeout 20s "${@:2}"; }
start() { start_member "$@" --bcrypt-cost 4 --log-level error; }
stop() { stop_processes TERM "$MEMBER_PID"; MEMBER_PID=; }
expect() { [ "$2" = "$3" ] || { echo "$1: got '${2:0:200}', expected '${3:0:200}'"; return 1; }; }
content() { { ctl "$1" get "" --prefix; ctl "$1" user list; } | sha256sum; }
name() { printf '%04d%0*d' "$1" $((name_bytes - 4)) 0; }
compact() { ctl "$etcd" compact --physical "$(ctl "$etcd" get x -w fields | sed -n 's/^"Revision" : //p')"; }

fill() {
  local n key value
  value=$(printf '%01200d' 0 | base64 -w0)
  for ((n = 1; n <= count; n++)); do
    if [ "$kind" = users ]; then ctl "$keelson" user add "$(name "$n"):password"; continue; fi
    # The last three go to one key, so that a compaction shrinks the last leaf and bbolt rebalances it.
    key=$(printf 'k%05d' $((n > count - 3 ? 0 : n)) | base64)
    curl -sSf -o /dev/null "http://127.0.0.1:$keelson/v3/kv/put" -d "{\"key\": \"$key\", \"value\": \"$value\"}"
  done
}

check() {
  local want n
  start "$keelson" "$BIN/keelson" --data-dir "$work/keelson"
  fill
  want=$(content "$keelson")
  timeout 20 "$PEERS/bin/etcdctl" --endpoints "http://127.0.0.1:$keelson" snapshot save "$work/db"
  ctl "$keelson" endpoint hashkv
  stop
  # This runs bbolt's own consistency check.
  "$PEERS/bin/etcdutl" snapshot status "$work/db"
  for_member "$etcd" "$PEERS/bin/etcdutl" snapshot restore "$work/db" --data-dir "$work/etcd"
  # Commit, and so rebalance, after every change.
  start "$etcd" "$PEERS/bin/etcd" --data-dir "$work/etcd" --backend-batch-limit 1
  compact
  expect "after the compaction" "$(content "$etcd")" "$want"
  if [ "$kind" = users ]; then
    for ((n = count; n >= 1; n--)); do ctl "$etcd" user delete "$(name "$n")"; done
  else
    ctl "$etcd" del "" --prefix
    compact
  fi
  ctl "$etcd" put last value
  ctl "$etcd" defrag
  stop
  start "$etcd" "$PEERS/bin/etcd" --data-dir "$work/etcd"
  expect "after the restart" "$(ctl "$etcd" get "" --prefix --keys-only; ctl "$etcd" user list)" last
  stop
  "$PEERS/bin/etcdutl" snapshot status "$work/etcd/member/snap/db"
}

root=$(mktemp -d) failed=0
trap 'rm -rf "$root"' EXIT
for shape; do
  IFS=: read -r kind count name_bytes <<<"$shape"
  work=$(mktemp -d -p "$root")
  # Not the condition of an `if`, which would switch off -e inside.
  set +e
  (
    set -e
    trap 'stop_processes KILL "${MEMBER_PID:-}"' EXIT
    check
  ) >"$work/log" 2>&1
  status=$?
  set -e
  if [ "$status" = 0 ]; then echo "ok      $shape"; else
    echo "FAILED  $shape"
    { grep -a '^panic' "$work/log" || tail -n 5 "$work/log"; } | cut -c 1-200
    failed=1
  fi
  rm -rf "$work"
done
[ "$failed" = 0 ]
