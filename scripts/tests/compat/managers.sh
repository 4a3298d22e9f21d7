#!/usr/bin/env bash
# Replays what etcd's managers do to a member (docs/operate/managers.md): they put etcd back on its directory, replace the binary on one
# member at a time, restore with etcdutl, also beside etcd, and install from an archive (Kubespray).
#
# env: SERVER (default target/release/keelson); PEERS (default ~/.cache/keelson-peers) has bin/etcd, etcdctl, etcdutl, and etcd-3.4 to
# etcd-3.6; PORT (default random) is the first of 30 ports.
set -euo pipefail
. "$(dirname "$(realpath "$0")")/../../lib.sh"
[ $# = 0 ] || usage
SERVER=$(realpath -m "${SERVER:-$ROOT/target/release/keelson}")
: "${PORT:=$(random_port)}"
need 'run scripts/peers/etcd.sh and scripts/peers/old-etcd.sh' "$PEERS"/bin/{etcd,etcdctl,etcdutl,etcd-3.4,etcd-3.5,etcd-3.6}
work=$(mktemp -d) writer=''
declare -A pids=()
trap 'stop_processes KILL "${pids[@]}" "$writer"; rm -rf "$work"' EXIT
cd "$work"
unset "${!ETCD@}"
export ETCDCTL_DIAL_TIMEOUT=20s ETCDCTL_COMMAND_TIMEOUT=20s
ETCD=$PEERS/bin/etcd IMPORT=true

fail() { echo "FAILED: $*" >&2; tail -n 5 ./*.log >&2; exit 1; }
ctl() { "$PEERS/bin/etcdctl" --endpoints "$(client_url "$1")" "${@:2}"; }
# start N COMMAND...: as a member of the cluster MEMBERS. Managers configure it by variables alone.
start() {
  : >"m$1.log"
  MEMBER_FLAGS=()
  MEMBER_LOG=m$1.log launch_server env ETCD_NAME="m$1" ETCD_DATA_DIR="m$1" ETCD_INITIAL_CLUSTER="$(initial_cluster "${MEMBERS[@]}")" \
    ETCD_{LISTEN,ADVERTISE}_CLIENT_URLS="$(client_url "$1")" ETCD_{LISTEN,INITIAL_ADVERTISE}_PEER_URLS="$(peer_url "$1")" \
    ETCD_IMPORT_ETCD_DATA="$IMPORT" "${@:2}"
  pids[$1]=$MEMBER_PID
}
stop() { stop_processes TERM "${pids[$1]}"; pids[$1]=''; }
serves() { for n; do await "${pids[$n]}" ctl "$n" get key || fail "member $n does not serve"; done; }
has_value() { [ "$(ctl 1 get key --print-value-only)" = "$1" ] || fail "the key is not '$1'"; }

MEMBERS=(1)
for origin in founded switched; do
  echo "etcd does not start on a directory that Keelson has $origin"
  rm -rf m1
  if [ $origin = switched ]; then start 1 "$PEERS/bin/etcd-3.5"; serves 1; ctl 1 put key old >/dev/null; stop 1; fi
  start 1 "$SERVER"; serves 1; ctl 1 put key new >/dev/null; stop 1
  for binary in etcd-3.4 etcd-3.5 etcd-3.6 etcd; do
    start 1 "$PEERS/bin/$binary"
    if await "${pids[1]}" curl -fsm5 "$(client_url 1)/version" || wait "${pids[1]}"; then fail "$binary has started"; fi
    grep -q proxy m1.log || fail "$binary has failed for another reason"
  done
  start 1 "$SERVER"; serves 1; has_value new; stop 1
done
echo "etcd starts after the documented abort"
rm -r m1/keelson-store m1/proxy
start 1 "$PEERS/bin/etcd-3.5"; serves 1; has_value old; stop 1

# write: puts keys through each member in turn, and lists those that were acknowledged.
write() {
  local i
  for ((i = 0; ; i++)); do
    if ETCDCTL_DIAL_TIMEOUT=300ms ETCDCTL_COMMAND_TIMEOUT=1s ctl $((i % 3 + 1)) put "written/$i" x; then echo "written/$i" >>acknowledged; fi
  done >/dev/null 2>&1
}
await_writes() { await "$writer" has_lines acknowledged $(($(wc -l <acknowledged) + 6)); }

MEMBERS=(1 2 3)
rm -r m1
for n in 1 2 3; do start $n "$ETCD"; done
serves 1 2 3
: >acknowledged
write &
writer=$!
echo "under writes: a rollout stops at its first member, which is not ready, and is rolled back"
await_writes
stop 3; start 3 "$SERVER"
await "${pids[3]}" grep -q "a majority of etcd's voters must start" m3.log
curl -fsm5 "$(client_url 3)/livez" >/dev/null || fail "the waiting member is not live"
! curl -fsm5 "$(client_url 3)/readyz" >/dev/null || fail "the waiting member is ready"
await_writes
stop 3; start 3 "$ETCD"; serves 3
echo "under writes: a rollout that does not wait for readiness replaces one member at a time"
stop 3; start 3 "$SERVER"
await_writes
stop 2; start 2 "$SERVER"; serves 2 3
await_writes
stop 1; start 1 "$SERVER"; serves 1
await_writes
stop_processes TERM "$writer"
for n in 1 2 3; do
  lost=$(ctl $n get --prefix --keys-only written/ | sort | comm -13 - <(sort acknowledged))
  [ -z "$lost" ] || fail "member $n has lost $lost"
done
echo "  all $(wc -l <acknowledged) acknowledged writes are on every member"
ctl 1 put key saved >/dev/null
ctl 1 snapshot save snapshot.db >/dev/null 2>&1
for n in 1 2 3; do stop $n; done

# restore SNAPSHOT N...: gives each member a directory from etcdutl, for the cluster MEMBERS.
restore() {
  local n
  for n in "${@:2}"; do
    rm -rf "m$n"
    identify "$n" "${MEMBERS[@]}"
    "$PEERS/bin/etcdutl" snapshot restore "$1" --data-dir "m$n" "${IDENTITY[@]}" >restore.log 2>&1
  done
}
# stands_apart N TEXT: the member logs TEXT, and acknowledges no write.
stands_apart() {
  await "${pids[$1]}" grep -q "$2" "m$1.log" || fail "member $1 does not log '$2'"
  ! ETCDCTL_DIAL_TIMEOUT=3s ETCDCTL_COMMAND_TIMEOUT=3s ctl "$1" put key apart >/dev/null 2>&1 || fail "member $1 accepts writes"
}
# An empty variable sets nothing.
IMPORT=''
echo "without the flag: one restored member is imported beside two of etcd, and stands apart"
restore snapshot.db 1 2 3
start 1 "$ETCD"; start 2 "$ETCD"; start 3 "$SERVER"; serves 1 2
ctl 1 put key by-etcd >/dev/null
ctl 1 snapshot save later.db >/dev/null 2>&1
stands_apart 3 "not a Keelson member"
grep -q "Keelson is taking over" m3.log || fail "the import has no warning"
echo "without the flag: a member that is restored into that live cluster stands apart too, and one that has run is rejected"
stop 3; restore later.db 3; start 3 "$SERVER"; stands_apart 3 "not a Keelson member"
stop 2; start 2 "$SERVER"
if wait "${pids[2]}"; then fail "member 2 has started"; fi
grep -q "start the server with ETCD_IMPORT_ETCD_DATA=true" m2.log || fail "the remedy is not the variable"
start 2 "$ETCD"; serves 2; has_value by-etcd
for n in 1 2 3; do stop $n; done
echo "without the flag: two restored members serve beside one of etcd, and beside one with another snapshot"
restore snapshot.db 1 2 3
start 1 "$SERVER"; start 2 "$SERVER"; start 3 "$ETCD"; serves 1 2; has_value saved
ctl 2 put key by-keelson >/dev/null
stands_apart 3 "starting etcd server"
stop 3; restore later.db 3; start 3 "$SERVER"; stands_apart 3 "bootstrapped from different data"
has_value by-keelson
for n in 1 2 3; do stop $n; done

echo "kOps: a temporary member with --force-new-cluster serves etcdutl's output"
MEMBERS=(1)
restore snapshot.db 1
start 1 "$SERVER" --force-new-cluster; serves 1; has_value saved; stop 1

echo "Kubespray: the archive's binary starts with its variables, and reports the archive's version"
version=$("$SERVER" --version | sed -n 's/^etcd Version: //p')
name=etcd-v$version-linux-$(release_architecture)
mkdir "$name" unpacked
cp "$PEERS"/bin/etcd{,ctl,utl} "$name"
tar -cf - "$name" | gzip -1 >"$name.tar.gz"
head -c $(($(stat -Lc %s "$SERVER") * 2 / 3)) "$SERVER" >truncated
for arguments in "snapshot.db $SERVER out" "$name.tar.gz truncated out" "$name.tar.gz snapshot.db out" "$name.tar.gz $ETCD out" "$name.tar.gz $SERVER ."; do
  read -ra words <<<"$arguments"
  status=0
  "$ROOT/scripts/release/etcd-archive.sh" "${words[@]}" >archive.log 2>&1 || status=$?
  [ $status = 2 ] || fail "etcd-archive.sh $arguments has ended with $status"
done
"$ROOT/scripts/release/etcd-archive.sh" "$name.tar.gz" "$SERVER" out >variables.yml
grep -qx "etcd_binary_checksum: sha256:$(sha256sum <"out/$name.tar.gz" | cut -d' ' -f1)" variables.yml || fail "wrong checksum"
grep -qx "etcd_version: \"$version\"" variables.yml || fail "wrong version"
tar -C unpacked -xzf "out/$name.tar.gz"
cmp "unpacked/$name/etcd" "$SERVER"
grep -qF "$(sha256sum <"$SERVER" | cut -d' ' -f1)" "unpacked/$name/LICENSES-keelson.txt" || fail "the archive lacks the binary's licenses"
cmp "unpacked/$name/etcdutl" "$PEERS/bin/etcdutl"
start 1 ETCD_PROXY=off ETCD_METRICS=basic ETCD_ELECTION_TIMEOUT=5000 ETCD_HEARTBEAT_INTERVAL=250 ETCD_INITIAL_CLUSTER_TOKEN=k8s_etcd \
  ETCD_INITIAL_CLUSTER_STATE=existing ETCD_AUTO_COMPACTION_RETENTION=8 ETCD_SNAPSHOT_COUNT=10000 ETCD_MAX_SNAPSHOTS=5 ETCD_MAX_WALS=5 \
  ETCD_QUOTA_BACKEND_BYTES=2147483648 ETCD_MAX_REQUEST_BYTES=1572864 ETCD_LOG_LEVEL=info ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK=True \
  ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL=5s "unpacked/$name/etcd"
serves 1; has_value saved
curl -fsm5 "$(client_url 1)/health" >/dev/null || fail "Kubespray's health check fails"
echo "all steps passed"
