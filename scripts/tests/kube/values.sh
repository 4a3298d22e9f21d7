#!/usr/bin/env bash
# Records every value that a real Kubernetes control plane writes, to compare keelson-load's realistic values with.
#
#   scripts/tests/kube/values.sh FILE [--seconds 90] [--nodes 12]
#
# The API server, controller-manager and scheduler run on one member. values.py creates 17 workloads, rolls them out and scales
# them, and stands in for the kubelets and for the operators of three custom resources. FILE gets the puts in revision order, each as
# `u32 LE key length, key, u32 LE value length, value`. `keelson-load ratios --recording FILE` reads it.
# env: PEERS (default ~/.cache/keelson-peers) has the binaries,
#      SERVER (default target/release/keelson), PORT=24790, APIPORT=26943, KEEP=1 keeps logs and data.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
case ${1:--} in -*) usage ;; esac
FILE=$(realpath -m "$1")
shift
cd "$ROOT"
export APIPORT=${APIPORT:-26943} APISERVER_EXTRA=--etcd-compaction-interval=0
PORT=${PORT:-24790}
DURATION=90 NODES=12
parse_options '--seconds=DURATION --nodes=NODES' "$@"
[[ $DURATION =~ ^[1-9][0-9]{0,3}$ ]] || reject "--seconds must be a number from 1 to 9999"
[[ $NODES =~ ^[1-9][0-9]?$ ]] || reject "--nodes must be a number from 1 to 99"
[ -w "$(dirname "$FILE")" ] && [ ! -d "$FILE" ] || reject "cannot write $FILE: name a file in a writable directory"
need "scripts/peers/etcd.sh builds it" "$PEERS/bin/etcdctl"
need "scripts/peers/kube.sh builds it" "$PEERS/bin/kube-controller-manager" "$PEERS/bin/kube-scheduler"
need "install Python 3" python3
# kwok must not run: values.py reports the status of nodes and pods, in a kubelet's detail.
APISERVER_ONLY=1
. scripts/tests/kube/common.sh
export KWOK=off

start_store
APISERVER_ONLY='' kube up "http://127.0.0.1:$PORT" || abort "Kubernetes did not start"
python3 scripts/tests/kube/values.py drive "$APIPORT" "$RUN/pki/ca.crt" "$NODES" "$DURATION" || finding "the workloads did not run"
kube down
python3 scripts/tests/kube/values.py record "$PEERS/bin/etcdctl" "$PORT" "$FILE" || finding "the history was not recorded"
tell_findings
