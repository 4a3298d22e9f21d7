# shellcheck shell=bash
# A Kubernetes cluster of up to five real nodes on one machine. Source it after lib.sh, from the repository's root, with SERVER exported.
#
# The calling script is restarted in private network, mount and PID namespaces, where the control plane, CoreDNS and kube-proxy run too.
# Each node (node.sh) has namespaces below those, and cgroups below the caller's. There is no link to the machine's network, sysctls other
# than those of the network are read-only, and no image is pulled. Volumes are local. Every pod must meet the Pod Security level `restricted`.
#
# Needs root, cgroup v1, and the programs named below. CNI_PATH (default /usr/lib/cni) has the CNI plugins.
# The nodes have their own /var and /run, so neither TMPDIR nor those programs may be there.

export PATH=$PEERS/bin:$PATH CNI_PATH=${CNI_PATH:-/usr/lib/cni} CONTROL_PLANE=10.99.0.254
if [ -z "${IN_NAMESPACES:-}" ]; then
  [[ $EUID = 0 && -w /sys/fs/cgroup/pids/tasks ]] || reject "this needs root and cgroup v1"
  need "install it, or link it into $PEERS/bin" kube-{apiserver,controller-manager,scheduler,proxy} kubelet kubectl coredns containerd ctr runc \
    "$CNI_PATH/ptp" nft ip gcc jq openssl
  HIERARCHIES=$(awk -F: '$2 {print $2}' /proc/self/cgroup)
  # Each node appends its number.
  CGROUPS=$(awk -F: -v id=$$ '$2 {sub("name=", "", $2); print "/sys/fs/cgroup/" $2 $3 "/keelson-" id "-node"}' /proc/self/cgroup)
  export HIERARCHIES CGROUPS
  remove_cgroups() {
    local prefix group
    for prefix in $CGROUPS; do
      for group in "$prefix"?; do [ ! -d "$group" ] || await $$ find "$group" -depth -type d -delete; done
    done
  }
  IN_NAMESPACES=1 unshare --net --mount --pid --fork --kill-child --mount-proc "$SCRIPT_PATH" "$@" &
  trap 'stop_processes KILL $!; remove_cgroups; exit 130' HUP INT TERM
  status=0
  wait $! || status=$?
  remove_cgroups
  exit "$status"
fi
source scripts/tests/kube/containers.sh
export DIR KUBECONFIG=$DIR/kubeconfig KUBECACHEDIR=$DIR/cache HELM_CACHE_HOME=$DIR/cache

protect_sysctls() {
  mount --bind /proc/sys/net /proc/sys/net
  mount --rbind /proc/sys /proc/sys
  mount -o remount,bind,ro /proc/sys
}
export -f protect_sysctls

# add_image NAME TAG BINARY: nodes that boot later have it as registry.example.com/NAME:TAG, with the user of Keelson's image.
add_image() {
  local image=$DIR/images/$1-$2
  add_binary "$image/root" "$3" "/$1"
  tar -C "$image/root" -cf "$image/layer.tar" .
  jq -n --arg binary "/$1" --arg layer "sha256:$(sha256sum <"$image/layer.tar" | cut -d' ' -f1)" \
    --arg architecture "$(release_architecture)" \
    '{$architecture, os: "linux", config: {User: "10001:10001", Entrypoint: [$binary]}, rootfs: {type: "layers", diff_ids: [$layer]}}' >"$image/config.json"
  jq -n --arg name "registry.example.com/$1:$2" '[{Config: "config.json", RepoTags: [$name], Layers: ["layer.tar"]}]' >"$image/manifest.json"
  tar -C "$image" -cf "$image.tar" manifest.json config.json layer.tar
}

# boot N...: starts those of these nodes that do not run, and waits until they accept pods.
boot() {
  local n
  for n; do
    [ -z "${PIDS[node$n]:-}" ] || continue
    [ -d "$DIR/node$n" ] || add_volumes "$n"
    daemon "node$n" run_node "$n"
    wait_until rm "$DIR/node$n/unshared"
    ip link add "node$n" up master nodes type veth peer name eth0 address "02:00:00:00:00:0$n" netns "${PIDS[node$n]}"
  done
  for n; do wait_until holds "node/node$n" '.spec.taints == null'; done
}

# power_off N: kills the node with all its pods, which close no connection.
power_off() { ip link delete "node$1"; stop KILL "node$1"; }

daemon() { "${@:2}" >>"$DIR/$1.log" 2>&1 & PIDS[$1]=$!; } # NAME COMMAND...

run_node() {
  local prefix file
  for prefix in $CGROUPS; do
    mkdir -p "$prefix$1"
    for file in cpuset.cpus cpuset.mems; do [ ! -e "$prefix$1/$file" ] || cat "$prefix$1/../$file" >"$prefix$1/$file"; done
    echo "$BASHPID" >"$prefix$1/cgroup.procs"
  done
  exec unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc "${ROOT:?}/scripts/tests/kube/node.sh" "$1"
}

add_volumes() {
  mkdir -p "$DIR/node$1"/var/volumes/{0..29}/lost+found
  jq -n --arg node "node$1" 'range(30) | {apiVersion: "v1", kind: "PersistentVolume", metadata: {name: "\($node)-\(.)"}, spec: {
    storageClassName: "local", capacity: {storage: "20Gi"}, accessModes: ["ReadWriteOnce"], local: {path: "/var/volumes/\(.)"},
    nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: "kubernetes.io/hostname", operator: "In", values: [$node]}]}]}}}}' |
    k create --validate=false -f - >/dev/null
}

protect_sysctls
ip link add nodes up address 02:00:00:00:00:fe type bridge
ip address add "$CONTROL_PLANE/24" dev nodes
ip route add 10.96.0.0/24 dev nodes
for n in 1 2 3 4 5; do ip route add "10.244.$n.0/24" via "10.99.0.$n"; done
echo 1 >/proc/sys/net/ipv4/ip_forward
printf 'nameserver %s\nsearch cluster.local\n' "$CONTROL_PLANE" >"$DIR/resolv.conf"
mount --bind "$DIR/resolv.conf" /etc/resolv.conf

cd "$DIR" || exit
gcc -static -o pause -xc - <<<$'#include <unistd.h>\nint main(void) { for (;;) pause(); }'
add_image pause 1 pause
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -addext "subjectAltName=IP:$CONTROL_PLANE" -keyout api.key -out api.crt 2>/dev/null
echo admin,admin,1,system:masters >tokens.csv
print_kubeconfig "https://$CONTROL_PLANE:23443" api.crt admin >kubeconfig
cat >admission.yaml <<END
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- name: PodSecurity
  configuration: {apiVersion: pod-security.admission.config.k8s.io/v1, kind: PodSecurityConfiguration, defaults: {enforce: restricted}}
END
cat >Corefile <<END
cluster.local in-addr.arpa {
  kubernetes cluster.local in-addr.arpa {
    kubeconfig $KUBECONFIG
  }
}
. {
  template ANY ANY {
    rcode NXDOMAIN
  }
}
END
MEMBER_LOG=store.log start_member 23790 "$SERVER" --data-dir store
PIDS["store"]=$MEMBER_PID
daemon apiserver kube-apiserver --etcd-servers http://127.0.0.1:23790 --advertise-address "$CONTROL_PLANE" --secure-port 23443 \
  --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens.csv --admission-control-config-file admission.yaml \
  --service-account-issuer test --service-account-key-file api.key --service-account-signing-key-file api.key --service-cluster-ip-range 10.96.0.0/24
wait_until k get --raw /readyz
daemon controllers kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --flex-volume-plugin-dir "$DIR/plugins"
daemon scheduler kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
daemon coredns coredns -conf Corefile
daemon proxy kube-proxy --kubeconfig kubeconfig --hostname-override node1 --proxy-mode nftables --oom-score-adj 0 \
  --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
k create -f - >/dev/null <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
END
