#!/usr/bin/env bash
# A namespace is deleted under kube-apiserver and kube-controller-manager, and `keelson restore --namespace` brings it back.
#
#   scripts/tests/kube/undo.sh
#
# It is restored from the cluster's history; from a backup, after a compaction; and after its top owner was deleted, while the garbage
# collector has a backlog. Each time the collector is then made to examine dependents, and every object must be there with its UID.
# Then the namespace is reinstalled, and a restore must leave the new objects alone. A neighbouring namespace and cluster-scoped
# objects of the same name must be unchanged. Last, a CRD is deleted, and its undo must bring back its objects. Exits 1 otherwise.
# env: PEERS (default ~/.cache/keelson-peers) has the binaries,
#      SERVER (default target/release/keelson), PORT=25790, APIPORT=25870, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
[ $# = 0 ] || usage
cd "$ROOT"
PORT=${PORT:-25790}
export APIPORT=${APIPORT:-25870} APISERVER_ONLY=1 KWOK=off APISERVER_EXTRA=--etcd-compaction-interval=0
export CONTROLLER_MANAGER_EXTRA="--leader-elect-lease-duration=8s --leader-elect-renew-deadline=7s --leader-elect-retry-period=1s"
need "scripts/peers/kube.sh builds it" "$PEERS/bin/kube-controller-manager"
need "install it" jq
. scripts/tests/kube/common.sh
RESOURCES=deployments,replicasets,pods,secrets,configmaps,services,endpointslices,serviceaccounts,persistentvolumeclaims,jobs,widgets

keelson() { "$SERVER" "$@" --endpoints "$(client_url 1)"; }
create() { kube k create "$@" >/dev/null; }
# Starts kube-controller-manager again whenever it exits, as a kubelet would.
supervise() {
  until [ -e "$DIR/over" ]; do
    if ! is_running kube-controller-manager; then
      say "kube-controller-manager has exited: $(tail -1 "$RUN/kube-controller-manager.log" | cut -c1-200)"
      kube components || true
    fi
    sleep 0.2
  done
}
trap '[ $? = 0 ] || KEEP=1; touch "$DIR/over"; [ -z "${SUPERVISOR:-}" ] || wait "$SUPERVISOR" || true; clean_up' EXIT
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
configmaps() { etcdctl_at "$PORT" get --prefix --keys-only /registry/configmaps/shop/c | grep -c . || true; }
has_fewer_configmaps() { [ "$(configmaps)" -lt "$1" ]; }
revision() { status_field "$PORT" revision; }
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
unexamined() { kube k -n shop get "$@" -o json | grep -c '"name": "absent"' || true; }
# Gives dependents a second owner, which does not exist. The collector then checks all their owners: it removes that reference if it
# finds the real one, and otherwise deletes the object.
examine() {
  local dependents owner
  mapfile -t dependents < <(kube k -n shop get deployments,replicasets,pods,configmaps -o name | grep -E '/(web|worker-|c[0-9]*0$)')
  owner="{\"apiVersion\": \"v1\", \"kind\": \"Secret\", \"name\": \"absent\", \"uid\": \"absent-$SECONDS\"}"
  kube k -n shop patch "${dependents[@]}" -p "{\"metadata\": {\"ownerReferences\": [$owner]}}" >/dev/null || finding "cannot add an owner"
  wait_for "unexamined of ${#dependents[@]} dependents" 120 0 unexamined deployments,replicasets,pods,configmaps
}
# restore_shop EXPECTED FLAG...: the report must match the pattern, and the namespace must have the objects in $DIR/objects.
restore_shop() {
  local expected=$1
  shift
  neighbours >"$DIR/neighbours"
  keelson restore --namespace shop --verify-after 2s "$@" >"$DIR/report" 2>&1 || finding "restore $* failed"
  grep -v '^+' "$DIR/report"
  grep -q "$expected" "$DIR/report" || finding "restore $* did not report: $expected"
  examine
  objects shop | diff "$DIR/objects" - || finding "the objects differ after restore $*"
  neighbours | diff "$DIR/neighbours" - || finding "the neighbours differ after restore $*"
  is_running kube-scheduler || finding "kube-scheduler has ended"
  say "compared $(wc -l <"$DIR/objects") objects"
}
# install NAME: a claim on a new volume that is deleted with it, a Pod on the node of that name, and a Deployment.
install() {
  create -n shop -f - <<EOF
apiVersion: v1
kind: PersistentVolume
metadata: {name: $1}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], persistentVolumeReclaimPolicy: Delete, csi: {driver: keelson.test, volumeHandle: $1}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: db}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, volumeName: $1}
---
apiVersion: v1
kind: Pod
metadata: {name: db-0}
spec: {nodeName: $1, containers: [{name: db, image: none:1}]}
EOF
  create -n shop deployment app --image="none:$1"
  wait_for "the claim of volume $1" 120 Bound kube k -n shop get pvc db -o 'jsonpath={.status.phase}'
}
job_pods() { kube k -n shop get pods -l job-name=once -o name; }

start_store
kube up "$(client_url 1)"
define Widget Namespaced
define Tenant Cluster
kube components
supervise &
SUPERVISOR=$!
jq -n '("old", "new") | {apiVersion: "v1", kind: "Node", metadata: {name: .}, spec: {unschedulable: true}}' | create -f -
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
restore_shop 'volume shop-disk was deleted'

delete_shop
keelson backup --to "$DIR/backups"
gateway 1 kv/compaction "$(gateway 1 kv/range '{"key": "AA=="}' | jq '.header | {revision}')" >/dev/null
[[ $(keelson restore --namespace shop 2>&1) == *"use a backup"* ]] || finding "a compacted point was not rejected"
restore_shop 'volume shop-disk was deleted' --from "$DIR/backups"

point=$(revision)
kube k -n shop delete widget web --wait=false
await "$MEMBER_PID" has_fewer_configmaps 400
backlog=$(configmaps)
say "the collector has $backlog ConfigMaps to go"
[ "$backlog" -gt 0 ] || finding "the collector has no backlog"
restore_shop 'this restarts kube-controller-manager' --at "$point"

install old
create -n shop job once --image=none:1
wait_for "pods before the reinstall" 120 8 pods shop
point=$(revision)
kube k -n shop patch "$(job_pods)" --subresource=status -p '{"status": {"phase": "Succeeded"}}' >/dev/null
kube k -n shop wait --for=condition=Complete job/once --timeout=120s
kube k -n shop delete "$(job_pods)" pod/db-0 pvc/db deployment/app --force 2>/dev/null
wait_for "pods after the uninstall" 120 5 pods shop
install new
wait_for "pods after the reinstall" 120 7 pods shop
objects shop >"$DIR/objects"
kube k -n shop delete secret password
restore_shop 'with a new UID: /registry/persistentvolumeclaims/shop/db$' --at "$point"
for skipped in 'new UID: /registry/pods/shop/db-0' 'progress has changed: /registry/jobs/shop/once' 'former owner Deployment app'; do
  grep -q "$skipped" "$DIR/report" || finding "the restore did not report: $skipped"
done
[ "$(kube k get pv new -o 'jsonpath={.status.phase}')" = Bound ] || finding "the new volume is no longer bound"

tenants() { kube k get tenants -o 'jsonpath={.items[*].metadata.uid}' 2>/dev/null || true; }
uids=$(tenants)
kube k delete crd tenants.keelson.test
keelson restore --exact-key /registry/apiextensions.k8s.io/customresourcedefinitions/tenants.keelson.test --before-delete \
  --verify-after 2s || finding "the undo of a CRD failed"
wait_for "the objects of the restored CRD" 120 "$uids" tenants
tell_findings
