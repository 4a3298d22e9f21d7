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
[ $# -eq 0 ] || usage
SERVER=$(realpath "${SERVER:-$ROOT/target/release/keelson}")
: "${WEED:=weed}" "${PORT:=$(random_port)}"
need "build it, or set SERVER" "$SERVER"
need "install SeaweedFS, or set WEED" "$WEED"
need "run scripts/peers/etcd.sh" "$PEERS/bin/etcdctl"
source=$PORT restored=$((PORT + 2)) s3=$((PORT + 4)) pids=()
dir=$(mktemp -d)
trap 'stop_processes KILL "${pids[@]}"; rm -rf "$dir"' EXIT
cd "$dir"

# Nothing of the user's AWS settings is used.
unset "${!AWS_@}"
export HOME=$dir NO_PROXY=127.0.0.1 AWS_ENDPOINT_URL=http://127.0.0.1:$s3 AWS_METADATA_ENDPOINT=http://127.0.0.1:$s3
export AWS_ACCESS_KEY_ID=keelson AWS_SECRET_ACCESS_KEY=secret
echo '{"identities": [{"name": "k", "credentials": [{"accessKey": "keelson", "secretKey": "secret"}], "actions": ["Admin"]}]}' >s3.json
mkdir weed
"$WEED" server -dir weed -ip 127.0.0.1 -ip.bind 127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB 256 -volume.max 20 \
  -s3 -s3.config s3.json -s3.port "$s3" -s3.port.grpc $((PORT + 5)) -s3.port.iceberg 0 -master.port $((PORT + 6)) \
  -master.port.grpc $((PORT + 7)) -volume.port $((PORT + 8)) -volume.port.grpc $((PORT + 9)) -filer.port $((PORT + 10)) \
  -filer.port.grpc $((PORT + 11)) >weed.log 2>&1 &
weed=$!
pids+=("$weed")
await "$weed" curl -fsm5 "$AWS_ENDPOINT_URL/healthz" || { tail weed.log; exit 1; }
await "$weed" curl -fsm5 -X POST "http://127.0.0.1:$((PORT + 10))/buckets/backups/"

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
