#!/usr/bin/env bash
# Moving in from the data directory of an etcd: one that was stopped well, one that was killed with most of what it did still in
# its log, and one that `etcdutl snapshot restore` made. A Keelson that imports it has what the etcd has that starts on it again:
# keys with revisions and versions, history, HashKV, leases, users and roles.
#
#   scripts/tests/compat/move-in.sh [--puts 20000]
#
# env: BIN (default target/release) has keelson; PEERS (default ~/.cache/keelson-peers) bin/etcd, etcdctl and etcdutl; PORT (default
# chance) the first of 4 ports.
set -euo pipefail
. "$(dirname "$(realpath "$0")")/common.sh"
cd "$ROOT"
: "${BIN:=target/release}" "${PORT:=$(random_port)}"
puts=20000
parse_options '--puts=puts' "$@"
work=$(mktemp -d) failed=0 lease='' etcd='' keelson=''
trap 'stop_processes TERM "$etcd" "$keelson"; rm -rf "$work"' EXIT
MEMBER_LOG=$work/log
# etcdctl logs in as ETCDCTL_USER once that is set.
unset ETCDCTL_USER
# Writes only what a client asks for: etcd's database gets it after an hour, or when it ends well.
lazy=(--backend-batch-interval 1h --backend-batch-limit 1000000)

many() { # FROM TO: puts in transactions of 100
  local n
  for ((n = $1; n < $2; n += 100)); do
    { echo; seq "$n" $((n + 99)) | awk '{ printf "put k%05d \"value %d\"\n", $1 * 7919 % 5000, $1 }' | sort -u -k2,2; echo; echo; } |
      etcdctl_at "$PORT" txn >/dev/null
  done
}
# What each of these does is still in the log when etcd is killed: they come in this order because some make it write all before them.
keys_and_leases() {
  lease=$(etcdctl_at "$PORT" lease grant 5000 | cut -d' ' -f2)
  local short n
  short=$(etcdctl_at "$PORT" lease grant 4000 | cut -d' ' -f2)
  for n in 1 2 3; do etcdctl_at "$PORT" put --lease "$lease" "leased$n" x >/dev/null; etcdctl_at "$PORT" put --lease "$short" "short$n" x >/dev/null; done
  etcdctl_at "$PORT" put --ignore-value --lease "$lease" short3 >/dev/null
  etcdctl_at "$PORT" lease revoke "$short" >/dev/null
  many 0 $((puts / 2))
  etcdctl_at "$PORT" del k001 --prefix >/dev/null
  etcdctl_at "$PORT" del absent >/dev/null
  etcdctl_at "$PORT" lease grant 3000 >/dev/null
  etcdctl_at "$PORT" put --lease "$lease" k00200 x >/dev/null
  printf 'version("last") = "0"\n\nput last first\nput other x\n\ndel last\n\n' | etcdctl_at "$PORT" txn >/dev/null
  printf 'version("last") = "0"\n\nput last first\n\ndel other\nget last\n\n' | etcdctl_at "$PORT" txn >/dev/null
}
compaction() {
  many $((puts / 2)) "$puts"
  etcdctl_at "$PORT" compact $((puts / 200)) >/dev/null
  many 0 1000
  etcdctl_at "$PORT" del k002 --prefix >/dev/null
}
users() {
  etcdctl_at "$PORT" user add root:root >/dev/null
  etcdctl_at "$PORT" user grant-role root root >/dev/null
  etcdctl_at "$PORT" user add bob:bob >/dev/null
  etcdctl_at "$PORT" role add r >/dev/null
  etcdctl_at "$PORT" role grant-permission r readwrite a b >/dev/null
  etcdctl_at "$PORT" user grant-role bob r >/dev/null
  etcdctl_at "$PORT" auth enable >/dev/null
  export ETCDCTL_USER=root:root
  etcdctl_at "$PORT" role add s >/dev/null
  etcdctl_at "$PORT" role delete s >/dev/null
  etcdctl_at "$PORT" user add eve:eve >/dev/null
  export ETCDCTL_USER=bob:bob
  etcdctl_at "$PORT" put a1 bob >/dev/null
  refused put z "may not"
  refused put --lease "$lease" a2 "may not: bob cannot write what else the lease holds"
  refused lease revoke "$lease"
  export ETCDCTL_USER=root:root
  etcdctl_at "$PORT" put a3 root >/dev/null
  etcdctl_at "$PORT" role revoke-permission r a b >/dev/null
  etcdctl_at "$PORT" put last x >/dev/null
}
refused() { if etcdctl_at "$PORT" "$@" >/dev/null 2>&1; then echo "  WRONG: $* was not refused"; failed=1; fi; }
keys() { etcdctl_at "$1" get "" --prefix -w fields --rev "$2" | grep -v "ID\|Term"; }
leases() { etcdctl_at "$1" lease list | sort; etcdctl_at "$1" lease list | tail -n +2 | while read -r id; do etcdctl_at "$1" lease timetolive --keys "$id" | sed 's/remaining([0-9]*s)//' | tr -s '([] )' '\n' | sort; done; }
accounts() { etcdctl_at "$1" user list; etcdctl_at "$1" user get bob; etcdctl_at "$1" role get r; etcdctl_at "$1" auth status; }
watched() { timeout 5 "$PEERS/bin/etcdctl" --endpoints "http://127.0.0.1:$1" watch "" --prefix --rev "$2" | head -300 || true; }
compare() { same_output "$PORT" $((PORT + 2)) "$@" || failed=1; }
import() { # FROM: makes $work/keelson
  rm -rf "$work/keelson"
  for_member $((PORT + 2)) "$BIN/keelson" import --from "$1" --data-dir "$work/keelson"
}
check() { # starts both on what they have, and compares
  serve "$PORT" "$PEERS/bin/etcd" --data-dir "$work/etcd"; etcd=$MEMBER_PID
  serve $((PORT + 2)) "$BIN/keelson" --data-dir "$work/keelson"; keelson=$MEMBER_PID
  local revision
  revision=$(history_fields "$PORT" get last | grep -o '"revision":[0-9]*' | cut -d: -f2)
  compare history_fields get last
  compare history_fields endpoint hashkv
  compare history_fields endpoint hashkv --rev $((revision - 20))
  compare keys $((revision - 2))
  compare watched $((revision - 100))
  compare leases
  if [ -n "${ETCDCTL_USER:-}" ]; then compare accounts; fi
  stop_processes TERM "$etcd" "$keelson"
}

for work_in_log in keys_and_leases compaction users; do
  echo "killed, with its work in the log: $work_in_log"
  serve "$PORT" "$PEERS/bin/etcd" --data-dir "$work/etcd" "${lazy[@]}"; etcd=$MEMBER_PID
  $work_in_log
  "$BIN/keelson" import --from "$work/etcd" --data-dir "$work/none" 2>"$work/refused" && failed=1
  grep -q "in use by a running etcd" "$work/refused" || { cat "$work/refused"; failed=1; }
  stop_processes KILL "$etcd"
  import "$work/etcd"
  check
done

echo "stopped well"
import "$work/etcd/member"
check

echo "made by etcdutl snapshot restore"
serve "$PORT" "$PEERS/bin/etcd" --data-dir "$work/etcd"; etcd=$MEMBER_PID
etcdctl_at "$PORT" snapshot save "$work/copy.db" >/dev/null 2>&1
stop_processes TERM "$etcd"
rm -rf "$work/etcd"
for_member "$PORT" "$PEERS/bin/etcdutl" snapshot restore "$work/copy.db" --data-dir "$work/etcd" >/dev/null 2>&1
import "$work/etcd"
check
[ "$failed" = 0 ]
