#!/usr/bin/env bash
# Process 1 of a Kubernetes node: containerd and a kubelet. nodes.sh starts it in new namespaces, and exports its variables.
#
#   node.sh NUMBER
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
[[ $$ = 1 && $# = 1 ]] || usage
NODE=$DIR/node$1
mkdir -p "$NODE"/{cni,var/{log,lib,tmp}}
ln -sfn /run "$NODE/var/run"
hostname "node$1"
mount --bind "$NODE/var" /var
mount -t tmpfs tmpfs /run
umount -R /sys
mount -t sysfs -o ro sysfs /sys
mount -t tmpfs tmpfs /sys/fs/cgroup
for hierarchy in $HIERARCHIES; do
  mkdir "/sys/fs/cgroup/${hierarchy#name=}"
  mount -t cgroup -o "${hierarchy/name=/none,name=}" cgroup "/sys/fs/cgroup/${hierarchy#name=}"
done
protect_sysctls
# The kubelet would set these for the whole machine. It finds private copies with the values that it wants.
for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1,keys/root_maxkeys=1000000,keys/root_maxbytes=25000000}; do
  copy=$(mktemp -p /run)
  echo "${setting#*=}" >"$copy"
  mount --bind "$copy" "/proc/sys/${setting%=*}"
done
# Among this node's mounts only: unshare has made them private.
mount --make-rshared /

touch "$NODE/unshared"
await $$ ip link set eth0 up
ip link set lo up
ip address add "10.99.0.$1/24" dev eth0
ip route add default via "$CONTROL_PLANE"
echo 1 >/proc/sys/net/ipv4/ip_forward

cat >"$NODE/cni/pods.conflist" <<END
{"cniVersion": "0.4.0", "name": "pods",
 "plugins": [{"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.244.$1.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
cat >"$NODE/containerd.toml" <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.example.com/pause:1"
restrict_oom_score_adj = true
cni = {bin_dir = "$CNI_PATH", conf_dir = "$NODE/cni"}
END
cat >"$NODE/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
enableServer: false
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
makeIPTablesUtilChains: false
clusterDomain: cluster.local
clusterDNS: [$CONTROL_PLANE]
resolvConf: ""
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
volumePluginDir: /var/plugins
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: 0%, imagefs.available: 0%}
END
containerd --config "$NODE/containerd.toml" >>"$NODE/containerd.log" 2>&1 &
await $! ctr version
for image in "$DIR"/images/*.tar; do ctr --namespace k8s.io images import "$image"; done
kubelet --config "$NODE/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip "10.99.0.$1" &
wait $!
