#!/usr/bin/env bash
# Backs up to a real S3 server (SeaweedFS, on loopback) and restores from it: multipart uploads, an incremental backup, pruning, the lock,
# wrong credentials, a profile in ~/.aws, a missing bucket, and a server that is down.
#
#   scripts/tests/compat/s3.sh
#
# env: SERVER (default target/release/keelson); WEED (default weed; conda-forge's package seaweedfs); PEERS has bin/etcdctl; PORT (default
# random) is the first of 12 ports.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
. "$(dirname "$0")/../s3-server.sh"
[ $# -eq 0 ] || usage
SERVER=$(realpath "${SERVER:-$ROOT/target/release/keelson}")
: "${PORT:=$(random_port)}"
need "build it, or set SERVER" "$SERVER"
need "run scripts/peers/etcd.sh" "$PEERS/bin/etcdctl"
source=$PORT restored=$((PORT + 2)) s3=$((PORT + 4)) pids=()
dir=$(mktemp -d)
trap 'stop_processes KILL "${pids[@]}"; rm -rf "$dir"' EXIT
cd "$dir"

start_s3 "$s3"
weed=$S3_PID
pids+=("$weed")

# succeeds TEXT ARGUMENT... and fails TEXT ARGUMENT...: how keelson must end, and what it must print.
succeeds() { "$SERVER" "${@:2}" >out 2>&1 || { cat out; exit 1; }; printed "$1"; }
fails() { ! "$SERVER" "${@:2}" >out 2>&1 || { cat out; exit 1; }; printed "$1"; }
printed() { grep -E -- "$1" out || { echo "expected: $1"; cat out; exit 1; }; }
fill() { # PREFIX COUNT: values of 1 MB
  local n
  for ((n = 0; n < $2; n++)); do head -c 750000 /dev/urandom | base64 -w0 | etcdctl_at "$source" put "$1$n" >/dev/null; done
}
is_locked() { curl -fsm5 -H "Accept: application/json" "http://127.0.0.1:$((PORT + 10))/buckets/backups/clusters/main/" | grep -q LOCK-; }
content() { etcdctl_at "$1" get "" --prefix | sha256sum; }

MEMBER_LOG=member.log start_member "$source" "$SERVER" --data-dir source
pids+=("$MEMBER_PID")
url=s3://backups/clusters/main
backup=(backup --endpoints "127.0.0.1:$source" --to "$url" --keep 2)
fill a/ 40
succeeds 'to 41,' "${backup[@]}"
before=$(content "$source")
fill b/ 2
succeeds 'to 43,' "${backup[@]}"
fill c/ 4
"$SERVER" "${backup[@]}" --rate 1 >slow 2>&1 &
slow=$!
pids+=("$slow")
await "$slow" is_locked
fails 'another backup is running' "${backup[@]}"
wait "$slow"
grep 'old backups removed: 1$' slow
succeeds 'backups: 2, .* all intact' check "$url"

succeeds 'up to revision 41' restore --from "$url" --at 41 --data-dir restored
MEMBER_LOG=member.log start_member "$restored" "$SERVER" --data-dir restored
pids+=("$MEMBER_PID")
[ "$(content "$restored")" = "$before" ]
before=$(content "$source")
etcdctl_at "$source" del a/ --prefix >/dev/null
succeeds '40 recreated' restore --from "$url" --prefix a/ --endpoints "127.0.0.1:$source"
[ "$(content "$source")" = "$before" ]

AWS_SECRET_ACCESS_KEY=wrong fails 'SignatureDoesNotMatch' "${backup[@]}"
fails 'NoSuchBucket' backup --list --to s3://absent/x
mkdir .aws
printf '[default]\naws_access_key_id = keelson\naws_secret_access_key = secret\n' >.aws/credentials
AWS_ACCESS_KEY_ID='' AWS_SECRET_ACCESS_KEY='' succeeds 'to 47,' backup --list --to "$url"
stop_processes KILL "$weed"
AWS_MAX_ATTEMPTS=3 fails 'Connection refused' "${backup[@]}"
[ ! -e s3: ]
echo "all passed"
