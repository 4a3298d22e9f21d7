#!/usr/bin/env bash
# Checks deploy/kubeadm and the runbooks of docs/operate/kubernetes.md with the real kubeadm, etcd and kube-apiserver: init, the switch of three
# nodes from etcd, join, upgrade, a manifest written without the patches, and the switch back.
#
#   scripts/kube/kubeadm.sh
#
# Each node is a directory that kubeadm gets as --rootfs, and an address in a private network namespace. The script stands in for the
# kubelet: it runs each manifest's command as the manifest's user, and creates the mirror pods. It changes one thing in the commands: on
# node N, 127.0.0.1 becomes 127.0.0.N. Only node 1 runs an API server.
# env: SERVER (default target/release/keelson); PEERS (default ~/.cache/keelson-peers) has the binaries of Kubernetes and etcd.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/kube/containers.sh
source scripts/kube/containers.sh
require kubeadm kubectl kube-apiserver etcd etcdctl etcdutl jq curl
VERSION=$(kubeadm version -o short)
NET=10.99.0
PATCHES=/etc/kubernetes/patches
MEMBERS=node1=https://$NET.1:2380,node2=https://$NET.2:2380,node3=https://$NET.3:2380
PKI=$DIR/node1/etc/kubernetes/pki
MARKS=0

make_image keelson "$SERVER" /keelson
make_image etcd "$(command -v etcd)" /bin/etcd
make_image kube-apiserver "$(command -v kube-apiserver)" /bin/kube-apiserver
# kubeadm insists on an interface other than loopback. This one is connected to nothing.
ip link add nodes up type bridge
for n in 1 2 3; do
  ip address add "$NET.$n/32" dev nodes
  # Peers check the source address against the certificate, and kubeadm's are all valid for 127.0.0.1.
  ip route replace local "$NET.$n" dev nodes table local src 127.0.0.1
done

adm() { # N ARG...
  kubeadm --rootfs "$DIR/node$1" "${@:2}" >"$DIR/kubeadm.log" 2>&1 || fail "kubeadm ${*:2} on node $1: $(tail -20 "$DIR/kubeadm.log")"
}
k() { kubectl --kubeconfig "$DIR/node1/etc/kubernetes/super-admin.conf" --cache-dir "$DIR/cache" --request-timeout 20s "$@"; }
ctl() {
  etcdctl --endpoints "https://$NET.$1:2379" --cacert "$PKI/etcd/ca.crt" --cert "$PKI/etcd/healthcheck-client.crt" \
    --key "$PKI/etcd/healthcheck-client.key" "${@:2}"
}
manifest() { to_json <"$DIR/node$1/etc/kubernetes/manifests/$2.yaml" | jq '.[0]'; } # N COMPONENT
binary() { manifest "$1" etcd | jq -r '.spec.containers[0].command[0]'; }

# cluster_configuration etcd|keelson
cluster_configuration() {
  cat <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $VERSION
controlPlaneEndpoint: $NET.1:6443
END
  [ "$1" = etcd ] || echo 'etcd: {local: {extraArgs: [{name: import-etcd-data, value: "true"}]}}'
}

# configure N etcd|keelson: the node's kubeadm configuration in /node.yaml, and its patches.
configure() {
  local root=$DIR/node$1
  rm -rf "$root$PATCHES"
  mkdir -p "$root$PATCHES" "$root/tmp"
  [ "$2" = etcd ] || cp deploy/kubeadm/patches/* "$root$PATCHES"
  cat >"$root/node.yaml" <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: $NET.$1}
nodeRegistration: {name: node$1, criSocket: "unix:///none.sock"}
patches: {directory: $PATCHES}
---
$(cluster_configuration "$2")
END
}

# run N COMPONENT: starts the static pod.
run() {
  local spec
  spec=$(manifest "$1" "$2" | jq --arg n "$1" --arg root "$DIR/node$1" '.spec | .volumes[].hostPath.path |= $root + .
    | .containers[0].command |= map(gsub("127\\.0\\.0\\.1"; "127.0.0.\($n)"))')
  start "$2-$1" "$(jq -r '.containers[0].image | sub(".*/"; "") | sub(":.*"; "")' <<<"$spec")" "$spec"
}

# mirror N COMPONENT: kubeadm finds the members, and notices restarts, through these pods.
mirror() {
  local pod hash
  pod=$(manifest "$1" "$2")
  hash=$(cksum <<<"$pod" | cut -d' ' -f1)
  k -n kube-system delete pod "$2-node$1" --ignore-not-found --force >/dev/null 2>&1
  jq --arg node "node$1" --arg hash "$hash" '.metadata.name += "-" + $node | .spec.nodeName = $node
    | .metadata.annotations += {"kubernetes.io/config.hash": $hash, "kubernetes.io/config.mirror": $hash}' <<<"$pod" | k create -f - >/dev/null
  k -n kube-system patch pod "$2-node$1" --subresource status -p '{"status": {"phase": "Running"}}' >/dev/null
}

ready() { for n; do wait_until curl --silent --fail --max-time 5 "http://127.0.0.$n:2381/readyz"; done; }
start_api() { run 1 kube-apiserver; wait_until k get --raw /readyz; }

init() { # etcd|keelson
  configure 1 "$1"
  for phase in "certs all" "kubeconfig all" "etcd local" "control-plane all"; do
    # shellcheck disable=SC2086 # A phase is two words.
    adm 1 init phase $phase --config /node.yaml
  done
  run 1 etcd
  ready 1
}

join() { # N etcd|keelson
  local root=$DIR/node$1 file joining
  configure "$1" "$2"
  for file in pki/{ca,front-proxy-ca,etcd/ca}.{crt,key} pki/sa.{key,pub} admin.conf; do
    install -D -m 600 "$DIR/node1/etc/kubernetes/$file" "$root/etc/kubernetes/$file"
  done
  cat >"$root/join.yaml" <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
controlPlane: {localAPIEndpoint: {advertiseAddress: $NET.$1}}
discovery: {file: {kubeConfigPath: /etc/kubernetes/admin.conf}}
nodeRegistration: {name: node$1, criSocket: "unix:///none.sock"}
patches: {directory: $PATCHES}
END
  adm "$1" join phase control-plane-prepare certs --config /join.yaml
  # It adds a learner, writes the manifest, and waits until it can promote the learner.
  adm "$1" join phase etcd-join --config /join.yaml &
  joining=$!
  wait_until test -s "$root/etc/kubernetes/manifests/etcd.yaml"
  run "$1" etcd
  wait "$joining"
  mirror "$1" etcd
}

# check BINARY: all three nodes run it as voters of one cluster, and the API server has every object and accepts another.
check() {
  local n
  ready 1 2 3
  for n in 1 2 3; do
    [ "$(binary "$n")" = "$1" ] || fail "node $n runs $(binary "$n")"
    [ "$(ctl "$n" member list | awk -F', ' '{print $3, $6}' | sort | xargs)" = "node1 false node2 false node3 false" ] ||
      fail "members on node $n: $(ctl "$n" member list)"
  done
  MARKS=$((MARKS + 1))
  wait_until k create configmap "mark-$MARKS"
  for n in 1 2 3; do
    [ "$(ctl "$n" get --prefix --keys-only /registry/configmaps/default/mark- | grep -c .)" = "$MARKS" ] || fail "node $n lacks objects"
  done
}

# switch_to etcd|keelson: the steps of the runbook, which are the same in both directions.
switch_to() {
  local n root
  for n in 1 2 3; do configure "$n" "$1"; done
  adm 1 init phase upload-config kubeadm --config /node.yaml
  stop KILL kube-apiserver-1
  ctl 1 snapshot save "$DIR/switch.db" >"$DIR/snapshot.log" 2>&1
  stop TERM etcd-{1,2,3}
  for n in 1 2 3; do
    root=$DIR/node$n
    mv "$root/var/lib/etcd" "$root/var/lib/etcd.before-$1"
    etcdutl snapshot restore "$DIR/switch.db" --data-dir "$root/var/lib/etcd" --name "node$n" \
      --initial-advertise-peer-urls "https://$NET.$n:2380" --initial-cluster "$MEMBERS" --initial-cluster-token "to-$1" \
      >"$DIR/restore.log" 2>&1
    [ "$1" = etcd ] || cp deploy/kubeadm/switch/* "$root$PATCHES"
    adm "$n" init phase etcd local --config /node.yaml
    rm -f "$root$PATCHES/etcd2+json.yaml"
    run "$n" etcd
  done
  ready 1 2 3
  [ "$1" = etcd ] || rm -r "$DIR"/node{1,2,3}/var/lib/etcd/member
  start_api
  for n in 1 2 3; do mirror "$n" etcd; done
}

# upgrade: `kubeadm upgrade` on node 1, whose patch names a new image.
upgrade() {
  local upgrading component
  for component in kube-apiserver kube-controller-manager kube-scheduler; do mirror 1 "$component"; done
  sed -i 's/\(image: .*\):.*/\1:0.99.0/' "$DIR/node1$PATCHES/etcd0+strategic.yaml"
  # kubeadm copies the data directory with cp.
  add_binary "$DIR/node1" "$(command -v cp)" "$(command -v cp)"
  install -D /dev/null "$DIR/node1/dev/null"
  adm 1 upgrade node phase control-plane --patches "$PATCHES" &
  upgrading=$!
  wait_until grep -q :0.99.0 "$DIR/node1/etc/kubernetes/manifests/etcd.yaml"
  stop TERM etcd-1
  run 1 etcd
  ready 1
  wait_until k get --raw /readyz
  mirror 1 etcd
  wait "$upgrading"
}

say "init with the patches"
init keelson
[ "$(binary 1)" = /keelson ] || fail "the patches were not applied"
ctl 1 put key value >/dev/null
stop TERM etcd-1
rm -r "$DIR/node1"

say "three nodes on etcd"
init etcd
start_api
adm 1 init phase upload-config kubeadm --config /node.yaml
adm 1 init phase bootstrap-token --config /node.yaml
k create -f - >/dev/null <<END
apiVersion: v1
kind: Node
metadata: {name: node1, annotations: {kubeadm.alpha.kubernetes.io/cri-socket: "unix:///none.sock"}}
END
adm 1 init phase kubelet-start --config /node.yaml
adm 1 init phase upload-config kubelet --config /node.yaml
mirror 1 etcd
join 2 etcd
join 3 etcd
check etcd

say "switch to Keelson"
switch_to keelson
check /keelson

say "node 3 is replaced: join with the patches"
wait_until ctl 1 member remove "$(ctl 1 member list | awk -F', ' '$3 == "node3" {print $1}')"
stop TERM etcd-3
k -n kube-system delete pod etcd-node3 --force >/dev/null 2>&1
rm -r "$DIR/node3"
join 3 keelson
check /keelson

say "upgrade with the patches"
upgrade
check /keelson

say "without the patches, etcd refuses to start; with them, the node returns"
stop TERM etcd-2
rm "$DIR/node2$PATCHES"/*
adm 2 init phase etcd local --config /node.yaml
run 2 etcd
wait_until logged etcd-2 "flag provided but not defined: -import-etcd-data"
stop KILL etcd-2
[ ! -e "$DIR/node2/var/lib/etcd/member" ] || fail "etcd has created data"
configure 2 keelson
adm 2 init phase etcd local --config /node.yaml
run 2 etcd
check /keelson

say "switch back to etcd"
switch_to etcd
check etcd
say "all steps passed with kubeadm $VERSION"
