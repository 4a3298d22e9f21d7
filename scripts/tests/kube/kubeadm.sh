#!/usr/bin/env bash
# Checks deploy/kubeadm and the runbooks of docs/operate/kubernetes.md with the real kubeadm, etcd and kube-apiserver: init, the switch of three
# nodes from etcd, join, upgrades that succeed and fail under writes, kubeadm's copies of the data directory, a manifest written without
# the patches, and the switch back.
#
#   scripts/tests/kube/kubeadm.sh
#
# Each node is a directory that kubeadm gets as --rootfs, and an address in a private network namespace. The script stands in for the
# kubelet: it runs each manifest's command as the manifest's user, and creates the mirror pods. It changes one thing in the commands: on
# node N, 127.0.0.1 becomes 127.0.0.N. Only node 1 runs an API server.
# env: SERVER (default target/release/keelson); PEERS (default ~/.cache/keelson-peers) has the binaries of Kubernetes and etcd.
set -euo pipefail
cd -P "$(dirname "$0")/../../.."
source scripts/tests/kube/containers.sh
require kubeadm kubectl kube-apiserver etcd etcdctl etcdutl jq curl openssl
VERSION=$(kubeadm version -o short)
NET=10.99.0
PATCHES=/etc/kubernetes/patches
MEMBERS=node1=https://$NET.1:2380,node2=https://$NET.2:2380,node3=https://$NET.3:2380
PKI=$DIR/node1/etc/kubernetes/pki
MARKS=0 STANDBY=none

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
    [ "$(ctl "$n" member list | awk -F', ' -v standby="$STANDBY" '$1 != standby {print $3, $6}' | sort | xargs)" = "node1 false node2 false node3 false" ] ||
      fail "members on node $n: $(ctl "$n" member list)"
  done
  MARKS=$((MARKS + 1))
  wait_until k create configmap "mark-$MARKS"
  for n in 1 2 3; do
    [ "$(ctl "$n" get --prefix --keys-only /registry/configmaps/default/mark- | grep -c .)" = "$MARKS" ] || fail "node $n lacks objects"
  done
}

# switch_to etcd|keelson: the steps of the runbooks. Only the way back needs a snapshot.
switch_to() {
  local n root
  for n in 1 2 3; do configure "$n" "$1"; done
  adm 1 init phase upload-config kubeadm --config /node.yaml
  stop KILL kube-apiserver-1
  [ "$1" = keelson ] || ctl 1 snapshot save "$DIR/switch.db" >"$DIR/snapshot.log" 2>&1
  stop TERM etcd-{1,2,3}
  for n in 1 2 3; do
    root=$DIR/node$n
    if [ "$1" = etcd ]; then
      mv "$root/var/lib/etcd" "$root/var/lib/etcd.before-$1"
      etcdutl snapshot restore "$DIR/switch.db" --data-dir "$root/var/lib/etcd" --name "node$n" \
        --initial-advertise-peer-urls "https://$NET.$n:2380" --initial-cluster "$MEMBERS" --initial-cluster-token "to-$1" \
        >"$DIR/restore.log" 2>&1
    fi
    adm "$n" init phase etcd local --config /node.yaml
    run "$n" etcd
  done
  ready 1 2 3
  [ "$1" = etcd ] || rm -r "$DIR"/node{1,2,3}/var/lib/etcd/member
  start_api
  for n in 1 2 3; do mirror "$n" etcd; done
}

# write: puts keys through node 2 and lists those that were acknowledged. Each compaction causes a flush, so tables come and go.
write() {
  local i revision
  for ((i = 0; ; i++)); do
    if revision=$(ctl 2 put "/written/$i" "$i" -w json | jq -e .header.revision); then
      echo "/written/$i" >>"$DIR/acknowledged"
      ctl 2 compact --physical "$revision" || true
    fi
    sleep 0.5
  done
}
await_writes() { wait_until has_lines "$DIR/acknowledged" $(($(wc -l <"$DIR/acknowledged") + 3)); }

# check_writes: as `check`; also, writes continue and every node has all that were acknowledged.
check_writes() {
  local n lost
  check /keelson
  await_writes
  sort "$DIR/acknowledged" >"$DIR/expected"
  for n in 1 2 3; do
    lost=$(ctl "$n" get --prefix --keys-only /written/ | sort | comm -13 - "$DIR/expected")
    [ -z "$lost" ] || fail "node $n has lost $lost"
  done
}

set_tag() { sed -i "s/\(image: .*\):.*/\1:$2/" "$DIR/node$1$PATCHES/etcd0+strategic.yaml"; } # N TAG
has_tag() { grep -q "image: .*:$2" "$DIR/node$1/etc/kubernetes/manifests/etcd.yaml"; }       # N TAG

# restart N: what the kubelet does when etcd.yaml changes.
restart() {
  stop TERM "etcd-$1"
  run "$1" etcd
  ready "$1"
  wait_until k get --raw /readyz
  mirror "$1" etcd
}

# regenerate N TAG: the runbook's upgrade of Keelson.
regenerate() {
  set_tag "$1" "$2"
  adm "$1" init phase etcd local --config /node.yaml
  has_tag "$1" "$2" || fail "node $1 does not have the tag $2"
}

# start_upgrade ARG...: `kubeadm upgrade` on node 1, in the background.
start_upgrade() {
  rm -rf "$DIR/node1/etc/kubernetes/tmp"
  : >"$DIR/upgrade.log"
  kubeadm --rootfs "$DIR/node1" upgrade node phase control-plane "$@" >>"$DIR/upgrade.log" 2>&1 &
  UPGRADING=$!
}
upgrade_succeeds() { wait "$UPGRADING" || fail "kubeadm upgrade: $(tail -20 "$DIR/upgrade.log")"; }
upgrade_fails() { # TEXT
  if wait "$UPGRADING" || ! logged upgrade "$1"; then fail "kubeadm upgrade did not fail with '$1': $(tail -20 "$DIR/upgrade.log")"; fi
}
has_copy() { compgen -G "$DIR/node1/etc/kubernetes/tmp/kubeadm-backup-etcd-*/*" >/dev/null; }

# start_short_upgrade ETCD_UPGRADE TIMEOUT: as start_upgrade, but kubeadm waits only TIMEOUT for a pod.
start_short_upgrade() {
  cat >"$DIR/node1/upgrade.yaml" <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: UpgradeConfiguration
node: {etcdUpgrade: $1, patches: {directory: $PATCHES}}
timeouts: {etcdAPICall: 1s, upgradeManifests: $2}
END
  start_upgrade --config /upgrade.yaml --v 2
}

# copy_aborts: whether kubeadm gives up on a slow copy. File leases stand in for a large store: they block cp, after it has listed
# the directory, until a merge has removed the newest table. If cp has copied that table already, kubeadm succeeds.
copy_aborts() {
  local store=$DIR/node1/var/lib/etcd/keelson-store
  : >"$DIR/leases.log"
  python3 - "$store" >>"$DIR/leases.log" <<'END' &
import fcntl, glob, os, signal, sys, time
os.chdir(sys.argv[1])
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
for name in ("CURRENT", "ETCD-SOURCE", "IDENTITY"):
    fcntl.fcntl(os.open(name, os.O_RDONLY), fcntl.F_SETLEASE, fcntl.F_WRLCK)
print("held", flush=True)
signal.sigwait([signal.SIGIO])
table = max(glob.glob("*.tab"))
while os.path.exists(table):
    time.sleep(0.1)
END
  PIDS[leases]=$!
  wait_until logged leases held
  start_upgrade --patches "$PATCHES"
  wait "$UPGRADING" || true
  stop KILL leases
  grep 'failed to back up etcd data.*No such file' "$DIR/upgrade.log"
}

# passes_copy: starts kubeadm's own etcd upgrade; whether it gets as far as the new manifest.
passes_copy() {
  start_short_upgrade true 3m
  wait_until grep -E "Waiting for the kubelet|failed to back up" "$DIR/upgrade.log"
  logged upgrade "Waiting for the kubelet"
}

# serves_certificate: whether node 1 presents the certificate that is now in its file.
serves_certificate() {
  [ "$(openssl s_client -connect "$NET.1:2379" </dev/null | openssl x509)" = "$(cat "$PKI/etcd/server.crt")" ]
}

# overwrite_node3: copies the data directory, and later copies it back over the running member, as kubeadm 1.37.3 can. The member must
# exit, and rebuild its store at the next start.
overwrite_node3() {
  local data=$DIR/node3/var/lib/etcd
  rm -rf "$DIR/copy"
  wait_until cp -rT "$data" "$DIR/copy"
  await_writes
  cp -rT "$DIR/copy" "$data"
  wait_until logged etcd-3 "overwritten with an older copy"
  stop TERM etcd-3
  run 3 etcd
  wait_until logged etcd-3 "failed to open the store; rebuilding it"
  wait_until logged etcd-3 "snapshot installed"
}

replace_node3() {
  stop TERM etcd-3
  wait_until ctl 1 member remove "$(ctl 1 member list | awk -F', ' '$3 == "node3" {print $1}')"
  k -n kube-system delete pod etcd-node3 --force >/dev/null 2>&1
  rm -r "$DIR/node3"
  join 3 keelson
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

say "kubeadm's own etcd upgrade, on an idle store"
for component in kube-apiserver kube-controller-manager kube-scheduler; do mirror 1 "$component"; done
# kubeadm copies the data directory with cp.
add_binary "$DIR/node1" "$(command -v cp)" "$(command -v cp)"
install -D /dev/null "$DIR/node1/dev/null"
set_tag 1 0.97.0
start_upgrade --patches "$PATCHES"
wait_until has_tag 1 0.97.0
restart 1
upgrade_succeeds
has_copy || fail "kubeadm has not copied the data directory"
check /keelson

: >"$DIR/acknowledged"
write >"$DIR/writer.log" 2>&1 &
PIDS[writer]=$!

say "under writes from here on: upgrade Keelson"
for n in 1 2 3; do
  regenerate "$n" 0.98.0
  restart "$n"
done
check_writes

say "the new image never starts, and the tag is set back"
regenerate 3 0.99.0
stop TERM etcd-3
await_writes
regenerate 3 0.98.0
restart 3
check_writes

say "upgrade Kubernetes: the scheduler does not come up, and kubeadm rolls back"
echo 'metadata: {annotations: {upgraded: "true"}}' >"$DIR/node1$PATCHES/kube-scheduler.yaml"
start_short_upgrade false 5s
upgrade_fails "recover everything into the earlier state"
! has_copy || fail "kubeadm has copied the data directory"
check_writes

say "upgrade Kubernetes, and renew the member's certificates"
start_upgrade --patches "$PATCHES" --etcd-upgrade=false
wait_until grep -q upgraded "$DIR/node1/etc/kubernetes/manifests/kube-scheduler.yaml"
mirror 1 kube-scheduler
upgrade_succeeds
! has_copy || fail "kubeadm has copied the data directory"
certificate=$(cat "$PKI/etcd/server.crt")
for name in server peer healthcheck-client; do adm 1 certs renew "etcd-$name"; done
[ "$(cat "$PKI/etcd/server.crt")" != "$certificate" ] || fail "the certificate was not renewed"
wait_until serves_certificate
check_writes

say "without --etcd-upgrade=false: a file vanishes during kubeadm's copy"
wait_until copy_aborts
check_writes

say "without --etcd-upgrade=false: node 3 fails the health check, and kubeadm copies node 1's data back"
set_tag 1 0.99.0
wait_until passes_copy
stop TERM etcd-3
restart 1
# kubeadm tries ten times, 15 s apart.
wait_until logged upgrade "available 5/10"
wait_until logged upgrade "Rolling back etcd manifest"
run 3 etcd
wait_until has_tag 1 0.98.0
ready 3
restart 1
upgrade_fails "rolled the state back"
rm -r "$DIR"/node1/var/lib/etcd/kubeadm-backup-etcd-*
check_writes

say "a standby is added; it stays down while node 3 is replaced"
wait_until "$SERVER" sets add-member 0 standby=https://127.0.0.9:2380 --standby --endpoints "https://$NET.1:2379" \
  --cacert "$PKI/etcd/ca.crt" --cert "$PKI/etcd/healthcheck-client.crt" --key "$PKI/etcd/healthcheck-client.key"
STANDBY=$(ctl 1 member list | awk -F', ' '$6 == "true" {print $1}')
for layout in with without; do
  say "an older copy overwrites node 3, $layout keelson-store; it rebuilds its store"
  overwrite_node3
  check_writes
  say "node 3 is replaced"
  replace_node3
  check_writes
done
stop TERM writer
ctl 1 member remove "$STANDBY" >/dev/null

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
