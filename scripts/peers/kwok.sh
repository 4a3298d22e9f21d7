#!/usr/bin/env bash
# kwok (fake kubelets) from the Go module proxy, compiled against the same k8s.io
# versions as kube.sh so that the build cache is shared.
# usage: kwok.sh [VERSION] [KUBE_VERSION]     default 0.8.0 and 1.37.2; binary in $PEERS/bin
set -euo pipefail
. "$(dirname "$0")/../lib.sh"
[[ ${1:-} != -* ]] || usage
KW=${1:-0.8.0}; V=${2:-1.37.2}; WORK=$PEERS/kube; BIN=$PEERS/bin
[ -f "$WORK/mod-$V/go.mod" ] || { echo "run scripts/peers/kube.sh $V first: kwok is built against its modules" >&2; exit 1; }
M=$WORK/kwok-$KW; mkdir -p "$M"; cd "$M"
sed "s/^module .*/module kwokbuild.local/; s|^require k8s.io/kubernetes.*|require sigs.k8s.io/kwok v$KW|" "$WORK/mod-$V/go.mod" |
  awk '/^require \(/{skip=1} !skip{print} /^\)/{skip=0}' > go.mod
export GOFLAGS="-mod=mod -buildvcs=false" CGO_ENABLED=0
# MVS would pick k8s.io 0.36.1 from kwok's go.mod; the replaces pin the newer one.
time go build -ldflags "-s -w" -o "$BIN/kwok" sigs.k8s.io/kwok/cmd/kwok
"$BIN/kwok" --version
