#!/usr/bin/env bash
# kube-apiserver on two replica sets, with TLS and authentication, of which one loses two disks during writes.
#
#   scripts/tests/kube/lost-set.sh [--set 1] [--objects 30]
#
# ConfigMaps are created in set 0 and Secrets in set 1. After --objects of each, one member of --set is killed, so that it is stale. After as
# many again, the other two are killed and their directories deleted. Then comes "Restore the survivors into several sets" of docs/operate/sets.md.
#
# Every object that was acknowledged up to the reported revision must be back unchanged, and no later one. Exits 1 otherwise.
# env: PEERS (default ~/.cache/keelson-peers) has the binaries,
#      SERVER (default target/release/keelson), PORT=25590, APIPORT=25670, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/../sets/common.sh"
cd "$ROOT"
export APIPORT=${APIPORT:-25670} APISERVER_ONLY=1
PORT=${PORT:-25590} SCHEME=https SET=1 OBJECTS=30 WRITERS=()
CLUSTER_OPTIONS=(--members 6 --tls) FLAGS=(--replication-factor 3 --raft-boundaries /registry/s)
parse_options '--set=SET --objects=#OBJECTS' "$@"
[[ $SET == [01] ]] || reject "--set must be 0 or 1"
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcdctl"
. scripts/tests/kube/common.sh
export APISERVER_EXTRA="--etcd-cafile=$DIR/tls/ca.crt --etcd-certfile=$DIR/tls/root.crt --etcd-keyfile=$DIR/tls/root.key"
end_servers() { stop_processes TERM "${WRITERS[@]}" "${CLUSTER_PID:-}"; }

# store USER MEMBER ARGUMENT...
store() {
  "$PEERS/bin/etcdctl" --cacert "$DIR/tls/ca.crt" --cert "$DIR/tls/$1.crt" --key "$DIR/tls/$1.key" --endpoints "$(client_url "$2")" \
    --dial-timeout 30s --command-timeout 30s "${@:3}"
}
header() { store root "$1" get none -w fields | sed -n "s/^\"$2\" : //p"; }
# api RESOURCE CURL_ARGUMENT...
api() { json_curl -f -m 20 "${@:2}" "https://127.0.0.1:$APIPORT/api/v1/namespaces/written/$1"; }
create() { api "$1" -d "{\"metadata\":{\"generateName\":\"o-\"},\"data\":{\"x\":\"$(head -c 600 /dev/urandom | base64 -w0)\"}}"; }
create_for_ever() {
  local object
  while :; do
    if object=$(create "$1"); then echo "${object//$'\n'/}" >>"$DIR/$1"; else sleep 0.2; fi
  done
}
has_created() { has_lines "$DIR/configmaps" "$1" && has_lines "$DIR/secrets" "$1"; }
# A sorted line for each object on stdin, with its revision first.
summary() { jq -r '[.metadata | .resourceVersion, .name, .uid] + [.data.x] | join(" ")' | sort; }
checksums() { find "$DIR/old" -type f -exec cksum {} + | sort; }

start_cluster 6
{ store root 1 user add root --no-password && store root 1 role add root && store root 1 user grant-role root root &&
  store root 1 auth enable; } >/dev/null
old_id=$(header 1 ClusterID) survivor=$((3 * SET + 1))
kube up "$(client_url 2),$(client_url 5)" || abort "kube-apiserver did not start"
kube k create namespace written >/dev/null
for resource in configmaps secrets; do
  create_for_ever $resource &
  WRITERS+=($!)
done
await "$CLUSTER_PID" has_created "$OBJECTS"
served=$(header $survivor Revision)
kill_member $survivor
await "$CLUSTER_PID" has_created $(($(wc -l <"$DIR/secrets") + OBJECTS))
for n in $((survivor + 1)) $((survivor + 2)); do
  kill_member "$n"
  rm -r "$DIR/m$n"
done
say "set $SET has lost two disks; member $survivor had served revision $served"

kube down
end_servers
WRITERS=() CLUSTER_PID=
mkdir "$DIR/old"
mv "$DIR"/m[1-6]* "$DIR/old"
before=$(checksums)
"$SERVER" backup --from-data-dir "$DIR/old/m1" --from-data-dir "$DIR/old/m4" --to "$DIR/rescue" | tee "$DIR/report" || abort "no backup"
[ "$(checksums)" = "$before" ] || finding "the backup changed its sources"
revision=$(sed -n 's/^consistent up to revision //p' "$DIR/report")
[ "$revision" -ge "$served" ] || finding "the backup ends at revision $revision, before $served"
for n in 1 2 3 4 5 6; do
  identify $n 1 2 3 4 5 6
  "$SERVER" restore --from "$DIR/rescue" --data-dir "$DIR/m$n" "${IDENTITY[@]}" --initial-cluster-token cluster.sh "${FLAGS[@]}" ||
    abort "member $n was not restored"
done
start_cluster 6

bumped=$(header 1 Revision)
[ "$bumped" -gt $((revision + 1000000000)) ] || finding "revision $revision was bumped to $bumped"
for n in 1 2 3 4 5 6; do
  [ "$(header $n Revision)" = "$bumped" ] || finding "member $n is at revision $(header $n Revision)"
done
[ "$(header 1 ClusterID)" != "$old_id" ] || finding "the cluster has its old ID"
[[ $(store root 1 get none --rev "$revision" 2>&1) == *compacted* ]] || finding "revision $revision is not compacted"
[[ $(store alice 4 get none 2>&1) == *"permission denied"* ]] || finding "authentication is off"
kube up "$(client_url 2),$(client_url 5)" || abort "kube-apiserver did not start again"
for resource in configmaps secrets; do
  summary <"$DIR/$resource" | awk -v last="$revision" '$1 <= last' >"$DIR/$resource.wanted"
  api $resource | jq '.items[]' | summary >"$DIR/$resource.found"
  wanted=$(wc -l <"$DIR/$resource.wanted") missing=$(comm -23 "$DIR/$resource".{wanted,found} | wc -l)
  say "$resource: $(wc -l <"$DIR/$resource") acknowledged, $wanted up to revision $revision, $missing of those missing or changed"
  if [ "$wanted" -lt "$OBJECTS" ] || [ "$missing" -gt 0 ]; then finding "$resource are missing"; fi
  awk -v last="$revision" '$1 > last {exit 1}' "$DIR/$resource.found" || finding "there are $resource after revision $revision"
  create $resource >/dev/null || finding "no $resource can be created"
done
tell_findings
