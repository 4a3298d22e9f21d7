#!/usr/bin/env bash
# Three members under kube-apiserver are lost, and restored from a backup with no flag but their place. The API server is not restarted.
#
#   scripts/tests/kube/restore.sh
#
# Its cache has seen creations, changes and deletions that the backup lacks. Afterwards a list from the cache must equal the store, and a
# watch from before the loss must be told to list again. Exits 1 otherwise.
# env: PEERS (default ~/.cache/keelson-peers) has the binaries,
#      SERVER (default target/release/keelson), PORT=25890, APIPORT=25950, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
[ $# = 0 ] || usage
export APIPORT=${APIPORT:-25950} APISERVER_ONLY=1
PORT=${PORT:-25890} FLAGS=() CLUSTER_OPTIONS=()
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcdctl"
. scripts/tests/kube/common.sh
OBJECTS=https://127.0.0.1:$APIPORT/api/v1/namespaces/written/configmaps

create() { json_curl -f "$OBJECTS" -d "{\"metadata\":{\"name\":\"$1\"}}" >/dev/null; }
# Each prints the names and revisions of the objects.
cached() { json_curl -f "$OBJECTS?resourceVersion=0" | jq -r '.items[].metadata | "\(.name) \(.resourceVersion)"' | sort; }
stored() {
  etcdctl_at "$PORT" get --prefix /registry/configmaps/written/ -w json |
    jq -r '.kvs[] | "\(.key | @base64d | split("/")[-1]) \(.mod_revision)"' | sort
}
is_cache_current() { [ "$(cached)" = "$(stored)" ]; }

start_cluster
kube up "$(client_urls)"
APISERVER=$(cat "$RUN/kube-apiserver.pid")
kube k create namespace written >/dev/null
for n in $(seq 10); do create "kept-$n"; done
"$SERVER" backup --endpoints "$(client_urls)" --to "$DIR/backups"
saved=$(stored)
for n in $(seq 30); do create "lost-$n"; done
kube k -n written delete configmap kept-1 >/dev/null
kube k -n written label configmap kept-2 change=lost >/dev/null
await "$APISERVER" is_cache_current
seen=$(json_curl -f "$OBJECTS" | jq -r .metadata.resourceVersion)

for n in 1 2 3; do kill_member $n; done
stop_cluster
rm -r "$DIR"/m[123] "$DIR"/m[123].log
for n in 1 2 3; do "$SERVER" restore --from "$DIR/backups" --data-dir "$DIR/m$n"; done
start_cluster
[ "$(stored)" = "$saved" ] || finding "the store differs from the backup"
await "$APISERVER" create new
await "$APISERVER" is_cache_current
say "the cache has the store's $(stored | wc -l) objects"

json_curl "$OBJECTS?watch=true&timeoutSeconds=5&resourceVersion=$seen" | jq -se '.[0] | (.object // .).code == 410' >/dev/null ||
  finding "a watch from before the loss is not told to list again"
kill -0 "$APISERVER" || finding "the API server has ended"
tell_findings
