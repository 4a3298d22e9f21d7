#!/usr/bin/env bash
# One-machine Kubernetes control plane on a given etcd endpoint, loopback only.
#   control-plane.sh up [ETCD_URL]   start apiserver, controller-manager, scheduler, kwok
#   control-plane.sh components      start what was built since `up`
#   control-plane.sh nodes N         create N fake nodes (kwok keeps them Ready and renews their leases)
#   control-plane.sh smoke           namespaces, configmaps, CRD+CR, lease, deployment -> pods
#   control-plane.sh k ARGS...       kubectl with the admin token
#   control-plane.sh down            stop what `up` started (by pid)
# env: PEERS (default ~/.cache/keelson-peers) has the programs in bin/, RUN ($PEERS/kube/run) gets keys, logs and pids.
#      APIPORT=26443 is the first of four ports. ETCD=start starts etcd too, at ETCDPORT=32379. NODES=10, REPLICAS=5, KUBECTL,
#      KWOK_VERSION=0.8.0; APISERVER_EXTRA, CONTROLLER_MANAGER_EXTRA and KWOK_EXTRA are further flags.
#      With APISERVER_ONLY=1, `up` starts nothing else; KWOK=off leaves out kwok alone.
# --advertise-address must not be loopback with the lease reconciler: 192.0.2.1 (TEST-NET-1) is only published, never dialled.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
BIN=$PEERS/bin; RUN=${RUN:-$PEERS/kube/run}; APIPORT=${APIPORT:-26443}
NODES=${NODES:-10}; ETCDPORT=${ETCDPORT:-32379}
if [ -x "$BIN/kubectl" ]; then : "${KUBECTL:=$BIN/kubectl}"; else : "${KUBECTL:=kubectl}"; fi
read -ra apiserver_extra <<<"$(tr '\n' ' ' <<<"${APISERVER_EXTRA:-}")"
read -ra controller_manager_extra <<<"$(tr '\n' ' ' <<<"${CONTROLLER_MANAGER_EXTRA:-}")"
read -ra kwok_extra <<<"$(tr '\n' ' ' <<<"${KWOK_EXTRA:-}")"
case ${1:-} in up | components | nodes | smoke | k | down) ;; *) usage ;; esac
mkdir -p "$RUN"; cd "$RUN"
k() { "$KUBECTL" --server="https://127.0.0.1:$APIPORT" --certificate-authority="$RUN/pki/ca.crt" --token=admintoken "$@"; }
bg() { local n=$1; shift; setsid nohup "$@" >"$RUN/$n.log" 2>&1 & echo $! >"$RUN/$n.pid"; }
waitfor() { # NAME SECONDS COMMAND...
  local name=$1 seconds=$2
  shift 2
  for _ in $(seq "$seconds"); do
    running "$name" || { echo "$name died"; tail -5 "$name.log"; return 1; }
    "$@" >/dev/null 2>&1 && return 0
    sleep 1
  done
  echo "timeout: $name"
  tail -20 "$name.log"
  return 1
}

pki() {
  [ -f pki/apiserver.crt ] && return; mkdir -p pki
  openssl req -x509 -newkey rsa:2048 -nodes -keyout pki/ca.key -out pki/ca.crt -subj /CN=test-ca -days 3650 2>/dev/null
  openssl req -newkey rsa:2048 -nodes -keyout pki/apiserver.key -out pki/apiserver.csr -subj /CN=kube-apiserver 2>/dev/null
  printf 'subjectAltName=IP:127.0.0.1,IP:10.0.0.1,DNS:localhost,DNS:kubernetes,DNS:kubernetes.default.svc\n' > pki/san
  openssl x509 -req -in pki/apiserver.csr -CA pki/ca.crt -CAkey pki/ca.key -CAcreateserial -days 3650 -extfile pki/san -out pki/apiserver.crt 2>/dev/null
  openssl genrsa -out pki/sa.key 2048 2>/dev/null; openssl rsa -in pki/sa.key -pubout -out pki/sa.pub 2>/dev/null
  cat > pki/tokens.csv <<T
admintoken,admin,admin-uid,"system:masters"
kcmtoken,system:kube-controller-manager,kcm-uid
schedtoken,system:kube-scheduler,sched-uid
T
  for u in admin kcm sched; do print_kubeconfig "https://127.0.0.1:$APIPORT" "$RUN/pki/ca.crt" ${u}token >pki/$u.kubeconfig; done
}

running() { [ -f "$1.pid" ] && kill -0 "$(cat "$1.pid")" 2>/dev/null; }
components() { # controller-manager, scheduler, kwok: whichever is built and not yet running
  [ -x "$BIN/kube-controller-manager" ] && ! running kube-controller-manager && bg kube-controller-manager "$BIN/kube-controller-manager" --kubeconfig=pki/kcm.kubeconfig --authentication-kubeconfig=pki/kcm.kubeconfig --authorization-kubeconfig=pki/kcm.kubeconfig \
    --service-account-private-key-file=pki/sa.key --root-ca-file=pki/ca.crt --cluster-signing-cert-file=pki/ca.crt --cluster-signing-key-file=pki/ca.key \
    --use-service-account-credentials=false --bind-address=127.0.0.1 --secure-port=$((APIPORT+1)) --leader-elect=true "${controller_manager_extra[@]}"
  k create clusterrolebinding kcm-admin --clusterrole=cluster-admin --user=system:kube-controller-manager >/dev/null 2>&1 || true
  [ -x "$BIN/kube-scheduler" ] && ! running kube-scheduler && bg kube-scheduler "$BIN/kube-scheduler" --kubeconfig=pki/sched.kubeconfig --authentication-kubeconfig=pki/sched.kubeconfig --authorization-kubeconfig=pki/sched.kubeconfig \
    --bind-address=127.0.0.1 --secure-port=$((APIPORT+2)) --leader-elect=true
  if [ "${KWOK:-}" != off ] && [ -x "$BIN/kwok" ] && ! running kwok; then
    # The stages are in kwok's source, which scripts/peers/kwok.sh left in Go's module cache.
    local M
    M=$(go env GOMODCACHE)/sigs.k8s.io/kwok@v${KWOK_VERSION:-0.8.0}
    : > kwok-stages.yaml
    for f in "$M"/kustomize/stage/node/fast/node-initialize.yaml "$M"/kustomize/stage/node/heartbeat-with-lease/node-heartbeat-with-lease.yaml "$M"/kustomize/stage/pod/fast/pod-*.yaml; do
      echo "---" >> kwok-stages.yaml; cat "$f" >> kwok-stages.yaml; done
    bg kwok "$BIN/kwok" --config="$RUN/kwok-stages.yaml" --kubeconfig="$RUN/pki/admin.kubeconfig" --manage-all-nodes=true --node-lease-duration-seconds=40 --server-address=127.0.0.1:$((APIPORT+3)) "${kwok_extra[@]}"
  fi
}

case ${1:-} in
up)
  pki; URL=${2:-http://127.0.0.1:$ETCDPORT}
  if [ "${ETCD:-}" = start ]; then
    rm -rf etcd-data
    member_flags "$ETCDPORT"
    bg etcd "$BIN/etcd" --data-dir "$RUN/etcd-data" "${MEMBER_FLAGS[@]}" --logger zap
    waitfor etcd 20 "$BIN/etcdctl" --endpoints "http://127.0.0.1:$ETCDPORT" endpoint health
  fi
  started=$SECONDS
  bg kube-apiserver "$BIN/kube-apiserver" --etcd-servers="$URL" "${apiserver_extra[@]}" \
    --bind-address=127.0.0.1 --advertise-address=192.0.2.1 --secure-port="$APIPORT" \
    --tls-cert-file=pki/apiserver.crt --tls-private-key-file=pki/apiserver.key --client-ca-file=pki/ca.crt --requestheader-client-ca-file=pki/ca.crt --requestheader-allowed-names=front-proxy \
    --service-account-issuer=https://kubernetes.default.svc --service-account-key-file=pki/sa.pub --service-account-signing-key-file=pki/sa.key \
    --service-cluster-ip-range=10.0.0.0/24 --token-auth-file=pki/tokens.csv --authorization-mode=RBAC --allow-privileged \
    --endpoint-reconciler-type=lease
  waitfor kube-apiserver 180 k get --raw /readyz
  echo "apiserver ready after $((SECONDS - started)) s: $(k get --raw /version | tr -d '\n ')"
  [ -n "${APISERVER_ONLY:-}" ] || components
  ;;
components) components ;;
nodes)
  for i in $(seq 1 "${2:-$NODES}"); do cat <<T
---
apiVersion: v1
kind: Node
metadata: {name: fake-$i, labels: {kubernetes.io/hostname: fake-$i, kubernetes.io/os: linux, type: kwok}, annotations: {kwok.x-k8s.io/node: fake, node.alpha.kubernetes.io/ttl: "0"}}
status: {allocatable: {cpu: "32", memory: 256Gi, pods: "110"}, capacity: {cpu: "32", memory: 256Gi, pods: "110"}, nodeInfo: {kubeletVersion: fake, operatingSystem: linux, architecture: amd64}, phase: Running}
T
  done | k apply -f - | tail -1 ;;
smoke)
  k create ns demo 2>/dev/null || true
  for i in 1 2 3; do k -n demo create configmap cm-$i --from-literal=a=$i 2>/dev/null || true; done
  k -n demo patch configmap cm-1 --type merge -p '{"data":{"a":"2"}}'; k -n demo delete configmap cm-3
  cat <<T | k apply -f -
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.keelson.test}
spec:
  group: keelson.test
  scope: Namespaced
  names: {plural: widgets, singular: widget, kind: Widget}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
T
  k wait --for condition=established crd/widgets.keelson.test --timeout=60s
  sleep 2; printf 'apiVersion: keelson.test/v1\nkind: Widget\nmetadata: {name: w1, namespace: demo}\nspec: {x: 1}\n' | k apply -f -
  printf 'apiVersion: coordination.k8s.io/v1\nkind: Lease\nmetadata: {name: l1, namespace: demo}\nspec: {holderIdentity: me, leaseDurationSeconds: 40}\n' | k apply -f -
  waitfor kube-controller-manager 60 k -n demo get sa default || true
  k -n demo create deployment web --image=none:1 --replicas="${REPLICAS:-5}" || true
  k -n demo get all,cm,widgets,leases -o wide ;;
k) shift; k "$@" ;;
down) # clients first, then the apiserver (it hangs in shutdown once its store is gone, hence the KILL), then the store
  for n in kwok kube-scheduler kube-controller-manager kube-apiserver etcd; do
    [ -f $n.pid ] || continue; p=$(cat $n.pid); kill "$p" 2>/dev/null || true
    for _ in $(seq 50); do kill -0 "$p" 2>/dev/null || break; sleep 0.2; done
    kill -9 "$p" 2>/dev/null || true; rm -f $n.pid
  done ;;
esac
