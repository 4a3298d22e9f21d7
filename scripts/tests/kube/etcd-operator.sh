#!/usr/bin/env bash
# etcd's own operator, unmodified, runs the image of packaging/containers/etcd.Containerfile on real kubelets. It creates three members,
# scales them to five and back, and a deleted pod returns. A second cluster starts on etcd, and is switched as docs/operate/managers.md
# says. A client writes throughout, and no acknowledged write may be lost.
#
#   scripts/tests/kube/etcd-operator.sh
#
# nodes.sh describes the cluster and what it needs. The operator runs beside its control plane. The base image is built from etcd's binaries.
# env: SERVER (default target/release/keelson). PEERS (default ~/.cache/keelson-peers) has Kubernetes and etcd.
#      ETCD_OPERATOR is the binary of etcd-io/etcd-operator, and ETCD_OPERATOR_CRD the file that defines its resource EtcdCluster.
#      Both are required. The tested commit is 77c7f10.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
[ $# = 0 ] || usage
SERVER=$(realpath -m "${SERVER:-${CARGO_TARGET_DIR:-target}/release/keelson}")
need "build it, or set SERVER" "$SERVER"
[[ -f ${ETCD_OPERATOR:-} && -x $ETCD_OPERATOR ]] || reject "set ETCD_OPERATOR to the binary of etcd's operator"
[ -f "${ETCD_OPERATOR_CRD:-}" ] || reject "set ETCD_OPERATOR_CRD to the file with the operator's custom resource definition"
ETCD_OPERATOR=$(realpath "$ETCD_OPERATOR") ETCD_OPERATOR_CRD=$(realpath "$ETCD_OPERATOR_CRD")
export SERVER ETCD_OPERATOR ETCD_OPERATOR_CRD
source scripts/tests/kube/nodes.sh
require buildah curl etcd etcdctl etcdutl
TAG=v$(etcd --version | sed -n 's/^etcd Version: //p')
ETCD_IMAGE=registry.example.com/etcd IMAGE=registry.example.com/keelson-etcd

build_images() {
  local binary image buildah=(buildah --root "$DIR/buildah/root" --runroot "$DIR/buildah/run" --storage-driver vfs)
  mkdir base context
  for binary in etcd etcdctl etcdutl; do add_binary base/root "$(command -v $binary)" "/usr/local/bin/$binary"; done
  # A release's binary is static. Any other needs its libraries in the base image.
  add_binary base/root "$SERVER" /keelson
  mv base/root/keelson context
  "$ROOT/scripts/release/licenses.sh" keelson "$SERVER" >context/LICENSES.txt
  printf 'FROM scratch\nCOPY root /\nCMD ["/usr/local/bin/etcd"]\n' >base/Containerfile
  "${buildah[@]}" build --pull-never --tag "$ETCD_IMAGE:$TAG" base
  "${buildah[@]}" build --pull-never --tag "$IMAGE:$TAG" --build-arg "ETCD_IMAGE=$ETCD_IMAGE:$TAG" \
    --file "$ROOT/packaging/containers/etcd.Containerfile" context
  for image in "$ETCD_IMAGE" "$IMAGE"; do "${buildah[@]}" push "$image:$TAG" "docker-archive:images/${image##*/}.tar:$image:$TAG"; done
}

url() { echo "http://$CLUSTER-$1.$CLUSTER.ops.svc.cluster.local:2379"; }
ctl() { etcdctl --endpoints "$(url "$1")" --dial-timeout 1s --command-timeout 5s "${@:2}"; }
patch() { k patch etcdcluster "$CLUSTER" --type merge --patch "{\"spec\": $1}" >/dev/null; }

# create NAME IMAGE: a cluster of three, and its writer.
create() {
  CLUSTER=$1
  k create -f - >/dev/null <<END
apiVersion: operator.etcd.io/v1alpha1
kind: EtcdCluster
metadata: {name: $CLUSTER}
spec: {size: 3, imageRegistry: $2, version: $TAG, storageSpec: {volumeSizeRequest: 1Gi}}
END
  : >acknowledged
  daemon writer write
}

# write: puts keys through the first three members in turn, and lists those that were acknowledged.
write() {
  local i
  for ((i = 0; ; i++)); do
    if ctl $((i % 3)) put "/written/$i" "$i" >/dev/null; then echo "/written/$i" >>acknowledged; fi
    sleep 0.2
  done
}

has_voters() { [ "$(ctl 0 member list | awk -F', ' '{print $2, $6}' | uniq -c | xargs)" = "$1 started false" ]; }
runs() { [ "$(curl -fsm5 "$(url "$1")/metrics" | awk '/^keelson_/ {found = 1} END {print found ? "keelson" : "etcd"}')" = "$2" ]; }
has_all() { ctl "$1" get --prefix --keys-only /written/ >keys && [ -z "$(sort keys | comm -13 - expected)" ]; }

# check COUNT etcd|keelson: that many voters run this server and accept writes, and each has every acknowledged write.
check() {
  local n
  wait_until holds "statefulset/$CLUSTER" ".spec.replicas == $1 and .status.replicas == $1 and .status.readyReplicas == $1"
  wait_until has_voters "$1"
  for ((n = 0; n < $1; n++)); do wait_until ctl $n endpoint health; done
  wait_until has_lines acknowledged $(($(wc -l <acknowledged) + 6))
  sort acknowledged >expected
  for ((n = 0; n < $1; n++)); do
    runs $n "$2" || fail "member $n does not run $2"
    has_all $n || fail "member $n lacks acknowledged writes"
  done
  say "  $1 members have all $(wc -l <expected) acknowledged writes"
}

build_images >buildah.log 2>&1
k create namespace ops >/dev/null
# etcd's image runs as root, and the operator sets no security context.
k label namespace ops pod-security.kubernetes.io/enforce=baseline >/dev/null
k create -f "$ETCD_OPERATOR_CRD" >/dev/null
boot 1 2 3
daemon operator "$ETCD_OPERATOR" --health-probe-bind-address 0

say "the operator creates three members"
create new "$IMAGE"
check 3 keelson
for size in 5 3; do
  say "it scales them to $size"
  patch "{\"size\": $size}"
  check $size keelson
done
say "the leader's pod is deleted"
leader=$(for n in 0 1 2; do ctl $n endpoint status; done | awk -F', ' '$9 == "true" {print NR - 1}')
k delete pod "new-$leader" >/dev/null
check 3 keelson
stop KILL writer
k delete etcdcluster new >/dev/null

say "a cluster of etcd"
create old "$ETCD_IMAGE"
check 3 etcd
say "it is switched to Keelson"
patch "{\"imageRegistry\": \"$IMAGE\"}"
k set image statefulset/old "etcd=$IMAGE:$TAG" >/dev/null
k rollout status statefulset/old --timeout 3m >/dev/null
check 3 keelson
say "all steps passed"
