#!/usr/bin/env bash
# kube-apiserver on three members with three raft groups, while ranges split, move and merge by themselves.
#
#   scripts/tests/kube/ranges.sh [--megabytes 40] [--timeout 300] [-- FLAG...]
#
# ConfigMaps of 100 kB are created in twelve namespaces, until ranges split at 8 MiB. Then some are patched up to 200 times a second, until
# a range moves. Then all are deleted, and the ranges must merge. One watch must receive every change. No request may fail, and the API
# server must not list again. Exits 1 otherwise. --timeout is the number of seconds that the reconciler has in each phase. Flags after --
# go to the members. It needs curl 7.84 or later, and no other component of Kubernetes than kube-apiserver and kubectl.
# env: PEERS (default ~/.cache/keelson-peers) has the binaries,
#      SERVER (default target/release/keelson), PORT=25590, APIPORT=26943, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/../groups/common.sh"
cd "$ROOT"
export APIPORT=${APIPORT:-26943} APISERVER_ONLY=1 APISERVER_EXTRA="--etcd-compaction-interval=30s ${APISERVER_EXTRA:-}"
PORT=${PORT:-25590}
MEGABYTES=40 TIMEOUT=300 FLAGS=(--raft-groups 3)
parse_options '--megabytes=#MEGABYTES --timeout=#TIMEOUT --+FLAGS' "$@"
[ "$MEGABYTES" -ge 10 ] || reject "--megabytes must be at least 10, or nothing splits"
. scripts/tests/kube/common.sh
API=https://127.0.0.1:$APIPORT/api/v1 OBJECTS=$((10 * MEGABYTES)) THRESHOLD=$((8 << 20))
METADATA='Accept: application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1'

# request METHOD PATH CONTENT_TYPE BODY: one entry of a configuration file of curl.
request() {
  printf 'next\nrequest = %s\nurl = "%s/%s"\ncacert = "%s/pki/ca.crt"\noutput = /dev/null\nmax-time = 60\n' "$1" "$API" "$2" "$RUN"
  printf 'header = "%s"\n' "Authorization: Bearer admintoken" "Content-Type: application/$3" "$METADATA"
  printf 'data-binary = "%s"\nwrite-out = "%%{http_code}\\n"\n' "${4//\"/\\\"}"
}
# send: sends the requests on stdin over one connection, and appends their status codes to $DIR/codes.
send() { tail -n +2 | curl -sS --rate 200/s -K - >>"$DIR/codes" || finding "curl failed"; }
# events TYPE: how many the watch has received.
events() { grep -c "^{\"type\":\"$1\"" "$DIR/watch" || true; }
automatic_count() { ranges --json | jq -s 'map(select(.automatic and (.key | startswith("/registry/configmaps/team-")))) | length'; }

start_cluster
set_range_policy '{"split_bytes": '$THRESHOLD', "merge_bytes": 2097152, "merge_after_seconds": 10, "rest_seconds": 30,
  "split_writes_per_second": 1000000, "move_writes_per_second": 1000000}'
kube up "$(client_urls)" || abort "kube-apiserver did not start"
count_caches
# Requests that came before the API server was ready failed too.
FAILED=$(metric apiserver_request_total 'code="5')
start_watch "$API/configmaps?watch=1&labelSelector=app%3Dranges" -H "$METADATA"

printf '{"metadata":{"generateName":"large-","labels":{"app":"ranges"}},"data":{"x":"%s"}}' "$(head -c 75000 /dev/urandom | base64 -w0)" \
  >"$DIR/large.json"
{
  for team in $(seq 0 11); do
    request POST namespaces json '{"metadata":{"name":"team-'"$team"'"}}'
    request POST "namespaces/team-$team/configmaps" json '{"metadata":{"name":"hot","labels":{"app":"ranges"}}}'
  done
  for n in $(seq $OBJECTS); do request POST "namespaces/team-$((n % 12))/configmaps" json "@$DIR/large.json"; done
} | send
wait_for "all ranges within 8 MiB" "$TIMEOUT" yes all_within $THRESHOLD
[ "$(automatic_count)" -gt 0 ] || finding "the ConfigMaps were not split"
say "$OBJECTS ConfigMaps; $(range_count) ranges"

ranges policy set - >/dev/null <<<"$(ranges policy --json | jq '.move_writes_per_second = 10 | .move_after_seconds = 10')"
patches=0 moves=$(actions move) deadline=$((SECONDS + TIMEOUT))
while [ "$(actions move)" = "$moves" ] && [ $SECONDS -lt $deadline ]; do
  for n in $(seq $((patches + 1)) $((patches + 600))); do
    request PATCH "namespaces/team-$((n % 12))/configmaps/hot" merge-patch+json '{"data":{"n":"'"$n"'"}}'
  done | send
  patches=$((patches + 600))
done
[ "$(actions move)" != "$moves" ] || finding "no range moved in $TIMEOUT s"
say "$patches patches; $(($(actions move) - moves)) moves"

for team in $(seq 0 11); do
  kube k delete --raw "/api/v1/namespaces/team-$team/configmaps" >/dev/null || finding "deleting the ConfigMaps of team-$team failed"
done
wait_for "automatic boundaries among the ConfigMaps" "$TIMEOUT" 0 automatic_count
request POST namespaces/team-0/configmaps json '{"metadata":{"name":"last","labels":{"app":"ranges"}}}' | send

wait_for "ADDED events" 30 $((OBJECTS + 13)) events ADDED
wait_for "MODIFIED events" 30 $patches events MODIFIED
wait_for "DELETED events" 30 $((OBJECTS + 12)) events DELETED
check_watch configmaps
stop_processes TERM "$WATCH"
failed=$(grep -vc '^20[01]$' "$DIR/codes" || true) errors=$(($(metric apiserver_request_total 'code="5') - FAILED))
[ $((failed + errors)) = 0 ] || finding "$failed of the script's requests failed, and the API server counts $errors server errors"
find_lists
echo "in $SECONDS s: $(wc -l <"$DIR/codes") requests, $failed failed; $(action_summary)"
cat "$DIR/lists"
tell_findings
