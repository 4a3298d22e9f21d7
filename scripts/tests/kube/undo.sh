#!/usr/bin/env bash
# A namespace is deleted under kube-apiserver and kube-controller-manager, and `keelson restore --namespace` brings it back.
#
#   scripts/tests/kube/undo.sh
#
# First from the cluster's history; then, after another deletion and a compaction, from a backup. A minute after each restore, every object
# must be there with its UID. A neighbouring namespace and cluster-scoped objects of the same name must be unchanged. Exits 1 otherwise.
# env: PEERS (default ~/.cache/keelson-peers) has the binaries,
#      SERVER (default target/release/keelson), PORT=25790, APIPORT=25870, KEEP=1 keeps logs and data.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/../../lib.sh"
[ $# = 0 ] || usage
cd "$ROOT"
PORT=${PORT:-25790}
export APIPORT=${APIPORT:-25870} APISERVER_ONLY=1 KWOK=off APISERVER_EXTRA=--etcd-compaction-interval=0
need "scripts/peers/kube.sh builds it" "$PEERS/bin/kube-controller-manager"
need "install it" jq
. scripts/tests/kube/common.sh
RESOURCES=deployments,replicasets,pods,secrets,configmaps,services,endpointslices,serviceaccounts,persistentvolumeclaims,widgets

keelson() { "$SERVER" "$@" --endpoints "$(client_url 1)"; }
create() { kube k create "$@" >/dev/null; }
# define KIND SCOPE
define() {
  create -f - <<EOF
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ${1,}s.keelson.test}
spec:
  group: keelson.test
  scope: $2
  names: {plural: ${1,}s, kind: $1}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
EOF
  await "$MEMBER_PID" kube k get "${1,}s"
}
# owner NAMESPACE OBJECT: a list of owner references.
owner() { kube k -n "$1" get "$2" -o json | jq -c '[{apiVersion, kind, name: .metadata.name, uid: .metadata.uid}]'; }
pods() { kube k -n "$1" get pods -o name | wc -l; }
# fill NAMESPACE CONFIGMAPS: a Widget owns a Deployment, which owns the ConfigMaps. In key order, each dependent precedes its owner.
fill() {
  create namespace "$1"
  create -n "$1" -f - <<<'{"apiVersion": "keelson.test/v1", "kind": "Widget", "metadata": {"name": "web"}}'
  create -n "$1" deployment web --image=none:1 --replicas=3
  create -n "$1" deployment worker --image=none:1 --replicas=2
  kube k -n "$1" patch deployment web -p "{\"metadata\": {\"ownerReferences\": $(owner "$1" widget/web)}}" >/dev/null
  create -n "$1" secret generic password --from-literal=password=example
  create -n "$1" service nodeport web --tcp=80
  jq -n --argjson count "$2" --argjson owners "$(owner "$1" deployment/web)" 'range($count) |
    {apiVersion: "v1", kind: "ConfigMap", metadata: {name: "c\(.)", ownerReferences: $owners}, data: {a: ("x" * 20000)}}' |
    create -n "$1" --validate=false -f -
  create -n "$1" -f - <<EOF
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, volumeName: $1-disk}
EOF
  wait_for "pods in $1" 120 5 pods "$1"
}
# objects NAMESPACE: a sorted line for it and each of its objects.
objects() {
  { kube k get namespace "$1" -o json && kube k -n "$1" get "$RESOURCES" -o json; } |
    jq -c '(.items // [.])[] | [.kind, (.metadata | .name, .uid, .deletionTimestamp), .spec, (.data // {} | map_values(.[:20]))]' | sort
}
neighbours() {
  kube k get namespace/shop-staging clusterrole/shop tenant/shop -o json
  kube k -n shop-staging get "$RESOURCES" -o json
}
delete_shop() {
  kube k delete namespace shop --timeout=180s
  # A restore that reached these would revert the label.
  kube k -n shop-staging label --overwrite namespace/shop-staging clusterrole/shop tenant/shop secret/password "at=$SECONDS" >/dev/null
}
# restore_shop FLAG...
restore_shop() {
  neighbours >"$DIR/neighbours"
  keelson restore --namespace shop "$@" >"$DIR/report" 2>&1 || finding "restore $* failed"
  grep -v '^+' "$DIR/report"
  grep -q 'volume shop-disk was deleted' "$DIR/report" || finding "restore $* did not name the missing volume"
  # The time that controllers get to do harm.
  sleep 60
  objects shop | diff "$DIR/objects" - || finding "the objects differ after restore $*"
  neighbours | diff "$DIR/neighbours" - || finding "the neighbours differ after restore $*"
  kill -0 "$(cat "$RUN/kube-controller-manager.pid")" || finding "kube-controller-manager has ended"
  say "compared $(wc -l <"$DIR/objects") objects"
}

MEMBER_LOG=$DIR/member.log start_member "$PORT" "$SERVER" --data-dir "$DIR/data"
kube up "$(client_url 1)"
define Widget Namespaced
define Tenant Cluster
kube components
create clusterrole shop --verb=get --resource=pods
create -f - <<<'{"apiVersion": "keelson.test/v1", "kind": "Tenant", "metadata": {"name": "shop"}}'
fill shop-staging 1
fill shop 400
objects shop >"$DIR/objects"
read -r address port < <(kube k -n shop get service web -o 'jsonpath={.spec.clusterIP} {.spec.ports[0].nodePort}{"\n"}')

delete_shop
create service nodeport taker --tcp=80 --node-port="$port"
create service clusterip other --tcp=80 --clusterip="$address" || say "the first Service has taken $address by chance"
keelson restore --namespace shop --dry-run >"$DIR/report" 2>&1
for taken in "address $address" "node port $port"; do
  grep -q "$taken was reassigned" "$DIR/report" || finding "the dry run did not name the $taken"
done
kube k delete --ignore-not-found service taker other >/dev/null
restore_shop

delete_shop
keelson backup --to "$DIR/backups"
gateway 1 kv/compaction "$(gateway 1 kv/range '{"key": "AA=="}' | jq '.header | {revision}')" >/dev/null
[[ $(keelson restore --namespace shop 2>&1) == *"use a backup"* ]] || finding "a compacted point was not rejected"
restore_shop --from "$DIR/backups"
tell_findings
