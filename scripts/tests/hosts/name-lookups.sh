#!/usr/bin/env bash
# The static server and operator resolve a name from /etc/hosts, and report one that does not resolve, on a host with
# `hosts: files dns myhostname`. It runs in namespaces of its own, without a network.
#
#   scripts/tests/hosts/name-lookups.sh
#
# Needs root, and libnss-myhostname, installed or in LD_LIBRARY_PATH.
# env: STATIC has both binaries; by default the directory in which scripts/release.sh builds them.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
[ $# -gt 0 ] || exec unshare --mount --net "$SCRIPT_PATH" --inside
[ "$1" = --inside ] || usage
STATIC=$(static_directory) PORT=${PORT:-2379}
need "run scripts/release.sh" "$STATIC"/keelson{,-operator}
[[ $(readelf -l "$STATIC"/keelson{,-operator}) != *INTERP* ]] || reject "the binaries in $STATIC are not static"
DIR=$(mktemp -d)
trap 'stop_processes KILL "${MEMBER_PID:-}"; rm -rf "$DIR"' EXIT
ip link set lo up
replace() { echo "$2" >"$DIR/$1" && mount --bind "$DIR/$1" "/etc/$1"; }
replace nsswitch.conf 'hosts: files dns myhostname'
replace hosts '127.0.0.1 localhost known.test'
replace resolv.conf 'nameserver 127.0.0.1'
getent hosts any.localhost >/dev/null || reject "the module myhostname is not in use: install libnss-myhostname"

# expect STATUS PATTERN BINARY ARGUMENT...
expect() {
  local output status=0
  output=$(timeout 60 env -i "LD_LIBRARY_PATH=${LD_LIBRARY_PATH:-}" "KUBECONFIG=$DIR/kubeconfig" "$STATIC/$3" "${@:4}" 2>&1) || status=$?
  say "${*:3}: exit code $status: $output"
  [[ $status = "$1" && $output =~ $2 ]] || finding "${*:3}: expected exit code $1 and '$2'"
}
start_member "$PORT" "$STATIC/keelson" --data-dir "$DIR/data" --log-outputs "$DIR/log"
expect 0 default keelson versions --endpoints "http://known.test:$PORT"
expect 1 'lookup address' keelson versions --endpoints "http://unknown.test:$PORT"
# Only the module knows these names.
expect 1 'lookup address' keelson versions --endpoints "http://any.localhost:$PORT"
expect 1 'lookup address' keelson versions --endpoints "http://_gateway:$PORT"

jq -n --arg port "$PORT" '["known.test", "unknown.test", "_gateway"] | {
  clusters: map({name: ., cluster: {server: "http://\(.):\($port)"}}), contexts: map({name: ., context: {cluster: .}})
}' >"$DIR/kubeconfig"
# The member stands in for an API server.
expect 1 404 keelson-operator lint --context known.test
expect 1 'lookup address' keelson-operator lint --context unknown.test
expect 1 'lookup address' keelson-operator lint --context _gateway

gateway 1 cluster/member/add '{"peerURLs":["http://unknown.test:2380"],"isLearner":true}' >/dev/null || finding "no learner was added"
await "$MEMBER_PID" grep 'lookup address' "$DIR/log" || finding "the member ended in the lookup of a peer"
gateway 1 kv/put '{"key":"YQ=="}' >/dev/null || finding "the member does not serve"
tell_findings
