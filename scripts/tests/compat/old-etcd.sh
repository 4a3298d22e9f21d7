#!/usr/bin/env bash
# Migration from etcd 3.4, 3.5 and 3.7 in the states that differ between them, and the import of directories that a restore by one
# version made from a snapshot of another.
#
# env: SERVER (default target/release/keelson); PEERS (default ~/.cache/keelson-peers) has bin/etcd, etcdctl, etcdutl, etcd-3.4,
# etcdctl-3.4 and etcd-3.5; PORT (default random) is the first of 4 ports.
set -euo pipefail
. "$(dirname "$(realpath "$0")")/common.sh"
[ $# = 0 ] || usage
: "${SERVER:=$ROOT/target/release/keelson}" "${PORT:=$(random_port)}"
need 'run scripts/peers/etcd.sh and scripts/peers/old-etcd.sh' "$PEERS"/bin/{etcd,etcdctl,etcdutl,etcd-3.4,etcdctl-3.4,etcd-3.5}
work=$(mktemp -d) etcd='' keelson='' migration='' new=$((PORT + 2))
trap 'stop_processes KILL "$etcd" "$keelson" "$migration"; rm -rf "$work"' EXIT
MEMBER_LOG=$work/log
unset ETCDCTL_USER
# A login takes a debug build seconds on a busy host.
export ETCDCTL_DIAL_TIMEOUT=60s ETCDCTL_COMMAND_TIMEOUT=60s
member_flags "$new"
identity=("${IDENTITY[@]}")
migrate=("$SERVER" migrate --from "127.0.0.1:$PORT" --data-dir "$work/new" "${identity[@]}")

ctl() { etcdctl_at "$PORT" "$@" >/dev/null; }
keys() { etcdctl_at "$1" get '' --prefix -w fields | grep -v 'ID\|Term'; }
# serves_the_same FLAG...: starts Keelson on the new directory, compares it with etcd, and removes it.
serves_the_same() {
  start_member "$new" "$SERVER" --data-dir "$work/new" "$@"
  keelson=$MEMBER_PID
  same_output "$PORT" "$new" keys
  etcdctl_at "$new" put after x >/dev/null
  [ "$(etcdctl_at "$new" member list | wc -l)" = 1 ]
  [ "$#" = 0 ] || etcdctl_at "$new" snapshot save "$work/keelson.db" >/dev/null 2>&1
  stop_processes TERM "$keelson"
  rm -r "$work/new"
}
# migrates: Keelson serves etcd's data, and etcd rejects even a deletion until its alarm is disarmed.
migrates() {
  "${migrate[@]}" --at-once
  [[ $(ctl del key 2>&1) == *'corrupt cluster'* ]]
  serves_the_same
  ctl alarm disarm
}
# restored TOOL SNAPSHOT
restored() {
  echo "  restored by $1 from ${2##*/}"
  "$PEERS/bin/$1" snapshot restore "$2" --data-dir "$work/new" "${identity[@]}" >>"$MEMBER_LOG" 2>&1
  "$SERVER" import --from "$work/new" --data-dir "$work/imported" >/dev/null
  rm -r "$work/imported"
  serves_the_same --import-etcd-data
}
# rejected ETCDCTL_ARGUMENT...: a migration during which this changes users or roles fails.
rejected() {
  : >"$work/said"
  "${migrate[@]}" </dev/null >"$work/said" 2>&1 &
  migration=$!
  await "$migration" grep -q 'caught up' "$work/said"
  ctl "$@"
  kill -USR1 "$migration" || true
  wait "$migration" || true
  grep 'users or roles changed' "$work/said" || { cat "$work/said"; return 1; }
}

for binary in etcd-3.4 etcd-3.5 etcd; do
  echo "$binary"
  member_flags "$PORT"
  launch_server "$PEERS/bin/$binary" --data-dir "$work/$binary"
  etcd=$MEMBER_PID
  await "$etcd" ctl put gone 1
  ctl put leased 1 --lease "$(etcdctl_at "$PORT" lease grant 3600 | cut -d' ' -f2)"
  for n in 1 2 3; do ctl put key $n; done
  migrates

  ctl snapshot save "$work/$binary.db" 2>>"$MEMBER_LOG"
  restored etcdutl "$work/$binary.db"
  restored etcdctl-3.4 "$work/$binary.db"

  for last in 'put key 4' 'del gone'; do
    echo "  compacted to its last revision: $last"
    read -ra words <<<"$last"
    ctl "${words[@]}"
    ctl compact --physical "$(status_field "$PORT" revision)"
    migrates
  done

  echo "  with users"
  ctl user add root:root && ctl role add root && ctl user grant-role root root && ctl role add app
  ctl role grant-permission app read a b
  export ETCDCTL_USER=root:root
  rejected auth enable 2>>"$MEMBER_LOG"
  rejected role grant-permission app write c d
  rejected user grant-role root app
  migrates
  unset ETCDCTL_USER
  stop_processes TERM "$etcd"
done

echo "a snapshot of Keelson"
"$PEERS/bin/etcdctl-3.4" snapshot restore "$work/keelson.db" --data-dir "$work/new" "${identity[@]}" >>"$MEMBER_LOG" 2>&1
start_member "$new" "$SERVER" --data-dir "$work/new" --import-etcd-data
keelson=$MEMBER_PID
[ "$(etcdctl_at "$new" get after --print-value-only)" = x ]

echo "a directory on which etcd 3.4 has run"
if "$SERVER" import --from "$work/etcd-3.4" --data-dir "$work/imported" 2>"$work/said"; then exit 1; fi
grep 'keelson migrate' "$work/said"
