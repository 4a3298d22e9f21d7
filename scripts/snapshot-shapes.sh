#!/usr/bin/env bash
# Lets a real etcd restore Keelson's snapshots and then compact, delete, defragment and restart in them. The shapes are those at which
# bbolt's tree is hard to get right: one leaf more than fills the branch pages, and keys so long that branches need overflow pages.
#
#   scripts/snapshot-shapes.sh [SHAPE...]    puts:COUNT (1,200 bytes each, three to a leaf) or users:COUNT:NAME_BYTES
#
# env: BIN (default target/release) has keelson; PEERS (default ~/.cache/keelson-peers) bin/etcd, etcdctl and etcdutl; PORT (default
# random) is the first of 4 ports. Needs curl.
set -euo pipefail
cd "$(dirname "$0")/.."
: "${BIN:=target/release}" "${PEERS:=$HOME/.cache/keelson-peers}" "${PORT:=$((20000 + RANDOM % 10000))}"
usage() { sed -n '2,8p' "$0" | sed 's/^# \{0,1\}//'; exit 2; }
[ $# -gt 0 ] || set -- puts:3 puts:369 puts:370 puts:372 puts:375 puts:741 users:2:2100 users:3:2100 users:9:2100 users:10:1340 users:5:4090
for shape; do [[ $shape =~ ^(puts:[1-9][0-9]*|users:[1-9][0-9]*:[1-9][0-9]*)$ ]] || usage; done
keelson=$PORT etcd=$((PORT + 2))

ctl() { "$PEERS/bin/etcdctl" --endpoints "http://127.0.0.1:$1" --command-timeout 20s "${@:2}"; }
peer_flags() { echo "--initial-advertise-peer-urls=http://127.0.0.1:$(($1 + 1))" "--initial-cluster=default=http://127.0.0.1:$(($1 + 1))"; }
start() { # PORT BINARY FLAGS...: starts a server and waits until it responds
  local url=http://127.0.0.1:$1 deadline=$((SECONDS + 60))
  # shellcheck disable=SC2046 # several words
  "${@:2}" --listen-client-urls "$url" --advertise-client-urls "$url" --listen-peer-urls "http://127.0.0.1:$(($1 + 1))" \
    $(peer_flags "$1") --bcrypt-cost 4 --log-level error &
  pid=$!
  until curl -sf -m 5 "$url/health" >/dev/null; do
    kill -0 "$pid"
    [ "$SECONDS" -lt "$deadline" ]
    sleep 0.1
  done
}
stop() { kill "$pid"; wait "$pid" || true; pid=; }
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
  # shellcheck disable=SC2046 # several words
  "$PEERS/bin/etcdutl" snapshot restore "$work/db" --data-dir "$work/etcd" $(peer_flags "$etcd")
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
    pid=
    trap '[ -z "$pid" ] || { kill -9 "$pid"; wait "$pid"; } 2>/dev/null' EXIT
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
exit "$failed"
