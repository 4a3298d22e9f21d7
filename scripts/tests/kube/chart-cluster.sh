# shellcheck shell=bash
# A Kubernetes cluster with simulated nodes, and the steps of chart-upgrades.sh and chart-placement.sh.
# Source it first, from the repository's root.
#
# The API server, controller manager and scheduler are real, and kubelet.py runs the pods. Volumes are local: each ties its pod to a node.
# env: SERVER (default target/release/keelson) is the image `keelson`, and RELEASED_SERVER (default SERVER) the image `released`.
#      PEERS (default ~/.cache/keelson-peers) has Kubernetes, helm, etcd and etcdctl.

source scripts/tests/kube/containers.sh
require kube-apiserver kube-controller-manager kube-scheduler kubectl helm etcd etcdctl jq curl openssl
DOMAIN=keelson-peers.ops.svc
SECRETS=tls.clientSecretName=tls,tls.peerSecretName=tls
CHART=charts/keelson KEYS=0

for n in 0 1 2 3 4; do echo "127.0.0.1$n keelson-$n.$DOMAIN"; done >"$DIR/hosts"
echo "127.0.0.1 localhost" >>"$DIR/hosts"
mount --bind "$DIR/hosts" /etc/hosts
make_image keelson "$SERVER" /keelson
make_image released "${RELEASED_SERVER:-$SERVER}" /keelson

# One certificate serves as both Secrets. All connections come from 127.0.0.1.
TLS=$DIR/tls
mkdir "$TLS"
key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
openssl req -x509 "${key[@]}" -subj /CN=ca -keyout "$DIR/ca.key" -out "$TLS/ca.crt" 2>/dev/null
openssl req "${key[@]}" -subj /CN=keelson -keyout "$TLS/tls.key" 2>/dev/null |
  openssl x509 -req -CA "$TLS/ca.crt" -CAkey "$DIR/ca.key" -set_serial 1 -out "$TLS/tls.crt" \
    -extfile <(echo "subjectAltName=DNS:*.$DOMAIN,IP:127.0.0.1") 2>/dev/null

export RUN=$DIR/kube APIPORT=26443 KUBECONFIG=$DIR/kube/pki/admin.kubeconfig KUBECACHEDIR=$DIR/cache HELM_NAMESPACE=ops
ETCD=start KWOK=off scripts/tests/kube/control-plane.sh up >"$DIR/up.log" || fail "$(cat "$DIR/up.log")"
mkdir "$DIR/down"
export DIR
export -f container
python3 scripts/tests/kube/kubelet.py "https://127.0.0.1:$APIPORT" "$RUN/pki/ca.crt" admintoken >"$DIR/kubelet.log" &
PIDS["kubelet"]=$!
{
  k create namespace ops
  k create secret generic tls --from-file="$TLS"
  jq -n --arg dir "$DIR" '
    {apiVersion: "storage.k8s.io/v1", kind: "StorageClass", provisioner: "kubernetes.io/no-provisioner", volumeBindingMode: "WaitForFirstConsumer",
      metadata: {name: "local", annotations: {"storageclass.kubernetes.io/is-default-class": "true"}}},
    ("fake-\(range(1; 6))" as $node | "\($node)-\(range(24))" | {apiVersion: "v1", kind: "PersistentVolume", metadata: {name: .}, spec: {
      storageClassName: "local", capacity: {storage: "20Gi"}, accessModes: ["ReadWriteOnce"], local: {path: "\($dir)/volumes/\(.)"},
      nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: "kubernetes.io/hostname", operator: "In", values: [$node]}]}]}}}})' |
    k create -f -
} >/dev/null
wait_until k get serviceaccount default

# nodes COUNT: adds nodes until there are so many, five at most.
nodes() {
  scripts/tests/kube/control-plane.sh nodes "$1" >/dev/null
  wait_until holds nodes 'all(.items[]; .spec.taints == null)'
}

# released_chart COMMIT: prints the directory of that release's chart.
released_chart() { git archive --prefix="$1/" "$1:charts/keelson" | tar -x -C "$DIR" && echo "$DIR/$1"; }
install_release() { helm install keelson "$CHART" --set "$SECRETS,$1" >"$DIR/notes"; }                 # VALUES
upgrade() { helm upgrade keelson "$CHART" --reset-then-reuse-values --set "$@" >"$DIR/notes"; } # VALUES FLAG...
uninstall() {
  helm uninstall keelson >/dev/null
  k delete pvc --ignore-not-found data-keelson-{0..4} --timeout=180s >/dev/null
}

pod_ready() { holds "pod/keelson-$1" 'any(.status.conditions[]; .type == "Ready" and .status == "True")'; }
ready() { local n; for n; do wait_until pod_ready "$n"; done; }
not_ready() { local n; for n; do wait_until holds "pod/keelson-$n" 'all(.status.conditions[]; .type != "Ready" or .status != "True")'; done; }
# down N...: kills these pods' containers, and keeps them from starting until `up`.
down() { local n; for n; do touch "$DIR/down/keelson-$n"; done; not_ready "$@"; }
up() { local n; for n; do rm "$DIR/down/keelson-$n"; done; }
delete_pod() { k delete pod "keelson-$1" --timeout=180s >/dev/null; }

# lose N...: replaces the volumes of these pods, and leaves the pods down.
lose() {
  local n
  down "$@"
  for n; do
    k delete pvc "data-keelson-$n" --wait=false >/dev/null
    delete_pod "$n"
  done
}

ctl() { etcdctl --endpoints "https://keelson-$1.$DOMAIN:2379" --cacert "$TLS/ca.crt" --cert "$TLS/tls.crt" --key "$TLS/tls.key" "${@:2}"; }
write() { KEYS=$((KEYS + 1)); wait_until ctl "$1" put "key/$KEYS" "value $KEYS"; }

# one_cluster N...: these pods are the voters of one cluster, there are no other members, and each has every key.
one_cluster() {
  local n members want
  rolled_out
  write "$1"
  members=$(ctl "$1" member list)
  want=$(for n; do echo "keelson-$n false"; done)
  [ "$(awk -F', ' '{print $3, $6}' <<<"$members" | sort)" = "$want" ] || fail "members: $members"
  for n; do
    [ "$(ctl "$n" member list)" = "$members" ] || fail "pod $n has other members"
    [ "$(ctl "$n" get --prefix key/ --print-value-only | sort -k2n)" = "$(seq -f 'value %g' "$KEYS")" ] || fail "pod $n lacks keys"
  done
}
