#!/usr/bin/env bash
# Builds etcd's own operator (etcd-io/etcd-operator), unmodified: $PEERS/bin/etcd-operator, and its custom resource definition in
# $PEERS/etcd-operator.
#
#   scripts/peers/etcd-operator.sh [REPOSITORY]      default: the one on GitHub. It must have the tested commit
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/../lib.sh"
[[ $# -le 1 && ${1:-} != -* ]] || usage
need "install it" go git
mkdir -p "$PEERS/bin" "$PEERS/etcd-operator"
checkout=$PEERS/etcd-operator/source
[ -d "$checkout/.git" ] || git clone --quiet -- "${1:-https://github.com/etcd-io/etcd-operator}" "$checkout"
cd "$checkout"
git checkout --quiet --detach 77c7f10
GOFLAGS=-buildvcs=false CGO_ENABLED=0 go build -o "$PEERS/bin/etcd-operator" ./cmd
install -m 644 config/crd/bases/*_etcdclusters.yaml "$PEERS/etcd-operator/crd.yaml"
